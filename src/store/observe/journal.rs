//! The journal: changes of the store that were not written to the commit log yet.
//!
//! Invariants: a change is recorded under the lock of its shard. Each thread has a buffer, so the records of a group
//! are in their order only for each thread. Stored cells need none, because versions order them; removals are numbered.
//! What [`Journal::take`] returns is a *group*, a consistent cut: with a change it has everything that was recorded
//! before it and not taken yet. An answer that depends on a change must wait until the group of that change is saved;
//! [`Journal::take_awaited`] says which one this is. Without a commit log nothing is recorded.
//!
//! No thread holds two domains, so one that stands still in its own holds up the taker of a group, but no other writer.
//! The taker first announces which group it closes, and then visits one domain after another. A writer that finds its
//! domain still in that group closes it there, and records in the next one. A change that follows one in the next
//! group finds the announcement too, which makes the cut consistent.
//!
//! ```text
//! threads ─► a buffer for each domain ─► take: one group ─► commit log ─► set_saved ─► waiting answers
//! ```

use std::cell::{Cell as ThreadCell, RefCell};
use std::collections::HashSet;
use std::mem::{self, ManuallyDrop};
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Mutex, MutexGuard, OnceLock, TryLockError};

use bytes::Bytes;
use crossbeam::utils::CachePadded;

use crate::allocation::domain::own_domain;
use crate::cell::sharing::{Shareable, is_long};
use crate::config::{CROWDED_BYTES, DOMAINS, UNSAVED_BYTES_MAX};
use crate::memory::OutOfMemory;
use crate::observe::flags::{ActiveObservers, Observers};
use crate::observe::unsaved_keys::UnsavedKeys;
use crate::shard_lock::mode::LockMode;
use annulus_core::cells::cell::{Cell, Content};
use annulus_core::encoding::record::Record;
use annulus_core::seeded_bug::seeded_bug;
use annulus_core::space::{Space, Spaces};
use annulus_core::types::{KeyHash, Stamp};
use annulus_core::unpoisoned::Unpoisoned;

/// Exchanges the state that a thread keeps between calls, for a simulator that runs several threads on one.
#[cfg(all(feature = "simulation", debug_assertions))]
pub fn swap_thread_state(state: u64) -> u64 {
    AWAITED.replace(state)
}

thread_local! {
    /// The latest unsaved group that the operations of this thread depend on, or 0.
    static AWAITED: ThreadCell<u64> = const { ThreadCell::new(0) };
    /// The changes of an operation on several keys, with the hashes of these keys, until it has made all of them.
    /// It has no destructor, because that of a user's thread-local value may still write.
    static TOGETHER: ManuallyDrop<RefCell<(Records, Vec<KeyHash>)>> = ManuallyDrop::default();
    static FREES_TOGETHER: FreesTogether = const { FreesTogether };
    static RECORDING: ThreadCell<Recording> = const { ThreadCell::new(Recording::Alone) };
}

/// How the next record of a thread gets into the journal.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Recording {
    Alone,
    /// With the others of its operation.
    Together,
    /// Through the caller of [`Journal::collect`].
    Collected,
}

/// Whether this thread keeps records of its own, which a simulated thread must not leave to another one.
#[cfg(all(feature = "simulation", debug_assertions))]
pub(crate) fn is_collecting() -> bool {
    RECORDING.get() == Recording::Collected
}

/// Frees those buffers when its thread ends.
struct FreesTogether;

impl Drop for FreesTogether {
    fn drop(&mut self) {
        TOGETHER.with(|together| drop(together.take()));
    }
}

/// The number of such hashes for which a thread keeps memory.
const KEPT_HASHES_MAX: usize = 1024;

/// Encoded records.
#[derive(Default, Debug)]
pub struct Records {
    short: Vec<u8>,
    /// Long values, which are not copied, and where in `short` each belongs.
    long: Vec<(usize, Bytes)>,
    long_bytes: usize,
    /// The last removal before the latest record.
    removals: Option<u64>,
}

impl Records {
    /// Adds a record that was made after `removals` removals.
    fn push_after(&mut self, removals: u64, record: &Record<'_>, shareable: Shareable<'_>) {
        if self.removals != Some(removals) {
            self.push_nothing(removals);
        }
        self.push_shared(record, shareable);
    }

