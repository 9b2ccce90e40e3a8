//! Cache mode in a cluster: evicts keys of this replica before its memory is full, and lets writes wait for that.
//!
//! Invariant: a key is evicted by consensus, as if a client removed it on condition of its version. So all replicas
//! agree on it, a newer value is not lost in its place, and no older one returns. Only a replica that recovers removes
//! keys without a condition. A write waits for a bounded time, and only while there are keys to evict.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use bytes::Bytes;

use crate::coordinating::outbox::Outbox;
use crate::operation::key_operation::KeyOperation;
use crate::operation::waiting::{OwnOperation, Waiting};
use annulus_cluster::coordinator::{Action, Effects};
use annulus_cluster::replica::ReplicaRole;
use annulus_cluster::tombstone_pace::TombstonePace;
use annulus_command::Update;
use annulus_command::codec::{encode, updates};
use annulus_core::cell_size::cell_bytes;
use annulus_core::config::{Eviction, VALUE_BYTES_MAX_BOUND};
use annulus_core::types::{KeyHash, Level, RequestContext, Timestamp, WallTime};
use annulus_program::transaction::step::Step;
use annulus_protocol::message::Condition;
use annulus_store::{Pressure, Store, Victim};

/// A write needs so many times its size, because other replicas may not have evicted as much yet.
const ROOM_FACTOR: usize = 2;

/// How long a write waits for the collection of tombstones at most, and then again for room.
const WAIT_MAX: Duration = Duration::from_secs(5);

/// Number of keys that one worker evicts at the same time.
const EVICTIONS_MAX: usize = 1024;

/// Number of evictions that it begins in one turn.
const EVICTIONS_PER_TURN_MAX: usize = 256;

/// Number of shards after which it looks for no further key in that turn.
const SHARDS_PER_TURN_MAX: usize = 2048;

/// Pause after an eviction has failed, or no key was found for one.
const PAUSE: Duration = Duration::from_millis(100);

/// How long room is kept for a write or a transaction that was refused for memory. The next attempt of a
/// transaction may have to be evaluated first.
const WANTED_FOR: Duration = Duration::from_millis(500);

/// An operation that has not begun, with its own copy of its bytes.
pub(crate) struct Postponed {
    pub(crate) waiting: Waiting,
    pub(crate) key: Box<[u8]>,
    pub(crate) hash: KeyHash,
    pub(crate) context: RequestContext,
    write: OwnedWrite,
    padding_bytes: usize,
    until: Timestamp,
}

enum OwnedWrite {
    Put { value: Bytes, expires_at: Option<WallTime> },
    Change(Vec<u8>),
    Remove,
}

impl Postponed {
    /// Takes the operation.
    pub(crate) fn operation(&mut self) -> (&[u8], KeyOperation<'_>) {
        let operation = match &mut self.write {
            OwnedWrite::Put { value, expires_at } => {
                KeyOperation::Write(Action::Put { value, expires_at: *expires_at })
            }
            OwnedWrite::Change(change) => {
                KeyOperation::Change { change: std::mem::take(change), reads: false, is_combinable: false }
            }
            OwnedWrite::Remove => KeyOperation::Write(Action::Remove),
        };
        (&self.key, operation)
    }

    /// Its value, if that is shared.
    pub(crate) const fn shared(&self) -> Option<&Bytes> {
        if let OwnedWrite::Put { value, .. } = &self.write { Some(value) } else { None }
    }

    /// The size of the tombstone for which a replica reserves room when it stores this write.
    fn reserved_bytes(&self) -> usize {
        reserved_bytes(&self.key, matches!(self.write, OwnedWrite::Put { expires_at: Some(_), .. }))
    }

    fn bytes(&self) -> usize {
        self.key.len()
            + self.padding_bytes
            + match &self.write {
                OwnedWrite::Put { value, .. } => value.len(),
                OwnedWrite::Change(change) => change.len(),
                OwnedWrite::Remove => 0,
            }
    }
}

