//! The clients that wait for keys of this node, wherever they are connected.
//!
//! Invariant: a try that finds nothing adds its waiter before the next change of the key is evaluated, because both
//! happen under the lock of the key's shard, or at its proposer. A waiter lasts only while its worker renews it, and
//! each renewal looks at the stored value, which makes up for a lost wake-up. No shard is locked under a bucket's lock.

pub mod notices;
mod queue;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

use annulus_command::blocking::{Form, Shape, only_consumes};
use annulus_command::spec::{entry, find};
use annulus_core::cells::change::CellAction;
use annulus_core::seeded_bug::seeded_bug;
use annulus_core::space::{Space, Spaces};
use annulus_core::types::{KeyHash, Timestamp, ValueType, Version, WallTime};
use annulus_machine::clock::Clock;
use annulus_program::Program;
use annulus_program::wait::Wait;
use annulus_program::waiter::Waiter;
use annulus_protocol::message::peer::Kind;
use annulus_store::key_locks::WakeLock;
use annulus_store::{LiveCell, LockMode, Store};
use notices::Notices;
use parking_lot::Mutex;
use queue::{Queue, Waking};

/// Number of parts of a node's table of waiters, each with its own lock.
const BUCKETS: usize = 256;

/// A search for the awaited keys looks at so many keys.
const AWAITED_COMPARED_MAX: usize = 10_000;

/// A stored key and its hash.
pub(crate) type Key<'a> = (KeyHash, &'a [u8]);

/// Some of the keys that have waiters.
#[derive(Default)]
struct Bucket {
    queues: Mutex<BTreeMap<Box<[u8]>, Queue>>,
    /// Their number, so that a change takes no lock if there are none.
    len: AtomicUsize,
}

/// The waiters of a node's keys, and the numbers of its own blocked clients.
pub struct Waiters {
    buckets: Box<[Bucket]>,
    last_since: AtomicU64,
    pub blocked_clients: AtomicU64,
    /// The number of keys for which they wait.
    pub waited_keys: AtomicUsize,
}

impl Default for Waiters {
    fn default() -> Self {
        Self {
            buckets: (0..BUCKETS).map(|_| Bucket::default()).collect(),
            last_since: AtomicU64::new(0),
            blocked_clients: AtomicU64::new(0),
            waited_keys: AtomicUsize::new(0),
        }
    }
}

/// Whether a program changes streams without giving any reader more to read.
pub fn consumes(program: &Program) -> bool {
    program.commands.iter().all(|command| command.get(0).is_none_or(only_consumes))
}

impl Waiters {
    /// The number of this node's clients that are blocked.
    pub fn blocked(&self) -> u64 {
        self.blocked_clients.load(Ordering::Relaxed)
    }

    /// The number of this node's keys that have waiters.
    pub fn awaited_keys(&self) -> usize {
        self.buckets.iter().map(|bucket| bucket.len.load(Ordering::Relaxed)).sum()
    }

    /// The `count` keys with most waiters, and the numbers of these.
    pub(crate) fn most_awaited(&self, count: usize) -> Vec<(Box<[u8]>, usize)> {
        let mut most = Vec::<(Box<[u8]>, usize)>::new();
        let mut left = AWAITED_COMPARED_MAX;
        for bucket in self.buckets.iter().filter(|bucket| bucket.len.load(Ordering::Relaxed) > 0) {
            for (key, queue) in bucket.queues.lock().iter().take(left) {
                left -= 1;
                let place = most.partition_point(|(_, waiters)| *waiters >= queue.len());
                if place < count {
                    most.insert(place, (key.clone(), queue.len()));
                    most.truncate(count);
                }
            }
        }
        most
    }

    /// The `since` of a command that arrives now.
    pub fn next_since(&self, wall: WallTime) -> u64 {
        self.last_since.fetch_max(wall.0 * 1000, Ordering::Relaxed);
        self.last_since.fetch_add(1, Ordering::Relaxed)
    }

    /// Returns `false` only if no client waits for a key with this hash.
    #[inline]
    pub fn may_wait_for(&self, hash: KeyHash) -> bool {
        self.bucket(hash).len.load(Ordering::Relaxed) > 0
    }

    #[inline]
    fn bucket(&self, hash: KeyHash) -> &Bucket {
        &self.buckets[hash.0 as usize % BUCKETS]
    }