    /// Adds a record.
    pub fn push(&mut self, record: &Record<'_>) {
        self.push_shared(record, Shareable(None));
    }

    /// Adds a record whose value may be a part of `shareable`.
    pub(crate) fn push_shared(&mut self, record: &Record<'_>, shareable: Shareable<'_>) {
        let value = record.encode(&mut self.short);
        if is_long(value) {
            self.long_bytes += value.len();
            self.long.push((self.short.len(), shareable.share(value)));
        } else {
            self.short.extend_from_slice(value);
        }
    }

    /// Whether there are none.
    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.bytes() == 0
    }

    /// Their length in bytes.
    #[must_use]
    pub const fn bytes(&self) -> usize {
        self.short.len() + self.long_bytes
    }

    /// The same without the long values, which are shared.
    pub const fn copied_bytes(&self) -> usize {
        self.short.len()
    }

    /// The parts that they consist of.
    pub fn into_parts(self) -> impl Iterator<Item = Bytes> {
        let mut short = Bytes::from(self.short);
        let mut taken = 0;
        let mut parts = Vec::new();
        for (at, value) in self.long {
            parts.extend([short.split_to(at - mem::replace(&mut taken, at)), value]);
        }
        parts.into_iter().chain([short]).filter(|part| !part.is_empty())
    }

    /// Returns those parts, and shares them from now on. It copies a bounded number of bytes.
    pub fn share(&mut self) -> Vec<Bytes> {
        self.long_bytes = self.bytes();
        // A few bytes must not keep a large buffer alive.
        let is_few = self.short.len() < KEPT_BYTES_MAX;
        let short = if is_few { self.short.clone() } else { mem::take(&mut self.short) };
        self.short.clear();
        let parts: Vec<Bytes> =
            Self { short, long: mem::take(&mut self.long), ..Self::default() }.into_parts().collect();
        self.long.extend(parts.iter().map(|part| (0, part.clone())));
        parts
    }

    /// Appends the parts that they consist of to `parts`.
    pub fn add_parts<'a>(&'a self, parts: &mut Vec<&'a [u8]>) {
        let mut from = 0;
        for (at, value) in &self.long {
            parts.extend([&self.short[from..*at], value]);
            from = *at;
        }
        parts.push(&self.short[from..]);
    }

    /// Removes all of them, and keeps the memory of a usual number.
    pub fn clear(&mut self) {
        self.short.clear();
        self.short.shrink_to(KEPT_BYTES_MAX);
        self.long.clear();
        self.long_bytes = 0;
        self.removals = None;
    }

    /// Adds a record that changes nothing.
    fn push_nothing(&mut self, removals: u64) {
        self.push(&Record::Removals(removals));
        self.removals = Some(removals);
    }

    /// These records, followed by all of `others`.
    #[must_use]
    pub fn joined(mut self, others: &[Self]) -> Self {
        others.iter().for_each(|others| self.append(others));
        self
    }

    fn append(&mut self, others: &Self) {
        let start = self.short.len();
        self.short.extend_from_slice(&others.short);
        self.long.extend(others.long.iter().map(|(at, value)| (start + at, value.clone())));
        self.long_bytes += others.long_bytes;
        self.removals = others.removals;
    }
}

/// The capacity that an empty buffer keeps.
const KEPT_BYTES_MAX: usize = 1 << 20;

/// What the threads of one domain have recorded.
#[derive(Default)]
struct Domain {
    /// The number of the group that these records will be in; the same in all domains, except while one is being taken.
    group: u64,
    records: Records,
    /// Its part of the group that is being taken, if a writer has come before the taker.
    closed: Records,
}

impl Domain {
    #[cold]
    fn close_group(&mut self) {
        mem::swap(&mut self.records, &mut self.closed);
        self.group += 1;
    }
}

/// The disk of this node, and those of followers without which a mirror's primary has no majority.
const OWN_DISK: u8 = 1;
const NEEDED_DISKS: u8 = 2;

