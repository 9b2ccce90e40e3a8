//! Sends commands of the Redis protocol to any node of a cluster. The native protocol has no collections.
//!
//! Invariant: a command that a node has not answered, or has refused for its own state, is sent to the next node. So
//! only commands that may be repeated are sent here. No connection is opened before the first one.
#![expect(clippy::disallowed_methods, reason = "retries have a deadline in real time")]

use std::collections::VecDeque;
use std::thread;
use std::time::{Duration, Instant};

use annulus_client::config::{PAUSE_MAX, PAUSE_MIN};
use annulus_client::{ClientOptions, ClusterClient, CommandClient, CommandReply, Error, NamedAddress};
use annulus_command::dump::TOO_LARGE;
use annulus_command::error::WRONG_TYPE;
use annulus_core::space::Space;
use annulus_protocol::message::Refusal;

/// How often a command without a known outcome is repeated.
pub(crate) const REPETITIONS_MAX: u32 = 5;

/// Whether a request of the native protocol was refused because its key holds a collection.
pub fn is_of_collection(error: &Error) -> bool {
    let text = WRONG_TYPE.trim_start_matches("WRONGTYPE ");
    matches!(error, Error::Refused { message, .. } if message.ends_with(text))
}

/// The words of a command.
pub(crate) type Words<'w> = Vec<&'w [u8]>;

/// What has become of a command.
pub struct Sent {
    pub reply: Result<CommandReply, Error>,
    /// How many times its outcome was unknown.
    pub doubts: u32,
}

/// A connection to one of the nodes.
#[derive(Debug)]
pub struct Commands {
    /// The first one is used.
    addresses: VecDeque<NamedAddress>,
    options: ClientOptions,
    /// The connection, and the database that it has selected.
    connection: Option<(CommandClient, Space)>,
}

impl Commands {
    /// For the nodes and with the options of this client.
    pub fn beside(client: &ClusterClient) -> Self {
        let (addresses, options) = client.addresses_and_options();
        Self { addresses: addresses.into(), options, connection: None }
    }

    /// Another connection, which waits so much longer for replies.
    pub(crate) fn patient(&self, longer: Duration) -> Self {
        let read_timeout = self.options.read_timeout.map(|timeout| timeout + longer);
        let options = ClientOptions { read_timeout, ..self.options.clone() };
        Self { addresses: self.addresses.clone(), options, connection: None }
    }

    /// Sends one command, and returns the connection on which it has succeeded too.
    pub(crate) fn call_and_keep(
        mut self,
        command: Words<'_>,
    ) -> Result<(CommandClient, CommandReply), Error> {
        let reply = self.call(Space::DEFAULT, command).reply?;
        Ok((self.connection.ok_or(Error::NotConnected)?.0, reply))
    }

    /// Sends one command.
    pub fn call(&mut self, database: Space, command: Words<'_>) -> Sent {
        self.call_all(database, &[command]).pop().expect("each command has an outcome")
    }

    /// Sends commands together.
    pub fn call_all(&mut self, database: Space, commands: &[Words<'_>]) -> Vec<Sent> {
        let mut all: Vec<_> =
            commands.iter().map(|_| Sent { reply: Err(Error::NotConnected), doubts: 0 }).collect();
        let mut left: Vec<usize> = (0..commands.len()).collect();
        let mut pause = PAUSE_MIN;
        let mut first_failure = None;
        while !left.is_empty() {
            let replies =
                self.exchange(database, &left.iter().map(|index| &commands[*index][..]).collect::<Vec<_>>());
            for (index, reply) in left.iter().zip(replies) {
                all[*index].doubts += u32::from(reply.as_ref().is_err_and(Error::may_have_applied));
                all[*index].reply = reply;
            }
            let has_time = first_failure.get_or_insert_with(Instant::now).elapsed() < self.options.retry_for;
            left.retain(|index| has_time && all[*index].may_succeed_later());
            if !left.is_empty() {
                self.connection = None;
                self.addresses.rotate_left(1);
                // A cluster that has lost a node needs some time to notice that.
                thread::sleep(pause);
                pause = PAUSE_MAX.min(pause * 2);
            }
        }
        all
    }

    /// The outcome of each command. After an error of the connection, the first command without a reply has that error.
    fn exchange(&mut self, database: Space, commands: &[&[&[u8]]]) -> Vec<Result<CommandReply, Error>> {
        let client = match self.connection_to(database) {
            Ok(client) => client,
            Err(error) => return commands.iter().map(|_| Err(unsent(&error))).collect(),
        };
        let mut replies = Vec::new();
        let mut failure = client.call_all(commands, |reply| replies.push(checked(reply))).err();
        if failure.is_some() {
            self.connection = None;
        }
        let lost = || Error::Unknown { message: "the connection was lost".into() };
        replies.resize_with(commands.len(), || Err(failure.take().unwrap_or_else(lost)));
        replies
    }

    fn connection_to(&mut self, database: Space) -> Result<&mut CommandClient, Error> {
        let (mut client, selected) = match self.connection.take() {
            Some(connection) => connection,
            None => (
                CommandClient::connect_with(self.addresses.make_contiguous(), &self.options)?,
                Space::DEFAULT,
            ),
        };
        if selected != database {
            checked(client.call(&[b"SELECT", database.number().to_string().as_bytes()])?)?;
        }
        Ok(&mut self.connection.insert((client, database)).0)
    }
}

impl Sent {
    fn may_succeed_later(&self) -> bool {
        match &self.reply {
            Ok(_) => false,
            Err(Error::Refused { reason, .. }) => reason.is_the_nodes_state(),
            Err(_) => self.doubts <= REPETITIONS_MAX,
        }
    }
}

/// The error of a command that was not sent because of `error`.
fn unsent(error: &Error) -> Error {
    match error {
        Error::Refused { reason, message } => Error::Refused { reason: *reason, message: message.clone() },
        other => Error::Refused { reason: Refusal::Unavailable, message: other.to_string() },
    }
}

/// Turns an error reply into the error that the native protocol would have.
pub(crate) fn checked(reply: CommandReply) -> Result<CommandReply, Error> {
    let CommandReply::Error(message) = reply else { return Ok(reply) };
    let reason = match message.split(' ').next().unwrap_or_default() {
        "TIMEOUT" => return Err(Error::Unknown { message }),
        "BUSYKEY" => Refusal::ConditionFailed { current: None },
        "NOPERM" => Refusal::NotPermitted,
        "OOM" => Refusal::OutOfMemory,
        "UNAVAILABLE" | "TRYAGAIN" | "BUSY" => Refusal::Unavailable,
        "LOADING" => Refusal::Loading,
        _ if message == TOO_LARGE => Refusal::ValueTooLarge,
        _ if message.starts_with("ERR key is longer") => Refusal::KeyTooLarge,
        _ => Refusal::BadRequest,
    };
    Err(Error::Refused { reason, message })
}
