//! Stands before a port on this machine, and passes bytes on late, as a network does.
//!
//! Invariant: bytes keep their order, and each waits for the same time however many are under way. A connection ends
//! on one side when it has ended on the other.

use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, mpsc};
use std::thread;
use std::time::{Duration, Instant};

/// The length of a read, and the number of reads that may be under way in one direction.
const READ_BYTES: usize = 64 << 10;
const READS_MAX: usize = 1024;

/// A port that leads to another one. It takes no further connections when it is dropped.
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
        Self::start(listener, move |_, near| relay(near, to, round_trip, |_| {}))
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

fn spawn(run: impl FnOnce() + Send + 'static) -> io::Result<()> {
    thread::Builder::new().name("proxy".into()).spawn(run).map(drop)
}

/// Proxies a connection `to` an address, and adds `round_trip` to the way there and back. `count` gets the length of
/// each read in either direction.
///
/// # Errors
/// If the address cannot be reached, or the system refuses a thread.
pub fn relay(
    near: TcpStream,
    to: SocketAddr,
    round_trip: Duration,
    count: impl Fn(usize) + Clone + Send + 'static,
) -> io::Result<()> {
    let far = TcpStream::connect(to)?;
    pass_on(near.try_clone()?, far.try_clone()?, round_trip / 2, count.clone())?;
    pass_on(far, near, round_trip / 2, count)
}

/// Passes on one direction of a connection. One thread reads, so that the other one's sleep holds back no later bytes.
fn pass_on(
    mut from: TcpStream,
    mut to: TcpStream,
    delay: Duration,
    count: impl Fn(usize) + Send + 'static,
) -> io::Result<()> {
    to.set_nodelay(true)?;
    let (give, read) = mpsc::sync_channel::<(Instant, Vec<u8>)>(READS_MAX);
    spawn(move || {
        let mut bytes = vec![0; READ_BYTES];
        while let Ok(count @ 1..) = from.read(&mut bytes)
            && give.send((Instant::now() + delay, bytes[..count].to_vec())).is_ok()
        {}
    })?;
    spawn(move || {
        let _ = read.iter().try_for_each(|(due, bytes)| {
            thread::sleep(due.saturating_duration_since(Instant::now())); // This is the delay.
            count(bytes.len());
            to.write_all(&bytes)
        });
        let _ = to.shutdown(Shutdown::Both);
    })
}
