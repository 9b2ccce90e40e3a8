//! The state in which a worker runs requests: the store, its clock and its counters.
//!
//! Invariant: a worker context belongs to one thread.

use std::net::SocketAddr;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;

use crate::client_waits::ClientWaits;
use crate::held_back::HeldBack;
use crate::laps::Laps;
use crate::publishing::Publishing;
use crate::stop::Stop;
use crate::thread_counters::Baselines;
use crate::tracker::Tracker;
use crate::workbench::Workbench;
use annulus_command::CommandError;
use annulus_command::config::BYTES_PER_STEP;
use annulus_command::counted::OPERATIONS;
use annulus_command::owned::OwnedCommand;
use annulus_command::parse::Bounds;
use annulus_command::spec::Spec;
use annulus_core::cell_size::INLINE_VALUE_BYTES_MAX;
use annulus_core::config::Durability;
use annulus_core::hybrid_clock::HybridClock;
use annulus_core::space::Space;
use annulus_core::types::{KeyHash, Level, NodeNumber, Timestamp, WallTime};
use annulus_machine::clock::Clock;
use annulus_protocol::codec::resp::request::Arguments;
use annulus_protocol::config::TURN_STEPS;
use annulus_protocol::message::failure::{Cause, Failure};
use annulus_protocol::message::trace::{Culprit, WaitReason, Work};
use annulus_protocol::metrics::Recorder;
use annulus_protocol::node::Limits;
use annulus_reactor::net::account::LinkBuffers;
use annulus_reactor::service::LoopContext;
use annulus_shared::Shared;
use annulus_shared::mirror::MirrorHandle;
use annulus_shared::session::Session;
use annulus_shared::session::binding::Binding;
use annulus_shared::session::transaction::QueueLimit;
use annulus_shared::statistics::key_samples::KeySamples;
use annulus_shared::statistics::slow_log::SlowLog;
use annulus_shared::waiters::notices::{Destination, Notices};
use annulus_store::access::accessor::{Accessor, Precedence};
use annulus_store::key_locks::WouldBlock;
use annulus_store::{LockMode, Shareable};
use annulus_value::budget::Budget;

/// If the slow log's threshold is below this, in microseconds, every command is timed; otherwise only those that can
/// take this long.
const TIMES_ALL_BELOW_US: i64 = 1_000;

/// The state of one worker.
pub struct WorkerContext {
    pub shared: Arc<Shared>,
    /// The present limits: some of them depend on the cluster's `value-max`.
    pub limits: Limits,
    pub clock: HybridClock,
    pub recorder: Recorder,
    /// The start of this turn.
    pub now: Timestamp,
    /// The time from which the latency of this turn's requests counts: its start, unless requests may have lain unread
    /// during a stall, or were held back before they could run.
    pub arrived_at: Timestamp,
    pub held_back: Option<HeldBack>,
    /// When the last replies of this turn were written.
    pub worked_until: Timestamp,
    pub client_waits: ClientWaits,
    /// In a cluster, when this batch of requests was started.
    pub batch_at: Timestamp,
    /// Whether the last request took so long that further ones of its connection wait for another turn.
    pub yields_connection: bool,
    /// Whether they wait only until the blocked clients that it has woken are served.
    pub yields_to_woken: bool,
    /// The rest of this turn's budget for long commands.
    pub budget: Budget,
    /// The address of the client whose request is running.
    pub peer: Option<SocketAddr>,
    /// The buffer of that request, if it is long: its values are shared instead of copied.
    pub long_input: Option<Bytes>,
    /// The clock, to time single commands.
    pub time: Clock,
    /// Whether every command is timed, because the threshold of the slow log is low.
    pub times_all: bool,
    pub slow_log: SlowLog,
    pub laps: Laps,
    pub(crate) baselines: Baselines,
    pub workbench: Box<Workbench>,
    pub key_samples: KeySamples,
    pub publishing: Publishing,
    /// Notices about blocked clients, which the worker handles when it polls channels.
    pub notices: Notices,
    pub tracker: Box<Tracker>,
    /// Whether the store has all keys, as on a standalone node and in a mirror.
    pub has_all_keys: bool,
    /// What it does about a shard that is locked. Only a worker that may change all keys does not sleep.
    pub lock_mode: LockMode,
    /// The key locks that stop the running request.
    pub precedence: Precedence,
    /// Whether it belongs to a helper, which does any amount of work at once.
    pub is_helper: bool,
    /// In a mirror, the strictest level that the running requests of a connection have named.
    pub named_level: Option<Level>,
}

