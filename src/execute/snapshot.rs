//! Evaluates a large program of a node with all keys without locks, on values that it shares with the store.
//!
//! Invariant: the evaluation changes nothing, and adds each key to its read set before it reads it. Its result counts
//! only if no covered key has changed. The program then takes effect at its commit, unless it has depended on an
//! earlier time: it has asked for that, or a key has expired since. In that case it takes effect at that earlier time,
//! which is possible only if its read set was exclusive and complete then, and no other command has read its keys
//! since.

use std::sync::Arc;

use bytes::Bytes;
use hashbrown::HashTable;

use crate::environment::Node;
use annulus_command::program_error::ProgramError;
use annulus_core::cell_size::INLINE_VALUE_BYTES_MAX;
use annulus_core::seeded_bug::seeded_bug;
use annulus_core::space::Space;
use annulus_core::types::{KeyHash, ValueType, Version, WallTime};
use annulus_machine::clock::Clock;
use annulus_program::evaluate::{Evaluator, Unfinished};
use annulus_program::overlay::Writes;
use annulus_program::source::{Found, Keyspace, Source, Visited};
use annulus_program::{Outcome, Program};
use annulus_shared::Shared;
use annulus_shared::program_memory::Reservation;
use annulus_shared::time::Moment;
use annulus_store::{LockMode, ReadSet};
use annulus_value::hash::times::Outlook;
use annulus_value::mutation::Current;

/// The commit of a large program that has used more keys than this locks all shards.
const KEYS_BEFORE_ALL_SHARDS: usize = 64;

/// Memory that each key of a read set takes, in bytes.
const READ_SET_KEY_BYTES: usize = 16;

/// The read set of a program, which ends when this is dropped.
pub struct ReadSetGuard {
    shared: Arc<Shared>,
    pub(super) read_set: Arc<ReadSet>,
}

impl Drop for ReadSetGuard {
    fn drop(&mut self) {
        self.shared.store.read_sets().end(&self.read_set);
    }
}

/// How an evaluation has depended on the time.
#[derive(Clone, Copy)]
struct Timing {
    /// The soonest expiry time of the keys that it has found, and of their fields.
    lasts_until: WallTime,
    /// The microseconds that TIME has told, if it was called.
    reported: Option<u16>,
    /// The time at which its read set became exclusive. `None` again if the read set has grown since.
    fixed_at: Option<WallTime>,
}

/// A live key that was read. Later reads must find the same bytes, because they are the base of the program's edits.
struct CoveredCell {
    hash: KeyHash,
    key: Box<[u8]>,
    version: Version,
    expires_at: Option<WallTime>,
    value: Bytes,
    value_type: ValueType,
}

impl CoveredCell {
    /// The bytes that it does not share with the store.
    fn own_bytes(&self) -> usize {
        let value_bytes = Some(self.value.len()).filter(|bytes| *bytes <= INLINE_VALUE_BYTES_MAX);
        size_of::<Self>() + self.key.len() + value_bytes.unwrap_or(0)
    }
}

/// The store as an evaluation without locks sees it.
struct Snapshot<'a> {
    shared: &'a Shared,
    clock: Clock,
    read_set: &'a ReadSet,
    now: WallTime,
    live: HashTable<CoveredCell>,
    allocated_bytes: usize,
    /// The hashes of the keys that it has read; `None` if it has scanned, or if they are many.
    hashes: Option<Vec<KeyHash>>,
    timing: Timing,
}

impl Snapshot<'_> {
    fn find(&self, hash: KeyHash, key: &[u8]) -> Option<&CoveredCell> {
        self.live.find(hash.0, |read| *read.key == *key)
    }

    /// Makes the read set exclusive, and returns a time that no earlier reader of its keys has passed.
    fn fix_time(&mut self) -> WallTime {
        self.shared.store.read_sets().exclude_readers(self.read_set);
        *self.timing.fixed_at.insert(self.shared.advance_time(self.clock))
    }
}