/// The journal of a store.
#[derive(Default)]
pub struct Journal {
    /// The journal is one of them, and holds the set so that it can tell by itself whether it is on.
    pub(crate) observers: ActiveObservers,
    /// The files lack what was stored before it began to record.
    is_partial: AtomicBool,
    /// Meanwhile, the keys that were recorded whole in the place of a patch, so that their next patches have a base.
    based: Mutex<HashSet<KeyHash>>,
    /// Which disks are full, of [`OWN_DISK`] and [`NEEDED_DISKS`]: values of clients are refused.
    full_disks: AtomicU8,
    /// The disk is slower than the writes, which would take ever more memory: values of clients are refused until what
    /// was recorded is being saved.
    is_behind: AtomicBool,
    /// Whether the clients wait meanwhile, so that nothing is refused.
    writers_wait: AtomicBool,
    /// Whether a domain has more than [`CROWDED_BYTES`].
    is_crowded: AtomicBool,
    /// By how many bytes that bound is lower on a node with little memory.
    lacking_bytes: AtomicUsize,
    domains: [CachePadded<Mutex<Domain>>; DOMAINS],
    /// The groups before this one are closed. It guards no data, and the locks of shards order the reads of it.
    open_from: CachePadded<AtomicU64>,
    /// The last group with a change of each key.
    keys: OnceLock<UnsavedKeys>,
    /// Number of removals. Like the next two, it has a cache line apart from the flags that every request reads.
    removals: CachePadded<AtomicU64>,
    /// The last group with any change.
    last: CachePadded<AtomicU64>,
    /// All groups up to this one are saved.
    saved: CachePadded<AtomicU64>,
    syncs_later: AtomicBool,
    /// Whether every expiry is recorded, so that other stores remove the same cells, whatever their clocks say.
    records_expiry: AtomicBool,
    /// See [`set_lead_ms`](Self::set_lead_ms).
    lead_ms: AtomicU64,
    /// Up to this group, a change counts as saved only when it survives a loss of power.
    synced_until: CachePadded<AtomicU64>,
}

impl Journal {
    /// Begins to record changes; `saved` is the number of the last group in the commit log.
    pub fn begin(&self, saved: u64) {
        // A member of a mirror that returns to its files counts from an earlier group again.
        self.keys.get_or_init(UnsavedKeys::new).rewind(saved);
        self.open_from.store(0, Ordering::Relaxed);
        for domain in &self.domains {
            lock(domain).group = saved + 1;
        }
        self.saved.store(saved, Ordering::Relaxed);
        self.last.store(saved, Ordering::Relaxed);
        self.set_recording(true);
    }

    /// Stops recording, or goes on with the next group. This is for a mirror, whose groups keep their numbers.
    pub fn set_recording(&self, is_recording: bool) {
        self.observers.set(Observers::JOURNAL, is_recording);
    }

    /// Stops recording. What is recorded meanwhile must still be taken, and count as saved.
    pub fn end(&self) {
        self.set_recording(false);
        self.forget_disk();
    }

    /// Ends the waits and refusals that are due to a disk.
    pub fn forget_disk(&self) {
        self.set_full(false);
        for flag in [&self.syncs_later, &self.is_behind, &self.is_crowded] {
            flag.store(false, Ordering::SeqCst);
        }
    }

    /// Prepares the journal of a mirror's member. It records the removal of every expired cell, once it is on.
    pub fn prepare_mirror(&self) {
        self.begin(0);
        self.set_recording(false);
        self.record_all_expiry();
    }

    /// Has it record the removal of every expired cell from now on.
    pub fn record_all_expiry(&self) {
        self.records_expiry.store(true, Ordering::Relaxed);
    }

    /// Records by how much the store's time is ahead of the clock. The strings of database 0 are then saved with expiry
    /// times that are so much earlier, in whole cells and in snapshots, because the next process goes by the clock.
    pub fn set_lead_ms(&self, lead_ms: u64) {
        if self.lead_ms.load(Ordering::Relaxed) != lead_ms {
            self.lead_ms.store(lead_ms, Ordering::Relaxed);
        }
    }

