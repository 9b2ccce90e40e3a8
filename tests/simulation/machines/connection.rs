//! A client's connection to a simulated node, in either protocol.
//!
//! Invariant: a call that fails leaves the outcome of its request unknown, and the connection unusable.

use std::io::{self, ErrorKind, IoSlice};
use std::rc::Rc;
use std::time::Duration;

use annulus::message::{Envelope, Outcome, Request, RequestId};
use annulus::protocol::FrameLimits;
use annulus::protocol::client::{decode_response, encode_request};
use annulus::protocol::frame::{Split, split_frame};
use annulus::protocol::preamble::{MAGIC, PREAMBLE_BYTES, PROTOCOL_VERSION};
use annulus::server::simulated::{Handle, Kernel};
use annulus::types::Level;
use support::harness::{Reply, request};
use support::workload::Wire;

use super::cluster::CLIENT_PORT;
use super::system::{MachineId, System, address_of};

/// How long a client waits for a reply.
const PATIENCE: Duration = Duration::from_secs(5);

/// A connection.
pub(crate) struct Connection {
    system: Rc<System>,
    socket: Handle,
    received: Vec<u8>,
    /// Whether its native requests are durable.
    pub(crate) is_durable: bool,
}

impl Drop for Connection {
    fn drop(&mut self) {
        self.system.close(self.socket);
    }
}

impl Wire for Connection {
    fn send(&mut self, commands: &[Vec<String>]) -> bool {
        self.write(&commands.iter().flat_map(|command| request(command)).collect::<Vec<u8>>()).is_ok()
    }

    fn receive(&mut self) -> Option<Reply> {
        self.reply().ok()
    }

    fn may_refuse(&self) -> bool {
        self.system.state.borrow().machines.iter().any(|machine| machine.disk.has_lacked_space)
    }
}

impl Connection {
    /// Connects for RESP.
    pub(crate) fn resp(system: &Rc<System>, node: MachineId) -> io::Result<Self> {
        let socket = system.connect(address_of(node, CLIENT_PORT));
        system.set_timeout(socket, Duration::from_millis(500));
        let connection = Self { system: Rc::clone(system), socket, received: Vec::new(), is_durable: false };
        system.write(socket, &[])?;
        system.set_timeout(socket, PATIENCE);
        Ok(connection)
    }

    /// Connects for the native protocol.
    pub(crate) fn native(system: &Rc<System>, node: MachineId) -> io::Result<Self> {
        let mut connection = Self::resp(system, node)?;
        connection.write(&[&MAGIC[..], &[PROTOCOL_VERSION, 0, 0, 0]].concat())?;
        let greeting = connection.take(PREAMBLE_BYTES)?;
        if greeting.starts_with(&MAGIC) {
            Ok(connection)
        } else {
            Err(io::Error::other("it does not serve yet"))
        }
    }

    /// Sets how long it waits for a reply.
    pub(crate) fn set_patience_ms(&self, ms: u64) {
        self.system.set_timeout(self.socket, Duration::from_millis(ms));
    }

    /// Sends a native request, and passes its outcome to `read`.
    pub(crate) fn ask<R>(
        &mut self,
        level: Level,
        request: Request<'_>,
        read: impl FnOnce(Outcome<'_>) -> R,
    ) -> io::Result<R> {
        let mut bytes = Vec::new();
        encode_request(
            &Envelope { id: RequestId(1), level: Some(level), durable: self.is_durable, request },
            &mut bytes,
        );
        self.write(&bytes)?;
        loop {
            let split = split_frame(&self.received, &FrameLimits::default());
            if let Split::Frame(frame) = split.expect("a node sends valid frames") {
                let result = read(decode_response(frame).expect("a node sends valid responses").1);
                self.received.clear();
                return Ok(result);
            }
            fill(&self.system, self.socket, &mut self.received)?;
        }
    }

    /// Sends a RESP command, and returns its reply.
    pub(crate) fn call(&mut self, command: &[&str]) -> io::Result<Reply> {
        self.post(&[command])?;
        self.reply()
    }

    /// Sends RESP commands at once, and does not wait for their replies.
    pub(crate) fn post(&self, commands: &[&[&str]]) -> io::Result<()> {
        self.write(&commands.iter().flat_map(|command| request(command)).collect::<Vec<u8>>())
    }

    /// Returns the next reply or published message.
    pub(crate) fn reply(&mut self) -> io::Result<Reply> {
        Reply::take(&mut self.received, &mut |received| fill(&self.system, self.socket, received))
    }

    fn write(&self, mut bytes: &[u8]) -> io::Result<()> {
        while !bytes.is_empty() {
            bytes = &bytes[self.system.write(self.socket, &[IoSlice::new(bytes)])?..];
        }
        Ok(())
    }

    fn take(&mut self, count: usize) -> io::Result<Vec<u8>> {
        while self.received.len() < count {
            fill(&self.system, self.socket, &mut self.received)?;
        }
        Ok(self.received.drain(..count).collect())
    }
}

fn fill(system: &System, socket: Handle, received: &mut Vec<u8>) -> io::Result<()> {
    match system.read(socket, usize::MAX, &mut |bytes| received.extend_from_slice(bytes))? {
        0 => Err(ErrorKind::UnexpectedEof.into()),
        _ => Ok(()),
    }
}