impl Source for Snapshot<'_> {
    fn get(&mut self, hash: KeyHash, key: &[u8]) -> Option<Found<'_>> {
        if self.find(hash, key).is_none() {
            self.hashes.iter_mut().filter(|known| !known.contains(&hash)).for_each(|known| known.push(hash));
            self.hashes.take_if(|known| known.len() > KEYS_BEFORE_ALL_SHARDS);
            if self.read_set.add(hash) {
                self.allocated_bytes += READ_SET_KEY_BYTES;
                self.timing.fixed_at.take_if(|_| !self.read_set.has_scanned(key));
            }
            let read =
                self.shared.store.read_sets().get_covered(self.read_set, (hash, key), self.now, |cell| {
                    let Current { version, expires_at, value_type, .. } = cell?.current();
                    let value = cell?.share_whole();
                    Some(CoveredCell { hash, key: key.into(), version, expires_at, value, value_type })
                })?;
            let next_field = Outlook::of(read.value_type, &read.value, self.now).next;
            self.timing.lasts_until =
                read.expires_at.into_iter().chain(next_field).fold(self.timing.lasts_until, WallTime::min);
            self.allocated_bytes += read.own_bytes();
            self.live.insert_unique(hash.0, read, |read| read.hash.0);
        }
        self.get_again(hash, key)
    }

    fn get_again(&self, hash: KeyHash, key: &[u8]) -> Option<Found<'_>> {
        let &CoveredCell { version, expires_at, ref value, value_type, .. } = self.find(hash, key)?;
        Some(Current { version, expires_at, value, value_type }.into())
    }

    fn share(&self, hash: KeyHash, key: &[u8]) -> Option<Bytes> {
        Some(self.find(hash, key)?.value.clone())
    }

    fn forget(&mut self, hash: KeyHash, key: &[u8]) {
        if let Ok(entry) = self.live.find_entry(hash.0, |read| *read.key == *key) {
            self.allocated_bytes -= entry.remove().0.own_bytes();
        }
    }

    fn allocated_bytes(&self) -> usize {
        self.allocated_bytes
    }

    fn time(&mut self) -> Option<(WallTime, u16)> {
        let time = self.timing.fixed_at.unwrap_or_else(|| self.fix_time());
        Some((time, *self.timing.reported.insert(self.shared.time.next_micros(time))))
    }

    fn keyspace(&mut self, space: Space, pattern: Option<&[u8]>) -> Option<&mut dyn Keyspace> {
        self.hashes = None;
        if self.read_set.add_scan(space, pattern) {
            self.timing.fixed_at = None;
            // A scan passes an empty shard without its lock, so writers that have not seen the pattern must end first.
            drop(self.shared.store.read_all_shards(LockMode::Sleeps));
        }
        Some(self)
    }
}

impl Keyspace for Snapshot<'_> {
    fn count(&mut self, space: Space) -> usize {
        let store = &self.shared.store;
        store.read_sets().on_scan(Some(self.read_set));
        store.counts(space).cells
    }

    fn is_counted(&self, hash: KeyHash, key: &[u8]) -> bool {
        self.shared.store.peek(hash, key, WallTime(0), |cell| cell.is_some())
    }

    fn scan(
        &mut self,
        space: Space,
        (cursor, count): (u64, usize),
        visit: &mut dyn FnMut(&[u8], ValueType) -> bool,
    ) -> Visited {
        let store = &self.shared.store;
        let lasts_until = &mut self.timing.lasts_until;
        let page = store.scan_in(space.into(), cursor, count, self.now, |cell| {
            let sooner =
                cell.expires_at().filter(|at| at < lasts_until && self.read_set.has_scanned(cell.key()));
            *lasts_until = sooner.unwrap_or(*lasts_until);
            visit(cell.key(), cell.value_type())
        });
        store.read_sets().on_scan(Some(self.read_set));
        Visited { next: page.next, keys: page.visited, passed_over: page.passed_over }
    }
}

