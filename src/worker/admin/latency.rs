//! LATENCY: the stalls that the node has kept, its histograms, and its trace.
//!
//! Invariant: a user sees only the keys and channels that it may read. A client of a follower reads first that
//! member's stalls, and then the primary's, so it resets both.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::fmt::Write;

use crate::admin::cluster_request::ClusterRequest;
use crate::local::context::Context;
use crate::queries::query::Query;
use annulus_command::Reply;
use annulus_command::config::STEPS_OF_PERMISSION;
use annulus_command::error::{CommandError, check_names};
use annulus_command::spec::find;
use annulus_command::subcommand::{ANY, Arities, Subcommands};
use annulus_core::space::Space;
use annulus_protocol::codec::resp::reply;
use annulus_protocol::codec::resp::request::Arguments;
use annulus_protocol::message::member::MemberQuestion;
use annulus_protocol::message::peer::Subscription;
use annulus_protocol::message::trace::{
    self, ConnectionStep, Culprit, Head, RecordedWait, TraceRecord, UsedKey, Work, WorkerAbsence,
};
use annulus_shared::Shared;
use annulus_shared::addressed::proxying_member;
use annulus_shared::config::{READERS_MAX, SLOW_ARGUMENT_BYTES_MAX};
use annulus_shared::mirror::WorkerRole;
use annulus_shared::session::Session;
use annulus_shared::statistics::stalls::{Cause, Series, Stall, Waiting};
use annulus_value::budget::Budget;

const HELP: &[&str] = &[
    "LATENCY <subcommand> [<arg> [value] [opt] ...]. Subcommands are:",
    "DOCTOR",
    "    Describe the stalls for which requests have waited most, each with its cause.",
    "LATEST [WITHCAUSES]",
    "    For each event: name, time and milliseconds of its last stall, the maximum, the sum and the number.",
    "HISTORY <event> [WITHCAUSES], GRAPH <event>",
    "    Return or draw the latest stalls of an event.",
    "RESET [<event> ...]",
    "    Forget the stalls of these events, or of all.",
    "HISTOGRAM [<command> ...]",
    "    Return how many calls took at most so many microseconds.",
    "TRACE [PRIMARY]",
    "    Trace new connections until this one ends, and return the records since the last call, in binary.",
    "    `annulus-load --explain` reads them.",
    "HELP",
    "    Prints this help.",
];

/// The length of the longest bar of a graph.
const BAR_MAX: f64 = 50.0;

#[derive(Clone, Copy)]
enum Subcommand {
    Advice,
    Graph,
    Help,
    Histogram,
    History,
    Latest,
    Forget,
    Trace,
}

const LATENCY: Subcommands<Subcommand> = Subcommands::new(
    "latency",
    &[
        ("doctor", 2..=2, Subcommand::Advice),
        ("graph", 3..=3, Subcommand::Graph),
        ("help", 2..=2, Subcommand::Help),
        ("histogram", ANY, Subcommand::Histogram),
        ("history", 3..=4, Subcommand::History),
        ("latest", 2..=3, Subcommand::Latest),
        ("reset", ANY, Subcommand::Forget),
        ("trace", 2..=3, Subcommand::Trace),
    ],
);

pub(crate) const LATENCY_ARITIES: &dyn Arities = &LATENCY;

/// Whether a follower proxies a client for LATENCY with these arguments.
pub(crate) fn latency_needs_primary(arguments: &Arguments<'_>) -> bool {
    match LATENCY.choose(arguments) {
        Ok(Subcommand::Trace) => arguments.len() > 2,
        asked => matches!(asked, Ok(Subcommand::Forget)),
    }
}

