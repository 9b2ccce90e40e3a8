//! Runs a single command on its one or two keys, on a node with all keys: looks each up once, evaluates the command
//! [directly](annulus_program::direct) on their cells, and commits its writes.
//!
//! Invariant: the time is read after the cells. A command that only reads a short value takes no lock. One that
//! meets an obstacle has changed nothing and has written no reply.

use crate::commit::Commit;
use crate::config::STEPS_ON_WORKER_MAX;
use crate::copies::needs_no_lock;
use crate::environment::{collection_bytes_max, reply_bytes_max};
use crate::rules::{NodeRules, WakeUps};
use crate::stop::Obstacle;
use crate::workbench::Workbench;
use crate::worker_context::WorkerContext;
use annulus_command::blocking::only_consumes;
use annulus_command::config::{BYTES_PER_STEP, KEPT_BYTES_MAX, UNMETERED_BYTES_MAX};
use annulus_command::spec::{CommandId, Flags, entry};
use annulus_core::cell_size::INLINE_VALUE_BYTES_MAX;
use annulus_core::space::Space;
use annulus_core::types::KeyHash;
use annulus_program::config::STEPS_PER_KEY;
use annulus_program::direct::{Code, Direct, Evaluated, Parsed};
use annulus_program::written::{DIRECT_KEYS_MAX, DirectWrites};
use annulus_protocol::codec::resp::RespVersion;
use annulus_protocol::codec::resp::request::Arguments;
use annulus_protocol::metrics::ErrorKind;
use annulus_store::access::locked_keys::{LockedKeys, Write};
use annulus_store::key_locks::WouldBlock;
use annulus_store::{Access, LiveCell, Need};
use annulus_value::collection::{Compaction, Meter};
use annulus_value::demand::Demand;

/// A command of a client.
pub struct Request<'a> {
    pub id: CommandId,
    pub code: Code<'a>,
    /// Its words, with the stored keys of this database.
    pub arguments: &'a Arguments<'a>,
    pub space: Space,
    /// The hash of its first key, if that has a [fixed place](annulus_command::spec::Spec::first_key).
    pub hash: KeyHash,
    pub resp: RespVersion,
    /// The work after which it is large.
    pub steps_max: u32,
}

/// Runs a command, and appends its reply to `out`.
///
/// # Errors
/// The command needs a program, or a program would meet the same obstacle. In the second case the workbench has the
/// hashes of its keys.
#[inline(never)]
pub fn run(worker: &mut WorkerContext, request: &Request<'_>, out: &mut Vec<u8>) -> Result<(), Obstacle> {
    let &Request { id, code, arguments, space, resp, .. } = request;
    let spec = entry(id);
    let only_reads = spec.flags.has(Flags::READONLY);
    let mut room = [(request.hash, &[][..]); DIRECT_KEYS_MAX];
    let keys = keys_of(worker, request, &mut room).ok_or(Obstacle::NeedsProgram)?;
    // A program reads several keys without locks.
    if only_reads && keys.len() > 1 || worker.shared.store.listeners().announcements().are_on() {
        return Err(Obstacle::NeedsProgram);
    }
    let shared = &*worker.shared;
    let mut command = Direct {
        spec,
        code,
        arguments,
        keys,
        purpose: spec.purpose(arguments),
        resp,
        bounds: worker.bounds(space),
        collection_bytes_max: collection_bytes_max(shared),
        reply_bytes_max: reply_bytes_max(shared),
        compaction: Compaction::USUAL,
        meter: &Meter::new(Some(request.steps_max)),
    };
    let start = out.len();
    let unlocked = if only_reads { read_unlocked(worker, &mut command, out) } else { None };
    let access = if only_reads { Access::Shared } else { Access::Exclusive };
    let result = unlocked.unwrap_or_else(|| match keys.first_chunk::<2>() {
        Some(both) => run_locked(worker, &mut command, both, access, out),
        None => run_locked(worker, &mut command, &[keys[0]], access, out),
    });
    worker.budget.charge(keys.len() * STEPS_PER_KEY + (out.len() - start) / BYTES_PER_STEP);
    if let Err(obstacle) = result {
        out.truncate(start);
        return Err(leave(worker, &command, obstacle));
    }
    worker.yields_connection |= worker.budget.is_spent();
    if out.get(start) == Some(&b'-') {
        worker.recorder.error_reply(ErrorKind::State, Some(id.0), &out[start..]);
    }
    Ok(())
}

