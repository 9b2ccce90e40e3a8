//! Counts the keys of the requests that the nodes have sampled, from all their clients.
//!
//! Invariant: memory is bounded. When it is used up, the rarer half of the keys is forgotten, so no count is too high.

use std::collections::HashMap;

use crate::report::HotKey;
use annulus_protocol::message::trace::UsedKey;

const KEYS_MAX: usize = 1 << 16;
const KEYS_LISTED: usize = 10;
/// A key with fewer samples is as likely any other.
const SAMPLES_MIN: u64 = 5;

#[derive(Default)]
pub(super) struct HotKeys {
    counts: HashMap<UsedKey, u64>,
    samples: u64,
}

impl HotKeys {
    pub(super) fn add(&mut self, key: UsedKey, count: u64) {
        if self.counts.len() >= KEYS_MAX {
            let mut counts: Vec<u64> = self.counts.values().copied().collect();
            let median = *counts.select_nth_unstable(KEYS_MAX / 2).1;
            self.counts.retain(|_, count| *count > median);
        }
        *self.counts.entry(key).or_default() += count;
        self.samples += count;
    }

    pub(super) fn merge(&mut self, other: Self) {
        let samples = self.samples + other.samples;
        other.counts.into_iter().for_each(|(key, count)| self.add(key, count));
        self.samples = samples;
    }

    /// The most frequent keys, the very most first.
    pub(super) fn hottest(self) -> Vec<HotKey> {
        let mut keys: Vec<_> = self.counts.into_iter().filter(|(_, count)| *count >= SAMPLES_MIN).collect();
        keys.sort_by(|one, other| other.1.cmp(&one.1).then_with(|| one.0.cmp(&other.0)));
        let listed = |(UsedKey { database, name }, count): (UsedKey, u64)| HotKey {
            key: String::from_utf8_lossy(&name).into(),
            database,
            share: count as f64 / self.samples as f64,
        };
        keys.into_iter().take(KEYS_LISTED).map(listed).collect()
    }
}