pub(crate) fn latency(context: &mut Context<'_>, arguments: &Arguments<'_>) -> Result<(), CommandError> {
    let has_option = |place: usize, name: &str| match arguments.get(place) {
        Some(word) if !word.eq_ignore_ascii_case(name.as_bytes()) => Err(CommandError::Syntax),
        word => Ok(word.is_some()),
    };
    let shared = &context.worker.shared;
    let session = &*context.session;
    let series_named = |name: &[u8]| shared.stalls.series().get(str::from_utf8(name).ok()?).cloned();
    let cause =
        |stall: &Stall| Reply::text(describe(shared, session, &stall.cause) + &reason_suffix(&stall.cause));
    match LATENCY.choose(arguments)? {
        Subcommand::Help => context.help(HELP),
        Subcommand::Histogram => histogram(context, arguments)?,
        Subcommand::Latest => {
            let has_causes = has_option(2, "withcauses")?;
            let event = |Series { latest, worst, longest, sum, count, .. }: &Series| {
                let last = latest.back().unwrap_or(worst);
                let totals = [longest.as_millis() as i64, sum.as_millis() as i64, *count as i64];
                let name = [Reply::text(worst.cause.event())].into_iter();
                let numbers = time_and_length(last).chain(totals.map(Reply::Integer));
                Reply::array(name.chain(numbers).chain(has_causes.then(|| cause(last))))
            };
            let mut all: Vec<Series> = shared.stalls.series().values().cloned().collect();
            all.sort_by_key(|series| Reverse(series.waiting.sum));
            let events = Reply::array(all.iter().map(event));
            context.reply(&events);
        }
        Subcommand::History => {
            let has_causes = has_option(3, "withcauses")?;
            let entry = |it: Stall| Reply::array(time_and_length(&it).chain(has_causes.then(|| cause(&it))));
            let history =
                Reply::array(series_named(&arguments[2]).into_iter().flat_map(|it| it.latest).map(entry));
            context.reply(&history);
        }
        Subcommand::Graph => {
            let series =
                series_named(&arguments[2]).ok_or_else(|| CommandError::NoStalls(event_of(&arguments[2])))?;
            reply::verbatim(context.out.bytes(), context.session.resp, &graph(&series));
        }
        Subcommand::Advice => {
            let advice = advice(context);
            reply::verbatim(context.out.bytes(), context.session.resp, &advice);
        }
        Subcommand::Forget => forget(context, arguments)?,
        Subcommand::Trace => has_option(2, "primary").and_then(|_| take_trace(context))?,
    }
    Ok(())
}

/// The name of an event as a client has written it, short and on one line.
fn event_of(word: &[u8]) -> String {
    word[..word.len().min(SLOW_ARGUMENT_BYTES_MAX)].escape_ascii().to_string()
}

fn time_and_length(stall: &Stall) -> impl Iterator<Item = Reply<'static>> + use<> {
    [(stall.ended_at.0 / 1000) as i64, stall.took.as_millis() as i64].map(Reply::Integer).into_iter()
}

fn histogram(context: &mut Context<'_>, arguments: &Arguments<'_>) -> Result<(), CommandError> {
    check_names(arguments.len() - 2)?;
    let known = arguments.iter_from(2, 1).filter_map(find).map(|id| usize::from(id.0));
    let operations: Vec<usize> = known.collect();
    if arguments.len() > 2 && operations.is_empty() {
        context.reply(&Reply::fields([]));
    } else {
        context.ask(Query::Latencies { operations });
    }
    Ok(())
}

fn forget(context: &mut Context<'_>, arguments: &Arguments<'_>) -> Result<(), CommandError> {
    check_names(arguments.len() - 2)?;
    let events: Vec<String> = arguments.iter_from(2, 1).map(event_of).collect();
    let count = context.worker.shared.stalls.forget(&events) as i64;
    match proxying_member(&context.worker.shared, context.session.id) {
        Some(member) => {
            let request = ClusterRequest::asking(vec![member], MemberQuestion::ForgetStalls(events));
            context.run_cluster_request(ClusterRequest { number: Some(count), ..request });
        }
        None => context.reply(&Reply::Integer(count)),
    }
    Ok(())
}

fn graph(Series { latest, worst, longest, .. }: &Series) -> String {
    let lengths = || latest.iter().map(|stall| stall.took.as_millis());
    let low = lengths().min().unwrap_or(0);
    let high = lengths().max().unwrap_or(0);
    let event = worst.cause.event();
    let most = longest.as_millis();
    let bar = |ms: u128| {
        format!("{ms:>7} ms {}\n", "#".repeat((BAR_MAX * ms as f64 / high as f64).ceil() as usize))
    };
    format!("{event} - high {high} ms, low {low} ms (all time high {most} ms)\n")
        + &lengths().map(bar).collect::<String>()
}

fn advice(Context { worker, session, .. }: &Context<'_>) -> String {
    let worst = worker.shared.stalls.worst();
    let threshold_ms = worker.shared.settings.stall_threshold().as_millis();
    let mut text = match (worst.is_empty(), threshold_ms) {
        (true, 0) => {
            "This node keeps no stalls. CONFIG SET latency-monitor-threshold 10 has it begin.\n".into()
        }
        (true, _) => format!("This node has had no stall of {threshold_ms} ms or more.\n"),
        (false, _) => "These are the worst stalls of this node since its start or LATENCY RESET.\n\
            Those that have caused the most waiting come first.\n\n"
            .into(),
    };
    let reasons: BTreeSet<_> = worst.iter().filter_map(|stall| stall.cause.not_running()).collect();
    for Stall { cause, ended_at, took, waiting, .. } in worst {
        let age_s = worker.time.wall().0.saturating_sub(ended_at.0) / 1000;
        let words = describe(&worker.shared, session, &cause);
        let _ = write!(text, "{} ms, {age_s} s ago, {}: {words}; ", took.as_millis(), cause.event());
        let _ = match waiting {
            Waiting { count: 0, .. } => write!(text, "no other request is known to have waited"),
            Waiting { count: 1, sum } => write!(text, "1 request waited {} ms", sum.as_millis()),
            Waiting { count, sum } => write!(text, "{count} requests waited {} ms in all", sum.as_millis()),
        };
        text += &reason_suffix(&cause);
        text.push('\n');
    }
    for reason in reasons {
        let _ = write!(text, "\n{}: {}\n", reason.name(), reason.advice());
    }
    text
}