/// The distinct keys of a command, in `room`; `None` if it has none, or too many.
#[inline(always)]
fn keys_of<'r, 'a>(
    worker: &WorkerContext,
    request: &Request<'a>,
    room: &'r mut [(KeyHash, &'a [u8]); DIRECT_KEYS_MAX],
) -> Option<&'r [(KeyHash, &'a [u8])]> {
    let spec = entry(request.id);
    if let Code::Parsed(&Parsed { other_key: Some(other), .. }) = request.code {
        *room = [(request.hash, request.arguments.get(1)?), (worker.shared.store.hash(other), other)];
        return Some(room);
    }
    if spec.names_one_key() {
        room[0].1 = request.arguments.get(1)?;
        return Some(&room[..1]);
    }
    let places =
        Some(spec.key_places(request.arguments)).filter(|it| (1..=room.len()).contains(&it.len()))?;
    let count = places.len();
    for (own, place) in room.iter_mut().zip(places) {
        let key = request.arguments.get(place)?;
        if spec.is_first_key_at(place) {
            own.1 = key;
            continue;
        }
        *own = (worker.shared.store.hash(key), key);
        worker.shared.store.prefetch_slot(own.0);
    }
    Some(&room[..if room[0] == room[1] { 1 } else { count }])
}

/// Evaluates a command on the copy of its key's cell. Returns `None` if it needs the lock.
#[inline(always)]
fn read_unlocked(
    worker: &mut WorkerContext,
    command: &mut Direct<'_>,
    out: &mut Vec<u8>,
) -> Option<Result<(), Obstacle>> {
    let WorkerContext { shared, clock, workbench, .. } = worker;
    let store = &shared.store;
    let key = command.keys[0];
    let earlier = clock.wall();
    let evaluate = |cell: Option<LiveCell<'_>>| {
        let now = clock.catch_up(store.time());
        let cell = cell.map(LiveCell::current);
        if cell.is_some_and(|cell| cell.expires_at.is_some_and(|at| at <= now) || !needs_no_lock(cell, now)) {
            return None;
        }
        command.bounds.now = now;
        let evaluated = workbench.evaluator.evaluate_directly(command, &[cell, None], out);
        Some(evaluated.filter(|_| workbench.evaluator.direct.get(0).is_none()).ok_or(Obstacle::NeedsProgram))
    };
    let evaluated = store.read_stamped(key, earlier, Need::Value, evaluate)?.0?;
    // A read without locks has nothing to commit.
    Some(evaluated.map(|Evaluated { lookups, .. }| {
        worker.keys().accessor.count_lookups(lookups.hits.into(), lookups.misses.into());
    }))
}

