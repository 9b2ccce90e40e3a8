//! Commands about the node: TIME, WAIT, ROLE and LOLWUT.

use crate::local::context::Context;
use crate::queries::info::{self, Needs, named_sections, needs, sample};
use crate::queries::query::Query;
use crate::queries::role::Role;
use annulus_command::error::CommandError;
use annulus_command::parse::integer;
use annulus_command::{Reply, string};
use annulus_core::types::Level;
use annulus_program::config::STEPS_PER_ANSWER;
use annulus_protocol::codec::resp::reply;
use annulus_protocol::codec::resp::request::Arguments;
use annulus_shared::mirror::MirrorHandle;

pub(super) fn time(context: &mut Context<'_>, _arguments: &Arguments<'_>) -> Result<(), CommandError> {
    let worker = &mut *context.worker;
    if worker.has_all_keys {
        worker.read_clock();
    }
    // The time of a cluster has a resolution of a millisecond.
    let wall = worker.clock.wall();
    let micros = if worker.has_all_keys { worker.shared.time.next_micros(wall) } else { 0 };
    let parts = [wall.0 / 1000, wall.0 % 1000 * 1000 + u64::from(micros)];
    context.reply(&Reply::array(parts.map(|part| Reply::text(part.to_string()))));
    Ok(())
}

/// WAIT: replies at once with the number of replicas that have the connection's last write.
pub(super) fn wait(context: &mut Context<'_>, arguments: &Arguments<'_>) -> Result<(), CommandError> {
    let wanted = integer(&arguments[1])?;
    match string::parse_integer(&arguments[2]) {
        None => return Err(CommandError::Timeout),
        Some(timeout_ms) if timeout_ms < 0 => return Err(CommandError::NegativeTimeout),
        Some(_) => {}
    }
    if let Some((in_step, members)) = context.worker.shared.mirror.as_ref().map(MirrorHandle::members_in_step)
    {
        // The reply follows those to the earlier writes, which a majority has.
        let asks_all = in_step == members && wanted > members as i64 / 2;
        let followers = if asks_all && context.worker.require_level(Level::All).is_ok() {
            members - 1
        } else {
            members / 2
        };
        reply::integer(context.out.bytes(), followers as i64);
        return Ok(());
    }
    let replicas = context.worker.shared.cluster.as_ref().map_or(0, |cluster| {
        let topology = &cluster.snapshot().topology;
        context.session.last_write.replicas(topology.nodes.len().min(usize::from(topology.replicas_per_key)))
    });
    reply::integer(context.out.bytes(), replicas as i64);
    Ok(())
}

pub(super) fn role(context: &mut Context<'_>, _arguments: &Arguments<'_>) -> Result<(), CommandError> {
    context.reply(&Role::of(&context.worker.shared, Some(context.session.id)).reply());
    Ok(())
}

/// LOLWUT: the version, without a picture.
pub(super) fn lolwut(context: &mut Context<'_>) -> Result<(), CommandError> {
    let text = match context.worker.shared.settings.is_named_redis() {
        true => format!("Redis ver. {}\n", annulus_command::REDIS_VERSION),
        false => concat!("Annulus ver. ", env!("CARGO_PKG_VERSION"), "\n").into(),
    };
    reply::verbatim(context.out.bytes(), context.session.resp, &text);
    Ok(())
}

pub(super) fn info(context: &mut Context<'_>, arguments: &Arguments<'_>) -> Result<(), CommandError> {
    let sections = named_sections(arguments);
    if needs(&sections) == Needs::Node {
        sample(context.worker);
        let text = info::info(context.worker, &context.worker.recorder, &sections, context.session.id);
        reply::verbatim(context.out.bytes(), context.session.resp, &text);
        // It waits for the commit log as DBSIZE does. Other forms of INFO must be answered while the disk hangs.
        if context.worker.has_all_keys && sections == ["keyspace"] {
            context.worker.shared.store.journal().record_all_seen();
        }
        context.worker.budget.charge(STEPS_PER_ANSWER);
        context.worker.yields_connection |= context.worker.budget.is_spent();
    } else {
        context.ask(Query::Info { sections, session: context.session.id });
    }
    Ok(())
}