fn reserved_bytes(key: &[u8], expires: bool) -> usize {
    if expires { cell_bytes(key.len(), 0, true) } else { 0 }
}

/// The zeros that an operation adds to the local value of its key by writing beyond its end.
fn padding_bytes(store: &Store, key: &[u8], hash: KeyHash, operation: &KeyOperation<'_>) -> usize {
    let KeyOperation::Change { change, .. } = operation else { return 0 };
    let update = (!Step::is_one(change)).then(|| updates(change).next()?.ok()).flatten();
    let offset = match update {
        Some((_, Update::SetRange { offset, .. })) => offset,
        Some((_, Update::SetBit { offset, .. })) => offset / 8,
        _ => return 0,
    };
    let present_bytes = store.replica().inspect(hash, key, |cell| cell.map_or(0, |cell| cell.value().len()));
    (offset.min(VALUE_BYTES_MAX_BOUND as u64) as usize).saturating_sub(present_bytes)
}

/// An operation that may have to wait for room.
#[derive(Clone, Copy)]
pub(crate) struct ClientWrite<'a> {
    pub(crate) key: &'a [u8],
    pub(crate) hash: KeyHash,
    pub(crate) context: RequestContext,
    pub(crate) operation: &'a KeyOperation<'a>,
}

/// The numbers of a node's workers, of a key's replicas, and of the nodes that own keys.
#[derive(Clone, Copy)]
pub(crate) struct ClusterSize {
    pub(crate) workers: usize,
    pub(crate) replicas: usize,
    pub(crate) nodes: usize,
}

/// The state of one worker.
#[derive(Default)]
pub(crate) struct Cache {
    /// The store's state in this turn; `None` if nothing is evicted.
    pressure: Option<Pressure>,
    /// Number of coordinators that may write as much as this one at the same time.
    writers: usize,
    /// Writes wait that would take the store above this. When the limit to which keys are evicted falls, this follows
    /// a little slower than the evictions, so that writes get a part of the room that those make.
    ceiling_bytes: usize,
    /// Sizes of the latest writes, which may not have reached the store yet, and their sum.
    begun: VecDeque<usize>,
    begun_bytes: usize,
    postponed: VecDeque<Postponed>,
    /// The bytes that a refused write or transaction needs, and until when room is kept for them.
    wanted: (usize, Timestamp),
    pace: TombstonePace,
    /// Whether the local replica recovers. It then takes no part in consensus, and would keep what is evicted by that.
    /// So its keys are evicted by plain removals, which it gets too. Without them, a node that restarts with a lower
    /// limit could never hold what the others have.
    recovers: bool,
    /// Evictions in progress, with the bytes that each will free, and the sum of those.
    evictions: BTreeMap<u64, usize>,
    evicted_bytes: usize,
    /// Shards in which keys to evict were looked for in this turn.
    sampled_shards: usize,
    /// No eviction begins before this time, because one has failed.
    paused_until: Timestamp,
    /// No write waits before this time, because no key was found that may be evicted.
    exhausted_until: Timestamp,
}

impl Cache {
    /// Whether writes must be [admitted](Self::postpones).
    #[inline]
    pub(crate) const fn is_on(&self) -> bool {
        self.pressure.is_some()
    }

    /// The size of the largest write for which room is made; `None` if nothing is evicted.
    #[inline]
    pub(crate) fn write_bytes_max(&self) -> Option<usize> {
        self.pressure.map(|pressure| pressure.write_bytes_max)
    }

    /// Number of writes that wait.
    pub(crate) fn len(&self) -> usize {
        self.postponed.len()
    }