/// What ends the text of a stall in which a worker did not run.
fn reason_suffix(cause: &Cause) -> String {
    cause.not_running().map(|reason| format!("; reason: {}", reason.name())).unwrap_or_default()
}

/// A cause in words, with a key only if the user of the session may read it.
fn describe(shared: &Shared, session: &Session, cause: &Cause) -> String {
    match cause {
        Cause::Work(culprit) => shown(session, culprit.clone()).to_string(),
        other => other.describe(shared.cluster.as_deref()),
    }
}

/// Whether the user of a session may learn the name of a key. A name that was cut might be that of any key.
fn may_see(session: &Session, key: Option<&UsedKey>) -> bool {
    let whole = key.filter(|key| key.name.len() <= SLOW_ARGUMENT_BYTES_MAX);
    let key = whole.and_then(|key| Some((Space::database(key.database.into())?, &key.name[..])));
    session.restricted_user().is_none_or(|user| user.may_read(key, &mut Budget::new(STEPS_OF_PERMISSION)))
}

/// The same for a channel.
fn may_see_channel(session: &Session, name: &[u8]) -> bool {
    let is_whole = name.len() <= SLOW_ARGUMENT_BYTES_MAX;
    let user = session.restricted_user().filter(|user| user.limits_channels());
    user.is_none_or(|user| is_whole && user.may_keep(Subscription::Channel, name))
}

fn shown(session: &Session, culprit: Culprit) -> Culprit {
    let is_shown = |key: &UsedKey| match culprit.work {
        Work::Delivery => may_see_channel(session, &key.name),
        _ => may_see(session, Some(key)),
    };
    Culprit { key: culprit.key.filter(is_shown), ..culprit }
}

/// Makes the client a reader of the trace, and returns the records that it has not taken yet.
fn take_trace(Context { worker, session, out, .. }: &mut Context<'_>) -> Result<(), CommandError> {
    session.trace = session.trace.take().or_else(|| worker.shared.traces.add_reader());
    let unread = session.trace.as_ref().ok_or(CommandError::TraceReaders(READERS_MAX))?;
    let mut records = std::mem::take(&mut *unread.lock());
    if session.restricted_user().is_some() {
        records = without_foreign_keys(session, &records);
    }
    if worker.shared.mirror.as_ref().is_some_and(|mirror| matches!(mirror.role().0, WorkerRole::Passes(_))) {
        TraceRecord::Follows.encode(&mut records);
    }
    let snapshot = worker.shared.cluster.as_ref().map(|cluster| cluster.snapshot());
    let nodes = snapshot.iter().flat_map(|snapshot| &snapshot.topology.nodes);
    let nodes = nodes.map(|(number, node)| (*number, node.name.to_string())).collect();
    let head = Head { now: worker.time.now(), peer: worker.peer, nodes }.encoded();
    reply::bulk_head(out.bytes(), head.len() + records.len());
    out.bytes().extend_from_slice(&head);
    out.give(records);
    out.bytes().extend_from_slice(reply::END);
    Ok(())
}

fn without_foreign_keys(session: &Session, records: &[u8]) -> Vec<u8> {
    let mut kept = Vec::with_capacity(records.len());
    for record in trace::records(records).flatten() {
        let record = match record {
            TraceRecord::Used(key) if !may_see(session, Some(&key)) => continue,
            TraceRecord::Wait(wait) => {
                let culprit = wait.culprit.map(|culprit| shown(session, culprit));
                TraceRecord::Wait(RecordedWait { culprit, ..wait })
            }
            TraceRecord::Worker(worker, time, WorkerAbsence::Held(culprit)) => {
                TraceRecord::Worker(worker, time, WorkerAbsence::Held(shown(session, culprit)))
            }
            TraceRecord::Sample(worker, time, culprit) => {
                TraceRecord::Sample(worker, time, shown(session, culprit))
            }
            // This record does not say in which database its key is.
            TraceRecord::Connection(id, ConnectionStep::Contended { time, .. })
                if !may_see(session, None) =>
            {
                TraceRecord::Connection(id, ConnectionStep::Contended { time, key: String::new() })
            }
            other => other,
        };
        record.encode(&mut kept);
    }
    kept
}
