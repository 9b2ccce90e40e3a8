//! Commands that change one key, on a node with all keys.
//!
//! Invariant: [`Update`] computes the effect and the reply under the lock of the key's shard. If there is not enough
//! memory for the effect, the caller removes the reply again.

use std::cell::Cell;

use bytes::Bytes;

use crate::local::context::LocalContext;
use crate::push::channels::task::ChannelTask;
use crate::state::features::Spawn;
use annulus_command::config::{STEPS_PER_ADDED_BYTE, UNMETERED_BYTES_MAX};
use annulus_command::string::versions;
use annulus_command::update::SetReply;
use annulus_command::{CommandError, Computed, Dialect, Reply, Update};
use annulus_core::space::Space;
use annulus_core::types::{KeyHash, Stamp, WallTime};
use annulus_execute::config::STEPS_ON_WORKER_MAX;
use annulus_execute::reads;
use annulus_execute::rules::Keys;
use annulus_execute::stop::{Obstacle, Stop};
use annulus_execute::worker_context::WorkerContext;
use annulus_protocol::codec::resp::reply;
use annulus_reactor::net::output::Output;
use annulus_store::{LiveCell, Shareable, Updated};
use annulus_value::mutation::{Mutation, NewValue};

/// Stores a value unconditionally.
#[inline]
fn put(worker: &mut WorkerContext, hash: KeyHash, key: &[u8], value: &[u8]) -> Result<(), Stop> {
    let mutation = Mutation::string(NewValue::Bytes(value), None);
    let Keys { accessor, clock, .. } = worker.keys();
    accessor.update((hash, key), clock, |_| (mutation, ()))??;
    Ok(())
}

/// Returns the mutation with its value in `held` if that is a part of `shareable`, so that the store does not copy it.
#[inline]
fn shared<'v>(mutation: Mutation<'v>, shareable: Shareable<'_>, held: &'v mut Option<Bytes>) -> Mutation<'v> {
    let Mutation::Store { value: NewValue::Bytes(value), expires_at, .. } = mutation else { return mutation };
    *held = shareable.slice(value);
    held.as_ref().map_or(mutation, |held| Mutation::string(NewValue::Shared(held), expires_at))
}

/// Whether a change would hold its worker: it fills a long gap, reads a long string, or edits one that is shared.
#[inline(never)]
fn is_large(update: Update<'_>, cell: Option<LiveCell<'_>>, value_bytes_max: usize) -> bool {
    if cell.is_some_and(|cell| cell.value_type().is_collection()) {
        return false;
    }
    let bytes = cell.map_or(0, |cell| cell.value().len());
    let edits = matches!(update, Update::Append { .. } | Update::SetRange { .. } | Update::SetBit { .. });
    let is_copied = edits && bytes > UNMETERED_BYTES_MAX && cell.is_some_and(LiveCell::is_shared);
    update.steps_on(bytes, value_bytes_max) + usize::from(is_copied) * bytes * STEPS_PER_ADDED_BYTE
        > STEPS_ON_WORKER_MAX as usize
}

/// Runs a command that changes one key. A reply with the previous value is written while the shard is locked. With
/// `parsed_at`, its expiry time counts from the moment at which it takes effect: if the time has advanced, the
/// command is [outdated](Obstacle::Outdated), and must be parsed again.
#[inline(always)]
pub(crate) fn run(
    local: &mut LocalContext<'_>,
    key: &[u8],
    update: &Update<'_>,
    parsed_at: Option<WallTime>,
) -> Result<(), Stop> {
    if local.worker.long_input.is_some() {
        make_room(local, key, update)?;
    }
    if local.worker.shared.store.listeners().announcements().are_on() {
        return run_with_events(local, key, update, parsed_at);
    }
    // The frequent forms each get a copy of the same code, from which the compiler removes what they cannot need.
    match *update {
        Update::Set { value, condition, equal_to: None, expiry, reply: SetReply::Status } => {
            change_as(local, key, parsed_at, move || Update::Set {
                value,
                condition,
                equal_to: None,
                expiry,
                reply: SetReply::Status,
            })
        }
        Update::Add { delta } => change_as(local, key, parsed_at, move || Update::Add { delta }),
        Update::Expire { expiry, rule } => {
            change_as(local, key, parsed_at, move || Update::Expire { expiry, rule })
        }
        Update::REMOVE => change_as(local, key, parsed_at, || Update::REMOVE),
        _ => change_as(local, key, parsed_at, || *update),
    }
}

#[inline(never)]
fn change_as<'a>(
    local: &mut LocalContext<'_>,
    key: &[u8],
    parsed_at: Option<WallTime>,
    update: impl FnOnce() -> Update<'a>,
) -> Result<(), Stop> {
    change::<false>(local, key, &update(), parsed_at)
}