    /// A cell as it is to be saved.
    #[inline(always)]
    pub(crate) fn as_saved<'c>(&self, key: &[u8], mut cell: Cell<'c>) -> Cell<'c> {
        if let Content::Value { expires_at: Some(at), value_type, .. } = &mut cell.content
            && let lead_ms @ 1.. = self.lead_ms.load(Ordering::Relaxed)
            && Space::of(key).0 == Space::DEFAULT
            && !value_type.is_collection()
            && at.unheld() == *at
        {
            at.0 = at.0.saturating_sub(lead_ms);
        }
        cell
    }

    pub(crate) fn records_all_expiry(&self) -> bool {
        self.records_expiry.load(Ordering::Relaxed)
    }

    /// Records whether the files lack what was stored before [`begin`](Self::begin).
    pub fn set_partial(&self, is_partial: bool) {
        self.is_partial.store(is_partial, Ordering::SeqCst);
        *self.based.lock().unpoisoned() = HashSet::new();
    }

    /// Whether a change of this key may be recorded as a patch. If not, the caller must record its whole cell.
    pub(crate) fn takes_patch(&self, hash: KeyHash) -> bool {
        let is_first = || self.based.lock().unpoisoned().insert(hash);
        !(self.is_partial.load(Ordering::SeqCst) && is_first())
    }

    /// Records a [patch](Record::Patched), under the lock of the key's shard.
    pub(crate) fn record_patched(&self, hash: KeyHash, patched: &Record<'_>) {
        self.record(hash, self.removals.load(Ordering::Relaxed), patched, Shareable(None));
    }

    /// Whether the next process finds everything that is saved.
    #[must_use]
    pub fn is_whole(&self) -> bool {
        self.observers.any(Observers::JOURNAL, Ordering::Acquire) && !self.is_partial.load(Ordering::SeqCst)
    }

    /// Whether changes are recorded.
    #[inline]
    #[must_use]
    pub fn is_on(&self) -> bool {
        self.observers.any(Observers::JOURNAL, Ordering::Relaxed)
    }

    /// Records whether the disk is full; returns whether it was.
    pub fn set_full(&self, is_full: bool) -> bool {
        self.record_disks(OWN_DISK, is_full)
    }

    /// The same for the disks of followers that a majority needs.
    pub fn set_followers_full(&self, are_full: bool) -> bool {
        self.record_disks(NEEDED_DISKS, are_full)
    }

    fn record_disks(&self, disks: u8, are_full: bool) -> bool {
        let were_full = self.full_disks.load(Ordering::Relaxed) & disks != 0;
        match (were_full, are_full) {
            (false, true) => _ = self.full_disks.fetch_or(disks, Ordering::Relaxed),
            (true, false) => _ = self.full_disks.fetch_and(!disks, Ordering::Relaxed),
            _ => {}
        }
        were_full
    }

    /// Whether the disk is full.
    #[must_use]
    pub fn is_full(&self) -> bool {
        self.full_disks.load(Ordering::Relaxed) & OWN_DISK != 0
    }

    /// Whether the disk or the followers are slower than the writes.
    #[inline]
    pub fn is_behind(&self) -> bool {
        self.is_behind.load(Ordering::Relaxed)
    }

    /// Records that the store's owner has its writers wait for the disk, so that a journal that is behind refuses none.
    pub fn set_writers_wait(&self) {
        seeded_bug!(BurstRefused => return);
        self.writers_wait.store(true, Ordering::Relaxed);
    }

    /// Whether values are refused because the journal is behind.
    #[inline]
    pub(crate) fn is_overrun(&self) -> bool {
        self.is_behind() && !self.writers_wait.load(Ordering::Relaxed)
    }

    /// Refuses new values while the disk is full or too slow. Removals go on.
    #[inline]
    pub(crate) fn check_space(&self) -> Result<(), OutOfMemory> {
        let is_any_full = self.full_disks.load(Ordering::Relaxed) != 0;
        if is_any_full || self.is_overrun() { Err(OutOfMemory::Disk) } else { Ok(()) }
    }

    /// Records a stored cell, under the lock of the key's shard.
    pub(crate) fn record_stored(&self, hash: KeyHash, key: &[u8], cell: Cell<'_>, shareable: Shareable<'_>) {
        let cell = self.as_saved(key, cell);
        self.record(hash, self.removals.load(Ordering::Relaxed), &Record::Stored { key, cell }, shareable);
    }

    /// Records that a key has no cell any more, under the lock of its shard.
    pub(crate) fn record_dropped(&self, hash: KeyHash, key: &[u8], until: Stamp) {
        let number = self.next_removal();
        self.record(hash, number, &Record::Dropped { key, until, number }, Shareable(None));
    }

    /// Records that these spaces are empty, under the locks of all shards.
    pub(crate) fn record_cleared(&self, until: Stamp, spaces: Spaces) {
        let number = self.next_removal();
        self.record(KeyHash(0), number, &Record::Cleared { until, number, spaces }, Shareable(None));
        // Any key may be gone.
        if let Some(keys) = self.keys.get() {
            keys.record_all(self.last());
        }
    }

    /// The number of a removal. Shards' locks order it and the records of the same key.
    fn next_removal(&self) -> u64 {
        self.removals.fetch_add(1, Ordering::Relaxed) + 1
    }

    /// Locks the domain of this thread, in the group that is open.
    #[inline]
    fn open_domain(&self) -> MutexGuard<'_, Domain> {
        let mut domain = lock(&self.domains[own_domain()]);
        if domain.group < self.open_from.load(Ordering::Relaxed) {
            domain.close_group();
        }
        domain
    }

    #[inline(never)]
    fn record(&self, hash: KeyHash, removals: u64, record: &Record<'_>, shareable: Shareable<'_>) {
        let recording = RECORDING.get();
        if recording != Recording::Alone {
            TOGETHER.with(|together| {
                let (records, hashes) = &mut *together.borrow_mut();
                if recording == Recording::Together {
                    hashes.push(hash);
                } else if records.is_empty() {
                    // A snapshot that has seen this change must wait for the open group.
                    self.last.fetch_max(self.open_domain().group, Ordering::Release);
                }
                records.push_after(removals, record, shareable);
            });
        } else {
            let mut domain = self.open_domain();
            self.record_length(&domain);
            domain.records.push_after(removals, record, shareable);
            let group = domain.group;
            drop(domain);
            self.record_group(hash, group);
        }
    }

    /// Records whether what was recorded before is too much. One long value is no sign of a slow disk.
    fn record_length(&self, domain: &Domain) {
        if domain.records.bytes() + self.lacking_bytes.load(Ordering::Relaxed) > CROWDED_BYTES {
            self.is_crowded.store(true, Ordering::Relaxed);
            if domain.records.bytes() > UNSAVED_BYTES_MAX {
                self.is_behind.store(true, Ordering::Relaxed);
            }
        }
    }

    /// Has clients slow down when a thread has recorded so much, if that is less than usual.
    pub fn lower_crowded_bytes(&self, bytes: usize) {
        self.lacking_bytes.store(CROWDED_BYTES.saturating_sub(bytes), Ordering::Relaxed);
    }

    /// Whether so much waits for the log writer that clients should slow down.
    #[inline]
    pub fn is_crowded(&self) -> bool {
        self.is_crowded.load(Ordering::Relaxed)
    }

    fn record_group(&self, hash: KeyHash, group: u64) {
        if let Some(keys) = self.keys.get() {
            keys.record(hash, group);
        }
        if self.last.load(Ordering::Relaxed) < group {
            self.last.fetch_max(group, Ordering::Release);
        }
        AWAITED.set(AWAITED.get().max(group));
    }

    /// Records that an operation of this thread has seen a key: its answer must wait until that is saved.
    #[inline]
    pub(crate) fn record_seen(&self, hash: KeyHash) {
        if self.is_on() {
            self.wait_for_key(hash);
        }
    }

    /// The last groups of all keys, which every read and write looks up while the journal is on.
    #[inline]
    pub(crate) fn unsaved_keys(&self) -> Option<&UnsavedKeys> {
        self.keys.get().filter(|_| self.is_on())
    }

    fn wait_for_key(&self, hash: KeyHash) {
        self.wait_for(self.keys.get().map_or(0, |keys| keys.last_group(hash)));
    }

    /// The same for an operation that has seen many keys.
    #[inline]
    pub fn record_all_seen(&self) {
        if self.is_on() {
            self.wait_for(self.last());
        }
    }

    /// The same for an operation whose answer lets other nodes forget something, or is durable: everything that it has
    /// seen must survive a loss of power.
    #[inline]
    pub fn record_all_relied_on(&self) {
        if self.syncs_later.load(Ordering::Relaxed) {
            self.begin_synced_group();
        }
    }

    /// Records that a change counts as saved before it survives a loss of power.
    pub fn set_syncs_later(&self) {
        self.syncs_later.store(true, Ordering::Relaxed);
    }

    /// Has the next answer of this thread wait until everything that was recorded before survives a loss of power.
    #[inline(never)]
    pub fn begin_synced_group(&self) {
        self.await_next_group(|group| _ = self.synced_until.fetch_max(group, Ordering::Relaxed));
    }

    /// Has the next answer of this thread wait for a group that was not taken yet, even if nothing has changed.
    #[inline(never)]
    pub fn begin_group(&self) {
        self.await_next_group(drop);
    }

    /// Records the [position](Record::Position) with which the next changes of this thread begin a mirror's group.
    pub fn record_boundary(&self, position: &Record<'_>) {
        let mut domain = self.open_domain();
        domain.records.push(position);
        // The group may be applied without the records before it.
        domain.records.removals = None;
        self.last.fetch_max(domain.group, Ordering::Release);
    }

    fn await_next_group(&self, before_taken: impl FnOnce(u64)) {
        let mut domain = self.open_domain();
        // Without a record there would be no group.
        domain.records.push_nothing(self.removals.load(Ordering::Relaxed));
        let group = domain.group;
        before_taken(group);
        drop(domain);
        self.last.fetch_max(group, Ordering::Release);
        AWAITED.set(AWAITED.get().max(group));
    }

    /// Whether a group that was taken must be synced before it counts as saved.
    #[must_use]
    pub fn is_relied_on(&self, group: u64) -> bool {
        seeded_bug!(ComparedBeforeSynced => return false);
        group <= self.synced_until.load(Ordering::Relaxed)
    }

    /// Has the next answer of this thread wait for a group.
    pub fn wait_for(&self, group: u64) {
        if group > self.saved() {
            AWAITED.set(AWAITED.get().max(group));
        }
    }

    /// The group that everything which this thread has done since the last call depends on; `None` if that is saved.
    #[inline]
    pub fn take_awaited(&self) -> Option<u64> {
        if !self.is_on() {
            return None;
        }
        let awaited = AWAITED.replace(0);
        (awaited > self.saved()).then_some(awaited)
    }

    /// The same, which the next answer of this thread still waits for.
    #[must_use]
    pub fn awaited(&self) -> Option<u64> {
        Some(AWAITED.get()).filter(|awaited| self.is_on() && *awaited > self.saved())
    }

    /// Whether this thread has no group to [take](Self::take_awaited).
    #[inline(always)]
    #[must_use]
    pub fn awaits_nothing(&self) -> bool {
        !self.is_on() || AWAITED.get() == 0
    }

    /// The last group with any change so far.
    #[must_use]
    pub fn last(&self) -> u64 {
        self.last.load(Ordering::Acquire)
    }

    /// Whether all changes are saved.
    #[must_use]
    pub fn is_saved(&self) -> bool {
        self.last() <= self.saved()
    }

    /// All groups up to this one are saved.
    #[inline]
    #[must_use]
    pub fn saved(&self) -> u64 {
        self.saved.load(Ordering::SeqCst)
    }

    /// Records that all groups up to this one are saved.
    pub fn set_saved(&self, group: u64) {
        self.saved.store(group, Ordering::SeqCst);
    }

    /// Whether no writer stays in a domain for longer than an event loop spins. An event loop asks this before it
    /// [takes](Self::take) a group, and otherwise leaves that to a thread that may sleep.
    #[must_use]
    pub fn is_free(&self) -> bool {
        self.domains.iter().all(|domain| {
            let is_held = || matches!(domain.try_lock(), Err(TryLockError::WouldBlock));
            LockMode::Spins.spin(|| (!is_held()).then_some(())).is_some()
        })
    }

    /// Takes the next group, of which each domain fills one of the empty buffers `into`; returns its number, or `None`
    /// if nothing has changed. Only one thread at a time takes groups.
    pub fn take(&self, into: &mut [Records; DOMAINS]) -> Option<u64> {
        let group_of = |domain: MutexGuard<'_, Domain>| (!domain.records.is_empty()).then_some(domain.group);
        let group = self.domains.iter().find_map(|domain| group_of(lock(domain)))?;
        self.open_from.store(group + 1, Ordering::Relaxed);
        for (domain, records) in self.domains.iter().zip(into.iter_mut()) {
            let mut domain = lock(domain);
            if domain.group == group {
                mem::swap(&mut domain.records, records);
                domain.group += 1;
            } else {
                assert_eq!(domain.group, group + 1, "two threads take groups at once");
                mem::swap(&mut domain.closed, records);
            }
        }
        // Until here, a writer may have set these for the records of this group.
        for flag in [&self.is_behind, &self.is_crowded].into_iter().filter(|it| it.load(Ordering::Relaxed)) {
            flag.store(false, Ordering::Relaxed);
        }
        Some(group)
    }

    /// Begins an operation on several keys, whose shards are locked: its changes will be in the same group.
    #[inline]
    pub(crate) fn begin_together(&self) {
        if self.is_on() {
            RECORDING.set(Recording::Together);
        }
    }

    /// Ends it, before the shards are unlocked. Returns whether one had begun.
    #[inline]
    pub(crate) fn end_together(&self) -> bool {
        let was_together = RECORDING.replace(Recording::Alone) == Recording::Together;
        if was_together {
            TOGETHER.with(|together| {
                let (records, hashes) = &mut *together.borrow_mut();
                self.record_together(records, hashes);
            });
            FREES_TOGETHER.try_with(|_| ()).unwrap_or_else(|_| drop(FreesTogether));
        }
        was_together
    }

    /// Returns what `change` records, for a follower, whose replies wait for no group. The journal must
    /// [get](Self::add_collected) that before the next group is taken.
    pub fn collect(&self, change: impl FnOnce()) -> Records {
        RECORDING.set(Recording::Collected);
        change();
        RECORDING.set(Recording::Alone);
        TOGETHER.with(|together| mem::take(&mut together.borrow_mut().0))
    }

    /// Records what any thread has [collected](Self::collect), behind the records of this one.
    pub fn add_collected(&self, records: &Records) {
        if !records.is_empty() {
            self.open_domain().records.append(records);
        }
    }

    fn record_together(&self, records: &mut Records, hashes: &mut Vec<KeyHash>) {
        if hashes.is_empty() {
            return;
        }
        let mut domain = self.open_domain();
        self.record_length(&domain);
        domain.records.append(records);
        let group = domain.group;
        drop(domain);
        records.clear();
        hashes.drain(..).for_each(|hash| self.record_group(hash, group));
        hashes.shrink_to(KEPT_HASHES_MAX);
    }
}

