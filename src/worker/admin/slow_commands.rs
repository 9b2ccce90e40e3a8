//! SLOWLOG, and COMMANDLOG, which Valkey has for the same log.
//!
//! Invariant: a command sees and removes only the entries that were made before it began. So SLOWLOG GET does not
//! return itself, and a slow SLOWLOG RESET stays in the log. A client of a follower reads first that member's log, and
//! then the primary's, so it resets both.

use std::sync::atomic::Ordering;

use crate::admin::cluster_request::ClusterRequest;
use crate::config::work::SLOW_ENTRIES_TOLD;
use crate::local::context::Context;
use crate::queries::query::Query;
use annulus_command::admin_error::AdminError;
use annulus_command::error::{CommandError, capitals};
use annulus_command::subcommand::{Arities, Subcommands};
use annulus_command::{Reply, string};
use annulus_protocol::codec::resp::request::Arguments;
use annulus_protocol::message::member::MemberQuestion;
use annulus_shared::addressed::passing_member;

const SLOWLOG_HELP: &[&str] = &[
    "SLOWLOG <subcommand> [<arg> [value] [opt] ...]. Subcommands are:",
    "GET [<count>]",
    "    Return the slowest commands of late (default: 10, -1: all), the newest first: id, time, microseconds,",
    "    arguments, client, client's name.",
    "LEN",
    "    Return the number of entries.",
    "RESET",
    "    Forget them.",
    "HELP",
    "    Prints this help.",
];

const COMMANDLOG_HELP: &[&str] = &[
    "COMMANDLOG <subcommand> [<arg> [value] [opt] ...]. Subcommands are:",
    "GET <count> <type>, LEN <type>, RESET <type>",
    "    The same as SLOWLOG for the type SLOW. The logs LARGE-REQUEST and LARGE-REPLY are off, and so empty.",
    "HELP",
    "    Prints this help.",
];

#[derive(Clone, Copy)]
enum Asked {
    Get,
    Help,
    Length,
    Forget,
}

const SLOWLOG: Subcommands<Asked> = Subcommands::new(
    "slowlog",
    &[
        ("get", 2..=3, Asked::Get),
        ("help", 2..=2, Asked::Help),
        ("len", 2..=2, Asked::Length),
        ("reset", 2..=2, Asked::Forget),
    ],
);

pub(super) const SLOWLOG_ARITIES: &dyn Arities = &SLOWLOG;

const COMMANDLOG: Subcommands<Asked> = Subcommands::new(
    "commandlog",
    &[
        ("get", 4..=4, Asked::Get),
        ("help", 2..=2, Asked::Help),
        ("len", 3..=3, Asked::Length),
        ("reset", 3..=3, Asked::Forget),
    ],
);

pub(super) const COMMANDLOG_ARITIES: &dyn Arities = &COMMANDLOG;

pub(super) fn slowlog(context: &mut Context<'_>, arguments: &Arguments<'_>) -> Result<(), CommandError> {
    run(context, arguments, SLOWLOG.choose(arguments)?)
}

pub(super) fn commandlog(context: &mut Context<'_>, arguments: &Arguments<'_>) -> Result<(), CommandError> {
    match (COMMANDLOG.choose(arguments)?, capitals(&arguments[arguments.len() - 1]).as_slice()) {
        (Asked::Help, _) => context.help(COMMANDLOG_HELP),
        (asked, b"SLOW") => run(context, arguments, asked)?,
        (Asked::Get, b"LARGE-REQUEST" | b"LARGE-REPLY") => {
            count(arguments)?;
            context.reply(&Reply::array([]));
        }
        (Asked::Length, b"LARGE-REQUEST" | b"LARGE-REPLY") => context.reply(&Reply::Integer(0)),
        (Asked::Forget, b"LARGE-REQUEST" | b"LARGE-REPLY") => context.reply(&Reply::Done),
        _ => return Err(AdminError::LogType.into()),
    }
    Ok(())
}

/// Whether these are the arguments of SLOWLOG RESET or COMMANDLOG RESET.
pub(crate) fn resets_slow_log(arguments: &Arguments<'_>) -> bool {
    matches!(SLOWLOG.choose(arguments).or_else(|_| COMMANDLOG.choose(arguments)), Ok(Asked::Forget))
}

fn run(context: &mut Context<'_>, arguments: &Arguments<'_>, asked: Asked) -> Result<(), CommandError> {
    let before = context.worker.shared.run.next_slow_entry.load(Ordering::Relaxed);
    match asked {
        Asked::Get => context.ask(Query::SlowLog { count: Some(count(arguments)?), before }),
        Asked::Length => context.ask(Query::SlowLog { count: None, before }),
        Asked::Forget => {
            context.worker.shared.run.forget_slow_entries();
            match passing_member(&context.worker.shared, context.session.id) {
                Some(member) => {
                    context.run_cluster_request(ClusterRequest::asking(
                        vec![member],
                        MemberQuestion::ForgetSlowLog,
                    ));
                }
                None => context.reply(&Reply::Done),
            }
        }
        Asked::Help => context.help(SLOWLOG_HELP),
    }
    Ok(())
}

/// The number of entries that GET asks for.
fn count(arguments: &Arguments<'_>) -> Result<usize, CommandError> {
    match arguments.get(2).map(string::parse_integer) {
        None => Ok(SLOW_ENTRIES_TOLD),
        Some(Some(-1)) => Ok(usize::MAX),
        Some(count) => count.and_then(|count| usize::try_from(count).ok()).ok_or(CommandError::SlowLogCount),
    }
}
