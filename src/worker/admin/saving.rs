//! Commands about the files and the end of the node: SAVE, BGSAVE, BGREWRITEAOF, LASTSAVE, WAITAOF and SHUTDOWN.
//!
//! Invariant: no reply says that something is on disk before it is. A snapshot is both what Redis calls a save and what
//! it calls a rewrite of its log.

use std::sync::atomic::Ordering;

use crate::admin::snapshot_wait::SnapshotWait;
use crate::local::context::Context;
use annulus_command::error::capitals;
use annulus_command::parse::integer;
use annulus_command::saving_error::SavingError;
use annulus_command::string::parse_integer;
use annulus_command::{CommandError, Reply};
use annulus_core::config::Durability;
use annulus_protocol::codec::resp::reply;
use annulus_protocol::codec::resp::request::Arguments;
use annulus_shared::Shared;
use annulus_shared::description::survey::durability_in_effect;
use annulus_shared::session::last_write::LastWrite;
use annulus_shared::session::transaction::Stage;

/// Asks for a snapshot, and returns the number of the request.
fn ask(shared: &Shared) -> Result<u64, SavingError> {
    let request =
        shared.saving.is_wanted().then(|| shared.saving.requests.ask()).ok_or(SavingError::NoDurability)?;
    shared.saving.wake_files();
    Ok(request)
}

pub(super) fn save(context: &mut Context<'_>) -> Result<(), CommandError> {
    context.spawn(SnapshotWait(ask(&context.worker.shared)?));
    Ok(())
}

/// Asks for a snapshot unless one is owed already, and says of `what` whether it starts now.
fn save_beside(context: &mut Context<'_>, what: &str, refusal: SavingError) -> Result<(), CommandError> {
    let shared = &context.worker.shared;
    if shared.saving.owes_snapshot() {
        return Err(refusal.into());
    }
    let is_later =
        shared.saving.writes_snapshot.load(Ordering::Relaxed) || context.session.stage() != Stage::None;
    ask(shared)?;
    let state = if is_later { "scheduled" } else { "started" };
    reply::simple(context.out.bytes(), &format!("Background {what} {state}"));
    Ok(())
}

pub(super) fn bgsave(context: &mut Context<'_>, arguments: &Arguments<'_>) -> Result<(), CommandError> {
    match (arguments.len(), arguments.get(1).map(capitals).as_deref()) {
        (1, _) | (2, Some(b"SCHEDULE")) => save_beside(context, "saving", SavingError::InProgress),
        (2, Some(b"CANCEL")) if context.worker.shared.saving.owes_snapshot() => {
            Err(SavingError::NoCancelling.into())
        }
        (2, Some(b"CANCEL")) => Err(SavingError::NotInProgress.into()),
        _ => Err(CommandError::Syntax),
    }
}

pub(super) fn bgrewriteaof(context: &mut Context<'_>) -> Result<(), CommandError> {
    save_beside(context, "append only file rewriting", SavingError::RewriteInProgress)
}

pub(super) fn lastsave(context: &mut Context<'_>) -> Result<(), CommandError> {
    reply::integer(context.out.bytes(), context.worker.shared.saved_at_s(context.worker.time) as i64);
    Ok(())
}

/// Checks the arguments of WAITAOF, and returns whether it asks for a first copy on disk.
pub(super) fn check_waitaof(shared: &Shared, arguments: &Arguments<'_>) -> Result<bool, CommandError> {
    let local @ 0..=1 = integer(&arguments[1])? else { return Err(SavingError::LocalCount.into()) };
    parse_integer(&arguments[2]).filter(|count| *count >= 0).ok_or(SavingError::ReplicaCount)?;
    if parse_integer(&arguments[3]).ok_or(CommandError::Timeout)? < 0 {
        return Err(CommandError::NegativeTimeout);
    }
    if local == 1 && !shared.saving.is_wanted() { Err(SavingError::NoLog.into()) } else { Ok(local == 1) }
}

/// WAITAOF: replies whether one node has the connection's writes on disk, and how many further nodes have.
pub(super) fn waitaof(context: &mut Context<'_>, arguments: &Arguments<'_>) -> Result<(), CommandError> {
    let Context { worker, session, .. } = context;
    let shared = &*worker.shared;
    let needs_one = check_waitaof(shared, arguments)?;
    let copies = match shared.ring() {
        None if worker.check_durable().is_ok() => {
            // The reply waits like that of a durable request: for the disk, or for those of a majority.
            session.awaits_sync = true;
            shared.store.journal().record_all_seen();
            shared.mirror.as_ref().map_or(1, |mirror| mirror.members_in_step().1 / 2 + 1)
        }
        // Each replica has synced a write before it has acknowledged that.
        Some(ring)
            if [shared.saving.of_cluster(), durability_in_effect(shared)] == [Durability::Always; 2] =>
        {
            let topology = &ring.snapshot().topology;
            let all = topology.nodes.len().min(usize::from(topology.replicas_per_key));
            if session.last_write == LastWrite::Unknown { 0 } else { session.last_write.replicas(all) + 1 }
        }
        Some(_) if needs_one => return Err(SavingError::NotSyncedInRing.into()),
        None | Some(_) => 0,
    };
    let counts = [copies.min(1), copies.saturating_sub(1)];
    context.reply(&Reply::array(counts.map(|count| Reply::Integer(count as i64))));
    Ok(())
}

/// SHUTDOWN: stops the node as SIGTERM does. The client gets no reply.
pub(super) fn shutdown(context: &mut Context<'_>, arguments: &Arguments<'_>) -> Result<(), CommandError> {
    const OPTIONS: [&[u8]; 7] = [b"NOSAVE", b"SAVE", b"NOW", b"FORCE", b"SAFE", b"FAILOVER", b"ABORT"];
    let given: Vec<_> = arguments.iter_from(1, 1).map(capitals).collect();
    let has = |option: &[u8]| given.iter().any(|word| word.as_slice() == option);
    let is_alone = |option: &[u8]| given.iter().all(|word| word.as_slice() == option);
    if given.iter().any(|word| !OPTIONS.contains(&&word[..]))
        || has(b"SAVE") && has(b"NOSAVE")
        || has(b"ABORT") && !is_alone(b"ABORT")
    {
        return Err(CommandError::Syntax);
    }
    let shared = &*context.worker.shared;
    let refusal = match () {
        () if has(b"ABORT") && shared.is_told_to_stop() => Some(SavingError::Stopping),
        () if has(b"ABORT") => Some(SavingError::NotStopping),
        () if has(b"FAILOVER") && shared.cluster.is_none() => Some(SavingError::NoFailover),
        () if has(b"SAVE") && !has(b"FORCE") && durability_in_effect(shared) == Durability::None => {
            Some(SavingError::UnsavedStop)
        }
        () => None,
    };
    refusal.map_or(Ok(()), Err)?;
    let user = context.session.user_name();
    let peer = context.worker.peer;
    tracing::info!(user, ?peer, "a client has sent SHUTDOWN: answering what was read, then stopping");
    if has(b"NOW") {
        shared.stop();
    } else {
        shared.stop_when_free();
    }
    context.session.closing = true;
    Ok(())
}
