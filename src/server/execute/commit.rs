//! Carries out a program on a node with all keys: evaluates it, stores its writes, and queues its messages.
//!
//! Invariant: all that happens while the shards of its keys are locked, and its time is read under these locks. If it
//! uses a key in another shard, it locks that too. If that shard is taken, if the time has advanced meanwhile, or if it
//! scans the keys, its result is dropped, and it runs again with more locks. One that is large or
//! [hindered](super::hindrance) is left undone. Commands that only read begin without locks, and take
//! [copies](super::copies) of short values; they lock only the shards of the other keys.

use std::sync::MutexGuard;

use bytes::Bytes;

use crate::execute::copies::Copies;
use crate::execute::engine::Engine;
use crate::execute::environment::Node;
use crate::execute::hindrance::Hindrance;
use crate::execute::snapshot::Evaluated;
use crate::execute::workbench::Workbench;
use crate::session::transaction::{Watched, Watches};
use crate::shared::Shared;
use crate::shared::time::Moment;
use annulus_command::CommandError;
use annulus_command::spec::{Flags, Spec, Subject, entry, find};
use annulus_core::config::program::{
    HELD_KEYS_MAX, KEPT_BYTES_MAX, PASSES_BEFORE_ALL_SHARDS, STEPS_ON_WORKER_MAX,
};
use annulus_core::config::retired::{UNLOCKED_KEYS_MAX, UNLOCKED_TRIES};
use annulus_core::config::work::{BYTES_PER_STEP, STEPS_PER_KEY};
use annulus_core::hybrid_clock::HybridClock;
use annulus_core::protocol::resp::request::Arguments;
use annulus_core::seeded_bug::seeded_bug;
use annulus_core::space::Space;
use annulus_core::types::{KeyHash, ValueType, WallTime};
use annulus_program::evaluate::{Environment, Unfinished};
use annulus_program::overlay::{Writes, Written};
use annulus_program::source::{Found, Keyspace, Source, Visited};
use annulus_program::{Outcome, Program};
use annulus_store::{
    Access, Claim, Entitlement, LiveCell, LockedShards, OutOfMemory, Patience, ShardTaken, Store,
};

/// How a program gets its result.
#[derive(Clone, Copy)]
pub(crate) enum Manner<'e> {
    /// It is evaluated, unless it turns out to be large or hindered. A scan is hindered by every reservation.
    First,
    /// The same, but a scan has waited already: busy queues would otherwise hold it up for ever.
    Small,
    /// The same, but only a reservation hinders it.
    Ahead,
    /// It is evaluated, however large it is, and whatever hinders it.
    Whole { locks_all: bool },
    /// A helper has evaluated it, and the outcome is there already.
    Evaluated(&'e Evaluated),
}

impl<'e> Manner<'e> {
    /// The claim under which a helper has evaluated the program.
    fn claim(self) -> Option<&'e Claim> {
        if let Self::Evaluated(evaluated) = self { Some(&evaluated.claiming.claim) } else { None }
    }

    /// What hinders a program of this manner at a key.
    #[cold]
    fn hindrance(self, shared: &Shared, (hash, key): (KeyHash, &[u8]), writes: bool) -> Option<Hindrance> {
        match self {
            Self::First | Self::Small => shared.hindrance(hash, key, writes),
            Self::Ahead | Self::Evaluated(_) => {
                shared.waiters.reservations.has(hash).then_some(Hindrance::Reserved)
            }
            Self::Whole { .. } => None,
        }
    }
}

/// What keeps a pass from being the last one.
#[derive(Clone, Copy)]
enum Again {
    /// A key that it has read without a lock has changed, or the time has.
    Outdated,
    MoreShards,
    AllShards,
    /// It writes, although it was taken for a program that only reads.
    Exclusively,
    /// It publishes, and a message of a later moment was queued meanwhile.
    InOrder,
    /// Keys must be evicted for so many bytes, and the shards that are not locked have too few.
    Room(usize),
    Hindered(Hindrance),
}

