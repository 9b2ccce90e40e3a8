//! Carries out a program on a node with all keys: evaluates it, stores its writes, and queues its messages.
//!
//! Invariant: all that happens while the shards of its keys are locked, and its time is read under these locks. If it
//! uses a key in another shard, it locks that too. If that shard is locked, if the time has advanced meanwhile, or if
//! it scans the keys, its result is dropped, and it runs again with more locks. One that is large or
//! would block is left undone. Commands that only read begin without locks, and take
//! copies of short values; they lock only the shards of the other keys.

use std::sync::Arc;

use bytes::Bytes;
use parking_lot::MutexGuard;

use crate::commit::{Commit, WrittenKey};
use crate::config::{HELD_KEYS_MAX, STEPS_ON_WORKER_MAX, UNLOCKED_KEYS_MAX};
use crate::copies::Copies;
use crate::environment::Node;
use crate::rules::NodeRules;
use crate::snapshot::Evaluated;
use crate::stop::{Obstacle, Stop};
use crate::workbench::Workbench;
use crate::worker_context::WorkerContext;
use annulus_command::CommandError;
use annulus_command::config::{BYTES_PER_STEP, KEPT_BYTES_MAX};
use annulus_command::program_error::ProgramError;
use annulus_command::spec::{CommandId, Flags, Spec, Subject, entry};
use annulus_core::config::UNLOCKED_TRIES;
use annulus_core::hybrid_clock::HybridClock;
use annulus_core::seeded_bug::seeded_bug;
use annulus_core::space::Space;
use annulus_core::types::{KeyHash, ValueType, WallTime};
use annulus_program::config::STEPS_PER_KEY;
use annulus_program::evaluate::{Environment, Unfinished};
use annulus_program::overlay::Writes;
use annulus_program::source::{Found, Keyspace, Source, Visited};
use annulus_program::{Outcome, Program};
use annulus_shared::Shared;
use annulus_shared::program_memory::Reservation;
use annulus_shared::session::transaction::{Watched, Watches};
use annulus_shared::time::Moment;
use annulus_shared::waiters::consumes;
use annulus_store::access::accessor::{Accessor, Precedence};
use annulus_store::key_locks::WouldBlock;
use annulus_store::{
    Access, Entitlement, LiveCell, LockMode, LockedShards, Need, OutOfMemory, ReadSet, ShardWouldBlock, Store,
};
use annulus_value::budget::Budget;

/// After so many passes a standalone node locks all shards.
const PASSES_BEFORE_ALL_SHARDS: usize = 3;

/// How a program gets its result.
#[derive(Clone, Copy)]
pub enum ExecutionMode<'e> {
    /// The program is evaluated, unless it turns out to be large.
    Metered,
    /// The program is evaluated, however large it is, in the memory that its last evaluation has reserved.
    Whole { locks_all: bool, memory: &'e Arc<Reservation> },
    /// A helper has evaluated it, and the outcome is there already.
    Evaluated(&'e Evaluated),
}

impl<'e> ExecutionMode<'e> {
    /// The read set under which a helper has evaluated the program.
    fn read_set(self) -> Option<&'e ReadSet> {
        if let Self::Evaluated(evaluated) = self { Some(&evaluated.read_set_guard.read_set) } else { None }
    }
}

/// Why a further pass follows at once, within the same try.
#[derive(Clone, Copy)]
enum Again {
    /// A key that it has read without a lock has changed, or the time has.
    Outdated,
    MoreShards,
    AllShards,
    /// The program writes, although it was taken for a program that only reads.
    Exclusively,
    /// The program publishes, and a message of a later moment was queued meanwhile.
    InOrder,
    /// Keys must be evicted for so many bytes, and the shards that are not locked have too few.
    Room(usize),
}

/// The cells of the locked shards.
struct Locked<'a, 's> {
    shared: &'a Shared,
    shards: &'a mut LockedShards<'s>,
    now: WallTime,
    keys: Accessor<'a>,
    /// The keys whose shards are to be locked; those that are missing are added.
    hashes: &'a mut Vec<KeyHash>,
    /// What it has read without locks, if it may do so, and whether the time has advanced before that.
    copies: Option<&'a mut Copies>,
    /// What the present command needs of its keys.
    need: Need,
    is_outdated: bool,
    looks: usize,
    lacks: bool,
    /// The microseconds that TIME has told.
    reported: Option<u16>,
    /// The first key lock that the program has met.
    blocked: Option<WouldBlock>,
}

