//! A connection to the server that is recorded.
//!
//! Invariant: a server that stays silent for a minute is an error, and a refusal names the right that is missing.

use std::io::{self, BufReader, ErrorKind, Read, Write};
use std::net::Shutdown;
use std::time::{Duration, Instant};

use annulus_client::CommandReply;
use annulus_protocol::message::address::Address;

use crate::load::dialect::push_command;
use crate::load::greeting::password_advice;
use crate::load::safety::PATIENCE_MIN;
use crate::load::stop::Stop;
use crate::resp::Connection;
use crate::socket::BlockingSocket;
use crate::targets::{Login, Target};

/// The longest wait of a read from the system, after which signals are looked at.
const TICK: Duration = Duration::from_millis(50);
pub(super) const SILENCE_MAX: Duration = Duration::from_secs(60);

/// The server.
pub(super) struct Server {
    pub(super) name: String,
    address: Address,
    login: Login,
}

/// What a read does while the server is silent.
#[derive(Clone, Copy)]
pub(super) enum Waiting<'a> {
    /// It waits, until a signal comes.
    Unless(&'a Stop),
    Patiently,
    /// It waits, and sends these bytes again and again.
    Repeating(&'static [u8]),
    /// It soon fails with `WouldBlock`.
    Briefly,
}

pub(super) struct Wire<'a> {
    socket: BlockingSocket,
    waiting: Waiting<'a>,
}

pub(super) struct Link<'a> {
    pub(super) server: &'a Server,
    pub(super) input: BufReader<Wire<'a>>,
}

impl Server {
    pub(super) fn new(target: &Target, login: &Login) -> Self {
        Self { name: target.name.clone(), address: target.address, login: login.to(target) }
    }

    pub(super) fn connect<'a>(&'a self, waiting: Waiting<'a>) -> Result<Link<'a>, String> {
        let open = || {
            let socket = Connection::with_patience(self.address, &self.login, PATIENCE_MIN)?.into_socket();
            socket.stream().set_read_timeout(Some(TICK)).map(|()| socket)
        };
        let socket = open().map_err(|error| format!("cannot connect to {}: {error}", self.name))?;
        Ok(Link { server: self, input: BufReader::with_capacity(1 << 16, Wire { socket, waiting }) })
    }

    /// Describes an error of a connection. Those of files describe themselves.
    pub(super) fn lost(&self, error: &io::Error) -> String {
        match error.kind() {
            ErrorKind::Other => error.to_string(),
            ErrorKind::UnexpectedEof => format!("{} has closed the connection", self.name),
            _ => format!("{}: {error}", self.name),
        }
    }

    /// Describes the `error` with which it has answered the command with this `right`, such as `client|pause`.
    pub(super) fn refusal(&self, right: &str, error: &str) -> String {
        let command = right.replace('|', " ").to_uppercase();
        let advice = match error.starts_with("NOPERM") {
            true => format!("; the user needs +{right}"),
            false => password_advice(error).to_owned(),
        };
        format!("{} refuses {command}: {error}{advice}", self.name)
    }
}

impl<'a> Link<'a> {
    pub(super) fn wait(&mut self, waiting: Waiting<'a>) {
        self.input.get_mut().waiting = waiting;
    }

    pub(super) fn send(&mut self, words: &[&str]) -> Result<(), String> {
        let mut bytes = Vec::new();
        push_command(&mut bytes, words);
        self.input.get_mut().send(&bytes).map_err(|error| self.server.lost(&error))
    }

    /// Sends a command, and returns its reply, which may be an error.
    pub(super) fn call(&mut self, words: &[&str]) -> Result<CommandReply, String> {
        self.send(words)?;
        let reply = CommandReply::read(&mut self.input).map_err(|error| self.server.lost(&error))?;
        reply.ok_or_else(|| format!("{} does not speak RESP", self.server.name))
    }

    /// The same on a new connection if this one fails, because a server may close one that has been idle.
    pub(super) fn call_anew(&mut self, words: &[&str]) -> Result<CommandReply, String> {
        self.call(words).or_else(|_| {
            *self = self.server.connect(self.input.get_ref().waiting)?;
            self.call(words)
        })
    }

    /// Sends a command that needs this `right`, and returns the text of its reply.
    pub(super) fn require(&mut self, right: &str, words: &[&str]) -> Result<String, String> {
        match self.call(words)? {
            CommandReply::Error(error) => Err(self.server.refusal(right, &error)),
            reply => Ok(String::from_utf8_lossy(reply.bytes()).into_owned()),
        }
    }

    /// A function that makes the reads of another thread fail.
    pub(super) fn canceller(&self) -> Result<impl FnOnce() + use<>, String> {
        let socket = self.input.get_ref().socket.stream().try_clone().map_err(|it| self.server.lost(&it))?;
        Ok(move || _ = socket.shutdown(Shutdown::Both))
    }
}

impl Wire<'_> {
    pub(super) fn send(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.socket.write_all(bytes).and_then(|()| self.socket.flush())
    }
}

impl Read for Wire<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let since = Instant::now();
        loop {
            match self.socket.read(buffer) {
                Err(error) if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::Interrupted) => {}
                read => return read,
            }
            match self.waiting {
                Waiting::Briefly => return Err(ErrorKind::WouldBlock.into()),
                Waiting::Unless(stop) if stop.is_interrupted() => {
                    return Err(io::Error::other("interrupted"));
                }
                _ if since.elapsed() > SILENCE_MAX => {
                    return Err(io::Error::new(ErrorKind::TimedOut, "it has been silent for a minute"));
                }
                Waiting::Repeating(bytes) => self.send(bytes)?,
                Waiting::Unless(_) | Waiting::Patiently => {}
            }
        }
    }
}
