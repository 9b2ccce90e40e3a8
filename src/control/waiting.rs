//! What a process answers and logs while it waits to join its cluster, or loads its values.
//!
//! Invariant: the node is not running yet, so answering blocks, for a bounded time each. Clients are told the reason
//! for waiting, with or without TLS, on a bounded number of threads, so that a silent one keeps no other waiting.

use std::io::{self, Read, Write};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;

use parking_lot::Mutex;
use rustls::StreamOwned;

use crate::config::PROBES_AT_ONCE;
use annulus_cluster::config::WAITING_WARNED_MIN;
use annulus_core::types::Timestamp;
use annulus_machine::sockets::{BlockingStream, TcpListener, TcpStream, block_for};
use annulus_machine::threads;
use annulus_protocol::codec::resp::request::{Arguments, parse};
use annulus_protocol::tls::Identity;
use annulus_reactor::net::unix::UnixListener;

/// Interval of log lines while a node waits to join.
const WAITING_LOG_INTERVAL: Duration = Duration::from_secs(60);

/// Maximum number of clients that a node answers at a time while it waits to join or loads its values.
const EARLY_CLIENTS_MAX: usize = 32;

/// How long such a client may be silent.
const EARLY_CLIENT_TIMEOUT: Duration = Duration::from_secs(2);

/// How often a node that loads its values answers the clients that have connected meanwhile.
const LOADING_ANSWER_INTERVAL: Duration = Duration::from_millis(500);

/// The ports of a waiting process.
pub struct Ports<'l> {
    /// Listeners for other nodes.
    pub peers: &'l [TcpListener],
    pub clients: &'l ClientPorts,
}

/// The listeners for clients, until the workers take them.
#[derive(Default)]
pub struct ClientPorts {
    pub plain: Vec<TcpListener>,
    pub tls: Vec<TcpListener>,
    pub unix: Option<UnixListener>,
    /// The identity for clients with TLS.
    pub identity: Option<Identity>,
    /// What the process waits for, which the HTTP endpoint tells too.
    pub status: Arc<Mutex<String>>,
    /// Each thread that answers a client holds a clone.
    pub answering: Arc<()>,
}

impl Ports<'_> {
    /// Tells clients what the process waits for.
    pub(super) fn answer_clients(&self, waits_for: &Mutex<String>) {
        let reason = waits_for.lock().clone();
        self.clients.put_off(&format!("waiting to join its cluster: {reason}"));
    }
}

impl ClientPorts {
    /// Tells the clients that have connected why they are not served.
    fn put_off(&self, status: &str) {
        status.clone_into(&mut self.status.lock());
        for (listeners, identity) in [(&self.plain, None), (&self.tls, self.identity.as_ref())] {
            for listener in listeners {
                self.put_off_at(|| listener.accept().map(|(socket, _)| socket), identity, status);
            }
        }
        if let Some(listener) = &self.unix {
            self.put_off_at(|| listener.accept(), None, status);
        }
    }

    /// The same for the clients of one listener.
    fn put_off_at(
        &self,
        accept: impl Fn() -> io::Result<TcpStream>,
        identity: Option<&Identity>,
        status: &str,
    ) {
        while Arc::strong_count(&self.answering) <= EARLY_CLIENTS_MAX
            && let Ok(socket) = accept()
        {
            let counted = Arc::clone(&self.answering);
            let identity = identity.cloned();
            let status = status.replace(['\r', '\n'], " ");
            // A client whose answer fails, or gets no thread, sees its connection closed.
            let _ = threads::spawn("early client", move || {
                let _counted = counted;
                answer(socket.into(), identity.as_ref(), &status)
            });
        }
    }
}