impl Source for Locked<'_, '_> {
    fn get(&mut self, hash: KeyHash, key: &[u8]) -> Option<Found<'_>> {
        self.looks += 1;
        if let Some(place) = self.copy(hash, key) {
            return self.copies.as_ref()?.cell(place).map(Found::from);
        }
        if self.shards.covers(hash) || self.lock_further(hash) {
            if let Err(cause) = self.keys.check((hash, key), Access::Shared) {
                self.blocked.get_or_insert(cause);
            }
            if self.blocked.is_none() {
                self.shared.store.read_sets().on_read(hash, key);
            }
            return self.shards.cell(hash, key, self.now).map(|cell| cell.current().into());
        }
        None
    }

    fn set_head_only(&mut self, is_head_only: bool) {
        self.need = if is_head_only { Need::Head } else { Need::Value };
    }

    fn get_again(&self, hash: KeyHash, key: &[u8]) -> Option<Found<'_>> {
        if let Some(copies) = &self.copies
            && let Some(place) = copies.find(hash, key)
        {
            return copies.cell(place).map(Found::from);
        }
        let cell = self.shards.covers(hash).then(|| self.shards.cell(hash, key, self.now));
        cell.flatten().map(|cell| cell.current().into())
    }

    fn share(&self, hash: KeyHash, key: &[u8]) -> Option<Bytes> {
        self.shards.cell(hash, key, self.now).map(LiveCell::share_whole)
    }

    fn copies_to_change(&self, hash: KeyHash, key: &[u8]) -> bool {
        self.shards.cell(hash, key, self.now).is_some_and(LiveCell::is_shared)
    }

    fn has_final_versions(&self) -> bool {
        true
    }

    fn time(&mut self) -> Option<(WallTime, u16)> {
        // A reader who is told a later time must not find the keys as they were before this program.
        let is_late = self.shards.bar_readers() && self.shared.store.time() > self.now;
        self.lacks |= is_late || self.copies.is_some();
        Some((self.now, *self.reported.insert(self.shared.time.next_micros(self.now))))
    }

    fn keyspace(&mut self, _: Space, _: Option<&[u8]>) -> Option<&mut dyn Keyspace> {
        self.shards.scanner()?;
        self.blocked = self.blocked.or(self.keys.check_keyspace().err());
        if self.blocked.is_none() {
            self.shared.store.read_sets().on_scan(None);
        }
        Some(self)
    }
}

impl Keyspace for Locked<'_, '_> {
    fn count(&mut self, space: Space) -> usize {
        self.shared.store.counts_for_client(space).cells
    }

    fn is_counted(&self, hash: KeyHash, key: &[u8]) -> bool {
        self.shards.cell(hash, key, WallTime(0)).is_some()
    }

    fn scan(
        &mut self,
        space: Space,
        (cursor, count): (u64, usize),
        visit: &mut dyn FnMut(&[u8], ValueType) -> bool,
    ) -> Visited {
        let scanner = self.shards.scanner().expect("there is no keyspace without it");
        let page =
            scanner.scan_in(space.into(), cursor, count, self.now, |it| visit(it.key(), it.value_type()));
        Visited { next: page.next, keys: page.visited, passed_over: page.passed_over }
    }
}

/// One try to carry out a program.
struct Pass<'a> {
    program: &'a mut Program,
    watches: Option<&'a Watches>,
    mode: ExecutionMode<'a>,
    access: Access,
    locks_all: bool,
    has_made_room: bool,
    /// Whether it keeps others from publishing before it reads the time.
    is_in_order: bool,
    /// Whether it keeps others from reading its keys before it reads the time, because it calls TIME.
    bars_readers: bool,
    /// How many more passes may begin without locks.
    unlocked_tries: u32,
}

