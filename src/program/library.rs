//! The scripts that a node has at hand.
//!
//! Invariant: this is a bounded cache. A loaded script is also a cell in
//! [`Space::SCRIPTS`](annulus_core::space::Space), from which it is read again if it is missing here. The cache is
//! emptied when that space is flushed. Within one [`Edition`] it loses no script, so a worker that has found a script
//! need not take the lock again. Two caches that get the same scripts in the same order drop the same ones, so the
//! follower of a mirror can keep a copy of its primary's cache.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::RwLock;
use xxhash_rust::xxh3::xxh3_64;

use crate::script::{Script, Sha};

/// Maximum number and bytes of the scripts that a node keeps at hand.
const CACHED_SCRIPTS_MAX: usize = 2000;

/// See [`CACHED_SCRIPTS_MAX`].
const CACHED_SCRIPT_BYTES_MAX: usize = annulus_protocol::node::budget::SCRIPT_CACHE_BYTES;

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
    /// The number of the oldest script. Emptying the cache skips a number, so that no earlier cursor stays valid.
    first: u64,
}

impl Cached {
    fn end(&self) -> u64 {
        self.first + self.order.len() as u64
    }

    fn digest(&self) -> u64 {
        xxh3_64(self.order.iter().map(|sha| *sha.bytes()).collect::<Vec<_>>().as_flattened())
    }
}

/// How far a copy of a [`Library`] has come: the number of the next script.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Cursor(u64);

/// What a copy of a [`Library`] needs next.
pub struct Update {
    /// Whether it must first drop all that it has.
    pub replaces: bool,
    pub scripts: Vec<Arc<Script>>,
}

impl Library {
    /// The present edition, after so many `flushes` of the space of scripts.
    #[inline]
    pub fn edition(&self, flushes: u64) -> Edition {
        Edition { flushes, losses: self.losses.0.load(Ordering::Acquire) }
    }

    /// The script with this SHA-1, unless it was added before the last of so many `flushes`.
    pub fn get(&self, sha: Sha, flushes: u64) -> Option<Arc<Script>> {
        let cached = self.cached.read();
        cached.scripts.get(&sha).filter(|_| cached.flushes == flushes).cloned()
    }

    /// Adds a script, and drops the oldest ones beyond the bounds.
    pub fn add(&self, script: &Arc<Script>, flushes: u64) {
        let cached = &mut *self.cached.write();
        if cached.flushes < flushes {
            self.empty(cached, flushes);
        }
        if cached.scripts.insert(script.sha(), Arc::clone(script)).is_none() {
            cached.order.push_back(script.sha());
            cached.bytes += script.source().len();
        }
        while (cached.order.len() > CACHED_SCRIPTS_MAX || cached.bytes > CACHED_SCRIPT_BYTES_MAX)
            && let Some(oldest) = cached.order.pop_front()
        {
            self.losses.0.fetch_add(1, Ordering::Release);
            cached.first += 1;
            cached.bytes -= cached.scripts.remove(&oldest).map_or(0, |script| script.source().len());
        }
    }

    fn empty(&self, cached: &mut Cached, flushes: u64) {
        self.losses.0.fetch_add(1, Ordering::Release);
        *cached = Cached { flushes, first: cached.end() + 1, ..Cached::default() };
    }

    /// Number and bytes of the scripts.
    pub fn size(&self, flushes: u64) -> (usize, usize) {
        let cached = self.cached.read();
        if cached.flushes == flushes { (cached.order.len(), cached.bytes) } else { (0, 0) }
    }

    /// Drops all scripts.
    pub fn clear(&self, flushes: u64) {
        self.empty(&mut self.cached.write(), flushes);
    }

    /// Drops the scripts now if they were added before the last of so many `flushes`.
    pub fn drop_flushed(&self, flushes: u64) {
        let cached = &mut *self.cached.write();
        if cached.flushes < flushes {
            self.empty(cached, flushes);
        }
    }

