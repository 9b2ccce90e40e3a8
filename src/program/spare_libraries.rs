//! The libraries of functions that helpers have loaded, which any thread can borrow for a call.
//!
//! A top level that is too much work for a worker runs on a helper. Without this store the worker would never have
//! that library, and each call would run its top level on a helper again.
//!
//! Invariant: this is a bounded cache. Each entry has one library in a Lua state of its own, and one user at a time.

use std::collections::VecDeque;

use parking_lot::Mutex;

use crate::config::LOADED_BYTES_MAX;
use crate::script::{Libraries, Sha};

/// Maximum number of entries. A library that several threads call at once has one for each.
const ENTRIES_MAX: usize = 64;

/// The entries by the SHA-1 of their sources, the least recently used first.
#[derive(Default)]
pub struct SpareLibraries(Mutex<VecDeque<(Sha, Box<Libraries>)>>);

fn bytes_of(entries: &VecDeque<(Sha, Box<Libraries>)>) -> usize {
    entries.iter().map(|entry| entry.1.used_bytes()).sum()
}

impl SpareLibraries {
    pub(crate) fn take(&self, sha: Sha) -> Option<Box<Libraries>> {
        let mut entries = self.0.lock();
        let place = entries.iter().rposition(|entry| entry.0 == sha)?;
        entries.remove(place).map(|entry| entry.1)
    }

    /// Adds an entry, unless a stopped run has emptied it, and drops the oldest ones beyond the bounds. The new
    /// entry always stays, or each call of its library would run the top level again.
    pub(crate) fn put(&self, sha: Sha, libraries: Box<Libraries>, bytes_max: usize) {
        if libraries.find(sha).is_none() {
            return;
        }
        // These are dropped after the lock is released.
        let mut dropped = Vec::new();
        let mut entries = self.0.lock();
        entries.push_back((sha, libraries));
        while entries.len() > ENTRIES_MAX
            || entries.len() > 1 && bytes_of(&entries) > bytes_max.min(LOADED_BYTES_MAX)
        {
            dropped.push(entries.pop_front());
        }
    }

    /// The memory of the entries.
    pub fn bytes(&self) -> usize {
        bytes_of(&self.0.lock())
    }
}