/// Evaluates a program and stores what it writes, unless a key that the transaction watches has changed. After an
/// obstacle nothing was done, and the workbench has the hashes of the keys that the program is known to use.
pub fn carry_out(
    worker: &mut WorkerContext,
    program: &mut Program,
    watches: Option<&Watches>,
    mode: ExecutionMode<'_>,
    outcome: &mut Outcome,
) -> Result<(), Stop> {
    let store = &worker.shared.store;
    let Workbench { hashes, key, .. } = &mut *worker.workbench;
    hashes.clear();
    hashes.shrink_to(KEPT_BYTES_MAX);
    let mut add = |key: &[u8]| hashes.push(store.hash(key));
    watches.iter().flat_map(|watches| watches.keys()).for_each(|key| add(key));
    let locks_all = matches!(
        mode,
        ExecutionMode::Whole { locks_all: true, .. }
            | ExecutionMode::Evaluated(Evaluated { hashes: None, .. })
    );
    if !locks_all {
        program.for_each_declared(key, &mut add);
    }
    if let ExecutionMode::Evaluated(evaluated) = mode {
        // An obstacle would have a killed program run again.
        if let Some(ProgramError::Killed(killer)) = evaluated.failure {
            return Err(CommandError::from(ProgramError::Killed(killer)).into());
        }
        hashes.extend(evaluated.hashes.iter().flatten());
    }
    if hashes.len() > HELD_KEYS_MAX && matches!(mode, ExecutionMode::Metered) {
        return Err(Stop::LARGE);
    }
    prefetch(store, hashes);
    let mut has_script = false;
    let reads = |id: Option<CommandId>| {
        let spec = id.map(entry);
        has_script |= spec.is_some_and(|spec| matches!(spec.subject, Subject::Program(_)));
        spec.map(access_of) == Some(Access::Shared)
    };
    let access = if program.commands.ids().all(reads) { Access::Shared } else { Access::Exclusive };
    // A script could run long on keys of different moments.
    let needs_locks = has_script
        || watches.is_some_and(|watches| !watches.is_empty())
        || hashes.len() > UNLOCKED_KEYS_MAX
        || matches!(mode, ExecutionMode::Whole { .. } | ExecutionMode::Evaluated(_));
    let pass = Pass::new(program, access, needs_locks);
    run_passes(worker, Pass { watches, mode, locks_all, ..pass }, outcome)
}

/// The locks that a command needs.
#[inline]
pub const fn access_of(spec: &Spec) -> Access {
    if spec.flags.has(Flags::READONLY) { Access::Shared } else { Access::Exclusive }
}

/// Leaves out hashes that repeat the one before. If there are several, has their cells fetched together.
#[inline]
fn prefetch(store: &Store, hashes: &mut Vec<KeyHash>) {
    hashes.dedup();
    if (2..=HELD_KEYS_MAX).contains(&hashes.len()) {
        hashes.iter().for_each(|hash| store.prefetch_slot(*hash));
        store.prefetch_small_collections(hashes.iter().copied());
    }
}

/// Does what [`carry_out`] does, for a program without watches that names only the key with this hash.
#[inline]
pub fn carry_out_at(
    worker: &mut WorkerContext,
    program: &mut Program,
    hash: KeyHash,
    access: Access,
    outcome: &mut Outcome,
) -> Result<(), Stop> {
    worker.workbench.hashes.clear();
    worker.workbench.hashes.push(hash);
    run_passes(worker, Pass::new(program, access, false), outcome)
}

fn run_passes(worker: &mut WorkerContext, mut pass: Pass<'_>, outcome: &mut Outcome) -> Result<(), Stop> {
    let mut misses = 0;
    loop {
        let passed = pass.run(worker, outcome);
        worker.workbench.evaluator.writes.clear();
        worker.wake_receivers();
        let passed = passed?;
        pass.unlocked_tries =
            if matches!(passed, Some(Again::Outdated)) { pass.unlocked_tries - 1 } else { 0 };
        match passed {
            None => return Ok(()),
            Some(Again::Outdated) => {}
            Some(Again::MoreShards) => {
                misses += 1;
                pass.locks_all = misses >= PASSES_BEFORE_ALL_SHARDS;
            }
            Some(Again::AllShards) => pass.locks_all = true,
            Some(Again::Exclusively) => pass.access = Access::Exclusive,
            Some(Again::InOrder) => pass.is_in_order = true,
            Some(Again::Room(bytes))
                if !worker.is_helper && worker.shared.store.cache().evicts_much_for(bytes) =>
            {
                return Err(Stop::LARGE);
            }
            Some(Again::Room(bytes)) => {
                worker
                    .shared
                    .store
                    .cache()
                    .try_make_room(bytes, worker.lock_mode)
                    .map_err(WouldBlock::from)??;
                pass.has_made_room = true;
            }
        }
        if !matches!(pass.mode, ExecutionMode::Evaluated(_)) {
            outcome.reply.clear();
            outcome.effects.clear();
        }
    }
}

