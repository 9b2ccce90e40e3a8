//! SUBSCRIBE, PUBLISH and their kin.
//!
//! Invariant: a command that fails has changed no subscription and sent no message. The worker changes subscriptions,
//! between two messages, so these commands only check their arguments and ask a query.

use std::sync::atomic::Ordering;

use bytes::Bytes;

use crate::local::context::Context;
use crate::push::channels::task::ChannelTask;
use annulus_cluster::link::Backlog;
use annulus_command::CommandError;
use annulus_command::channels::{ChannelError, check_name, subscription_bytes};
use annulus_command::config::STEPS_OF_PERMISSION;
use annulus_command::role::ChannelUse;
use annulus_command::spec::entry;
use annulus_command::subcommand::{ANY, Arities, Subcommands};
use annulus_command::users::forbidden_of_command;
use annulus_execute::publishing::ChannelQuery;
use annulus_program::config::STEPS_PER_KEY;
use annulus_protocol::codec::resp::reply;
use annulus_protocol::codec::resp::request::Arguments;
use annulus_protocol::config::{CONNECTION_BYTES_MAX, NAME_BYTES_MAX};
use annulus_protocol::message::peer::Subscription;
use annulus_protocol::message::topology::RedisMode;
use annulus_shared::Shared;
use annulus_shared::channels::Counted;
use annulus_value::budget::Budget;
use annulus_value::glob::Pattern;

pub(crate) fn run(context: &mut Context<'_>, arguments: &Arguments<'_>) -> Result<(), CommandError> {
    let Some(channel_use) = entry(context.id).channel_use() else { return describe(context, arguments) };
    // The requests of a user that lacks nothing but channels run without a check, so that its GET costs no more.
    let Context { session, id, .. } = context;
    let forbidden = session.restricted_user().and_then(|user| {
        let budget = &mut Budget::new(STEPS_OF_PERMISSION);
        forbidden_of_command(user, *id, arguments, session.database(), session.context.level, budget)
    });
    let query = match (forbidden, channel_use) {
        (Some(forbidden), _) => ChannelQuery::Forbidden(forbidden),
        (None, ChannelUse::Subscribe(kind)) => ChannelQuery::Subscribe(kind, names(kind, arguments)?),
        (None, ChannelUse::Unsubscribe(kind)) => ChannelQuery::Unsubscribe(kind, names(kind, arguments)?),
        (None, ChannelUse::Publish { sharded }) => {
            let worker = &mut *context.worker;
            let channel = &arguments[1];
            let message = &arguments[2];
            worker.check_message(channel, message)?;
            let route = worker.shared.channels.route(channel, sharded, &mut worker.budget);
            // Each waiting publisher has added one message, so many of them with long ones can fill a backlog.
            if worker.any_backlog(&route, Backlog::is_full) {
                return Err(ChannelError::Overloaded.into());
            }
            worker.publish_along(&route, channel, message, sharded);
            if !worker.any_backlog(&route, Backlog::is_congested) {
                reply::integer(context.out.bytes(), route.receivers as i64);
                return Ok(());
            }
            ChannelQuery::Published(route)
        }
    };
    if context.worker.shared.store.listeners().announcements().are_on() {
        // A subscription changes behind the events of all earlier commands.
        context.worker.publish_announced();
    } else if let ChannelQuery::Subscribe(Subscription::Channel | Subscription::Pattern, names) = &query {
        warn_of_idle_subscription(&context.worker.shared, names);
    }
    context.spawn(ChannelTask::new(query));
    Ok(())
}

/// Logs the first subscription to keyspace notifications while they are off: its client would wait in vain.
fn warn_of_idle_subscription(shared: &Shared, names: &[Bytes]) {
    let prefixes: [&[u8]; 3] = [b"__keyspace", b"__keyevent", b"__key*"];
    if let Some(name) = names.iter().find(|name| prefixes.iter().any(|prefix| name.starts_with(prefix)))
        && !shared.channels.has_warned.swap(true, Ordering::Relaxed)
    {
        let name = String::from_utf8_lossy(name);
        tracing::warn!(
            ?name,
            "a client subscribes to keyspace notifications, which are off: set notify-keyspace-events"
        );
    }
}

/// Refuses names that are too long, or more of them than a connection can subscribe to.
fn check_names(kind: Subscription, arguments: &Arguments<'_>, first: usize) -> Result<(), ChannelError> {
    let mut bytes = 0;
    for name in arguments.iter_from(first, 1) {
        check_name(kind, name)?;
        bytes += subscription_bytes(name);
        if bytes > CONNECTION_BYTES_MAX {
            return Err(ChannelError::ConnectionFull);
        }
    }
    Ok(())
}