/// Evaluates a command under the locks of its keys, and commits its writes.
#[inline(never)]
fn run_locked<const N: usize>(
    worker: &mut WorkerContext,
    command: &mut Direct<'_>,
    keys: &[(KeyHash, &[u8]); N],
    access: Access,
    out: &mut Vec<u8>,
) -> Result<(), Obstacle> {
    let WorkerContext { shared, clock, budget, workbench, recorder, notices, publishing, .. } = worker;
    let Workbench { evaluator, key: buffer, .. } = &mut **workbench;
    let store = &shared.store;
    let accessor = store.accessor(worker.lock_mode, worker.precedence).with_rules(WakeUps(shared));
    let result = accessor.with_locked(keys, access, |locked| {
        let now = clock.catch_up(store.time());
        command.bounds.now = now;
        let mut below = [None; DIRECT_KEYS_MAX];
        for (number, cell) in below[..N].iter_mut().enumerate() {
            *cell = locked.cell(number, now).map(LiveCell::current);
            // A short value has no free bytes.
            if cell.is_some_and(|cell| cell.value.len() > INLINE_VALUE_BYTES_MAX) {
                command.compaction = Compaction::at_fullness(store.memory().eighths_in_use());
            }
        }
        let evaluated = evaluator.evaluate_directly(command, &below, out).ok_or(Obstacle::NeedsProgram)?;
        let written = &evaluator.direct;
        let bytes = measure(command, locked, written).ok_or(Obstacle::NeedsProgram)?;
        let writes = std::array::from_fn(|number| match written.get(number) {
            Some(written) => written.new_value().map_or(Write::Remove, Write::Store),
            None => Write::Keep,
        });
        if bytes > shared.settings.program_bytes_max() || access == Access::Shared && written.get(0).is_some()
        {
            return Err(Obstacle::NeedsProgram);
        }
        budget.charge(bytes / BYTES_PER_STEP);
        let mut demand = Demand::default();
        demand.record(command.purpose);
        let written_keys = (0..N).filter_map(move |number| {
            Some((keys[number], written.get(number)?.new_value().map(|new| new.value_type)))
        });
        let commit = Commit {
            rules: NodeRules { shared, totals: &mut recorder.totals, notices, publishing },
            yields_connection: &mut worker.yields_connection,
            yields_to_woken: &mut worker.yields_to_woken,
            access,
            lookups: evaluated.lookups,
        };
        let committed = commit.run(
            written_keys,
            || only_consumes(&command.arguments[0]),
            #[inline(always)]
            || locked.write(writes, demand.share(), clock, buffer),
        );
        committed.map_err(|_| Obstacle::NeedsProgram)?;
        if evaluated.expired_fields > 0 {
            store.expiry().count_expired_fields(evaluated.expired_fields);
        }
        Ok(())
    });
    evaluator.direct.shrink();
    if buffer.capacity() > 4 * KEPT_BYTES_MAX {
        *buffer = Vec::new();
    }
    result.unwrap_or_else(|cause| {
        Err(if cause == WouldBlock::Shard { Obstacle::SHARD } else { Obstacle::NeedsProgram })
    })
}

/// The bytes of a command's edits; `None` if the commit would have to copy more of shared values than the meter allows.
#[inline(always)]
fn measure<const N: usize>(
    command: &Direct<'_>,
    locked: &LockedKeys<'_, '_, N>,
    writes: &DirectWrites,
) -> Option<usize> {
    let mut bytes = 0;
    for number in 0..N {
        let Some((written, new)) = writes.get(number).and_then(|it| Some((it, it.new_value()?))) else {
            continue;
        };
        bytes += new.edits.allocated_bytes();
        let is_long = |cell: &LiveCell<'_>| cell.value().len() > UNMETERED_BYTES_MAX;
        if written.edits_below()
            && locked.cell(number, command.bounds.now).filter(is_long).is_some_and(LiveCell::is_shared)
        {
            command.meter.charge_copy(0, new.edits.value_bytes()).ok()?;
        }
    }
    Some(bytes)
}

/// Charges the work of a command that has met an obstacle, and tells a spent meter from the other ones.
#[cold]
fn leave(worker: &mut WorkerContext, command: &Direct<'_>, obstacle: Obstacle) -> Obstacle {
    worker.budget.charge(command.meter.steps().min(STEPS_ON_WORKER_MAX as usize));
    worker.yields_connection |= worker.budget.is_spent();
    worker.workbench.hashes.clear();
    worker.workbench.hashes.extend(command.keys.iter().map(|(hash, _)| *hash));
    if command.meter.is_spent() { Obstacle::Large } else { obstacle }
}