impl WorkerContext {
    pub fn new(shared: Arc<Shared>, clock: HybridClock, time: Clock) -> Self {
        Self {
            limits: shared.limits.clone(),
            has_all_keys: shared.has_all_keys(),
            lock_mode: if shared.has_all_keys() { LockMode::Spins } else { LockMode::Sleeps },
            precedence: Precedence::Normal,
            is_helper: false,
            named_level: None,
            tracker: Box::new(Tracker::new(shared.limits.auxiliary, shared.mailboxes.len())),
            shared,
            clock,
            recorder: Recorder::new(OPERATIONS),
            now: Timestamp::default(),
            arrived_at: Timestamp::default(),
            held_back: None,
            worked_until: Timestamp::default(),
            client_waits: ClientWaits::default(),
            batch_at: Timestamp::default(),
            yields_connection: false,
            yields_to_woken: false,
            budget: Budget::new(0),
            peer: None,
            long_input: None,
            time,
            times_all: false,
            slow_log: SlowLog::default(),
            laps: Laps::default(),
            baselines: Baselines::default(),
            workbench: Box::default(),
            key_samples: KeySamples::default(),
            publishing: Publishing::default(),
            notices: Notices::default(),
        }
    }

    /// Begins a turn: reads the clocks and renews the budget.
    #[inline]
    pub fn begin_turn(&mut self) {
        let elapsed_ns = self.worked_until.nanos_since(self.now);
        if elapsed_ns > 0 {
            self.recorder.record_turn(elapsed_ns);
        }
        self.now = self.time.now();
        self.arrived_at = self.now;
        self.client_waits.end_turn(elapsed_ns, self.now, &self.shared);
        self.budget = Budget::new(TURN_STEPS);
        self.read_clock();
        self.recorder.totals.turns += 1;
        self.times_all = (0..TIMES_ALL_BELOW_US).contains(&self.shared.settings.slow_threshold_us());
    }

    /// Reads the wall clock. In a cluster, the worker then replaces that time by the cluster's.
    #[inline]
    pub fn read_clock(&mut self) {
        self.clock.observe(if self.has_all_keys {
            self.shared.advance_time(self.time)
        } else {
            self.time.wall()
        });
    }

    /// Adopts the time that other workers of a node with all keys have reached, and returns the present time.
    #[inline]
    pub fn catch_up(&mut self) -> WallTime {
        self.clock.catch_up(self.shared.store.time())
    }

    /// Whether a command of this duration belongs into the slow log.
    #[inline]
    pub fn is_slow(&self, duration_us: u64) -> bool {
        let threshold_us = self.shared.settings.slow_threshold_us();
        u64::try_from(threshold_us).is_ok_and(|threshold_us| duration_us >= threshold_us)
    }

    /// Charges a command that has read or copied `bytes` bytes of one key. If the budget is spent, further requests of
    /// its connection wait for another turn.
    pub fn charge_bytes(&mut self, bytes: usize) {
        self.budget.charge(bytes / BYTES_PER_STEP);
        self.yields_connection |= self.budget.is_spent();
    }

    /// Charges a command that has allocated a value of `bytes` bytes. Short ones were changed in place.
    pub fn charge_value(&mut self, bytes: usize) {
        if bytes > INLINE_VALUE_BYTES_MAX {
            // Memory that was not in use costs as much again.
            self.charge_bytes(2 * bytes);
        }
    }

    /// Leaves a command that `is_large` to a helper.
    ///
    /// # Errors
    /// It is large, and this is a worker.
    #[inline]
    pub const fn leave_if(&self, is_large: bool) -> Result<(), Stop> {
        if is_large && !self.is_helper { Err(Stop::LARGE) } else { Ok(()) }
    }

