//! What a process answers and logs while it waits to join its cluster, or loads its values.
//!
//! Invariant: the node is not running yet, so answering blocks, for a bounded time each. Clients are told the reason
//! for waiting.

use std::io::{self, Read, Write};
use std::net::TcpStream;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use mio::net::TcpListener;

use crate::config::control::{PROBE_TIMEOUT, PROBES_AT_ONCE, WAITING_LOG_INTERVAL};
use crate::config::durability::LOADING_ANSWER_INTERVAL;
use crate::protocol::handshake::{
    HANDSHAKE_BYTES, Handshake, Purpose, decode_handshake, encode_handshake, extension_bytes,
};
use crate::server::net::stream::{Blocking, accept_blocking};
use crate::tls::Identity;
use crate::types::{NodeNumber, ProcessId, Timestamp};

/// The ports of a waiting process.
pub(crate) struct Ports<'l> {
    /// Listeners for other nodes.
    pub(crate) peers: &'l [TcpListener],
    pub(crate) clients: &'l [TcpListener],
}

impl Ports<'_> {
    /// Answers the leader, which checks whether this process is reachable, other joining processes, and clients.
    pub(super) fn answer(
        &self,
        process_id: ProcessId,
        identity: Option<&Identity>,
        waits_for: &Mutex<String>,
    ) {
        // Failures do not matter: the leader tries again.
        for stream in self.peers.iter().flat_map(callers) {
            let _ = introduce(stream, process_id, identity);
        }
        self.answer_clients(waits_for);
    }

    /// Tells clients what the process waits for.
    pub(super) fn answer_clients(&self, waits_for: &Mutex<String>) {
        for stream in self.clients.iter().flat_map(callers) {
            let reason = waits_for.lock().unwrap_or_else(PoisonError::into_inner).clone();
            let _ = put_off(stream, &format!("waiting to join its cluster: {reason}"));
        }
    }
}

/// Runs `load`, which notes its progress in percent. If that takes long, clients are told so.
pub(crate) fn while_loading<R>(clients: &[TcpListener], percent: &AtomicU64, load: impl FnOnce() -> R) -> R {
    std::thread::scope(|scope| {
        let (_loads, ended) = mpsc::channel::<()>();
        scope.spawn(move || {
            while ended.recv_timeout(LOADING_ANSWER_INTERVAL) == Err(RecvTimeoutError::Timeout) {
                let reason = format!("loading its values: {}%", percent.load(Ordering::Relaxed));
                clients.iter().flat_map(callers).for_each(|stream| _ = put_off(stream, &reason));
            }
        });
        load()
    })
}

/// Accepts some connections.
pub(super) fn callers(listener: &TcpListener) -> impl Iterator<Item = TcpStream> {
    std::iter::from_fn(|| listener.accept().ok()).take(PROBES_AT_ONCE).map(|(stream, _)| stream.into())
}

pub(super) fn begin(stream: &TcpStream) -> io::Result<()> {
    stream.set_nonblocking(false)?;
    stream.set_read_timeout(Some(PROBE_TIMEOUT))?;
    stream.set_write_timeout(Some(PROBE_TIMEOUT))
}

fn introduce(socket: TcpStream, process_id: ProcessId, identity: Option<&Identity>) -> io::Result<()> {
    begin(&socket)?;
    let stream = &mut *accept_blocking(socket, identity)?;
    let theirs = read_handshake(stream)?;
    let own = Handshake { purpose: Purpose::Welcome, node: NodeNumber(0), process_id, ..theirs };
    stream.write_all(&encode_handshake(&own))
}

/// Tells a client why it is not served.
fn put_off(mut stream: TcpStream, reason: &str) -> io::Result<()> {
    begin(&stream)?;
    // If the connection were closed before its request is read, it would be reset and the reply lost.
    let _ = stream.read(&mut [0; 4096])?;
    write!(stream, "-LOADING this node is {reason}\r\n")
}

/// Reads a handshake, and skips its extension.
pub(super) fn read_handshake(stream: &mut dyn Blocking) -> io::Result<Handshake> {
    let mut bytes = [0; HANDSHAKE_BYTES];
    stream.read_exact(&mut bytes)?;
    io::copy(&mut stream.take(extension_bytes(&bytes) as u64), &mut io::sink())?;
    decode_handshake(&bytes).map_err(io::Error::other)
}

/// Logs the reason for waiting when it changes, and each minute.
pub(super) struct WaitLog {
    logged: String,
    /// When the same reason is logged again.
    again_at: Timestamp,
    /// A short wait is not logged.
    quiet_until: Timestamp,
}

impl WaitLog {
    pub(super) fn new(now: Timestamp, quiet_for: Duration) -> Self {
        Self { logged: String::new(), again_at: now, quiet_until: now.after(quiet_for) }
    }

    pub(super) fn note(&mut self, now: Timestamp, waits_for: &str) {
        if now < self.quiet_until || self.logged == waits_for && now < self.again_at {
            return;
        }
        waits_for.clone_into(&mut self.logged);
        self.again_at = now.after(WAITING_LOG_INTERVAL);
        tracing::warn!("waiting to join the cluster, retrying: {waits_for}");
    }
}

#[test]
fn clients_are_told_how_much_is_loaded() {
    let listener = TcpListener::bind(([127, 0, 0, 1], 0).into()).expect("a port is free");
    let mut client = TcpStream::connect(listener.local_addr().expect("it is bound")).expect("it listens");
    client.write_all(b"PING\r\n").expect("it is connected");
    let reply = while_loading(&[listener], &AtomicU64::new(42), || {
        io::read_to_string(client).expect("it is answered")
    });
    assert_eq!(reply, "-LOADING this node is loading its values: 42%\r\n");
}
