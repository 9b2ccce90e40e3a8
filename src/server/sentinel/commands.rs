//! The commands of the Sentinel port, with the replies and errors of Valkey's Sentinel.
//!
//! Invariant: a command changes nothing but its own session, and touches no socket. Without the password, only AUTH,
//! HELLO and QUIT are executed.

use std::net::SocketAddr;

use annulus_command::channels::error::ChannelError;
use annulus_command::error::{WrongWord, small_letters};
use annulus_command::users::DEFAULT_USER;
use annulus_command::{CommandError, Reply, write_resp};
use annulus_core::types::Timestamp;
use annulus_protocol::codec::resp::request::Arguments;
use annulus_protocol::codec::resp::{RespVersion, reply};
use annulus_shared::users::password::{NodePassword, WrongPasswords};
use annulus_worker::admin::{HelloOptions, checked_name};
use annulus_worker::queries::info::COMPATIBLE_VERSION;

use super::error::SentinelError;
use super::subscriptions::{Kind, Subscriptions};
use annulus_shared::description::sentinel::{NoMaster, Server, Service};

const HELP: &[&str] = &[
    "SENTINEL <subcommand> [<arg> [value] [opt] ...]. Subcommands are:",
    "GET-MASTER-ADDR-BY-NAME <name>, GET-PRIMARY-ADDR-BY-NAME <name>",
    "    Return the host and the port that clients should connect to, or close the connection if they are unknown.",
    "MASTERS, PRIMARIES, MASTER <name>, PRIMARY <name>",
    "    Describe the node at that address.",
    "REPLICAS <name>, SLAVES <name>",
    "    Describe the other nodes of a mirror whose redis-mode is replicated. Otherwise there are no replicas.",
    "SENTINELS <name>",
    "    Describe the Sentinel ports of the other nodes.",
    "CKQUORUM <name>",
    "    Check that this node reaches a majority of the nodes.",
    "MYID",
    "    Return the id of this Sentinel.",
    "HELP",
    "    Prints this help.",
];

const CLIENT_HELP: &[&str] = &[
    "CLIENT <subcommand> [<arg> [value] [opt] ...]. Subcommands are:",
    "GETNAME, SETNAME <name>, SETINFO <attribute> <value>, ID",
    "    Return or set the attributes of this connection.",
    "HELP",
    "    Prints this help.",
];

/// The subcommands with which an operator or another Sentinel controls a Sentinel.
const CONTROLS: [&str; 13] = [
    "config",
    "debug",
    "failover",
    "flushconfig",
    "info-cache",
    "is-master-down-by-addr",
    "is-primary-down-by-addr",
    "monitor",
    "pending-scripts",
    "remove",
    "reset",
    "set",
    "simulate-failure",
];

const OTHER_COMMANDS: &str =
    "this port only tells where to connect: see SENTINEL GET-MASTER-ADDR-BY-NAME, and send the command there";

/// What requests are answered from.
#[derive(Clone, Copy)]
pub(super) struct Facts<'a> {
    /// The name of the service, and the id of this Sentinel.
    pub(super) name: &'a str,
    pub(super) id: &'a str,
    pub(super) service: Result<&'a Service, NoMaster>,
    /// The other Sentinels.
    pub(super) sentinels: &'a [Server],
    pub(super) password: &'a NodePassword,
    pub(super) wrong_passwords: &'a WrongPasswords,
    pub(super) connections: usize,
    /// The time since the port was opened.
    pub(super) now: Timestamp,
}

/// What a client has told of itself and asked for.
pub(super) struct SentinelSession {
    id: usize,
    peer: SocketAddr,
    name: Box<[u8]>,
    pub(super) version: RespVersion,
    pub(super) is_authenticated: bool,
    pub(super) has_quit: bool,
    pub(super) subscriptions: Subscriptions,
}

impl SentinelSession {
    pub(super) fn new(id: usize, peer: SocketAddr, password: &NodePassword) -> Self {
        Self {
            id,
            peer,
            name: Box::default(),
            version: RespVersion::Two,
            is_authenticated: !password.is_set(),
            has_quit: false,
            subscriptions: Subscriptions::default(),
        }
    }