    /// The running request's way to a step that counts nothing and wakes nobody.
    #[inline(always)]
    pub fn keys_without_rules(&self) -> Accessor<'_> {
        self.shared.store.accessor(self.lock_mode, self.precedence)
    }

    /// Checks that this node can serve durable requests.
    ///
    /// # Errors
    /// It saves nothing.
    pub fn check_durable(&self) -> Result<(), CommandError> {
        let saves = self.shared.saving.wanted() != Durability::None && self.shared.store.journal().is_whole();
        let saves =
            saves && self.shared.mirror.as_ref().is_none_or(|it| it.is_durable.load(Ordering::Relaxed));
        if saves { Ok(()) } else { Err(CommandError::NotDurable) }
    }

    /// Refuses the level `all` while a member of a mirror is missing.
    pub fn check_level(&self, level: Level) -> Result<(), CommandError> {
        match self.shared.mirror.as_ref().filter(|_| level == Level::All).map(MirrorHandle::members_in_step) {
            Some((in_step, members)) if in_step < members => {
                Err(Failure::Refused(Cause::TooFewReachable).into())
            }
            _ => Ok(()),
        }
    }

    /// In a mirror, has the reply to the running request wait for what its level needs beyond a majority and a lease.
    ///
    /// # Errors
    /// The level is `all`, and a member is missing.
    #[cold]
    pub fn require_level(&mut self, level: Level) -> Result<(), CommandError> {
        if !self.shared.commits_by_majority() || !self.shared.store.journal().is_on() {
            return Ok(());
        }
        self.check_level(level)?;
        match level {
            Level::All => self.named_level = Some(level),
            Level::Linearizable => _ = self.named_level.get_or_insert(level),
            Level::One | Level::Quorum => {}
        }
        Ok(())
    }

    /// In a mirror, has the next output wait for all changes so far, because it tells of some of them.
    pub fn await_commit_of_changes(&self) {
        if self.shared.commits_by_majority() {
            self.shared.store.journal().record_all_seen();
        }
    }

    /// The limit of what a connection queues for its transaction. In a cluster, that travels as one request.
    #[inline]
    pub fn queue_limit(&self) -> QueueLimit {
        match self.shared.settings.program_bytes_max() {
            bytes_max if self.has_all_keys || bytes_max <= self.limits.request_bytes_max => {
                QueueLimit { bytes_max, setting: "program-memory-max" }
            }
            _ => QueueLimit { bytes_max: self.limits.request_bytes_max, setting: "value-max" },
        }
    }

    /// The bytes that arguments of the running request may be a part of.
    #[inline]
    pub const fn shareable(&self) -> Shareable<'_> {
        Shareable(self.long_input.as_ref())
    }

    /// Keeps the running command beyond this turn.
    pub fn own(&self, arguments: &Arguments<'_>) -> OwnedCommand {
        OwnedCommand::of(arguments, |input| self.shareable().share(input))
    }

    /// The hash of the first stored key of a command in this database; 0 if it has none.
    pub fn first_hash(&mut self, space: Space, spec: &Spec, arguments: &Arguments<'_>) -> KeyHash {
        let (Some(name), key) = (spec.first_key(arguments), &mut self.workbench.key) else {
            return KeyHash(0);
        };
        // A name that is too long is refused, and must not leave a long buffer behind.
        if space == Space::DEFAULT || name.len() > self.shared.limits.key_bytes_max {
            return self.shared.store.hash(name);
        }
        key.clear();
        space.put_key(name, key);
        self.shared.store.hash(key)
    }

    /// The limits and the time for parsing commands in a database.
    #[inline]
    pub fn bounds(&self, space: Space) -> Bounds {
        Bounds {
            now: self.clock.wall(),
            key_bytes_max: self.shared.limits.key_bytes_max,
            value_bytes_max: self.shared.settings.value_bytes_max(),
            space,
        }
    }

    /// Refuses a stored key of this database that is too long or reserved.
    #[inline(always)]
    pub fn check_key(&self, space: Space, key: &[u8]) -> Result<(), CommandError> {
        let key_bytes_max = self.shared.limits.key_bytes_max;
        Bounds { now: WallTime(0), key_bytes_max, value_bytes_max: 0, space }.check_key(key)
    }

    /// The frequency of a stored key in a cache, and whether this node has the key.
    ///
    /// # Errors
    /// It would block.
    #[cold]
    pub fn frequency(&self, hash: KeyHash, key: &[u8]) -> Result<(u8, bool), WouldBlock> {
        let now = self.clock.wall();
        let uses = self.keys_without_rules().uses((hash, key), now)?;
        Ok((self.shared.frequent_keys.frequency(hash, uses.unwrap_or(0), now), uses.is_some()))
    }

    /// The destination of notices for this worker.
    pub fn own_destination(&self) -> Destination {
        let node = self.shared.ring().map_or(NodeNumber(0), |cluster| cluster.own.node);
        (node, self.publishing.worker as u16)
    }

    /// The session of a new connection. It has this binding unless the node is a member of a mirror.
    pub fn new_session(&self, binding: Binding) -> Session {
        let id = self.shared.clients.next_id.fetch_add(1, Ordering::Relaxed);
        let mut session = Session::new(id, self.now, false, !self.has_all_keys);
        session.set_binding(if self.shared.mirror.is_some() { Binding::Unbound } else { binding });
        session
    }

    /// Resets the counters and latencies.
    pub fn forget_statistics(&mut self) {
        self.recorder = Recorder::new(OPERATIONS);
        // A move could no longer tell whether keys were evicted.
        self.shared.end_write_count();
        self.shared.store.cache().evictor().forget();
        self.shared.store.expiry().expired_fields().store(0, Ordering::Relaxed);
        self.shared.channels.forget_counts();
        self.shared.monitors.forget_counts();
        self.shared.users.forget_counts();
    }
}

impl LoopContext for WorkerContext {
    #[inline]
    fn now(&self) -> Timestamp {
        self.now
    }

    #[inline]
    fn clock(&self) -> Clock {
        self.time
    }

    #[inline]
    fn limits(&self) -> &Limits {
        &self.limits
    }

    #[inline]
    fn buffers(&self) -> &LinkBuffers {
        &self.shared.clients.buffers
    }

    #[inline]
    fn budget(&mut self) -> &mut Budget {
        &mut self.budget
    }

    #[inline]
    fn recorder(&mut self) -> &mut Recorder {
        &mut self.recorder
    }

    #[inline]
    fn set_peer(&mut self, peer: Option<SocketAddr>) {
        self.peer = peer;
    }

    #[inline]
    fn end_lap(&mut self, work: Work) {
        self.lap(work);
    }

    fn record_wait(
        &mut self,
        session: u64,
        reason: WaitReason,
        time: Range<Timestamp>,
        culprit: Option<&Culprit>,
    ) {
        Self::record_wait(self, session, reason, time, culprit);
    }
}
