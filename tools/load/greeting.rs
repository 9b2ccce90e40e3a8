//! Opens connections: connects, sends the greeting with the password if there is one, and then makes the socket
//! non-blocking.
//!
//! Invariant: on a new connection, the greeting was accepted and nothing is left to read. Nothing here is measured.

use std::io::{self, ErrorKind, Read, Write};
use std::sync::Arc;
use std::time::{Duration, Instant};

use annulus_client::open_socket;
use annulus_protocol::message::address::Address;
use rustix::io::Errno;
use thiserror::Error;

use crate::load::connection::Connection;
use crate::load::dialect::{Dialect, Malformed, Outcome};
use crate::load::distribution::Stream;
use crate::load::explain::Follower;
use crate::load::settings::Settings;
use crate::socket::BlockingSocket;
use crate::targets::Target;

/// Timeout of connecting and of the greeting.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// How long to wait for the error message of a server that refuses connections.
const REFUSAL_TIMEOUT: Duration = Duration::from_millis(200);
/// Maximum length of the replies to a greeting.
const REPLY_BYTES_MAX: usize = 64 * 1024;

/// No connection could be opened, because of the server, the network or the password.
#[derive(Debug, Error)]
pub(crate) enum Unwelcome {
    #[error("cannot connect to {target}: {source}{}", advice(source))]
    Unreachable { target: String, source: io::Error },
    #[error("{target} did not answer the greeting within {} s: does it speak this protocol?",
        CONNECT_TIMEOUT.as_secs())]
    Silent { target: String },
    #[error("{target} refused the greeting: {says}{}", password_advice(says))]
    Refused { target: String, says: String },
    #[error("{target}: {source}")]
    Malformed { target: String, source: Malformed },
    #[error("{target} does not serve: {why}")]
    NotServing { target: String, why: String },
    #[error("{0}")]
    NotFound(String),
}

impl Unwelcome {
    /// The name of the server, if one was found.
    pub(crate) fn target(&self) -> Option<&str> {
        match self {
            Self::Unreachable { target, .. }
            | Self::Silent { target }
            | Self::Refused { target, .. }
            | Self::Malformed { target, .. }
            | Self::NotServing { target, .. } => Some(target),
            Self::NotFound(_) => None,
        }
    }
}

/// What to do about an error of the system.
fn advice(error: &io::Error) -> &'static str {
    match error.kind() {
        ErrorKind::ConnectionRefused | ErrorKind::NotFound => "; is a server running there?",
        ErrorKind::AddrNotAvailable => {
            "; this machine may have no port left: open fewer connections, or widen net.ipv4.ip_local_port_range"
        }
        _ if error.raw_os_error() == Some(Errno::MFILE.raw_os_error()) => "; raise the limit with ulimit -n",
        _ => "",
    }
}

/// What to do about an error reply that concerns the password.
pub(crate) fn password_advice(reply: &str) -> &'static str {
    if reply.contains("NOAUTH") || reply.contains("a password is required") {
        "; name the file with the password with --password-file"
    } else if reply.contains("WRONGPASS") {
        "; correct the password in the file of --password-file"
    } else {
        ""
    }
}

/// Connects to the server with the index `target`, which is now `server`, and sends the greeting of `dialect`.
/// With a `follower`, the connection gets a tap.
pub(crate) fn connect<D: Dialect>(
    settings: &Settings,
    target: usize,
    server: &Target,
    mut dialect: D,
    stream: Stream,
    follower: Option<&Arc<Follower>>,
) -> Result<Connection<D>, Unwelcome> {
    let login = settings.login.to(server);
    let name = || server.name.clone();
    let unreachable = |source| Unwelcome::Unreachable { target: name(), source };
    let mut socket =
        BlockingSocket::open(server.address, CONNECT_TIMEOUT, login.tls.as_ref()).map_err(unreachable)?;
    let mut greeting = Vec::new();
    dialect.name_connection(stream.number);
    let expected = dialect.greet(login.password.as_deref(), &mut greeting);
    socket.write_all(&greeting).map_err(unreachable)?;
    let mut received = Vec::new();
    let mut received_bytes = 0;
    for _ in 0..expected {
        let (outcome, taken) = loop {
            match dialect.reply(&received) {
                Ok(Some(reply)) => break (reply.outcome, reply.bytes),
                Ok(None) => more(&mut socket, &mut received).map_err(|error| match error.kind() {
                    ErrorKind::WouldBlock | ErrorKind::TimedOut => Unwelcome::Silent { target: name() },
                    _ => unreachable(error),
                })?,
                Err(source) => return Err(Unwelcome::Malformed { target: name(), source }),
            }
        };
        if outcome == Outcome::Error {
            let says = dialect.describe(&received[..taken]);
            return Err(Unwelcome::Refused { target: name(), says });
        }
        received.drain(..taken);
        received_bytes += taken;
    }
    let tap = follower.map(|follower| follower.tap(&mut socket, greeting.len(), received_bytes));
    let tap = tap.transpose().map_err(unreachable)?;
    let mut connection =
        Connection::new(socket.polled().map_err(unreachable)?, dialect, stream, target, Instant::now());
    connection.tap = tap;
    Ok(connection)
}

/// The error message that a server sends on a new connection, for example because it has too many. Only a client that
/// has sent nothing receives it reliably, because the server closes the socket without reading.
pub(crate) fn refusal(address: Address) -> Option<String> {
    let mut socket = open_socket(address, REFUSAL_TIMEOUT).ok()?;
    socket.set_read_timeout(Some(REFUSAL_TIMEOUT)).ok()?;
    let mut said = [0; 512];
    let count = socket.read(&mut said).ok()?;
    let line = said[..count].split(|&byte| byte == b'\r').next()?;
    line.starts_with(b"-").then(|| String::from_utf8_lossy(line).into_owned())
}

fn more(socket: &mut BlockingSocket, received: &mut Vec<u8>) -> io::Result<()> {
    let mut chunk = [0; 512];
    match socket.read(&mut chunk) {
        Ok(0) => Err(ErrorKind::UnexpectedEof.into()),
        Ok(read) if received.len() + read <= REPLY_BYTES_MAX => {
            received.extend_from_slice(&chunk[..read]);
            Ok(())
        }
        Ok(_) => Err(ErrorKind::InvalidData.into()),
        Err(error) if error.kind() == ErrorKind::Interrupted => Ok(()),
        Err(error) => Err(error),
    }
}
