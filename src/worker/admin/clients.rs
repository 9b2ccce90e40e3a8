//! Commands about the connection, such as HELLO, AUTH, PING and CLIENT.

use std::time::Duration;

use crate::local::context::Context;
use crate::login::greeting::answer_login;
use crate::push::channels::task::ChannelTask;
use crate::queries::query::Query;
use annulus_command::admin_error::AdminError;
use annulus_command::error::{CommandError, WrongWord, capitals};
use annulus_command::level::level_named;
use annulus_command::parse::database;
use annulus_command::string;
use annulus_command::subcommand::{ANY, Arities, Subcommands};
use annulus_command::users::DEFAULT_USER;
use annulus_core::types::Timestamp;
use annulus_execute::publishing::ChannelQuery;
use annulus_program::wait::Unblocking;
use annulus_protocol::codec::resp::request::Arguments;
use annulus_protocol::codec::resp::{RespVersion, reply};
use annulus_protocol::config::CLIENT_NAME_BYTES_MAX;
use annulus_shared::clients::pause::Paused;
use annulus_shared::session::channels::SubscriptionCounts;
use annulus_shared::session::client_filter::{ClientFilter, FilterUse};
use annulus_shared::session::tracking::redirection;
use annulus_shared::session::{Replies, Session};
use annulus_shared::users::registry::LoginReply;
use annulus_store::is_long;

/// Sets or returns the consistency level of the connection. A standalone node meets every level.
pub(super) fn consistency(context: &mut Context<'_>, arguments: &Arguments<'_>) -> Result<(), CommandError> {
    match arguments.len() {
        1 => reply::bulk(context.out.bytes(), context.session.context.level.name().as_bytes()),
        2 => {
            context.session.set_level(level_named(&arguments[1])?);
            reply::ok(context.out.bytes());
        }
        _ => return Err(CommandError::Arity),
    }
    Ok(())
}

pub(super) fn ping(context: &mut Context<'_>, arguments: &Arguments<'_>) -> Result<(), CommandError> {
    match arguments.len() {
        1 | 2 if context.session.only_listens() => {
            reply::array_head(context.out.bytes(), 2);
            reply::bulk(context.out.bytes(), b"pong");
            reply::bulk(context.out.bytes(), arguments.get(1).unwrap_or_default());
        }
        1 => reply::simple(context.out.bytes(), "PONG"),
        2 => return echo(context, arguments),
        _ => return Err(CommandError::Arity),
    }
    Ok(())
}

pub(super) fn echo(context: &mut Context<'_>, arguments: &Arguments<'_>) -> Result<(), CommandError> {
    let text = &arguments[1];
    if is_long(text) {
        reply::bulk_head(context.out.bytes(), text.len());
        context.out.share(context.worker.shareable().share(text));
        context.out.bytes().extend_from_slice(reply::END);
    } else {
        reply::bulk(context.out.bytes(), text);
    }
    Ok(())
}

pub(super) fn quit(context: &mut Context<'_>, _arguments: &Arguments<'_>) -> Result<(), CommandError> {
    reply::ok(context.out.bytes());
    context.session.closing = true;
    Ok(())
}

pub(super) fn reset(context: &mut Context<'_>, _arguments: &Arguments<'_>) -> Result<(), CommandError> {
    if context.session.monitoring.is_monitor {
        context.worker.publishing.set_due(true);
    }
    context.session.reset();
    if context.session.is_subscriber() {
        context.session.set_subscriptions(SubscriptionCounts::default());
        context.spawn(ChannelTask::new(ChannelQuery::Reset));
    } else {
        reply::simple(context.out.bytes(), "RESET");
    }
    Ok(())
}

pub(super) fn select(context: &mut Context<'_>, arguments: &Arguments<'_>) -> Result<(), CommandError> {
    context.session.select(database(&arguments[1])?);
    reply::ok(context.out.bytes());
    Ok(())
}

/// READONLY and READWRITE. Every node accepts reads and writes of all keys, so only CLIENT LIST shows the choice.
pub(super) fn choose_only_reads(
    context: &mut Context<'_>,
    arguments: &Arguments<'_>,
) -> Result<(), CommandError> {
    context.session.details.switches.only_reads = arguments[0].eq_ignore_ascii_case(b"readonly");
    reply::ok(context.out.bytes());
    Ok(())
}

