//! The connection on which a node's trace is read. It speaks RESP, whatever the protocol of the load.
//!
//! Invariant: the node traces as long as this connection is open. An error says why there is no trace, and what to do.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::SocketAddr;
use std::ops::Range;
use std::time::{Duration, Instant};

use super::nanos;
use crate::load::dialect::{Dialect, Resp};
use crate::load::settings::Settings;
use crate::socket::BlockingSocket;
use crate::targets::{Login, Target};
use crate::tls::Tls;
use annulus_protocol::message::address::Address;
use annulus_protocol::message::trace::{self, Head, TraceRecord, Unreadable};
use thiserror::Error;

/// Maximum length of a line and of a trace; a node keeps half as much for a reader.
const LINE_BYTES_MAX: u64 = 1024;
const TRACE_BYTES_MAX: usize = 32 << 20;
/// Timeout of connecting and of the first reply.
const OPEN_TIMEOUT: Duration = Duration::from_secs(3);

/// Why a server gives no trace.
#[derive(Debug, Error)]
pub(super) enum NoTrace {
    #[error("only Annulus has a trace, and it does not speak the protocol of memcached")]
    Memcached,
    #[error(
        "the user may not read the trace; allow that with ACL SETUSER name +latency|trace (it said: {0})"
    )]
    Forbidden(String),
    #[error("it has no LATENCY TRACE, so it is not Annulus (it said: {0})")]
    Unknown(String),
    #[error("it refused to trace: {0}")]
    Refused(String),
    #[error("{0}; use annulus-load of the node's release")]
    Unreadable(#[from] Unreadable),
    #[error("the connection for its trace failed: {0}")]
    Socket(#[from] io::Error),
}

/// What is needed to connect.
pub(super) struct Source {
    address: Address,
    tls: Option<Tls>,
    /// The login, and the number of replies to it.
    greeting: (Vec<u8>, usize),
    request: &'static [u8],
    reply_timeout: Duration,
}

/// A part of a trace.
pub(super) struct Fetched {
    /// From the request to the reply, by the generator's clock.
    pub(super) time: Range<i64>,
    pub(super) head: Head,
    pub(super) records: Vec<TraceRecord>,
}

pub(super) struct Reader(BufReader<BlockingSocket>, &'static [u8]);

impl Source {
    pub(super) fn of(settings: &Settings, target: usize, of_primary: bool) -> Self {
        let mut login = Vec::new();
        let mut dialect = Resp::default().of_user(settings.login.user.as_deref());
        let replies = dialect.greet(settings.login.password.as_deref(), &mut login);
        let address = settings.targets[target].address;
        let tls = settings.login.to(&settings.targets[target]).tls;
        let request: &[u8] =
            if of_primary { b"LATENCY TRACE PRIMARY\r\n" } else { b"*2\r\n$7\r\nLATENCY\r\n$5\r\nTRACE\r\n" };
        Self { address, tls, greeting: (login, replies), request, reply_timeout: settings.reply_timeout }
    }

    /// Connects to another server from now on.
    pub(super) fn move_to(&mut self, server: &Target) {
        self.address = server.address;
        self.tls = Login { tls: self.tls.take(), ..Login::default() }.to(server).tls;
    }

    /// Begins a trace, and returns its first part.
    pub(super) fn open(&self) -> Result<(Reader, Fetched), NoTrace> {
        let mut reader = Reader(
            BufReader::new(BlockingSocket::open(self.address, OPEN_TIMEOUT, self.tls.as_ref())?),
            self.request,
        );
        let (login, replies) = &self.greeting;
        reader.0.get_mut().write_all(login)?;
        for _ in 0..*replies {
            if let Some(error) = line(&mut reader.0)?.strip_prefix('-') {
                return Err(NoTrace::Refused(error.to_owned()));
            }
        }
        let first = reader.fetch()?;
        // The trace must outlast any stall that the load does.
        reader.0.get_ref().stream().set_read_timeout(Some(self.reply_timeout + OPEN_TIMEOUT))?;
        Ok((reader, first))
    }
}

impl Reader {
    pub(super) fn address(&self) -> io::Result<SocketAddr> {
        self.0.get_ref().stream().local_addr()
    }

    /// Takes the records since the last call.
    pub(super) fn fetch(&mut self) -> Result<Fetched, NoTrace> {
        let asked = nanos(Instant::now());
        self.0.get_mut().write_all(self.1)?;
        let first = line(&mut self.0)?;
        let time = asked..nanos(Instant::now());
        let bytes = first.strip_prefix('$').and_then(|digits| digits.parse().ok());
        let Some(bytes) = bytes.filter(|bytes| *bytes <= TRACE_BYTES_MAX) else {
            return Err(refusal(&first));
        };
        let mut reply = vec![0; bytes + 2];
        self.0.read_exact(&mut reply)?;
        match trace::decode(&reply[..bytes]) {
            Ok((head, records)) => Ok(Fetched { time, head, records }),
            // A mock answers every command with a value.
            Err(Unreadable::Format(first)) if first.is_ascii_graphic() => {
                Err(NoTrace::Unknown("a text".into()))
            }
            Err(unreadable) => Err(unreadable.into()),
        }
    }
}

fn refusal(line: &str) -> NoTrace {
    let said = line.trim_start_matches('-').to_owned();
    match line.split(' ').next() {
        Some("-NOPERM") => NoTrace::Forbidden(said),
        Some(code) if code.starts_with('-') && !line.to_lowercase().contains("unknown") => {
            NoTrace::Refused(said)
        }
        _ => NoTrace::Unknown(said),
    }
}

/// The next line without its end, or the beginning of a long one.
pub(super) fn line(socket: &mut impl BufRead) -> io::Result<String> {
    let mut line = Vec::new();
    if socket.take(LINE_BYTES_MAX).read_until(b'\n', &mut line)? == 0 {
        return Err(io::ErrorKind::UnexpectedEof.into());
    }
    Ok(String::from_utf8_lossy(line.trim_ascii_end()).into_owned())
}