/// The cells of the locked shards.
struct Locked<'a, 's> {
    shared: &'a Shared,
    shards: &'a mut LockedShards<'s>,
    now: WallTime,
    /// The manner of the program, if anything may hinder it.
    heeds: Option<Manner<'a>>,
    /// The keys whose shards are to be locked; those that are missing are added.
    hashes: &'a mut Vec<KeyHash>,
    /// What it has read without locks, if it may do so, and whether the time has advanced before that.
    copies: Option<(&'a mut Copies, Manner<'a>)>,
    is_outdated: bool,
    looks: usize,
    lacks: bool,
    /// The microseconds that TIME has told.
    told: Option<u16>,
    /// What hinders the program, and at which key.
    hindered: Option<(Hindrance, Option<KeyHash>)>,
}

impl Source for Locked<'_, '_> {
    fn get(&mut self, hash: KeyHash, key: &[u8]) -> Option<Found<'_>> {
        self.looks += 1;
        if let Some(place) = self.copy(hash, key) {
            return self.copies.as_ref()?.0.cell(place).map(Found::from);
        }
        if self.shards.covers(hash) || self.lock_further(hash) {
            if let Some((_, manner)) = self.copies {
                // The shard was not locked when the pass began.
                self.heeds = self.shared.may_hinder().then_some(manner);
            }
            if let (Some(manner), None) = (self.heeds, self.hindered) {
                self.hindered = manner.hindrance(self.shared, (hash, key), false).map(|it| (it, Some(hash)));
            }
            if self.hindered.is_none() {
                self.shared.store.note_read(hash, key);
            }
            return self.shards.cell(hash, key, self.now).map(|cell| cell.current().into());
        }
        None
    }

    fn get_again(&self, hash: KeyHash, key: &[u8]) -> Option<Found<'_>> {
        if let Some((copies, _)) = &self.copies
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
        Some((self.now, *self.told.insert(self.shared.time.next_micros(self.now))))
    }

    fn keyspace(&mut self, _: Space, _: Option<&[u8]>) -> Option<&mut dyn Keyspace> {
        self.shards.scanner()?;
        if let (Some(Manner::First), None) = (self.heeds, self.hindered) {
            let reserved = self.shared.waiters.reservations.all();
            self.hindered = reserved.last().map(|hash| (Hindrance::Reserved, Some(*hash)));
            self.hashes.extend(reserved);
        }
        if let (Some(Manner::First | Manner::Small), None) = (self.heeds, self.hindered) {
            self.hindered = self.shared.store.claim_against_scans().map(|it| (Hindrance::Claimed(it), None));
        }
        if self.hindered.is_none() {
            self.shared.store.note_scan(None);
        }
        Some(self)
    }
}

