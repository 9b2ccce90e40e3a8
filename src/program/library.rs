//! The scripts that a node has at hand.
//!
//! Invariant: this is a bounded cache. A loaded script is also a cell in
//! [`Space::SCRIPTS`](annulus_core::space::Space), from which it is read again if it is missing here. The cache is
//! emptied when that space is flushed.

use std::collections::{HashMap, VecDeque};
use std::sync::{Arc, PoisonError, RwLock};

use crate::script::{Script, Sha};
use annulus_core::config::program::{CACHED_SCRIPT_BYTES_MAX, CACHED_SCRIPTS_MAX};

#[derive(Default)]
pub struct Library(RwLock<Cached>);

#[derive(Default)]
struct Cached {
    /// How often the space of scripts had been flushed when they were added.
    flushes: u64,
    scripts: HashMap<Sha, Arc<Script>>,
    /// The oldest first.
    order: VecDeque<Sha>,
    bytes: usize,
}

impl Library {
    /// The script with this SHA-1, unless it was added before the last of so many `flushes`.
    pub fn get(&self, sha: Sha, flushes: u64) -> Option<Arc<Script>> {
        let cached = self.0.read().unwrap_or_else(PoisonError::into_inner);
        cached.scripts.get(&sha).filter(|_| cached.flushes == flushes).cloned()
    }

    /// Adds a script, and drops the oldest ones beyond the bounds.
    pub fn add(&self, script: &Arc<Script>, flushes: u64) {
        let cached = &mut *self.0.write().unwrap_or_else(PoisonError::into_inner);
        if cached.flushes != flushes {
            *cached = Cached { flushes, ..Cached::default() };
        }
        if cached.scripts.insert(script.sha(), Arc::clone(script)).is_none() {
            cached.order.push_back(script.sha());
            cached.bytes += script.source().len();
        }
        while (cached.order.len() > CACHED_SCRIPTS_MAX || cached.bytes > CACHED_SCRIPT_BYTES_MAX)
            && let Some(oldest) = cached.order.pop_front()
        {
            cached.bytes -= cached.scripts.remove(&oldest).map_or(0, |script| script.source().len());
        }
    }

    /// Number and bytes of the scripts.
    pub fn size(&self, flushes: u64) -> (usize, usize) {
        let cached = self.0.read().unwrap_or_else(PoisonError::into_inner);
        if cached.flushes == flushes { (cached.order.len(), cached.bytes) } else { (0, 0) }
    }
}