pub(super) fn auth(context: &mut Context<'_>, arguments: &Arguments<'_>) -> Result<(), CommandError> {
    let (user, password) = match arguments.len() {
        2 if !context.worker.shared.users.needs_password() => {
            return Err(context.session.refusal(CommandError::NoPassword));
        }
        2 => (DEFAULT_USER.as_bytes(), &arguments[1]),
        3 => (&arguments[1], &arguments[2]),
        _ => return Err(CommandError::Syntax),
    };
    log_in(context, user, password, LoginReply::Ok);
    Ok(())
}

/// Replies if user and password are right, or no password is needed. Otherwise the reply comes later.
fn log_in(context: &mut Context<'_>, user: &[u8], password: &[u8], reply: LoginReply) {
    match crate::login::attempt::log_in(context.worker, context.session, user, password, reply) {
        Ok(reply) => answer_login(context.worker, context.session, context.out.bytes(), reply),
        Err(task) => context.task = Some(task),
    }
}

/// The arguments of HELLO.
pub struct HelloOptions<'a> {
    pub version: RespVersion,
    pub name: Option<Box<[u8]>>,
    /// The user and the password.
    pub credentials: Option<(&'a [u8], &'a [u8])>,
}

impl<'a> HelloOptions<'a> {
    /// Parses the request of a connection that speaks `version`.
    pub fn parse(arguments: &'a Arguments<'_>, mut version: RespVersion) -> Result<Self, CommandError> {
        if let Some(text) = arguments.get(1) {
            version = match string::parse_integer(text) {
                Some(2) => RespVersion::Two,
                Some(3) => RespVersion::Three,
                Some(_) => return Err(CommandError::ProtocolVersion),
                None => return Err(CommandError::NoProtocolVersion),
            };
        }
        let mut name = None;
        let mut credentials = None;
        let mut index = 2;
        while let Some(option) = arguments.get(index) {
            match capitals(option).as_slice() {
                b"AUTH" if arguments.len() > index + 2 => {
                    credentials = Some((&arguments[index + 1], &arguments[index + 2]));
                    index += 3;
                }
                b"SETNAME" if arguments.len() > index + 1 => {
                    name = Some(checked_name(&arguments[index + 1], "Client names")?);
                    index += 2;
                }
                _ => return Err(CommandError::word(WrongWord::HelloOption, option)),
            }
        }
        Ok(Self { version, name, credentials })
    }
}

pub(super) fn hello(context: &mut Context<'_>, arguments: &Arguments<'_>) -> Result<(), CommandError> {
    let HelloOptions { version, name, credentials } = HelloOptions::parse(arguments, context.session.resp)?;
    let reply = LoginReply::Hello { version, name };
    match credentials {
        Some((user, password)) => log_in(context, user, password, reply),
        None if !context.session.is_authenticated() => {
            return Err(context.session.demand_for_login(CommandError::HelloFirst));
        }
        None => answer_login(context.worker, context.session, context.out.bytes(), reply),
    }
    Ok(())
}

/// Checks that a name has no spaces, control characters or anything else that would break a line of CLIENT INFO.
pub fn checked_name(name: &[u8], what: &'static str) -> Result<Box<[u8]>, CommandError> {
    if !name.iter().all(|byte| (b'!'..=b'~').contains(byte)) {
        return Err(CommandError::NameCharacters(what));
    }
    if name.len() > CLIENT_NAME_BYTES_MAX {
        return Err(CommandError::NameTooLong(what));
    }
    Ok(name.into())
}

#[derive(Clone, Copy)]
enum Subcommand {
    Help,
    Id,
    Info,
    Kill,
    List,
    Name,
    Pause,
    Redirection,
    Replies,
    SetInfo,
    SetName,
    /// These two only show in CLIENT LIST: no client is evicted, and a cache counts every read.
    NoEvict,
    NoTouch,
    /// The only capability is to follow redirections, and a node sends none.
    Capabilities,
    Caching,
    Tracking,
    TrackingInfo,
    Unblock,
    Unpause,
}

const CLIENT: Subcommands<Subcommand> = Subcommands::new(
    "client",
    &[
        ("caching", 3..=3, Subcommand::Caching),
        ("capa", 3..=usize::MAX, Subcommand::Capabilities),
        ("getname", 2..=2, Subcommand::Name),
        ("getredir", 2..=2, Subcommand::Redirection),
        ("help", 2..=2, Subcommand::Help),
        ("id", 2..=2, Subcommand::Id),
        ("info", 2..=2, Subcommand::Info),
        ("kill", 3..=usize::MAX, Subcommand::Kill),
        ("list", ANY, Subcommand::List),
        ("no-evict", 3..=3, Subcommand::NoEvict),
        ("no-touch", 3..=3, Subcommand::NoTouch),
        ("pause", 3..=4, Subcommand::Pause),
        ("reply", 3..=3, Subcommand::Replies),
        ("setinfo", 4..=4, Subcommand::SetInfo),
        ("setname", 3..=3, Subcommand::SetName),
        ("tracking", 3..=usize::MAX, Subcommand::Tracking),
        ("trackinginfo", 2..=2, Subcommand::TrackingInfo),
        ("unblock", 3..=4, Subcommand::Unblock),
        ("unpause", 2..=2, Subcommand::Unpause),
    ],
);