    /// Executes a request that is not empty. Returns the time before which its reply must not be sent, if there is one.
    pub(super) fn execute(
        &mut self,
        facts: &Facts<'_>,
        arguments: &Arguments<'_>,
        out: &mut Vec<u8>,
    ) -> Option<Timestamp> {
        let command = small_letters(&arguments[0]);
        let error = self.run(facts, &command, arguments, out).err()?;
        error.write(&command, out);
        if let SentinelError::WrongPassword { due } = error { Some(due) } else { None }
    }

    fn run(
        &mut self,
        facts: &Facts<'_>,
        command: &str,
        arguments: &Arguments<'_>,
        out: &mut Vec<u8>,
    ) -> Result<(), SentinelError> {
        if !self.is_authenticated && !matches!(command, "auth" | "hello" | "quit") {
            return Err(CommandError::NotAuthenticated.into());
        }
        let version = self.version;
        // In RESP2, a subscriber could not tell a reply from a message.
        let only_listens = version == RespVersion::Two && !self.subscriptions.is_empty();
        match (command, arguments.len()) {
            ("subscribe", 2..) => self.subscriptions.subscribe(Kind::Channel, arguments, version, out)?,
            ("psubscribe", 2..) => self.subscriptions.subscribe(Kind::Pattern, arguments, version, out)?,
            ("unsubscribe", _) => self.subscriptions.unsubscribe(Kind::Channel, arguments, version, out),
            ("punsubscribe", _) => self.subscriptions.unsubscribe(Kind::Pattern, arguments, version, out),
            ("ping", 1 | 2) if only_listens => {
                let words = [b"pong", arguments.get(1).unwrap_or_default()];
                write_resp(&Reply::array(words.map(Reply::text)), version, out);
            }
            ("ping", 1) => reply::simple(out, "PONG"),
            ("ping", 2) => reply::bulk(out, &arguments[1]),
            ("quit", _) => {
                self.has_quit = true;
                reply::ok(out);
            }
            ("subscribe" | "psubscribe" | "ping", _)
            | ("auth" | "client" | "sentinel", 1)
            | ("role", 2..) => {
                return Err(CommandError::Arity.into());
            }
            ("auth" | "client" | "hello" | "info" | "role" | "sentinel", _) if only_listens => {
                return Err(CommandError::from(ChannelError::Subscribed(command.to_owned())).into());
            }
            ("auth", _) => {
                self.auth(facts, arguments)?;
                reply::ok(out);
            }
            ("client", _) => self.client(arguments, out)?,
            ("hello", _) => self.hello(facts, arguments, out)?,
            ("info", _) => reply::verbatim(out, version, &info(facts, arguments)),
            ("role", _) => {
                let role = [Reply::text("sentinel"), Reply::array([Reply::text(facts.name)])];
                write_resp(&Reply::array(role), version, out);
            }
            // For clients, nil means that there is no such service, and some take an error for final too. All of them
            // ask their next Sentinel when a connection ends.
            ("sentinel", _) if asks_for_unknown_address(facts, arguments) => self.has_quit = true,
            ("sentinel", _) => sentinel(facts, arguments, version, out)?,
            _ => {
                let wrong = WrongWord::CommandNotOffered(OTHER_COMMANDS);
                return Err(CommandError::name(wrong, &arguments[0]).into());
            }
        }
        Ok(())
    }

    fn auth(&mut self, facts: &Facts<'_>, arguments: &Arguments<'_>) -> Result<(), SentinelError> {
        match arguments.len() {
            2 if !facts.password.is_set() => Err(CommandError::NoPassword.into()),
            2 => self.log_in(facts, DEFAULT_USER.as_bytes(), &arguments[1]),
            3 => self.log_in(facts, &arguments[1], &arguments[2]),
            _ => Err(CommandError::Syntax.into()),
        }
    }

