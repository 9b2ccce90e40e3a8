//! Counts the uses of keys whose results depend on which of a recording's clients comes first.
//!
//! Invariant: memory is bounded, and in doubt the count is too high.

use std::collections::HashMap;

use super::lockstep::Answered;
use crate::load::replay::Command;

const KEYS_MAX: usize = 1 << 19;

/// How a key has been used.
struct Uses {
    count: u64,
    first_client: u64,
    is_shared: bool,
    is_written: bool,
}

/// The uses of all keys.
#[derive(Default)]
pub(super) struct Races {
    keys: HashMap<u64, Uses>,
    /// Number of the uses of keys for which there was no room.
    unknown: u64,
}

impl Races {
    pub(super) fn add(&mut self, Answered { request, keys, .. }: &Answered) {
        let writes = request.commands.iter().any(Command::may_write);
        for key in keys.iter().map(|looked| looked.key) {
            if self.keys.len() == KEYS_MAX && !self.keys.contains_key(&key) {
                self.unknown += 1;
                continue;
            }
            let unused = Uses { count: 0, first_client: request.client, is_shared: false, is_written: false };
            let uses = self.keys.entry(key).or_insert(unused);
            uses.count += 1;
            uses.is_shared |= uses.first_client != request.client;
            uses.is_written |= writes;
        }
    }

    pub(super) fn count(&self) -> u64 {
        self.unknown
            + self.keys.values().filter(|it| it.is_shared && it.is_written).map(|it| it.count).sum::<u64>()
    }
}