/// Copies the channels or patterns that a command names.
fn names(kind: Subscription, arguments: &Arguments<'_>) -> Result<Vec<Bytes>, ChannelError> {
    check_names(kind, arguments, 1)?;
    Ok(arguments.iter_from(1, 1).map(Bytes::copy_from_slice).collect())
}

#[derive(Clone, Copy)]
enum Subcommand {
    Channels(Subscription),
    Help,
    Patterns,
    Subscribers(Subscription),
}

const PUBSUB: Subcommands<Subcommand> = Subcommands::new(
    "pubsub",
    &[
        ("channels", ANY, Subcommand::Channels(Subscription::Channel)),
        ("help", 2..=2, Subcommand::Help),
        ("numpat", 2..=2, Subcommand::Patterns),
        ("numsub", ANY, Subcommand::Subscribers(Subscription::Channel)),
        ("shardchannels", ANY, Subcommand::Channels(Subscription::ShardChannel)),
        ("shardnumsub", ANY, Subcommand::Subscribers(Subscription::ShardChannel)),
    ],
);

pub(crate) const PUBSUB_ARITIES: &dyn Arities = &PUBSUB;

const HELP: &[&str] = &[
    "PUBSUB <subcommand> [<arg> [value] [opt] ...]. Subcommands are:",
    "CHANNELS [<pattern>], SHARDCHANNELS [<pattern>]",
    "    Return the channels that have subscribers.",
    "NUMSUB [<channel> ...], SHARDNUMSUB [<channel> ...]",
    "    Return how many subscribers have named each channel.",
    "NUMPAT",
    "    Return the number of different patterns that have subscribers.",
    "HELP",
    "    Prints this help.",
];

/// Whose subscribers PUBSUB counts. Clients of Redis Cluster add up the replies of all nodes.
fn counted(shared: &Shared) -> Counted {
    if shared.redis_mode() == RedisMode::Sharded { Counted::ThisNode } else { Counted::AllNodes }
}

/// PUBSUB
fn describe(context: &mut Context<'_>, arguments: &Arguments<'_>) -> Result<(), CommandError> {
    let Context { worker, out, .. } = context;
    let looked_at = describe_to(&worker.shared, arguments, worker.limits.output_bytes_max, out.bytes())?;
    worker.budget.charge(looked_at * STEPS_PER_KEY);
    worker.yields_connection |= worker.budget.is_spent();
    Ok(())
}

/// Appends the reply to PUBSUB; returns how many names were looked at.
pub(crate) fn describe_to(
    shared: &Shared,
    arguments: &Arguments<'_>,
    bytes_max: usize,
    out: &mut Vec<u8>,
) -> Result<usize, CommandError> {
    let channels = &shared.channels;
    let counted = counted(shared);
    Ok(match PUBSUB.choose(arguments)? {
        Subcommand::Help => {
            reply::lines(out, HELP);
            0
        }
        Subcommand::Patterns => {
            let patterns = channels.names(Subscription::Pattern, counted).len();
            reply::integer(out, patterns as i64);
            patterns
        }
        Subcommand::Subscribers(kind) => {
            check_names(kind, arguments, 2)?;
            reply::array_head(out, 2 * (arguments.len() - 2));
            for name in arguments.iter_from(2, 1) {
                reply::bulk(out, name);
                reply::integer(out, channels.subscribers(kind, name, counted) as i64);
            }
            arguments.len()
        }
        Subcommand::Channels(_) if arguments.len() > 3 => {
            return Err(ChannelError::Arguments(String::from_utf8_lossy(&arguments[1]).into()).into());
        }
        Subcommand::Channels(kind) => list(shared, kind, arguments.get(2).unwrap_or(b"*"), bytes_max, out)?,
    })
}

/// Replies with the channels that match a pattern; returns how many were compared with it.
fn list(
    shared: &Shared,
    kind: Subscription,
    pattern: &[u8],
    bytes_max: usize,
    out: &mut Vec<u8>,
) -> Result<usize, CommandError> {
    check_name(Subscription::Pattern, pattern)?;
    let pattern = Pattern::new(pattern, NAME_BYTES_MAX);
    let mut names = shared.channels.names(kind, counted(shared));
    let compared = names.len();
    names.retain(|name| pattern.matches(name));
    if names.iter().map(Bytes::len).sum::<usize>() > bytes_max {
        return Err(CommandError::AnswerTooLarge(bytes_max));
    }
    reply::array_head(out, names.len());
    names.iter().for_each(|name| reply::bulk(out, name));
    Ok(compared)
}