/// Has a helper evict the many keys that a long value displaces, before the shard of its own key is locked.
#[cold]
fn make_room(local: &LocalContext<'_>, key: &[u8], update: &Update<'_>) -> Result<(), Stop> {
    let worker = &*local.worker;
    let store = &local.worker.shared.store;
    if !store.cache().evicts_much_for(worker.long_input.as_ref().map_or(0, Bytes::len)) {
        return Ok(());
    }
    worker.leave_if(true)?;
    let now = worker.clock.wall();
    let value_bytes_max = worker.shared.settings.value_bytes_max();
    let growth_bytes = store.peek(local.hash, key, now, |cell| {
        let before = cell.map_or(0, |cell| cell.value().len());
        let computed = &mut Computed::default();
        match update.evaluate(cell.map(LiveCell::current), now, value_bytes_max, computed) {
            Ok((Mutation::Store { value: NewValue::Bytes(value), .. }, _)) => {
                value.len().saturating_sub(before)
            }
            Ok((Mutation::Store { value, .. }, _)) => {
                value.length_from(before).map_or(0, |it| it.saturating_sub(before))
            }
            _ => 0,
        }
    });
    Ok(store.cache().make_room(growth_bytes)?)
}

/// Changes a key with keyspace notifications. A client of RESP then waits while their subscribers are behind.
#[inline(never)]
fn run_with_events(
    local: &mut LocalContext<'_>,
    key: &[u8],
    update: &Update<'_>,
    parsed_at: Option<WallTime>,
) -> Result<(), Stop> {
    local.worker.publishing.set_due(true);
    change::<true>(local, key, update, parsed_at)?;
    if matches!(local.dialect, Dialect::Resp(_)) {
        *local.task = local.worker.room_after_program().map(|query| Spawn::new(ChannelTask::new(query)));
    }
    Ok(())
}

#[inline(always)]
fn change<const ANNOUNCES: bool>(
    local: &mut LocalContext<'_>,
    key: &[u8],
    update: &Update<'_>,
    parsed_at: Option<WallTime>,
) -> Result<(), Stop> {
    let LocalContext { worker, out, dialect, hash, .. } = local;
    let now = worker.clock.wall();
    let value_bytes_max = worker.shared.settings.value_bytes_max();
    let dialect = *dialect;
    let mut computed = Computed::default();
    let may_leave = update.may_work_much() && !worker.is_helper;
    let Keys { accessor, store, clock, shareable, .. } = worker.keys();
    let mut held = None;
    let mut found_bytes = None;
    let mut obstacle = None;
    let events = Cell::new([None; 4]);
    let updated = accessor.update_with_events::<ANNOUNCES, _, 4>(
        (*hash, key),
        clock,
        &events,
        #[inline(always)]
        |view| {
            let now = now.max(store.time());
            if parsed_at.is_some_and(|at| at < now) && update.sets_expiry() {
                obstacle = Some(Obstacle::Outdated);
                return (Mutation::Keep, Ok(None));
            }
            if may_leave && is_large(*update, view, value_bytes_max) {
                obstacle = Some(Obstacle::Large);
                return (Mutation::Keep, Ok(None));
            }
            let current = view.map(LiveCell::current);
            found_bytes = current.map(|current| current.value.len());
            match update.evaluate(current, now, value_bytes_max, &mut computed) {
                Ok((mutation, reply)) => {
                    if ANNOUNCES {
                        events.set(update.events(current.map(|cell| (cell, cell.value.into())), &mutation));
                    }
                    let detached = reply.detached();
                    if let Err(value) = detached {
                        reads::answer(out, dialect, &Reply::Value(value), view);
                    }
                    (shared(mutation, shareable, &mut held), Ok(detached.ok()))
                }
                Err(rejection) => (Mutation::Keep, Err(rejection)),
            }
        },
    );
    let Updated { answer, version, copied_bytes } = updated??;
    if let Some(obstacle) = obstacle {
        return Err(Stop::Retry(obstacle));
    }
    worker.charge_value(if held.is_some() { 0 } else { copied_bytes });
    if update.profile().reads {
        worker.keys().accessor.count_lookups(found_bytes.is_some().into(), found_bytes.is_none().into());
    }
    if update.looks_at_all() {
        worker.charge_bytes(found_bytes.unwrap_or(0));
    }
    match (dialect, answer.map_err(CommandError::from)?) {
        (_, None) => {}
        (Dialect::Native(_), Some(Reply::NotMet { current })) => {
            return Err(CommandError::ConditionFailed { current }.into());
        }
        (Dialect::Resp(version), Some(reply)) if matches!(update, Update::Remove { .. }) => {
            annulus_command::write_resp(&versions::delv_reply(&reply), version, out.bytes());
        }
        (_, Some(reply)) => {
            // If nothing was changed and the key does not exist, the reply gets a new version.
            let version = match (version, dialect) {
                (None, Dialect::Native(_)) => worker.clock.issue_above(Stamp::default()),
                _ => version.unwrap_or_default(),
            };
            let reply = if update.returns_version() { versions::setv_reply(reply, version) } else { reply };
            annulus_command::write(dialect, &reply, version, out.bytes());
        }
    }
    Ok(())
}

/// SET without options, of a value that is not long.
#[inline]
pub(crate) fn set(
    worker: &mut WorkerContext,
    hash: KeyHash,
    (space, key): (Space, &[u8]),
    value: &[u8],
    out: &mut Output,
) -> Result<(), Stop> {
    worker.check_key(space, key)?;
    if value.len() > worker.shared.settings.value_bytes_max() {
        return Err(CommandError::ValueTooLarge.into());
    }
    put(worker, hash, key, value)?;
    reply::ok(out.bytes());
    Ok(())
}
