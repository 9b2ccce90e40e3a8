//! SLOWLOG, and COMMANDLOG, which Valkey has for the same log.
//!
//! Invariant: a command sees and removes only the entries that were made before it began. So SLOWLOG GET does not
//! return itself, and a slow SLOWLOG RESET stays in the log. A client of a follower reads first that member's log, and
//! then the primary's, so it resets both.

use std::sync::atomic::Ordering;

use crate::admin::cluster_request::ClusterRequest;
use crate::local::context::Context;
use crate::queries::query::Query;
use annulus_command::admin_error::AdminError;
use annulus_command::error::{CommandError, capitals};
use annulus_command::subcommand::{Arities, Subcommands};
use annulus_command::{Reply, string};
use annulus_protocol::codec::resp::request::Arguments;
use annulus_protocol::message::member::MemberQuestion;
use annulus_shared::addressed::proxying_member;

/// Default number of entries that SLOWLOG GET returns.
const SLOW_ENTRIES_REPORTED: usize = 10;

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
enum Subcommand {
    Get,
    Help,
    Length,
    Forget,
}

const SLOWLOG: Subcommands<Subcommand> = Subcommands::new(
    "slowlog",
    &[
        ("get", 2..=3, Subcommand::Get),
        ("help", 2..=2, Subcommand::Help),
        ("len", 2..=2, Subcommand::Length),
        ("reset", 2..=2, Subcommand::Forget),
    ],
);

pub(super) const SLOWLOG_ARITIES: &dyn Arities = &SLOWLOG;

const COMMANDLOG: Subcommands<Subcommand> = Subcommands::new(
    "commandlog",
    &[
        ("get", 4..=4, Subcommand::Get),
        ("help", 2..=2, Subcommand::Help),
        ("len", 3..=3, Subcommand::Length),
        ("reset", 3..=3, Subcommand::Forget),
    ],
);

pub(super) const COMMANDLOG_ARITIES: &dyn Arities = &COMMANDLOG;

pub(super) fn slowlog(context: &mut Context<'_>, arguments: &Arguments<'_>) -> Result<(), CommandError> {
    run(context, arguments, SLOWLOG.choose(arguments)?)
}

pub(super) fn commandlog(context: &mut Context<'_>, arguments: &Arguments<'_>) -> Result<(), CommandError> {
    match (COMMANDLOG.choose(arguments)?, capitals(&arguments[arguments.len() - 1]).as_slice()) {
        (Subcommand::Help, _) => context.help(COMMANDLOG_HELP),
        (asked, b"SLOW") => run(context, arguments, asked)?,
        (Subcommand::Get, b"LARGE-REQUEST" | b"LARGE-REPLY") => {
            count(arguments)?;
            context.reply(&Reply::array([]));
        }
        (Subcommand::Length, b"LARGE-REQUEST" | b"LARGE-REPLY") => context.reply(&Reply::Integer(0)),
        (Subcommand::Forget, b"LARGE-REQUEST" | b"LARGE-REPLY") => context.reply(&Reply::Done),
        _ => return Err(AdminError::LogType.into()),
    }
    Ok(())
}

/// Whether these are the arguments of SLOWLOG RESET or COMMANDLOG RESET.
pub(crate) fn resets_slow_log(arguments: &Arguments<'_>) -> bool {
    matches!(SLOWLOG.choose(arguments).or_else(|_| COMMANDLOG.choose(arguments)), Ok(Subcommand::Forget))
}

fn run(context: &mut Context<'_>, arguments: &Arguments<'_>, asked: Subcommand) -> Result<(), CommandError> {
    let before = context.worker.shared.run.next_slow_entry.load(Ordering::Relaxed);
    match asked {
        Subcommand::Get => context.ask(Query::SlowLog { count: Some(count(arguments)?), before }),
        Subcommand::Length => context.ask(Query::SlowLog { count: None, before }),
        Subcommand::Forget => {
            context.worker.shared.run.forget_slow_entries();
            match proxying_member(&context.worker.shared, context.session.id) {
                Some(member) => {
                    context.run_cluster_request(ClusterRequest::asking(
                        vec![member],
                        MemberQuestion::ForgetSlowLog,
                    ));
                }
                None => context.reply(&Reply::Done),
            }
        }
        Subcommand::Help => context.help(SLOWLOG_HELP),
    }
    Ok(())
}

/// The number of entries that GET asks for.
fn count(arguments: &Arguments<'_>) -> Result<usize, CommandError> {
    match arguments.get(2).map(string::parse_integer) {
        None => Ok(SLOW_ENTRIES_REPORTED),
        Some(Some(-1)) => Ok(usize::MAX),
        Some(count) => count.and_then(|count| usize::try_from(count).ok()).ok_or(CommandError::SlowLogCount),
    }
}
