//! A port on this machine that stands before another one.
//!
//! Invariant: each connection has a thread of its own. What happens to its bytes is left to `relay`.

use std::io;
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use crate::passages::{Passages, relay_link};
use crate::relay::{relay, spawn};

/// A port that leads to another one, and takes no further connections when it is dropped.
#[derive(Debug)]
pub struct Proxy {
    address: SocketAddr,
    has_ended: Arc<AtomicBool>,
}

impl Proxy {
    /// Listens on a free port, and adds `round_trip` to the way from there `to` an address and back.
    ///
    /// # Errors
    /// If the system refuses a port or a thread.
    pub fn delaying(to: SocketAddr, round_trip: Duration) -> io::Result<Self> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
        Self::start(listener, move |_, near| relay(near, to, round_trip, |_, _| {}))
    }

    /// Listens on a free port for the links to `node`, whose address is `to`, and treats them as the passages say.
    pub(crate) fn with_faults(to: SocketAddr, node: usize, passages: &Arc<Passages>) -> io::Result<Self> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
        let passages = Arc::downgrade(passages);
        Self::start(listener, move |_, near| relay_link(near, to, node, &passages))
    }

    /// Gives each connection, with its number from 0 on, to `serve` on a thread of its own.
    ///
    /// # Errors
    /// If the system refuses a thread.
    pub fn start(
        listener: TcpListener,
        serve: impl FnOnce(usize, TcpStream) -> io::Result<()> + Clone + Send + 'static,
    ) -> io::Result<Self> {
        let proxy = Self { address: listener.local_addr()?, has_ended: Arc::default() };
        let has_ended = Arc::clone(&proxy.has_ended);
        spawn(move || {
            let accepted = listener.incoming().flatten().take_while(|_| !has_ended.load(Ordering::SeqCst));
            for (number, near) in accepted.enumerate() {
                let serve = serve.clone();
                // A failure closes the connection, and its node tries again.
                let _ = spawn(move || _ = near.set_nodelay(true).and_then(|()| serve(number, near)));
            }
        })?;
        Ok(proxy)
    }

    /// The address to connect to.
    #[must_use]
    pub const fn address(&self) -> SocketAddr {
        self.address
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        self.has_ended.store(true, Ordering::SeqCst);
        // This wakes the thread that accepts.
        let _ = TcpStream::connect(self.address);
    }
}
