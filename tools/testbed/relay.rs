//! Passes the bytes of a connection on, as a network does: at once, late, or not at all.
//!
//! Invariant: bytes keep their order, and a delay is the same however many are under way. After some were swallowed,
//! nothing more is passed on. A receiver that does not read holds up its sender. A connection ends on one side when it
//! has ended on the other.

use std::collections::VecDeque;
use std::io::{self, ErrorKind, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpStream};
use std::thread;
use std::time::{Duration, Instant};

use rustix::event::{PollFd, PollFlags, Timespec, poll};

/// The length of a read, and the number of reads that may be under way in one direction.
const READ_BYTES: usize = 64 << 10;
const READS_MAX: usize = 1024;

/// How soon a change of a passage is noticed.
pub(crate) const LOOK_PAUSE: Duration = Duration::from_millis(10);

/// What becomes of the bytes in one direction of a connection.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Passage {
    /// The bytes are passed on.
    Open,
    /// The bytes are passed on so much later.
    Late(Duration),
    /// The bytes wait.
    Stalled,
    /// The bytes are lost, and the connection is closed when the passage changes.
    Swallowed,
    /// The connection is closed.
    Closed,
}

/// A direction of a connection.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Direction {
    /// From the side that has connected.
    There,
    /// To the side that has connected.
    Back,
}

/// Proxies a connection `to` an address, and adds `round_trip` to the way there and back. `count` gets the direction
/// and the length of each read.
///
/// # Errors
/// If the address cannot be reached, or the system refuses a thread.
pub fn relay(
    near: TcpStream,
    to: SocketAddr,
    round_trip: Duration,
    count: impl Fn(Direction, usize) + Clone + Send + 'static,
) -> io::Result<()> {
    join(near, TcpStream::connect(to)?, move |_| Passage::Late(round_trip / 2), count)
}

/// Passes on both directions between two sockets, each on a thread of its own. The `passage` of a direction is asked
/// around each read, so the sockets need a timeout if it changes.
pub(crate) fn join(
    near: TcpStream,
    far: TcpStream,
    passage: impl Fn(Direction) -> Passage + Clone + Send + 'static,
    count: impl Fn(Direction, usize) + Clone + Send + 'static,
) -> io::Result<()> {
    for (direction, from, to) in
        [(Direction::There, near.try_clone()?, far.try_clone()?), (Direction::Back, far, near)]
    {
        to.set_nodelay(true)?;
        let passage = passage.clone();
        let count = count.clone();
        spawn(move || {
            // Whatever ends the connection, the receiver learns of it by the shutdown.
            let _ = pass_on(&from, &to, &|| passage(direction), &|length| count(direction, length));
            let _ = to.shutdown(Shutdown::Both);
        })?;
    }
    Ok(())
}

pub(crate) fn spawn(run: impl FnOnce() + Send + 'static) -> io::Result<()> {
    thread::Builder::new().name("proxy".into()).spawn(run).map(drop)
}

/// Passes on one direction of a connection until it ends.
fn pass_on(
    mut from: &TcpStream,
    mut to: &TcpStream,
    passage: &dyn Fn() -> Passage,
    count: &dyn Fn(usize),
) -> io::Result<()> {
    let mut buffer = vec![0; READ_BYTES];
    let mut under_way = VecDeque::<(Instant, Vec<u8>)>::new();
    let mut has_swallowed = false;
    let mut has_ended = false;
    while !has_ended || !under_way.is_empty() {
        match passage() {
            Passage::Closed => break,
            Passage::Swallowed => {}
            _ if has_swallowed => break,
            Passage::Stalled => {
                thread::sleep(LOOK_PAUSE); // This is the stall.
                continue;
            }
            Passage::Open | Passage::Late(_) => {}
        }
        if let Some((due, bytes)) = under_way.front() {
            let may_read = !has_ended && under_way.len() < READS_MAX;
            if !may_read || !is_readable_before(from, *due) {
                thread::sleep(due.saturating_duration_since(Instant::now())); // This is the delay.
                to.write_all(bytes)?;
                under_way.pop_front();
                continue;
            }
        }
        match from.read(&mut buffer) {
            Ok(length @ 1..) => {
                count(length);
                let bytes = buffer[..length].to_vec();
                match passage() {
                    Passage::Swallowed | Passage::Closed => has_swallowed = true,
                    Passage::Late(delay) => under_way.push_back((Instant::now() + delay, bytes)),
                    Passage::Open | Passage::Stalled => under_way.push_back((Instant::now(), bytes)),
                }
            }
            Err(error) if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::Interrupted) => {}
            Ok(0) | Err(_) => has_ended = true,
        }
    }
    Ok(())
}

/// Waits until a socket can be read, and returns whether that is before `due`.
fn is_readable_before(socket: &TcpStream, due: Instant) -> bool {
    let Some(left) = due.checked_duration_since(Instant::now()) else { return false };
    let timeout = Timespec::try_from(left).expect("a delay is short");
    poll(&mut [PollFd::new(socket, PollFlags::IN)], Some(&timeout)).is_ok_and(|ready| ready > 0)
}