    /// Keeps a client's write if it must wait for room; returns whether it does.
    pub(crate) fn postpones(
        &mut self,
        waiting: Waiting,
        ClientWrite { key, hash, context, operation }: ClientWrite<'_>,
        store: &Store,
        outbox: &mut Outbox,
    ) -> bool {
        let padding_bytes = padding_bytes(store, key, hash, operation);
        let bytes = key.len() + operation.bytes() + padding_bytes;
        let is_hopeless = self.pressure.is_some_and(|pressure| bytes > pressure.write_bytes_max);
        let expires = matches!(operation, KeyOperation::Write(Action::Put { expires_at: Some(_), .. }));
        let write = match operation {
            KeyOperation::Read(_) | KeyOperation::Write(Action::Remove) => return false,
            _ if is_hopeless
                || self.postponed.is_empty() && self.admits(bytes, reserved_bytes(key, expires), false) =>
            {
                return false;
            }
            KeyOperation::Write(Action::Put { value, expires_at }) => {
                OwnedWrite::Put { value: outbox.share_or_copy(value), expires_at: *expires_at }
            }
            KeyOperation::Change { change, .. } => OwnedWrite::Change(change.clone()),
            KeyOperation::Write(_) => return false,
        };
        let until = outbox.turn.now.after(WAIT_MAX);
        self.postponed.push_back(Postponed {
            waiting,
            key: key.into(),
            hash,
            context,
            write,
            padding_bytes,
            until,
        });
        true
    }

    /// Keeps so many bytes more free for a while, and has other writes leave them.
    pub(crate) fn want(&mut self, bytes: usize, now: Timestamp) {
        self.wanted = (bytes.max(self.wanted.0), now.after(WANTED_FOR));
    }

    /// The free memory that a write needs. Each other coordinator may begin as large a one at the same moment.
    fn room_for(&self, bytes: usize) -> usize {
        ROOM_FACTOR * bytes + self.pressure.map_or(0, |it| it.saved_bytes.min(bytes * self.writers))
    }

    /// Takes room for a write, if there is any. One that `has_waited` is not held up by dead cells.
    fn admits(&mut self, bytes: usize, reserved_bytes: usize, has_waited: bool) -> bool {
        let needed = self.begun_bytes * self.writers + self.room_for(bytes) + self.wanted.0;
        let is_paced = reserved_bytes > 0 && !self.pace.allows();
        let fits = |it: Pressure| {
            it.used_bytes + needed <= self.ceiling_bytes && (has_waited || !it.is_crowded && !is_paced)
        };
        let fits = self.pressure.is_none_or(fits);
        if fits {
            self.pace.spend(reserved_bytes);
            self.begun.push_back(bytes);
            self.begun_bytes += bytes;
        }
        fits
    }

    /// Records the state of the store, and the evictions that have ended. This worker has `under_way` operations,
    /// and a tombstone lives for more than `grace`.
    #[inline]
    pub(crate) fn observe(
        &mut self,
        store: &Store,
        role: ReplicaRole,
        ClusterSize { workers, replicas, nodes }: ClusterSize,
        grace: Duration,
        under_way: usize,
        outbox: &mut Outbox,
    ) {
        let evicts = match store.cache().evictor().policy() {
            Eviction::Never => false,
            Eviction::Volatile => role == ReplicaRole::Active,
            Eviction::All => matches!(role, ReplicaRole::Active | ReplicaRole::Recovering),
        };
        self.recovers = role == ReplicaRole::Recovering;
        if !evicts && !self.is_on() && self.evictions.is_empty() {
            return;
        }
        let is_eviction =
            |(operation, _): &mut (OwnOperation, _)| matches!(operation, OwnOperation::Eviction { .. });
        let writers = workers * replicas;
        let mut evicted_bytes = 0;
        for (operation, removed) in outbox.ended.extract_if(.., is_eviction) {
            let OwnOperation::Eviction { hash } = operation else { continue };
            let bytes = self.evictions.remove(&hash.0).unwrap_or(0);
            self.evicted_bytes -= bytes;
            match removed {
                Some(true) => {
                    store.cache().evictor().record_evicted();
                    evicted_bytes += bytes;
                }
                Some(false) => {}
                None => self.paused_until = outbox.turn.now.after(PAUSE),
            }
        }
        // Operations end in about the order in which they began.
        while self.begun.len() > under_way.saturating_sub(self.evictions.len()) {
            self.begun_bytes -= self.begun.pop_front().unwrap_or(0);
        }
        if outbox.turn.now >= self.wanted.1 {
            self.wanted.0 = 0;
        }
        if let Some(bytes) = store.cache().evictor().take_refused_bytes() {
            self.want(bytes, outbox.turn.now);
        }
        let wanted_bytes =
            self.wanted.0 + self.postponed.front().map_or(0, |first| self.room_for(first.bytes()));
        self.pressure = (evicts && outbox.turn.now >= self.exhausted_until)
            .then(|| store.cache().pressure(wanted_bytes, nodes <= replicas));
        self.writers = writers;
        self.sampled_shards = 0;
        if let Some(Pressure { waits_above_bytes: [wanted, most], .. }) = self.pressure {
            let followed = evicted_bytes * workers / 4 * 3;
            self.ceiling_bytes = self.ceiling_bytes.saturating_sub(followed).max(wanted).min(most);
        }
        let room_bytes = self.pressure.and_then(|it| it.dead_room_bytes).map(|bytes| bytes / writers.max(1));
        self.pace.observe(outbox.turn.now, room_bytes, grace);
    }