/// The result of such an evaluation. It shares with the store only the values that it gives to other keys.
pub struct Evaluated {
    pub read_set_guard: ReadSetGuard,
    timing: Timing,
    /// The hashes of the keys that it has used; `None` if its commit needs the locks of all shards.
    pub hashes: Option<Vec<KeyHash>>,
    /// Whether nothing that has happened since can outdate it: it has only read one key, or it was stopped.
    is_final: bool,
    /// The limit that it has exceeded, if any.
    pub(super) failure: Option<ProgramError>,
    pub(super) writes: Writes,
    /// Declared last, so that the next program gets this memory when it is free.
    pub memory: Arc<Reservation>,
}

impl Evaluated {
    /// Evaluates a program at the present time. With the read set of an `earlier` evaluation, readers of its keys wait.
    pub fn of(
        program: &mut Program,
        earlier: Option<ReadSetGuard>,
        shared: &Arc<Shared>,
        clock: Clock,
    ) -> (Self, Outcome) {
        let store = &shared.store;
        let is_repeated = earlier.is_some();
        let read_set_guard = earlier.unwrap_or_else(|| ReadSetGuard {
            shared: Arc::clone(shared),
            read_set: store.read_sets().begin(),
        });
        let read_set = &*read_set_guard.read_set;
        read_set.renew();
        program.for_each_declared(&mut Vec::new(), |key| _ = read_set.add(store.hash(key)));
        let timing = Timing { lasts_until: WallTime(u64::MAX), reported: None, fixed_at: None };
        let mut source = Snapshot {
            shared,
            clock,
            read_set,
            now: shared.advance_time(clock),
            live: HashTable::new(),
            allocated_bytes: 0,
            hashes: Some(Vec::new()),
            timing,
        };
        if is_repeated {
            source.now = source.fix_time();
        }
        program.setting.now = source.now;
        let mut evaluator = Evaluator::default();
        let mut outcome = Outcome::default();
        let mut node = Node::with_all_keys(shared, clock);
        let memory = node.allow_waiting();
        let failure = match evaluator.evaluate(program, &mut source, &mut node, &mut outcome) {
            Err(Unfinished::Listing(..) | Unfinished::Large) => unreachable!("it has all keys, and no meter"),
            Err(Unfinished::Failed(error)) => Some(error),
            Ok(()) => None,
        };
        let mut writes = if failure.is_none() { evaluator.writes } else { Writes::default() };
        writes.assemble(&source);
        // The connection is charged for the length of its reply.
        outcome.reply.shrink_to_fit();
        let Snapshot { timing, hashes, .. } = source;
        let only_reads = writes.as_slice().is_empty() && outcome.blocked.is_none() && !outcome.publishes();
        let is_stopped = matches!(failure, Some(ProgramError::TooSlow(_)));
        let is_final = is_stopped
            || only_reads && hashes.as_ref().is_some_and(|it| it.len() <= 1) && timing.reported.is_none();
        (Self { read_set_guard, timing, hashes, is_final, failure, writes, memory }, outcome)
    }

    /// The moment at which it takes effect if it is stored at the time `now`; `None` if it is outdated. The caller has
    /// locked the shards of the keys that it has used.
    pub(super) fn moment(&self, now: WallTime) -> Option<Moment> {
        let Timing { lasts_until, reported, fixed_at } = self.timing;
        let read_set = &self.read_set_guard.read_set;
        let is_changed = read_set.is_changed();
        seeded_bug!(ReadSetChangeIgnored => let is_changed = false);
        let time = match fixed_at {
            _ if self.is_final => now,
            _ if is_changed => return None,
            _ if reported.is_none() && now < lasts_until => now,
            then => then.filter(|then| *then < lasts_until && !read_set.is_seen())?,
        };
        Some(Moment::of(time, reported))
    }
}