fn lock(domain: &Mutex<Domain>) -> MutexGuard<'_, Domain> {
    domain.lock().unpoisoned()
}

#[cfg(test)]
mod tests {
    use std::array;
    use std::thread;

    use super::*;
    use crate::allocation::domain::in_domain;
    use annulus_core::types::{Version, WriterId};

    fn keys(records: &[Records]) -> Vec<Vec<u8>> {
        let mut parts = Vec::new();
        records.iter().for_each(|records| records.add_parts(&mut parts));
        let bytes = parts.concat();
        let mut rest = &bytes[..];
        let mut keys = Vec::new();
        while let Some((record, others)) = Record::decode(rest) {
            if let Record::Dropped { key, .. } = record {
                keys.push(key.to_vec());
            }
            rest = others;
        }
        keys
    }

    #[test]
    fn an_answer_waits_for_what_it_depends_on_and_for_nothing_else() {
        let journal = Journal::default();
        let one = KeyHash(1);
        let other = KeyHash(2);
        assert_eq!(journal.take_awaited(), None, "nothing is recorded");
        journal.begin(7);
        journal.record_dropped(one, b"one", Stamp(1));
        assert_eq!((journal.take_awaited(), journal.take_awaited()), (Some(8), None));
        journal.record_seen(other);
        assert_eq!(journal.take_awaited(), None);
        journal.record_seen(one);
        assert_eq!(journal.take_awaited(), Some(8));
        let mut records = array::from_fn(|_| Records::default());
        assert_eq!(journal.take(&mut records), Some(8));
        journal.record_dropped(other, b"other", Stamp(1));
        assert_eq!(journal.take_awaited(), Some(9));
        journal.record_all_seen();
        assert_eq!(journal.take_awaited(), Some(9));
        journal.set_saved(8);
        journal.record_seen(one);
        assert_eq!(journal.take_awaited(), None);
        assert_eq!(keys(&records), [b"one"]);
        records.iter_mut().for_each(Records::clear);
        assert_eq!((journal.take(&mut records), keys(&records)), (Some(9), vec![b"other".to_vec()]));
        records.iter_mut().for_each(Records::clear);
        assert_eq!(journal.take(&mut records), None);
    }

