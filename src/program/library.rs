//! The scripts that a node has at hand.
//!
//! Invariant: this is a bounded cache. A loaded script is also a cell in
//! [`Space::SCRIPTS`](annulus_core::space::Space), from which it is read again if it is missing here. The cache is
//! emptied when that space is flushed. Within one [`Edition`] it loses no script, so a worker that has found a script
//! need not take the lock again.

use std::collections::{HashMap, VecDeque};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, PoisonError, RwLock};

use crate::script::{Script, Sha};
use annulus_core::config::program::{CACHED_SCRIPT_BYTES_MAX, CACHED_SCRIPTS_MAX};

#[derive(Default)]
pub struct Library {
    cached: RwLock<Cached>,
    losses: Losses,
}

/// How often scripts were dropped. Every run of a script reads this, so it shares no cache line with the lock.
#[derive(Default)]
#[repr(align(128))]
struct Losses(AtomicU64);

/// A span of time in which a [`Library`] only gains scripts.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Edition {
    flushes: u64,
    losses: u64,
}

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
    /// The present edition, after so many `flushes` of the space of scripts.
    #[inline]
    pub fn edition(&self, flushes: u64) -> Edition {
        Edition { flushes, losses: self.losses.0.load(Ordering::Acquire) }
    }

    /// The script with this SHA-1, unless it was added before the last of so many `flushes`.
    pub fn get(&self, sha: Sha, flushes: u64) -> Option<Arc<Script>> {
        let cached = self.cached.read().unwrap_or_else(PoisonError::into_inner);
        cached.scripts.get(&sha).filter(|_| cached.flushes == flushes).cloned()
    }

    /// Adds a script, and drops the oldest ones beyond the bounds.
    pub fn add(&self, script: &Arc<Script>, flushes: u64) {
        let cached = &mut *self.cached.write().unwrap_or_else(PoisonError::into_inner);
        if cached.flushes != flushes {
            self.losses.0.fetch_add(1, Ordering::Release);
            *cached = Cached { flushes, ..Cached::default() };
        }
        if cached.scripts.insert(script.sha(), Arc::clone(script)).is_none() {
            cached.order.push_back(script.sha());
            cached.bytes += script.source().len();
        }
        while (cached.order.len() > CACHED_SCRIPTS_MAX || cached.bytes > CACHED_SCRIPT_BYTES_MAX)
            && let Some(oldest) = cached.order.pop_front()
        {
            self.losses.0.fetch_add(1, Ordering::Release);
            cached.bytes -= cached.scripts.remove(&oldest).map_or(0, |script| script.source().len());
        }
    }

    /// Number and bytes of the scripts.
    pub fn size(&self, flushes: u64) -> (usize, usize) {
        let cached = self.cached.read().unwrap_or_else(PoisonError::into_inner);
        if cached.flushes == flushes { (cached.order.len(), cached.bytes) } else { (0, 0) }
    }
}

#[test]
fn a_script_is_found_without_the_library_only_until_that_loses_one() {
    let script = |number: usize| Arc::new(Script::new(format!("return {number}").as_bytes()).unwrap());
    let (library, mut interpreter) = (Library::default(), crate::script::Interpreter::default());
    library.add(&script(0), 0);
    interpreter.prepare(&script(0), Some(library.edition(0))).unwrap();
    let is_found = |flushes| interpreter.find(script(0).sha(), library.edition(flushes)).is_some();
    (1..CACHED_SCRIPTS_MAX).for_each(|number| library.add(&script(number), 0));
    assert!(is_found(0) && !is_found(1));
    library.add(&script(CACHED_SCRIPTS_MAX), 0);
    assert!(library.get(script(0).sha(), 0).is_none() && !is_found(0));
}
