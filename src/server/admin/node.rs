//! Commands about the node: TIME, WAIT, ROLE, LATENCY and LOLWUT.

use crate::admin::role::Role;
use crate::execute::context::Context;
use crate::execute::query::Query;
use crate::shared::mirror::MirrorHandle;
use crate::trace::commands::trace;
use annulus_command::error::{CommandError, check_names};
use annulus_command::parse::integer;
use annulus_command::spec::find;
use annulus_command::subcommand::{ANY, Arities, Subcommands};
use annulus_command::{Reply, string};
use annulus_core::protocol::resp::reply;
use annulus_core::protocol::resp::request::Arguments;
use annulus_core::types::Level;

const LATENCY_HELP: &[&str] = &[
    "LATENCY <subcommand> [<arg> [value] [opt] ...]. Subcommands are:",
    "DOCTOR",
    "    Say where to find the latencies.",
    "HISTOGRAM [<command> ...]",
    "    Return how many calls took at most so many microseconds.",
    "RESET, LATEST, HISTORY <event>",
    "    Answered as if no event had been recorded: events are not, histograms are.",
    "TRACE",
    "    Trace new connections until this one ends, and return the records since the last call, in binary.",
    "    `annulus-load --explain` reads them.",
    "HELP",
    "    Prints this help.",
];

const LATENCY_ADVICE: &str = "This node records no latency events, so there is nothing to analyse. LATENCY HISTOGRAM \
    and INFO latencystats show how long commands take, and SLOWLOG GET shows the slow ones.\n";

pub(super) fn time(context: &mut Context<'_>, _arguments: &Arguments<'_>) -> Result<(), CommandError> {
    let engine = &mut *context.engine;
    if engine.has_all_keys {
        engine.read_clock();
    }
    // The time of a cluster has a resolution of a millisecond.
    let wall = engine.clock.wall();
    let micros = if engine.has_all_keys { engine.shared.time.next_micros(wall) } else { 0 };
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
    if let Some((in_step, members)) = context.engine.shared.mirror.as_ref().map(MirrorHandle::members_in_step)
    {
        // The reply follows those to the earlier writes, which a majority has.
        let asks_all = in_step == members && wanted > members as i64 / 2;
        let followers = if asks_all && context.engine.require_level(Level::All).is_ok() {
            members - 1
        } else {
            members / 2
        };
        reply::integer(context.out.bytes(), followers as i64);
        return Ok(());
    }
    let replicas = context.engine.shared.cluster.as_ref().map_or(0, |cluster| {
        let topology = &cluster.snapshot().topology;
        context.session.last_write.replicas(topology.nodes.len().min(usize::from(topology.replicas_per_key)))
    });
    reply::integer(context.out.bytes(), replicas as i64);
    Ok(())
}

pub(super) fn role(context: &mut Context<'_>, _arguments: &Arguments<'_>) -> Result<(), CommandError> {
    context.reply(&Role::of(&context.engine.shared, Some(context.session.id)).reply());
    Ok(())
}

#[derive(Clone, Copy)]
enum Latency {
    Help,
    Histogram,
    /// Subcommands about latency events, which are not recorded.
    Events,
    ForgetEvents,
    Advice,
    Graph,
    Trace,
}

const LATENCY: Subcommands<Latency> = Subcommands::new(
    "latency",
    &[
        ("doctor", 2..=2, Latency::Advice),
        ("graph", ANY, Latency::Graph),
        ("help", 2..=2, Latency::Help),
        ("histogram", ANY, Latency::Histogram),
        ("history", 3..=3, Latency::Events),
        ("latest", 2..=2, Latency::Events),
        ("reset", ANY, Latency::ForgetEvents),
        ("trace", 2..=2, Latency::Trace),
    ],
);

pub(super) const LATENCY_ARITIES: &dyn Arities = &LATENCY;

pub(super) fn latency(context: &mut Context<'_>, arguments: &Arguments<'_>) -> Result<(), CommandError> {
    match LATENCY.choose(arguments)? {
        Latency::Help => context.help(LATENCY_HELP),
        Latency::Histogram => {
            check_names(arguments.len() - 2)?;
            let known = arguments.iter_from(2, 1).filter_map(find).map(|id| usize::from(id.0));
            let operations: Vec<usize> = known.collect();
            if arguments.len() > 2 && operations.is_empty() {
                context.reply(&Reply::fields([]));
            } else {
                context.ask(Query::Latencies { operations });
            }
        }
        Latency::Events => context.reply(&Reply::array([])),
        Latency::ForgetEvents => reply::integer(context.out.bytes(), 0),
        Latency::Advice => reply::verbatim(context.out.bytes(), context.session.resp, LATENCY_ADVICE),
        Latency::Graph => return Err(CommandError::NoLatencyEvents),
        Latency::Trace => return trace(context),
    }
    Ok(())
}

/// LOLWUT: the version, without a picture.
pub(super) fn lolwut(context: &mut Context<'_>) -> Result<(), CommandError> {
    let text = match context.engine.shared.settings.is_named_redis() {
        true => format!("Redis ver. {}\n", annulus_command::REDIS_VERSION),
        false => concat!("Annulus ver. ", env!("CARGO_PKG_VERSION"), "\n").into(),
    };
    reply::verbatim(context.out.bytes(), context.session.resp, &text);
    Ok(())
}
