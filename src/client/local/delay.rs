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
pub struct Delay {
    address: SocketAddr,
    has_ended: Arc<AtomicBool>,
}

impl Delay {
    /// Listens on a free port, and adds `round_trip` to the way from there `to` an address and back.
    ///
    /// # Errors
    /// If the system refuses a port or a thread.
    pub fn start(to: SocketAddr, round_trip: Duration) -> io::Result<Self> {
        let (listener, has_ended) =
            (TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?, Arc::<AtomicBool>::default());
        let delay = Self { address: listener.local_addr()?, has_ended: Arc::clone(&has_ended) };
        spawn(move || {
            for near in listener.incoming().flatten().take_while(|_| !has_ended.load(Ordering::SeqCst)) {
                // A failure closes the connection, and its node tries again.
                let _ = TcpStream::connect(to).and_then(|far| {
                    pass_on(near.try_clone()?, far.try_clone()?, round_trip / 2)?;
                    pass_on(far, near, round_trip / 2)
                });
            }
        })?;
        Ok(delay)
    }

    /// The address to connect to.
    #[must_use]
    pub const fn address(&self) -> SocketAddr {
        self.address
    }
}

impl Drop for Delay {
    fn drop(&mut self) {
        self.has_ended.store(true, Ordering::SeqCst);
        // This wakes the thread that accepts.
        let _ = TcpStream::connect(self.address);
    }
}

fn spawn(run: impl FnOnce() + Send + 'static) -> io::Result<()> {
    thread::Builder::new().name("delay".into()).spawn(run).map(drop)
}

/// Passes on one direction of a connection. One thread reads, so that the other one's sleep holds back no later bytes.
fn pass_on(mut from: TcpStream, mut to: TcpStream, delay: Duration) -> io::Result<()> {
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
            to.write_all(&bytes)
        });
        let _ = to.shutdown(Shutdown::Both);
    })
}