pub(super) const CLIENT_ARITIES: &dyn Arities = &CLIENT;

/// Whether a subcommand of CLIENT uses the ids of clients, pauses them, or tracks keys. In a mirror, the primary
/// answers those.
pub fn concerns_all_clients(arguments: &Arguments<'_>) -> bool {
    matches!(
        CLIENT.choose(arguments),
        Ok(Subcommand::Id
            | Subcommand::Info
            | Subcommand::Kill
            | Subcommand::List
            | Subcommand::Pause
            | Subcommand::Tracking
            | Subcommand::Unblock
            | Subcommand::Unpause)
    )
}

/// Whether a subcommand of CLIENT is UNPAUSE.
pub fn ends_pause(arguments: &Arguments<'_>) -> bool {
    matches!(CLIENT.choose(arguments), Ok(Subcommand::Unpause))
}

pub(super) fn client(context: &mut Context<'_>, arguments: &Arguments<'_>) -> Result<(), CommandError> {
    match CLIENT.choose(arguments)? {
        Subcommand::Id => reply::integer(context.out.bytes(), context.session.id as i64),
        Subcommand::Name => match &*context.session.details.name {
            [] => reply::null(context.out.bytes(), context.session.resp),
            name => reply::bulk(context.out.bytes(), name),
        },
        Subcommand::SetName => {
            context.session.details.name = checked_name(&arguments[2], "Client names")?;
            reply::ok(context.out.bytes());
        }
        Subcommand::SetInfo => {
            set_info(context.session, &arguments[2], &arguments[3])?;
            reply::ok(context.out.bytes());
        }
        Subcommand::Info => context.ask(Query::Clients(ClientFilter::of_id(context.session.id))),
        Subcommand::Replies => choose_replies(context, &arguments[2])?,
        Subcommand::Capabilities => {
            let follows = arguments.iter_from(2, 1).any(|name| name.eq_ignore_ascii_case(b"redirect"));
            context.session.details.switches.follows_redirections |= follows;
            reply::ok(context.out.bytes());
        }
        Subcommand::NoEvict => {
            context.session.details.switches.no_evict = is_on(&arguments[2])?;
            reply::ok(context.out.bytes());
        }
        Subcommand::NoTouch => {
            context.session.details.switches.no_touch = is_on(&arguments[2])?;
            reply::ok(context.out.bytes());
        }
        Subcommand::Unblock => unblock(context, arguments)?,
        Subcommand::Redirection => {
            reply::integer(context.out.bytes(), redirection(context.session.tracking()));
        }
        Subcommand::List => context.ask(Query::Clients(filter(context, arguments, FilterUse::List)?)),
        Subcommand::Kill if arguments.len() == 3 => {
            context.ask(Query::Kill { filter: ClientFilter::of_address(&arguments[2]), counted: false });
        }
        Subcommand::Kill => {
            context.ask(Query::Kill { filter: filter(context, arguments, FilterUse::Kill)?, counted: true });
        }
        Subcommand::Help => context.help(CLIENT_HELP),
        Subcommand::Pause => pause(context, arguments)?,
        Subcommand::Unpause => {
            context.worker.shared.end_client_pause(Timestamp(u64::MAX));
            reply::ok(context.out.bytes());
        }
        Subcommand::Caching => crate::admin::tracking::cache(context, &arguments[2])?,
        Subcommand::Tracking => crate::admin::tracking::track(context, arguments)?,
        Subcommand::TrackingInfo => {
            context.reply(&crate::admin::tracking::describe(context.session.tracking()));
        }
    }
    Ok(())
}

fn filter(
    context: &Context<'_>,
    arguments: &Arguments<'_>,
    used: FilterUse,
) -> Result<ClientFilter, CommandError> {
    let users = context.worker.shared.users.current();
    ClientFilter::parse(arguments, used, context.session.id, |name| users.get(name).is_some())
}