    /// The port has only the default user, who needs no particular password if none is set.
    fn log_in(&mut self, facts: &Facts<'_>, user: &[u8], guess: &[u8]) -> Result<(), SentinelError> {
        let Facts { password, wrong_passwords, now, .. } = *facts;
        let is_right = || (!password.is_set() || password.is_right(guess)) && user == DEFAULT_USER.as_bytes();
        let checked = wrong_passwords.look_at(Some(self.peer), now, is_right);
        checked.map_err(|due| SentinelError::WrongPassword { due })?;
        self.is_authenticated = true;
        Ok(())
    }

    fn hello(
        &mut self,
        facts: &Facts<'_>,
        arguments: &Arguments<'_>,
        out: &mut Vec<u8>,
    ) -> Result<(), SentinelError> {
        let HelloOptions { version, name, credentials } = HelloOptions::parse(arguments, self.version)?;
        match credentials {
            Some((user, guess)) => self.log_in(facts, user, guess)?,
            None if !self.is_authenticated => return Err(CommandError::HelloFirst.into()),
            None => {}
        }
        self.version = version;
        if let Some(name) = name {
            self.name = name;
        }
        let greeting = Reply::fields([
            ("server", Reply::text("annulus")),
            ("version", Reply::text(COMPATIBLE_VERSION)),
            ("proto", Reply::Integer(if version == RespVersion::Three { 3 } else { 2 })),
            ("id", Reply::Integer(self.id as i64)),
            ("mode", Reply::text("sentinel")),
            ("modules", Reply::array([])),
        ]);
        write_resp(&greeting, version, out);
        Ok(())
    }

    fn client(&mut self, arguments: &Arguments<'_>, out: &mut Vec<u8>) -> Result<(), CommandError> {
        let given = small_letters(&arguments[1]);
        match (given.as_str(), arguments.len()) {
            ("getname", 2) if self.name.is_empty() => reply::null(out, self.version),
            ("getname", 2) => reply::bulk(out, &self.name),
            ("help", 2) => reply::lines(out, CLIENT_HELP),
            ("id", 2) => reply::integer(out, self.id as i64),
            ("setinfo", 4) => {
                // No command of this port shows the attributes, so they are only checked.
                let attribute = small_letters(&arguments[2]);
                let known = ["lib-name", "lib-ver"].into_iter().find(|known| *known == attribute);
                let unknown = || CommandError::word(WrongWord::ClientAttribute, &arguments[2]);
                checked_name(&arguments[3], known.ok_or_else(unknown)?)?;
                reply::ok(out);
            }
            ("setname", 3) => {
                self.name = checked_name(&arguments[2], "Client names")?;
                reply::ok(out);
            }
            ("getname" | "help" | "id" | "setinfo" | "setname", _) => {
                return Err(CommandError::SubcommandArity { command: "client", given });
            }
            _ => return Err(CommandError::name(WrongWord::Subcommand("client"), &arguments[1])),
        }
        Ok(())
    }
}

/// The subcommands of SENTINEL.
#[derive(Clone, Copy)]
enum Subcommand {
    Address,
    Help,
    Id,
    Master,
    Masters,
    Quorum,
    Replicas,
    Sentinels,
}

/// The subcommand of a request that has the right number of arguments.
fn asked(arguments: &Arguments<'_>) -> Result<Subcommand, SentinelError> {
    let given = small_letters(&arguments[1]);
    let (asked, words) = match given.as_str() {
        "ckquorum" => (Subcommand::Quorum, 3),
        "get-master-addr-by-name" | "get-primary-addr-by-name" => (Subcommand::Address, 3),
        "help" => (Subcommand::Help, 2),
        "master" | "primary" => (Subcommand::Master, 3),
        "masters" | "primaries" => (Subcommand::Masters, 2),
        "myid" => (Subcommand::Id, 2),
        "replicas" | "slaves" => (Subcommand::Replicas, 3),
        "sentinels" => (Subcommand::Sentinels, 3),
        control if CONTROLS.contains(&control) => return Err(SentinelError::NotOffered),
        _ => return Err(CommandError::name(WrongWord::Subcommand("sentinel"), &arguments[1]).into()),
    };
    if arguments.len() != words {
        return Err(CommandError::SubcommandArity { command: "sentinel", given }.into());
    }
    Ok(asked)
}