    /// Returns the next operation that is to begin: a write that need not wait any more, or an eviction. `count` were
    /// returned in this turn.
    #[inline]
    pub(crate) fn next(&mut self, now: Timestamp, store: &Store, count: usize) -> Option<Postponed> {
        let pressure = self
            .pressure
            .filter(|pressure| pressure.excess_bytes > self.evicted_bytes && now >= self.paused_until)
            .filter(|pressure| pressure.needs_expiring || self.pace.allows());
        let is_within_turn = count < EVICTIONS_PER_TURN_MAX && self.sampled_shards < SHARDS_PER_TURN_MAX;
        if let Some(pressure) = pressure.filter(|_| self.evictions.len() < EVICTIONS_MAX && is_within_turn) {
            let is_evicted = |hash: KeyHash| self.evictions.contains_key(&hash.0);
            match store.cache().victim(pressure.needs_expiring, is_evicted, &mut self.sampled_shards) {
                Some(victim) => {
                    return Some(self.evict(now, victim, store.listeners().announcements().are_on()));
                }
                None if self.evictions.is_empty() => {
                    self.pressure = None;
                    self.exhausted_until = now.after(PAUSE);
                }
                // The last keys are being evicted, and writes wait for that.
                None => self.sampled_shards = SHARDS_PER_TURN_MAX,
            }
        }
        let (bytes, reserved, until) =
            self.postponed.front().map(|first| (first.bytes(), first.reserved_bytes(), first.until))?;
        let begins = self.admits(bytes, reserved, now >= until) || now >= until.after(WAIT_MAX);
        if begins { self.postponed.pop_front() } else { None }
    }

    fn evict(
        &mut self,
        now: Timestamp,
        Victim { key, hash, version, bytes, expires }: Victim,
        announces: bool,
    ) -> Postponed {
        self.pace.spend(if expires { 0 } else { cell_bytes(key.len(), 0, false) });
        self.evictions.insert(hash.0, bytes);
        self.evicted_bytes += bytes;
        let waiting = Waiting::Own { operation: OwnOperation::Eviction { hash }, begun: now };
        let (level, write) = if self.recovers {
            (Level::Quorum, OwnedWrite::Remove)
        } else if announces {
            (Level::Linearizable, OwnedWrite::Change(Step::Evict { version }.encode()))
        } else {
            let change = encode(&Update::Remove { condition: Condition::VersionIs(version) }, false);
            (Level::Linearizable, OwnedWrite::Change(change))
        };
        Postponed {
            waiting,
            key,
            hash,
            context: RequestContext::at(level),
            write,
            padding_bytes: 0,
            until: now,
        }
    }
}