impl<'a> Pass<'a> {
    /// The first pass of a program without watches. One that may block needs its locks to become a waiter.
    #[inline(always)]
    fn new(program: &'a mut Program, access: Access, needs_locks: bool) -> Self {
        let is_unlocked = access == Access::Shared && !needs_locks && program.blocking.is_none();
        Self {
            program,
            watches: None,
            mode: ExecutionMode::Metered,
            access,
            locks_all: false,
            has_made_room: false,
            is_in_order: false,
            bars_readers: false,
            unlocked_tries: if is_unlocked { UNLOCKED_TRIES } else { 0 },
        }
    }

    /// Evaluates the program once, under the locks of the shards that it is known to need.
    fn run(&mut self, worker: &mut WorkerContext, outcome: &mut Outcome) -> Result<Option<Again>, Stop> {
        let WorkerContext {
            shared,
            clock,
            time,
            budget,
            yields_connection,
            workbench,
            recorder,
            notices,
            publishing,
            ..
        } = worker;
        let Workbench { evaluator, hashes, copies, key: buffer, .. } = &mut **workbench;
        let store = &shared.store;
        let mut shards = self.lock(store, hashes, worker.lock_mode).map_err(WouldBlock::from)?;
        let mut order = self.is_in_order.then(|| shared.channels.in_order());
        let now = clock.catch_up(store.time());
        self.program.setting.now = now;
        let program = &*self.program;
        let precedence = if program.is_woken_try() { Precedence::Woken } else { worker.precedence };
        let keys = store.accessor(worker.lock_mode, precedence);
        if keys.may_block() {
            self.check_before(shared, keys, hashes)?;
        }
        if self.watches.is_some_and(|watches| !are_unchanged(watches, store, &shards, now)) {
            *outcome = Outcome::aborted(program.setting.resp);
            return Ok(None);
        }
        let (writes, moment) = if let ExecutionMode::Evaluated(evaluated) = self.mode {
            let Some(moment) = moment_of(evaluated, store, now, order.as_deref(), budget)? else {
                return Err(Stop::Retry(Obstacle::Outdated));
            };
            (&evaluated.writes, moment)
        } else {
            let mut node = Node::with_all_keys(shared, *time);
            match self.mode {
                ExecutionMode::Whole { memory, .. } => node.memory = Some(Arc::clone(memory)),
                _ => node.steps_max = Some(STEPS_ON_WORKER_MAX),
            }
            let mut source = Locked::new(shared, &mut shards, now, keys, hashes);
            source.copies = (self.unlocked_tries > 0).then(|| copies.cleared());
            // No script runs without locks, and a worker neither sleeps nor works long.
            let pinned =
                (self.unlocked_tries > 0 && worker.lock_mode == LockMode::Spins).then(|| store.pin());
            let result = evaluator.evaluate(program, &mut source, &mut node, outcome);
            drop(pinned);
            source.charge(budget, outcome.reply.len() + evaluator.writes.bytes(), &result);
            *yields_connection |= node.is_slow() || budget.is_spent();
            let moment = Moment::of(now, source.reported);
            self.bars_readers |= source.reported.is_some();
            let again = source.again(result, outcome);
            if self.unlocked_tries > 0 {
                copies.release();
            }
            if let Some(again) = again? {
                return Ok(Some(again));
            }
            (&evaluator.writes, moment)
        };
        if self.access == Access::Shared && !writes.as_slice().is_empty() {
            return Ok(Some(Again::Exclusively));
        }
        if keys.may_block() {
            check_writes(shared, keys, writes)?;
        }
        if outcome.publishes() && !take_place_in_order(shared, &mut order, moment) {
            return Ok(Some(Again::InOrder));
        }
        self.record_watches(store);
        if self.access == Access::Exclusive && store.listeners().announcements().are_on() {
            shards.remove_expired(absent_keys(writes), now);
            publishing.set_due(true);
        }
        let commit = Commit {
            rules: NodeRules { shared, totals: &mut recorder.totals, notices, publishing },
            yields_connection,
            yields_to_woken: &mut worker.yields_to_woken,
            access: self.access,
            lookups: outcome.lookups,
        };
        let store_writes = || self.store(&mut shards, writes, clock, buffer);
        if let Err(lack) = commit.run(written_keys(writes), || consumes(program), store_writes) {
            return again_with_room(store, lack);
        }
        if let Some(blocking) = program.blocking.filter(|_| outcome.blocked.is_some()) {
            shared.waiters.add_at_keys(program, blocking.waiter, store, worker.now);
        }
        if !outcome.effects.is_empty() {
            post_and_unlock(shared, shards, order, program, outcome.announces(), || {
                publishing.post_effects(shared, *time, budget, &mut outcome.effects);
            });
            publishing.take_calls(shared, *time, &mut outcome.effects);
        }
        Ok(None)
    }