    #[test]
    fn values_are_refused_while_the_disk_is_slower_than_they_come() {
        let journal = Journal::default();
        journal.begin(0);
        let value = vec![b'v'; UNSAVED_BYTES_MAX / 2];
        let content = Content::string(&value, None);
        let version = Version { stamp: Stamp(1), writer: WriterId(1) };
        for _ in 0..3 {
            assert!(journal.check_space().is_ok());
            journal.record_stored(KeyHash(1), b"k", Cell { version, content }, Shareable(None));
        }
        assert!(journal.check_space().is_err());
        journal.take(&mut array::from_fn(|_| Records::default()));
        assert!(journal.check_space().is_ok(), "they are being saved");
    }

    #[test]
    fn a_writer_that_stands_still_holds_up_no_other_and_the_group_stays_a_cut() {
        let journal = Journal::default();
        journal.begin(0);
        let record = |domain, key: &[u8]| {
            in_domain(domain, || journal.record_dropped(KeyHash(1), key, Stamp(1)));
            journal.take_awaited()
        };
        record(0, b"early");
        record(2, b"before");
        let mut records = array::from_fn(|_| Records::default());
        assert!(journal.is_free());
        thread::scope(|scope| {
            let stopped = lock(&journal.domains[1]);
            assert!(!journal.is_free());
            let taker = scope.spawn(|| journal.take(&mut records));
            // The taker passes the first domain, and waits for the second one.
            let passed = (0..1_000_000).find(|_| {
                thread::yield_now();
                journal.domains[0].try_lock().is_ok_and(|domain| domain.group == 2)
            });
            assert!(passed.is_some(), "the taker holds a domain while it waits");
            assert_eq!(record(0, b"cause"), Some(2));
            assert_eq!(record(2, b"effect"), Some(2), "a change is in an earlier group than its cause");
            drop(stopped);
            assert_eq!(taker.join().unwrap(), Some(1));
        });
        assert_eq!(keys(&records), [&b"early"[..], b"before"]);
        records.iter_mut().for_each(Records::clear);
        assert_eq!(journal.take(&mut records), Some(2));
        assert_eq!(keys(&records), [&b"cause"[..], b"effect"]);
    }

    #[test]
    fn changes_that_belong_together_are_in_one_group() {
        let journal = Journal::default();
        journal.begin(0);
        let mut records = array::from_fn(|_| Records::default());
        journal.begin_together();
        journal.record_dropped(KeyHash(1), b"one", Stamp(1));
        assert_eq!(journal.take(&mut records), None, "the operation is not finished");
        journal.record_dropped(KeyHash(2), b"two", Stamp(1));
        journal.end_together();
        assert_eq!(journal.take_awaited(), Some(1));
        assert_eq!(journal.take(&mut records), Some(1));
        assert_eq!(keys(&records), [b"one", b"two"]);
        journal.begin_together();
        journal.end_together();
        assert_eq!(journal.take_awaited(), None, "nothing was changed");
    }
}