    /// Passes the queue of a key to `act`, if it has one or `act` `adds` a waiter. Returns whether waiters are left.
    fn with(&self, (hash, key): Key<'_>, adds: bool, act: &mut dyn FnMut(&mut Queue)) -> bool {
        let bucket = self.bucket(hash);
        if !adds && bucket.len.load(Ordering::Relaxed) == 0 {
            return false;
        }
        let mut queues = bucket.queues.lock();
        let queue = match queues.get_mut(key) {
            Some(queue) => queue,
            None if adds => queues.entry(key.into()).or_default(),
            None => return false,
        };
        act(queue);
        let is_empty = queue.is_empty();
        if is_empty {
            queues.remove(key);
        }
        bucket.len.store(queues.len(), Ordering::Relaxed);
        !is_empty
    }

    /// Handles the writes of one commit, each with the type that its key has then. Their shards are locked.
    #[inline]
    pub fn record_writes<'k>(
        &self,
        store: &Store,
        writes: impl Iterator<Item = (Key<'k>, Option<ValueType>)>,
        only_consumes: impl Fn() -> bool,
        notices: &mut Notices,
    ) {
        for (number, (key, value_type)) in writes.filter(|(key, _)| self.may_wait_for(key.0)).enumerate() {
            if number == 0 {
                store.key_locks().begin_commit();
            }
            self.on_change(key, value_type, &only_consumes, notices);
        }
    }

    /// Handles a command that removes a collection, or replaces it by a value of another type. Its shard is locked.
    #[cold]
    pub fn record_end(&self, store: &Store, key: Key<'_>, next: Option<ValueType>, notices: &mut Notices) {
        self.record_writes(store, std::iter::once((key, next)), || false, notices);
    }

    /// Handles a flush of these spaces, while all shards are locked.
    pub fn on_flush(&self, store: &Store, spaces: Spaces, notices: &mut Notices) {
        store.key_locks().begin_commit();
        for bucket in self.buckets.iter().filter(|bucket| bucket.len.load(Ordering::Relaxed) > 0) {
            let mut queues = bucket.queues.lock();
            for (key, queue) in queues.iter_mut().filter(|(key, _)| spaces.contains(Space::of(key).0)) {
                queue.on_change(None, false, &mut Waking { key, notices });
            }
        }
    }

    /// Adds the waiter of a command that has blocked on another node. Later commands rank behind it.
    pub fn add_resumed(&self, program: &Program, waiter: Waiter, store: &Store, now: Timestamp) {
        self.last_since.fetch_max(waiter.since.saturating_add(1), Ordering::Relaxed);
        self.add_at_keys(program, waiter, store, now);
    }

    /// Adds a waiter at the keys of the blocking command that is its `program`. After a try that has found nothing,
    /// the shards of these keys must still be locked.
    pub fn add_at_keys(&self, program: &Program, waiter: Waiter, store: &Store, now: Timestamp) {
        let shape = program.commands.get(0).and_then(|words| Shape::of(entry(find(&words[0])?), &words));
        let Some(shape) = shape else { return };
        let mut keys = Vec::new();
        program.for_each_declared(&mut Vec::new(), |key| keys.push((store.hash(key), key.to_vec())));
        let destination = keys.get(1).filter(|_| shape.form == Form::Move).map(|(hash, _)| *hash);
        for (hash, key) in keys.iter().take(shape.keys.len()) {
            self.add((*hash, key), waiter, now, Some(WakeLock::new(store, *hash, destination)));
        }
    }

    /// Handles a step that the proposer of a key has evaluated. If it `ran` a program, that is given, and whether it is
    /// a try that has found nothing. A try that is woken now is queued behind the step, and so sees it committed.
    pub fn record_step(
        &self,
        key: Key<'_>,
        action: CellAction,
        ran: Option<(&Program, bool)>,
        clock: Clock,
        notices: &mut Notices,
    ) {
        match ran.and_then(|(program, is_blocked)| Some((program.blocking?, is_blocked))) {
            Some((blocking, is_blocked)) if is_blocked || blocking.only_looks => {
                self.add(key, blocking.waiter, clock.now(), None);
            }
            Some((blocking, _)) => drop(self.remove(key, blocking.waiter, notices)),
            None => {}
        }
        if let CellAction::Store(kind) = action {
            let value_type = if let Kind::Value { value_type, .. } = kind { Some(value_type) } else { None };
            self.on_change(key, value_type, &|| ran.is_some_and(|(program, _)| consumes(program)), notices);
        }
    }