/// Whether a request is for the address of this service's master, and this node names none.
fn asks_for_unknown_address(facts: &Facts<'_>, arguments: &Arguments<'_>) -> bool {
    facts.service.is_err()
        && matches!(asked(arguments), Ok(Subcommand::Address))
        && arguments[2] == *facts.name.as_bytes()
}

fn sentinel(
    facts: &Facts<'_>,
    arguments: &Arguments<'_>,
    version: RespVersion,
    out: &mut Vec<u8>,
) -> Result<(), SentinelError> {
    let is_other_name = arguments.get(2).is_some_and(|name| name != facts.name.as_bytes());
    let mut write = |said: Reply<'_>| write_resp(&said, version, out);
    let describe_master = |service: &Service| service.describe_master(facts.name, facts.sentinels.len());
    match (asked(arguments)?, facts.service) {
        (Subcommand::Address, Ok(Service { master, .. })) if !is_other_name => {
            let address = [master.address.host(), &master.address.port().to_string()].map(Reply::text);
            write(Reply::array(address));
        }
        (Subcommand::Address, _) if version == RespVersion::Two => out.extend_from_slice(b"*-1\r\n"),
        (Subcommand::Address, _) => write(Reply::Nil),
        _ if is_other_name => return Err(SentinelError::OtherName),
        (Subcommand::Help, _) => reply::lines(out, HELP),
        (Subcommand::Id, _) => write(Reply::text(facts.id)),
        (Subcommand::Master, Ok(service)) => write(describe_master(service)),
        (Subcommand::Master, Err(reason)) => return Err(SentinelError::NoMaster(reason)),
        (Subcommand::Masters, known) => write(Reply::array(known.map(describe_master))),
        (Subcommand::Quorum, Ok(Service { quorum, .. })) => {
            let reached = "Quorum and failover authorization can be reached";
            reply::simple(out, &format!("OK {} usable Sentinels. {reached}", quorum.usable));
        }
        (Subcommand::Quorum, Err(reason)) => return Err(SentinelError::NoQuorum(reason)),
        (Subcommand::Replicas, Ok(service)) => write(service.describe_replicas()),
        (Subcommand::Replicas, Err(_)) => write(Reply::array([])),
        (Subcommand::Sentinels, _) => {
            write(Reply::array(facts.sentinels.iter().map(Server::describe_as_sentinel)));
        }
    }
    Ok(())
}

/// The reply to INFO.
fn info(facts: &Facts<'_>, arguments: &Arguments<'_>) -> String {
    let server = format!(
        "# Server\r\nredis_version:{COMPATIBLE_VERSION}\r\nannulus_version:{}\r\nredis_mode:sentinel\r\nrun_id:{}\r\n\
         uptime_in_seconds:{}\r\n",
        env!("CARGO_PKG_VERSION"),
        facts.id,
        facts.now.0 / 1_000_000_000,
    );
    let clients = format!("# Clients\r\nconnected_clients:{}\r\n", facts.connections);
    let master = facts.service.map(|Service { master, replicas, .. }| {
        let name = facts.name;
        let address = &master.address;
        let replicas = replicas.len();
        let sentinels = facts.sentinels.len() + 1;
        format!("master0:name={name},status=ok,address={address},slaves={replicas},sentinels={sentinels}\r\n")
    });
    let masters = usize::from(master.is_ok());
    let sentinel = format!(
        "# Sentinel\r\nsentinel_masters:{masters}\r\nsentinel_tilt:0\r\n{}",
        master.unwrap_or_default()
    );
    let wanted: Vec<String> = arguments.iter_from(1, 1).map(small_letters).collect();
    let is_wanted = |section: &str| {
        let covers = |word: &String| [section, "all", "default", "everything"].contains(&word.as_str());
        wanted.is_empty() || wanted.iter().any(covers)
    };
    let sections = [("server", server), ("clients", clients), ("sentinel", sentinel)];
    let texts = sections.into_iter().filter_map(|(section, text)| is_wanted(section).then_some(text));
    texts.collect::<Vec<_>>().join("\r\n")
}