impl Keyspace for Locked<'_, '_> {
    fn count(&mut self, space: Space) -> usize {
        self.shared.store.counts_told(space).cells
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
    manner: Manner<'a>,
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

/// Evaluates a program and stores what it writes, unless a key that the transaction watches has changed. After a
/// hindrance nothing was done, and the workbench has the hashes of the keys that the program is known to use.
pub(crate) fn carry_out(
    engine: &mut Engine,
    program: &mut Program,
    watches: Option<&Watches>,
    manner: Manner<'_>,
    outcome: &mut Outcome,
) -> Result<Option<Hindrance>, CommandError> {
    let (store, Workbench { hashes, key, .. }) = (&engine.shared.store, &mut *engine.workbench);
    hashes.clear();
    hashes.shrink_to(KEPT_BYTES_MAX);
    let mut add = |key: &[u8]| hashes.push(store.hash(key));
    watches.iter().flat_map(|watches| watches.keys()).for_each(|key| add(key));
    let locks_all = matches!(
        manner,
        Manner::Whole { locks_all: true } | Manner::Evaluated(Evaluated { hashes: None, .. })
    );
    if !locks_all {
        program.for_each_declared(key, &mut add);
    }
    if let Manner::Evaluated(evaluated) = manner {
        hashes.extend(evaluated.hashes.iter().flatten());
    }
    if hashes.len() > HELD_KEYS_MAX && matches!(manner, Manner::First | Manner::Small | Manner::Ahead) {
        return Ok(Some(Hindrance::Large));
    }
    prefetch(store, hashes);
    let mut has_script = false;
    let reads = |words: Arguments<'_>| {
        let spec = words.get(0).and_then(find).map(entry);
        has_script |= spec.is_some_and(|spec| matches!(spec.subject, Subject::Program(_)));
        spec.map(access_of) == Some(Access::Shared)
    };
    let access = if program.commands.iter().all(reads) { Access::Shared } else { Access::Exclusive };
    // A script could run long on keys of different moments.
    let needs_locks = has_script
        || watches.is_some_and(|watches| !watches.is_empty())
        || hashes.len() > UNLOCKED_KEYS_MAX
        || matches!(manner, Manner::Whole { .. } | Manner::Evaluated(_));
    let pass = Pass::new(program, access, needs_locks);
    run_passes(engine, Pass { watches, manner, locks_all, ..pass }, outcome)
}

/// The locks that a command needs.
#[inline]
pub(crate) const fn access_of(spec: &Spec) -> Access {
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

/// Does what [`carry_out`] does, for a program without watches that names only the keys with these hashes.
#[inline]
pub(super) fn carry_out_at(
    engine: &mut Engine,
    program: &mut Program,
    hashes: impl IntoIterator<Item = KeyHash>,
    access: Access,
    outcome: &mut Outcome,
) -> Result<Option<Hindrance>, CommandError> {
    engine.workbench.hashes.clear();
    engine.workbench.hashes.extend(hashes);
    prefetch(&engine.shared.store, &mut engine.workbench.hashes);
    run_passes(engine, Pass::new(program, access, false), outcome)
}

fn run_passes(
    engine: &mut Engine,
    mut pass: Pass<'_>,
    outcome: &mut Outcome,
) -> Result<Option<Hindrance>, CommandError> {
    let mut misses = 0;
    loop {
        let passed = pass.run(engine, outcome);
        engine.workbench.evaluator.writes.clear();
        engine.wake_receivers();
        let passed = passed?;
        pass.unlocked_tries =
            if matches!(passed, Some(Again::Outdated)) { pass.unlocked_tries - 1 } else { 0 };
        match passed {
            None => return Ok(None),
            Some(Again::Outdated) => {}
            Some(Again::Hindered(hindrance)) => return Ok(Some(hindrance)),
            Some(Again::MoreShards) => {
                misses += 1;
                pass.locks_all = misses >= PASSES_BEFORE_ALL_SHARDS;
            }
            Some(Again::AllShards) => pass.locks_all = true,
            Some(Again::Exclusively) => pass.access = Access::Exclusive,
            Some(Again::InOrder) => pass.is_in_order = true,
            Some(Again::Room(bytes)) if !engine.is_helper && engine.shared.store.evicts_much_for(bytes) => {
                return Ok(Some(Hindrance::Large));
            }
            Some(Again::Room(bytes)) => {
                let Ok(room) = engine.shared.store.try_make_room(bytes, engine.patience) else {
                    return Ok(Some(Hindrance::Taken));
                };
                room?;
                pass.has_made_room = true;
            }
        }
        if !matches!(pass.manner, Manner::Evaluated(_)) {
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
            manner: Manner::First,
            access,
            locks_all: false,
            has_made_room: false,
            is_in_order: false,
            bars_readers: false,
            unlocked_tries: if is_unlocked { UNLOCKED_TRIES } else { 0 },
        }
    }

    /// Evaluates the program once, under the locks of the shards that it is known to need.
    fn run(&mut self, engine: &mut Engine, outcome: &mut Outcome) -> Result<Option<Again>, CommandError> {
        let Engine { shared, clock, time, budget, ends_turn, workbench, notices, publishing, .. } = engine;
        let (Workbench { evaluator, hashes, copies, key: buffer, .. }, store) =
            (&mut **workbench, &shared.store);
        let Ok(mut shards) = self.lock(store, hashes, engine.patience) else {
            return Ok(Some(Again::Hindered(Hindrance::Taken)));
        };
        let mut order = self.is_in_order.then(|| shared.channels.in_order());
        let now = clock.catch_up(store.time());
        self.program.setting.now = now;
        let program = &*self.program;
        if self.watches.is_some_and(|watches| !are_unchanged(watches, store, &shards, now)) {
            *outcome = Outcome::aborted(program.setting.resp);
            return Ok(None);
        }
        let heeds = (shared.may_hinder() && !program.is_woken_try()).then_some(self.manner);
        let (writes, moment) = if let Manner::Evaluated(evaluated) = self.manner {
            budget.charge(evaluated.writes.as_slice().len() * STEPS_PER_KEY);
            let is_passed = |moment: &Moment| order.as_ref().is_some_and(|latest| **latest > *moment);
            let Some(moment) = evaluated.moment(now).filter(|moment| !is_passed(moment)) else {
                return Ok(Some(Again::Hindered(Hindrance::Large)));
            };
            // It may have read any change so far.
            store.journal().note_all_seen();
            evaluated.failure.clone().map_or(Ok(()), Err)?;
            (&evaluated.writes, moment)
        } else {
            let mut node = Node::with_all_keys(shared, *time);
            node.steps_max = (!matches!(self.manner, Manner::Whole { .. })).then_some(STEPS_ON_WORKER_MAX);
            let mut source = Locked::new(shared, &mut shards, now, heeds, hashes);
            source.copies = (self.unlocked_tries > 0).then(|| (copies.cleared(), self.manner));
            // No script runs without locks, and a worker neither sleeps nor works long.
            let pinned = (self.unlocked_tries > 0 && engine.patience == Patience::Spins).then(|| store.pin());
            let result = evaluator.evaluate(program, &mut source, &mut node, outcome);
            drop(pinned);
            let bytes = outcome.reply.len() + evaluator.writes.bytes();
            budget.charge(source.looks * STEPS_PER_KEY + bytes / BYTES_PER_STEP);
            if matches!(result, Err(Unfinished::Large)) {
                budget.charge(STEPS_ON_WORKER_MAX as usize);
            }
            *ends_turn |= node.is_slow() || budget.is_spent();
            let moment = Moment::of(now, source.told);
            self.bars_readers |= source.told.is_some();
            if let Some(again) = source.again(result, outcome)? {
                return Ok(Some(again));
            }
            (&evaluator.writes, moment)
        };
        if let Some(again) = self.again_for(shared, heeds, writes, hashes) {
            return Ok(Some(again));
        }
        if outcome.publishes() && !take_place_in_order(shared, &mut order, moment) {
            return Ok(Some(Again::InOrder));
        }
        self.note_watches(store);
        if self.access == Access::Exclusive {
            if store.announcements().are_on() {
                shards.remove_expired(absent_keys(writes), now);
                publishing.set_due(true);
            }
            if let Err(lack) = self.store(&mut shards, writes, clock, buffer) {
                return again_with_room(store, lack);
            }
        }
        shared.waiters.note_program(program, outcome.blocked.is_some(), writes, store, engine.now, notices);
        publishing.set_due(publishing.is_due() || !notices.is_empty());
        if !outcome.effects.is_empty() {
            post_and_unlock(shared, shards, order, (program, outcome.announces()), || {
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
        patience: Patience,
    ) -> Result<LockedShards<'s>, ShardTaken> {
        let hashes = if self.unlocked_tries > 0 { &[] } else { hashes };
        let mut shards = match self.locks_all {
            true => store.lock_all_shards(self.access, patience),
            false => store.try_lock_shards(hashes.iter().copied(), self.access, patience),
        };
        if self.bars_readers {
            shards.iter_mut().for_each(|shards| _ = shards.bar_readers());
        }
        shards
    }

    /// Why these writes cannot be stored now, if they cannot. The key that hinders them is added to the `hashes`.
    #[inline]
    fn again_for(
        &self,
        shared: &Shared,
        heeds: Option<Manner<'_>>,
        writes: &Writes,
        hashes: &mut Vec<KeyHash>,
    ) -> Option<Again> {
        if self.access == Access::Shared && !writes.as_slice().is_empty() {
            return Some(Again::Exclusively);
        }
        let (hindrance, hash) = hindrance_of_writes(shared, heeds?, writes)?;
        hashes.push(hash);
        Some(Again::Hindered(hindrance))
    }

    #[inline]
    fn store(
        &self,
        shards: &mut LockedShards<'_>,
        writes: &Writes,
        clock: &mut HybridClock,
        buffer: &mut Vec<u8>,
    ) -> Result<(), (OutOfMemory, usize)> {
        let new = writes.as_slice().iter().map(|it| (it.hash(), &it.key[..], it.new_value()));
        let entitlement = Entitlement { share: writes.share(), has_made_room: self.has_made_room };
        let written = shards.write_all(new, entitlement, clock, buffer);
        buffer.clear();
        buffer.shrink_to(4 * KEPT_BYTES_MAX);
        written
    }

    /// Tells the claims of other programs that the watched keys were read. A pass that is hindered must not do that,
    /// or it would outdate the program for which it waits.
    #[inline]
    fn note_watches(&self, store: &Store) {
        if let Some(watches) = self.watches {
            watches.keys().for_each(|key| store.note_watched(key, self.manner.claim()));
        }
    }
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
fn again_with_room(store: &Store, lack: (OutOfMemory, usize)) -> Result<Option<Again>, CommandError> {
    match lack {
        (OutOfMemory::Values, bytes) if store.evictor().evicts() => Ok(Some(Again::Room(bytes))),
        (full, _) => Err(full.into()),
    }
}

/// Has `post` queue the messages of a program, which then wait for its group of the commit log.
fn post_and_unlock(
    shared: &Shared,
    mut shards: LockedShards<'_>,
    order: Option<MutexGuard<'_, Moment>>,
    (program, has_events): (&Program, bool),
    post: impl FnOnce(),
) {
    shards.end_changes(has_events);
    if program.setting.durable {
        shared.store.journal().note_all_relied_on();
    }
    seeded_bug!(MessagesQueuedAfterUnlock => {
        drop((shards, order));
        drop(shared.store.read_all_shards(Patience::Sleeps));
        return post();
    });
    post();
    drop(order);
}

impl<'a, 's> Locked<'a, 's> {
    #[inline]
    fn new(
        shared: &'a Shared,
        shards: &'a mut LockedShards<'s>,
        now: WallTime,
        heeds: Option<Manner<'a>>,
        hashes: &'a mut Vec<KeyHash>,
    ) -> Self {
        let (copies, told, hindered) = (None, None, None);
        Self {
            shared,
            shards,
            now,
            heeds,
            hashes,
            copies,
            is_outdated: false,
            looks: 0,
            lacks: false,
            told,
            hindered,
        }
    }

    /// The place of a key among the copies, if it is read without a lock.
    #[inline]
    fn copy(&mut self, hash: KeyHash, key: &[u8]) -> Option<usize> {
        let (copies, Shared { store, waiters, .. }) = (&mut self.copies.as_mut()?.0, self.shared);
        copies.find(hash, key).or_else(|| {
            let is_free = || !waiters.reservations.may_have(hash);
            let place = (!self.shards.covers(hash))
                .then(|| copies.add((store, self.now), (hash, key), is_free))??;
            // Another thread may have used the key at that later time.
            self.is_outdated |= store.time() > self.now;
            Some(place)
        })
    }

    /// Whether the copies and the locked keys are those of one moment.
    #[inline]
    fn is_of_one_moment(&self) -> bool {
        let Some((copies, _)) = &self.copies else { return true };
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
        seeded_bug!(TakenShardIgnored => if !is_locked { return false });
        // Another thread may have used the key at that later time.
        let is_late = self.shared.store.time() > self.now;
        seeded_bug!(FurtherKeyOfLaterTime => let is_late = false);
        self.lacks |= !is_locked || is_late;
        is_locked
    }

    /// Why an evaluation with this result cannot be stored, if it cannot.
    #[inline]
    fn again(self, result: Result<(), Unfinished>, outcome: &Outcome) -> Result<Option<Again>, CommandError> {
        Ok(Some(match (result, self.hindered) {
            (Err(Unfinished::Large), _) => Again::Hindered(Hindrance::Large),
            (_, Some((hindrance, hash))) => {
                self.hashes.extend(hash);
                Again::Hindered(hindrance)
            }
            (Err(Unfinished::Listing(..)), None) => Again::AllShards,
            _ if self.lacks => Again::MoreShards,
            // An event must have its place among those of its key.
            _ if !outcome.effects.is_empty() && self.copies.is_some() => Again::MoreShards,
            _ if !self.is_of_one_moment() => Again::Outdated,
            (Err(Unfinished::Failed(error)), None) => return Err(error.into()),
            (Ok(()), None) => return Ok(None),
        }))
    }
}

/// What hinders these writes, and at which key.
#[cold]
fn hindrance_of_writes(shared: &Shared, manner: Manner<'_>, writes: &Writes) -> Option<(Hindrance, KeyHash)> {
    let at = |it: &Written| Some((manner.hindrance(shared, (it.hash(), &it.key), true)?, it.hash()));
    writes.as_slice().iter().find_map(at)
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