    #[inline]
    fn lock<'s>(
        &self,
        store: &'s Store,
        hashes: &[KeyHash],
        lock_mode: LockMode,
    ) -> Result<LockedShards<'s>, ShardWouldBlock> {
        let hashes = if self.unlocked_tries > 0 { &[] } else { hashes };
        let mut shards = match self.locks_all {
            true => store.lock_all_shards(self.access, lock_mode),
            false => store.try_lock_shards(hashes.iter().copied(), self.access, lock_mode),
        };
        if self.bars_readers {
            shards.iter_mut().for_each(|shards| _ = shards.bar_readers());
        }
        shards
    }

    /// Checks what can stop a program before it is evaluated. Each request of a command batch would have to serve the
    /// blocked clients of its key, and one may have come while the batch has waited for its shard.
    #[cold]
    fn check_before(
        &self,
        shared: &Shared,
        keys: Accessor<'_>,
        hashes: &[KeyHash],
    ) -> Result<(), WouldBlock> {
        let is_command_batch = self.program.setting.is_pipeline;
        seeded_bug!(BatchPassesBlockedClients => let is_command_batch = false);
        if is_command_batch && let Some(hash) = hashes.iter().find(|hash| shared.waiters.may_wait_for(**hash))
        {
            return Err(WouldBlock::Woken(*hash));
        }
        self.check_earlier_reads(&shared.store, keys)
    }

    /// Checks the keys that were read before this pass: by WATCH, or by the evaluation of a helper. Only woken clients
    /// matter for them.
    #[cold]
    fn check_earlier_reads(&self, store: &Store, keys: Accessor<'_>) -> Result<(), WouldBlock> {
        if self.program.is_woken_try() {
            return Ok(());
        }
        let watched = self.watches.iter().flat_map(|watches| watches.keys()).map(|key| store.hash(key));
        let evaluated = match self.mode {
            ExecutionMode::Evaluated(Evaluated { hashes: Some(hashes), .. }) => &hashes[..],
            ExecutionMode::Evaluated(_) => return keys.check_keyspace(),
            ExecutionMode::Metered | ExecutionMode::Whole { .. } => &[],
        };
        let woken = watched.chain(evaluated.iter().copied()).find(|hash| store.key_locks().is_woken(*hash));
        woken.map(WouldBlock::Woken).map_or(Ok(()), Err)
    }

    #[inline]
    fn store(
        &self,
        shards: &mut LockedShards<'_>,
        writes: &Writes,
        clock: &mut HybridClock,
        buffer: &mut Vec<u8>,
    ) -> Result<(), (OutOfMemory, usize)> {
        if self.access == Access::Shared {
            return Ok(());
        }
        assert!(self.unlocked_tries == 0, "a program that stores has read its keys under their locks");
        let new = writes.as_slice().iter().map(|it| (it.hash(), &it.key[..], it.new_value()));
        let entitlement = Entitlement { share: writes.share(), has_made_room: self.has_made_room };
        let written = shards.write_all(new, entitlement, clock, buffer);
        buffer.clear();
        buffer.shrink_to(4 * KEPT_BYTES_MAX);
        written
    }

    /// Notifies the read sets of other programs that the watched keys were read. A pass that would block must not do
    /// that, or it would outdate the program for which it waits.
    #[inline]
    fn record_watches(&self, store: &Store) {
        if let Some(watches) = self.watches {
            watches.keys().for_each(|key| store.read_sets().on_watched(key, self.mode.read_set()));
        }
    }
}

