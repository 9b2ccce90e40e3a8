//! A blocking connection that sends the commands of a recording, and keeps every byte of their replies.
//!
//! Invariant: it has the login and the consistency level of the load, and speaks RESP2. Each error names its server.

use std::io::{self, BufReader, ErrorKind, Write};

use annulus_client::CommandReply;

use crate::load::dialect::push_command;
use crate::load::greeting::password_advice;
use crate::load::safety::PATIENCE_MIN;
use crate::load::settings::Settings;
use crate::resp::Connection;
use crate::socket::BlockingSocket;
use crate::targets::Target;

/// A connection to one server.
pub(crate) struct Session {
    name: String,
    socket: BufReader<BlockingSocket>,
    output: Vec<u8>,
}

impl Session {
    pub(crate) fn open(settings: &Settings, target: &Target) -> Result<Self, String> {
        let patience = settings.reply_timeout.max(PATIENCE_MIN);
        let opened = Connection::with_patience(target.address, &settings.login.to(target), patience);
        let socket = opened.map_err(|error| format!("{}: {error}", target.name))?.into_socket();
        let mut session =
            Self { name: target.name.clone(), socket: BufReader::new(socket), output: Vec::new() };
        if let Some(level) = settings.level {
            session.add(&["CONSISTENCY", level.name()]);
            session.accepted("CONSISTENCY")?;
        }
        Ok(session)
    }

    /// Adds a command to those that are sent before the next reply is read.
    pub(crate) fn add(&mut self, words: &[impl AsRef<[u8]>]) {
        push_command(&mut self.output, words);
    }

    pub(crate) const fn unsent_bytes(&self) -> usize {
        self.output.len()
    }

    pub(crate) fn send(&mut self) -> Result<(), String> {
        let socket = self.socket.get_mut();
        let sent = socket.write_all(&self.output).and_then(|()| socket.flush());
        self.output.clear();
        sent.map_err(|error| self.broken(&error))
    }

    /// The next reply, which may be an error.
    pub(crate) fn receive(&mut self) -> Result<CommandReply, String> {
        self.send()?;
        match CommandReply::read(&mut self.socket) {
            Ok(Some(CommandReply::Error(error))) if error.starts_with("NOAUTH") => {
                Err(format!("{}: {error}{}", self.name, password_advice(&error)))
            }
            Ok(Some(reply)) => Ok(reply),
            Ok(None) => Err(format!("{}: a reply is not RESP2, or is nested too deeply", self.name)),
            Err(error) => Err(self.broken(&error)),
        }
    }

    /// The next reply, which is that to `command` and must be no error.
    pub(crate) fn accepted(&mut self, command: &str) -> Result<CommandReply, String> {
        match self.receive()? {
            CommandReply::Error(error) => {
                Err(format!("{} refused {command}: {}", self.name, error.escape_debug()))
            }
            reply => Ok(reply),
        }
    }

    pub(crate) fn call(&mut self, words: &[impl AsRef<[u8]>]) -> Result<CommandReply, String> {
        self.add(words);
        self.receive()
    }

    fn broken(&self, error: &io::Error) -> String {
        match error.kind() {
            ErrorKind::WouldBlock | ErrorKind::TimedOut => {
                format!("{}: no reply within --reply-timeout", self.name)
            }
            ErrorKind::UnexpectedEof => format!("{}: the target closed a connection", self.name),
            _ => format!("{}: a connection failed: {error}", self.name),
        }
    }
}