fn pause(context: &mut Context<'_>, arguments: &Arguments<'_>) -> Result<(), CommandError> {
    let paused = match arguments.get(3).map(capitals).as_deref() {
        None | Some(b"ALL") => Paused::All,
        Some(b"WRITE") => Paused::Writes,
        Some(_) => return Err(AdminError::PauseMode.into()),
    };
    let timeout_ms = string::parse_integer(&arguments[2]).ok_or(CommandError::Timeout)?;
    let timeout_ms = u64::try_from(timeout_ms).map_err(|_| CommandError::NegativeTimeout)?;
    let worker = &context.worker;
    if timeout_ms.saturating_add(worker.clock.wall().0) > i64::MAX as u64 {
        return Err(AdminError::PauseTooLong.into());
    }
    let now = worker.time.now();
    context.pause_clients(now, paused, now.after(Duration::from_millis(timeout_ms)), "client pause");
    context.ask(Query::PauseKnown);
    Ok(())
}

fn unblock(context: &mut Context<'_>, arguments: &Arguments<'_>) -> Result<(), CommandError> {
    let known = |how: &[u8]| how.eq_ignore_ascii_case(b"timeout") || how.eq_ignore_ascii_case(b"error");
    if !arguments.get(3).is_none_or(known) {
        return Err(CommandError::UnblockReason);
    }
    let id = string::parse_integer(&arguments[2]).ok_or(CommandError::NotAnInteger)?;
    let fails = arguments.get(3).is_some_and(|how| how.eq_ignore_ascii_case(b"error"));
    context.ask(Query::Unblock(id as u64, if fails { Unblocking::Error } else { Unblocking::Timeout }));
    Ok(())
}

fn set_info(session: &mut Session, attribute: &[u8], value: &[u8]) -> Result<(), CommandError> {
    match capitals(attribute).as_slice() {
        b"LIB-NAME" => session.details.library_name = checked_name(value, "lib-name")?,
        b"LIB-VER" => session.details.library_version = checked_name(value, "lib-ver")?,
        _ => return Err(CommandError::word(WrongWord::ClientAttribute, attribute)),
    }
    Ok(())
}

/// CLIENT REPLY: only `ON` has a reply.
fn choose_replies(context: &mut Context<'_>, choice: &[u8]) -> Result<(), CommandError> {
    let replies = match capitals(choice).as_slice() {
        b"ON" => {
            reply::ok(context.out.bytes());
            Replies::All
        }
        b"OFF" => Replies::None,
        // If replies are off, there is nothing to skip.
        b"SKIP" if context.session.replies() == Replies::None => Replies::None,
        b"SKIP" => Replies::SkipNext,
        _ => return Err(CommandError::Syntax),
    };
    context.session.set_replies(replies);
    Ok(())
}

fn is_on(choice: &[u8]) -> Result<bool, CommandError> {
    match capitals(choice).as_slice() {
        b"ON" => Ok(true),
        b"OFF" => Ok(false),
        _ => Err(CommandError::Syntax),
    }
}

const CLIENT_HELP: &[&str] = &[
    "CLIENT <subcommand> [<arg> [value] [opt] ...]. Subcommands are:",
    "GETNAME, SETNAME <name>, SETINFO <attribute> <value>, ID, INFO",
    "    What this connection is, and what it says of itself.",
    "LIST [<filter> <value> ...]",
    "    Return a line for each connection of the node. The filters are MAXAGE, IDLE and SKIPME, and, also after",
    "    NOT-, ID, TYPE, ADDR, LADDR, IP, USER, NAME, LIB-NAME, LIB-VER, DB, FLAGS and CAPA.",
    "KILL <ip:port> | <filter> <value> ...",
    "    Close connections.",
    "UNBLOCK <id> [TIMEOUT|ERROR]",
    "    End the blocking command of a client of this node.",
    "PAUSE <milliseconds> [WRITE|ALL], UNPAUSE",
    "    Have the writes or all commands of this node's clients wait, or let them go on.",
    "REPLY ON|OFF|SKIP",
    "    Choose whether commands are replied to.",
    "TRACKING ON|OFF [REDIRECT <id>] [BCAST] [PREFIX <prefix> ...] [OPTIN] [OPTOUT] [NOLOOP]",
    "    Have this connection told when keys change that it may have cached.",
    "CACHING YES|NO, GETREDIR, TRACKINGINFO",
    "    Choose whether the next command is tracked, or describe the tracking.",
    "HELP",
    "    Prints this help.",
];