    /// Keeps the scripts in spite of the `flushes` so far. Those of a follower's store say nothing about its copy.
    pub fn keep_through(&self, flushes: u64) {
        self.cached.write().flushes = flushes;
    }

    /// A digest of the scripts and their order.
    pub fn digest(&self) -> u64 {
        self.cached.read().digest()
    }

    /// The cursor of a copy with this digest; `None` if the copy differs.
    pub fn cursor_of(&self, digest: u64) -> Option<Cursor> {
        let cached = self.cached.read();
        (cached.digest() == digest).then(|| Cursor(cached.end()))
    }

    /// Whether a copy lacks nothing.
    pub fn ends_at(&self, cursor: Option<Cursor>) -> bool {
        cursor == Some(Cursor(self.cached.read().end()))
    }

    /// Returns the next scripts for a copy, up to the first that reaches `bytes_max`, and advances its cursor.
    pub fn update(&self, cursor: &mut Option<Cursor>, bytes_max: usize) -> Update {
        let cached = self.cached.read();
        let known = cursor.and_then(|Cursor(next)| next.checked_sub(cached.first));
        let skipped = known.unwrap_or(0);
        let mut scripts = Vec::new();
        let mut bytes = 0;
        for sha in cached.order.range(skipped as usize..) {
            if bytes >= bytes_max {
                break;
            }
            bytes += cached.scripts[sha].source().len();
            scripts.push(Arc::clone(&cached.scripts[sha]));
        }
        *cursor = Some(Cursor(cached.first + skipped + scripts.len() as u64));
        Update { replaces: known.is_none(), scripts }
    }
}

#[test]
fn a_script_is_found_without_the_library_only_until_that_loses_one() {
    let script = |number: usize| Arc::new(Script::new(format!("return {number}").as_bytes()).unwrap());
    let library = Library::default();
    let mut interpreter = crate::script::Interpreter::default();
    library.add(&script(0), 0);
    interpreter.prepare(&script(0), Some(library.edition(0))).unwrap();
    let is_found = |flushes| interpreter.find(script(0).sha(), library.edition(flushes)).is_some();
    (1..CACHED_SCRIPTS_MAX).for_each(|number| library.add(&script(number), 0));
    assert!(is_found(0) && !is_found(1));
    library.add(&script(CACHED_SCRIPTS_MAX), 0);
    assert!(library.get(script(0).sha(), 0).is_none() && !is_found(0));
}

#[test]
fn a_copy_ends_with_the_same_scripts_however_far_it_falls_behind() {
    let script = |number: usize| Arc::new(Script::new(format!("return {number}").as_bytes()).unwrap());
    let [library, copy] = [(); 2].map(|()| Library::default());
    let mut cursor = library.cursor_of(copy.digest());
    // The scripts that are added, the flushes before them, and whether the copy must begin again.
    let steps =
        [(0..10, 0, false), (5..2_005, 0, false), (3_000..5_001, 0, true), (0..0, 1, true), (0..3, 2, true)];
    for (numbers, flushes, expected) in steps {
        library.drop_flushed(flushes);
        numbers.for_each(|number| library.add(&script(number), flushes));
        assert_eq!(library.cursor_of(copy.digest()), None);
        let mut was_replaced = false;
        while !library.ends_at(cursor) {
            let Update { replaces, scripts } = library.update(&mut cursor, 100);
            if replaces {
                copy.clear(0);
            }
            was_replaced |= replaces;
            scripts.iter().for_each(|script| copy.add(script, 0));
        }
        assert_eq!(was_replaced, expected);
        assert_eq!(copy.size(0), library.size(flushes));
        assert_eq!(library.cursor_of(copy.digest()), cursor);
    }
}

#[test]
fn a_script_that_was_overtaken_by_a_flush_displaces_no_later_one() {
    let [early, late] = [b"return 1", b"return 2"].map(|source| Arc::new(Script::new(source).unwrap()));
    let library = Library::default();
    library.add(&late, 1);
    library.add(&early, 0);
    assert!(library.get(late.sha(), 1).is_some());
}