/// Runs `load`, which notes its progress in percent. If that takes long, clients are told so.
pub fn while_loading<R>(clients: &ClientPorts, percent: &AtomicU64, load: impl FnOnce() -> R) -> R {
    annulus_machine::simulate!(_ => load());
    std::thread::scope(|scope| {
        let (_loads, ended) = mpsc::channel::<()>();
        scope.spawn(move || {
            while ended.recv_timeout(LOADING_ANSWER_INTERVAL) == Err(RecvTimeoutError::Timeout) {
                clients.put_off(&format!("loading its values: {}%", percent.load(Ordering::Relaxed)));
            }
        });
        load()
    })
}

/// Accepts some connections.
pub(super) fn callers(listener: &TcpListener) -> impl Iterator<Item = BlockingStream> {
    std::iter::from_fn(|| listener.accept().ok()).take(PROBES_AT_ONCE).map(|(stream, _)| stream.into())
}

/// Answers the first request of a client.
fn answer(mut socket: BlockingStream, identity: Option<&Identity>, status: &str) -> io::Result<()> {
    block_for(&socket, EARLY_CLIENT_TIMEOUT)?;
    let Some(identity) = identity else { return reply(&mut socket, status) };
    let mut stream = StreamOwned::new(identity.serve_blocking().map_err(io::Error::other)?, socket);
    reply(&mut stream, status)?;
    stream.conn.send_close_notify();
    stream.flush()
}

fn reply(stream: &mut (impl Read + Write), status: &str) -> io::Result<()> {
    // If the connection were closed before its request is read, it would be reset and the reply lost.
    let mut input = [0; 4096];
    let bytes = stream.read(&mut input)?;
    let text = if is_info(&input[..bytes]) {
        let section = format!("# Persistence\r\nloading:1\r\nloading_status:{status}\r\n");
        format!("${}\r\n{section}\r\n", section.len())
    } else {
        format!("-LOADING this node is {status}\r\n")
    };
    stream.write_all(text.as_bytes())
}

/// Whether the input begins with an INFO command.
fn is_info(input: &[u8]) -> bool {
    let mut list = Vec::new();
    let mut scratch = Vec::new();
    parse(input, input.len(), &mut list, &mut scratch).is_ok()
        && Arguments::new(input, &scratch, &list)
            .get(0)
            .is_some_and(|name| name.eq_ignore_ascii_case(b"info"))
}

/// Logs the reason for waiting when it changes, and each minute.
pub(super) struct WaitLog {
    logged: String,
    /// When the same reason is logged again.
    again_at: Timestamp,
    /// Every start has a short wait, so the lines before this time are no warnings.
    warns_from: Timestamp,
}

impl WaitLog {
    pub(super) fn new(now: Timestamp) -> Self {
        Self { logged: String::new(), again_at: now, warns_from: now.after(WAITING_WARNED_MIN) }
    }

    pub(super) fn record(&mut self, now: Timestamp, waits_for: &str) {
        if self.logged == waits_for && now < self.again_at {
            return;
        }
        waits_for.clone_into(&mut self.logged);
        if now < self.warns_from {
            self.again_at = self.warns_from;
            tracing::info!("waiting to join the cluster, retrying: {waits_for}");
        } else {
            self.again_at = now.after(WAITING_LOG_INTERVAL);
            tracing::warn!("waiting to join the cluster, retrying: {waits_for}");
        }
    }
}

#[test]
fn clients_are_told_how_much_is_loaded() {
    let listener = std::net::TcpListener::bind("127.0.0.1:0").expect("a port is free");
    let mut client =
        std::net::TcpStream::connect(listener.local_addr().expect("it is bound")).expect("it listens");
    client.write_all(b"PING\r\n").expect("it is connected");
    listener.set_nonblocking(true).expect("it is open");
    let ports = ClientPorts { plain: vec![TcpListener::from_std(listener)], ..ClientPorts::default() };
    let reply =
        while_loading(&ports, &AtomicU64::new(42), || io::read_to_string(client).expect("it is answered"));
    assert_eq!(reply, "-LOADING this node is loading its values: 42%\r\n");
}