#[inline]
fn written_keys(writes: &Writes) -> impl Iterator<Item = WrittenKey<'_>> + Clone {
    writes.as_slice().iter().map(|it| ((it.hash(), &it.key[..]), it.new_value().map(|new| new.value_type)))
}

/// The written keys that had no live cell.
#[inline]
fn absent_keys(writes: &Writes) -> impl Iterator<Item = (KeyHash, &[u8])> {
    writes.as_slice().iter().filter(|it| !it.existed).map(|it| (it.hash(), &it.key[..]))
}

/// Keeps others from publishing, unless the caller has the `order` already. Returns whether messages of this moment
/// may still be queued.
fn take_place_in_order<'s>(
    shared: &'s Shared,
    order: &mut Option<MutexGuard<'s, Moment>>,
    moment: Moment,
) -> bool {
    let was_held = order.is_some();
    let latest = order.get_or_insert_with(|| shared.channels.in_order());
    seeded_bug!(MessageOfEarlierMomentQueued => return true);
    let is_in_time = was_held || **latest <= moment;
    **latest = shared.time.latest(&shared.store).min(moment).max(**latest);
    is_in_time
}

/// How a program goes on that lacks so many bytes.
#[cold]
fn again_with_room(store: &Store, lack: (OutOfMemory, usize)) -> Result<Option<Again>, Stop> {
    match lack {
        (OutOfMemory::Values, bytes) if store.cache().may_make_room() => Ok(Some(Again::Room(bytes))),
        (full, _) => Err(full.into()),
    }
}

/// The moment at which a program that was evaluated without locks takes effect; `None` if it is outdated, or if the
/// `latest` message was published at a later one.
#[cold]
fn moment_of(
    evaluated: &Evaluated,
    store: &Store,
    now: WallTime,
    latest: Option<&Moment>,
    budget: &mut Budget,
) -> Result<Option<Moment>, CommandError> {
    budget.charge(evaluated.writes.as_slice().len() * STEPS_PER_KEY);
    let moment = evaluated.moment(now).filter(|moment| latest.is_none_or(|latest| latest <= moment));
    if moment.is_some() {
        // The evaluation may have read any change so far.
        store.journal().record_all_seen();
        evaluated.failure.clone().map_or(Ok(()), Err)?;
    }
    Ok(moment)
}

/// Has `post` queue the messages of a program, which then wait for its group of the commit log.
fn post_and_unlock(
    shared: &Shared,
    mut shards: LockedShards<'_>,
    order: Option<MutexGuard<'_, Moment>>,
    program: &Program,
    has_events: bool,
    post: impl FnOnce(),
) {
    shards.end_changes(has_events);
    if program.setting.durable {
        shared.store.journal().record_all_relied_on();
    }
    seeded_bug!(MessagesQueuedAfterUnlock => {
        drop((shards, order));
        drop(shared.store.read_all_shards(LockMode::Sleeps));
        return post();
    });
    post();
    drop(order);
}

impl<'a, 's> Locked<'a, 's> {
    /// Charges an evaluation that has produced `bytes` to the turn.
    #[inline]
    fn charge(&self, budget: &mut Budget, bytes: usize, result: &Result<(), Unfinished>) {
        budget.charge(self.looks * STEPS_PER_KEY + bytes / BYTES_PER_STEP);
        if matches!(result, Err(Unfinished::Large)) {
            budget.charge(STEPS_ON_WORKER_MAX as usize);
        }
    }