    /// Adds a waiter whose try has found nothing at a key.
    fn add(&self, key: Key<'_>, waiter: Waiter, now: Timestamp, mut lock: Option<WakeLock>) {
        self.with(key, true, &mut |queue| *queue.keep(waiter, Version::default(), now) = lock.take());
    }

    /// Removes a waiter from a key; returns whether others are left, and its lock.
    fn remove(&self, key: Key<'_>, waiter: Waiter, notices: &mut Notices) -> (bool, Option<WakeLock>) {
        let mut lock = None;
        let remove =
            &mut |queue: &mut Queue| lock = queue.remove(waiter, &mut Waking { key: key.1, notices });
        (self.with(key, false, remove), lock)
    }

    /// If a key is locked for this waiter, the rank of that wake-up.
    pub fn rank(&self, key: Key<'_>, waiter: Waiter) -> Option<u64> {
        let mut rank = None;
        self.with(key, false, &mut |queue| rank = queue.lock_of(waiter).and_then(|lock| lock.rank()));
        rank
    }

    /// Releases the key locks of a command that cannot be served now. It keeps its places.
    pub fn release_locks(&self, wait: &Wait) {
        for waited in wait.registered() {
            self.with((waited.hash, &waited.key), false, &mut |queue| {
                if let Some(lock) = queue.lock_of(wait.waiter) {
                    lock.release();
                }
            });
        }
    }

    /// Removes a waiter that is gone, and wakes the next one if the store has something for that.
    pub fn leave(
        &self,
        key: Key<'_>,
        waiter: Waiter,
        store: (&Store, Timestamp, WallTime),
        notices: &mut Notices,
    ) {
        // The lock lasts until that of the next waiter is granted.
        let (has_others, _lock) = self.remove(key, waiter, notices);
        if has_others && !self.look(key, &[], store, notices) {
            seeded_bug!(LockedShardEndsWakeUps => return);
            // The try of the next one finds out what the store has, and waits for the shard as any request does.
            self.with(key, false, &mut |queue| {
                queue.wake_wait_queue(waiter.wait_queue, &mut Waking { key: key.1, notices });
            });
        }
    }

    /// Wakes waiters of a key that now has a value of this type, or none. The `program` that has changed it is given if
    /// it is known.
    #[inline]
    pub(crate) fn on_change(
        &self,
        key: Key<'_>,
        value_type: Option<ValueType>,
        only_consumes: &dyn Fn() -> bool,
        notices: &mut Notices,
    ) {
        self.with(key, false, &mut |queue| {
            queue.on_change(value_type, !only_consumes(), &mut Waking { key: key.1, notices });
        });
    }

    /// Renews the leases of these waiters, and wakes those of the key for whom the store has something new.
    /// Returns `false` if it could not see that, because the shard is locked. The next renewal makes up for it.
    pub fn look(
        &self,
        key: Key<'_>,
        renewed: &[(Waiter, Version)],
        (store, now, wall): (&Store, Timestamp, WallTime),
        notices: &mut Notices,
    ) -> bool {
        if renewed.is_empty() && self.bucket(key.0).len.load(Ordering::Relaxed) == 0 {
            return true;
        }
        let lock_mode = if renewed.is_empty() { LockMode::Spins } else { LockMode::Skips };
        let peeked = store.try_peek(key, wall, lock_mode, |cell| {
            let current = cell.map(LiveCell::current);
            let is_locked = current.is_some_and(|it| it.expires_at.is_some_and(WallTime::marks_lock));
            (current.map(|it| (it.value_type, it.version)), is_locked)
        });
        let (stored, is_locked) = peeked.unwrap_or((None, true));
        self.with(key, !renewed.is_empty(), &mut |queue| {
            renewed.iter().for_each(|(waiter, seen)| _ = queue.keep(*waiter, *seen, now));
            // The end of a lock is a change.
            if !is_locked {
                queue.on_stored(stored, &mut Waking { key: key.1, notices });
            }
            if !renewed.is_empty() {
                queue.wake_lock_owners(&mut Waking { key: key.1, notices });
            }
        });
        peeked.is_ok()
    }

    /// Removes the waiters that were not renewed in time.
    pub fn expire(&self, now: Timestamp, notices: &mut Notices) {
        for bucket in self.buckets.iter().filter(|bucket| bucket.len.load(Ordering::Relaxed) > 0) {
            let mut queues = bucket.queues.lock();
            queues.retain(|key, queue| {
                queue.expire(now, &mut Waking { key, notices });
                !queue.is_empty()
            });
            bucket.len.store(queues.len(), Ordering::Relaxed);
        }
    }
}
