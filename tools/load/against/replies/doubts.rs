//! The keys that may rightly differ on two servers, because of what has happened to them before.
//!
//! Invariant: a doubt passes to every key that a request writes after it has used a doubted one, and ends when both
//! servers lack the key. Memory is bounded: with too many doubts, every key has one.

use std::collections::HashMap;

use super::rules::{self, Unknowable, hashed};
use crate::load::replay::{Command, Request};

const DOUBTS_MAX: usize = 1 << 20;

/// Stands for a key of a database.
pub(super) fn key_id(database: u32, key: &[u8]) -> u64 {
    hashed((database, key))
}

fn key_ids(command: &Command) -> impl Iterator<Item = u64> {
    command.keys().into_iter().map(|key| key_id(command.database, key))
}

/// The doubted keys, each with its reason.
#[derive(Default)]
pub(super) struct Doubts {
    keys: HashMap<u64, Unknowable>,
    is_full: bool,
}

impl Doubts {
    pub(super) fn add(&mut self, key: u64, reason: Unknowable) {
        self.is_full |= self.keys.len() == DOUBTS_MAX;
        if !self.is_full {
            let known = self.keys.entry(key).or_insert(reason);
            if *known == Unknowable::Trimming {
                *known = reason;
            }
        }
    }

    pub(super) fn remove(&mut self, key: u64) {
        self.keys.remove(&key);
    }

    pub(super) fn has(&self, key: u64) -> bool {
        self.is_full || self.keys.contains_key(&key)
    }

    /// Why the reply to a `command` may differ, if its scripts make these `calls`.
    pub(super) fn of_command(&self, command: &Command, calls: &[Command]) -> Option<Unknowable> {
        let of_keys = |command: &Command| {
            // Queues append events to a trimmed stream in every script, and that reads none of its entries.
            let ignores_length = command.is_script() || command.name() == "xadd";
            let mut reasons = key_ids(command).filter_map(|key| self.keys.get(&key).copied());
            reasons.find(|reason| *reason != Unknowable::Trimming || !ignores_length)
        };
        let calls = calls.iter().filter(|call| command.is_script() && call.name() != "xtrim");
        of_keys(command)
            .or_else(|| calls.into_iter().find_map(of_keys))
            .or(self.is_full.then_some(Unknowable::TooMany))
    }

    /// Notes what a request does to its keys. Its own replies may show that, if it has several commands.
    pub(super) fn pass(&mut self, request: &Request) {
        for command in request.commands.iter().filter(|command| command.may_write()) {
            let calls = if command.is_script() { &request.calls[..] } else { &[] };
            let inherited = self.of_command(command, calls).filter(|reason| *reason != Unknowable::Trimming);
            let of_all = inherited.or_else(|| rules::of_all_keys(request).filter(|_| command.is_script()));
            for part in calls.iter().filter(|call| call.may_write()).chain([command]) {
                if let Some(reason) = of_all.or_else(|| rules::of_own_keys(part)) {
                    key_ids(part).for_each(|key| self.add(key, reason));
                }
            }
        }
    }
}