    #[inline]
    fn new(
        shared: &'a Shared,
        shards: &'a mut LockedShards<'s>,
        now: WallTime,
        keys: Accessor<'a>,
        hashes: &'a mut Vec<KeyHash>,
    ) -> Self {
        Self {
            shared,
            shards,
            now,
            keys,
            hashes,
            copies: None,
            need: Need::Value,
            is_outdated: false,
            looks: 0,
            lacks: false,
            reported: None,
            blocked: None,
        }
    }

    /// The place of a key among the copies, if it is read without a lock.
    #[inline]
    fn copy(&mut self, hash: KeyHash, key: &[u8]) -> Option<usize> {
        let copies = self.copies.as_mut()?;
        let store = &self.shared.store;
        if let Some(place) = copies.find(hash, key) {
            // The next pass reads the value under the key's lock.
            let lacks_value = self.need == Need::Value && !copies.has_value(place);
            self.lacks |= lacks_value;
            return (!lacks_value).then_some(place);
        }
        if self.shards.covers(hash) {
            return None;
        }
        let place = copies.add(store, (hash, key), (self.now, self.need))?;
        // Another thread may have used the key at that later time.
        self.is_outdated |= store.time() > self.now;
        Some(place)
    }

    /// Whether the copies and the locked keys are those of one moment.
    #[inline]
    fn is_of_one_moment(&self) -> bool {
        let Some(copies) = &self.copies else { return true };
        let is_alone = copies.len() == 1 && self.shards.is_empty();
        !self.is_outdated && (is_alone || copies.are_unchanged(&self.shared.store))
    }

    /// Tries to lock the shard of a further key, and returns whether it has. The next pass locks it in any case.
    #[inline(never)]
    fn lock_further(&mut self, hash: KeyHash) -> bool {
        if self.hashes.last() != Some(&hash) && self.hashes.len() < 2 * HELD_KEYS_MAX {
            self.hashes.push(hash);
        }
        // A key that was taken for absent must stay so.
        let is_locked = !self.lacks && self.shards.add(hash).is_ok();
        seeded_bug!(LockedShardIgnored => if !is_locked { return false });
        // Another thread may have used the key at that later time.
        let is_late = self.shared.store.time() > self.now;
        seeded_bug!(FurtherKeyOfLaterTime => let is_late = false);
        self.lacks |= !is_locked || is_late;
        is_locked
    }

    /// Why an evaluation with this result cannot be stored, if it cannot.
    #[inline]
    fn again(self, result: Result<(), Unfinished>, outcome: &Outcome) -> Result<Option<Again>, Stop> {
        Ok(Some(match (result, self.blocked) {
            (Err(Unfinished::Failed(killed @ ProgramError::Killed(_))), _) => {
                return Err(Stop::Failed(killed.into()));
            }
            (Err(Unfinished::Large), _) => return Err(Stop::LARGE),
            (_, Some(cause)) => return Err(cause.into()),
            (Err(Unfinished::Listing(..)), None) => Again::AllShards,
            _ if self.lacks => Again::MoreShards,
            // An event must have its place among those of its key.
            _ if !outcome.effects.is_empty() && self.copies.is_some() => Again::MoreShards,
            _ if !self.is_of_one_moment() => Again::Outdated,
            (Err(Unfinished::Failed(error)), None) => return Err(Stop::Failed(error.into())),
            (Ok(()), None) => return Ok(None),
        }))
    }
}

#[inline(never)]
fn check_writes(shared: &Shared, keys: Accessor<'_>, writes: &Writes) -> Result<(), WouldBlock> {
    for written in writes.as_slice() {
        keys.check((written.hash(), &written.key), Access::Exclusive)?;
        if shared.waiters.may_wait_for(written.hash()) {
            keys.check_wake_up()?;
        }
    }
    Ok(())
}

/// Whether the watched keys are as they were.
fn are_unchanged(watches: &Watches, store: &Store, shards: &LockedShards<'_>, now: WallTime) -> bool {
    watches.iter().all(|(key, watched)| match watched {
        Watched::Version(version) => {
            shards.cell(store.hash(key), key, now).map(LiveCell::version) == Some(*version)
        }
        Watched::Absent(absence) => absence.lasts(),
        Watched::Seen(_) => false,
    })
}
