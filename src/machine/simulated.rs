//! The seam under a node, through which the simulator stands in for the operating system.
//!
//! Invariant: this module exists only with the feature `simulation`. Without it, the node's sockets are those of `mio`,
//! its threads are those of `std`, and [`simulate!`](super::simulate) expands to nothing. With it, a thread that has
//! installed a [`Kernel`] runs whole nodes on simulated time, and every other thread uses the real system.

pub(super) mod sockets;
pub(super) mod threads;

use std::cell::RefCell;
use std::fs::File;
use std::io::{self, IoSlice};
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::{Duration, Instant, SystemTime};

use mio::Token;

pub use sockets::Event;

use annulus_store::lock_free::switching::{set_contention, set_switch};

/// The number by which a kernel knows a thread, a socket or a poll.
pub type Handle = usize;

/// What a node asks of the operating system. A call that waits lets other simulated threads run.
pub trait Kernel {
    /// The monotonic clock of the calling thread's machine.
    fn now(&self) -> Instant;
    /// The wall clock of that machine.
    fn wall(&self) -> SystemTime;

    /// Starts a thread in the caller's process.
    fn spawn(&self, run: Box<dyn FnOnce()>) -> Handle;
    /// Runs `main`, and each of `helpers` on a thread of its own. Returns when all have ended.
    fn beside(&self, helpers: &[&(dyn Fn() + Sync)], main: &mut dyn FnMut());
    /// The calling thread.
    fn current(&self) -> Handle;
    /// Whether a thread has ended.
    fn is_finished(&self, thread: Handle) -> bool;
    /// Waits until a thread has ended.
    fn join(&self, thread: Handle);
    /// Waits for `duration`.
    fn sleep(&self, duration: Duration);
    /// Waits for `duration`, or until the calling thread is unparked.
    fn park(&self, duration: Duration);
    /// Ends the present or the next [`park`](Self::park) of a thread.
    fn unpark(&self, thread: Handle);
    /// May take the core from the calling thread for a while. That thread holds no lock.
    fn preempt(&self);
    /// Whether the calling thread finds the shard taken that it tries to lock.
    fn is_shard_locked(&self) -> bool;
    /// A random number, if the calling worker is to pass a connection to another one.
    fn draw_move(&self) -> Option<usize>;

    /// Makes a queue of events.
    fn new_poll(&self) -> Handle;
    /// Sends the events of a socket to a poll, with this token, or with `None` to no poll any more.
    fn register(&self, socket: Handle, poll: Option<(Handle, Token)>);
    /// Chooses whether that poll learns of arriving bytes.
    fn set_reads(&self, socket: Handle, reads: bool);
    /// Adds a further poll that learns of them, or with `None` removes it. Only the first of these that waits is woken.
    fn set_reader(&self, socket: Handle, poll: Handle, token: Option<Token>);
    /// Adds an event with this token to a poll.
    fn wake(&self, poll: Handle, token: Token);
    /// Waits for events for at most `timeout`, and appends them to `events`.
    fn poll(&self, poll: Handle, timeout: Duration, events: &mut Vec<Event>);

    /// Makes a socket that listens on `address`, beside any that do so already.
    fn listen(&self, address: SocketAddr) -> Handle;
    /// Takes a connection from a listening socket, or fails with `WouldBlock`.
    fn accept(&self, listener: Handle) -> io::Result<Handle>;
    /// Begins to connect.
    fn connect(&self, address: SocketAddr) -> Handle;
    /// The address of the other end, or an error if the connection is not established.
    fn peer_address(&self, socket: Handle) -> io::Result<SocketAddr>;
    /// Whether the end of the other side's bytes has arrived, or the socket has failed.
    fn has_hung_up(&self, socket: Handle) -> bool;
    /// Lets calls on a socket wait for at most `timeout`. Those on a new socket do not wait.
    fn set_timeout(&self, socket: Handle, timeout: Duration);
    /// Reads at most `room` bytes from a socket, passes them to `take` in one piece, and returns their number.
    fn read(&self, socket: Handle, room: usize, take: &mut dyn FnMut(&[u8])) -> io::Result<usize>;
    /// Writes to a socket.
    fn write(&self, socket: Handle, parts: &[IoSlice<'_>]) -> io::Result<usize>;
    /// Ends the sending direction of a socket.
    fn shut_down(&self, socket: Handle);
    /// Closes a socket.
    fn close(&self, socket: Handle);

    /// Is told of a write before the real file gets it, and may refuse it.
    fn before_write(&self, file: &File, offset: u64, length: usize) -> io::Result<()>;
    /// Waits until the writes to a file survive a loss of power.
    fn sync(&self, file: &File) -> io::Result<()>;
    /// The free space on the machine's disk, in bytes.
    fn free_bytes(&self) -> u64;
    /// A text that changes whenever the machine starts.
    fn boot_id(&self) -> String;
}

thread_local! {
    static KERNEL: RefCell<Option<Rc<dyn Kernel>>> = const { RefCell::new(None) };
}

/// Makes `kernel` the system of the calling thread, or with `None` the real one again.
pub fn install(kernel: Option<Rc<dyn Kernel>>) {
    set_switch(kernel.is_some().then_some(preempt));
    set_contention(kernel.is_some().then_some(|| issuer().is_shard_locked()));
    KERNEL.set(kernel);
}

fn preempt() {
    issuer().preempt();
}

/// The kernel of the calling thread, if it has one.
pub fn kernel() -> Option<Rc<dyn Kernel>> {
    KERNEL.try_with(|kernel| kernel.borrow().clone()).ok().flatten()
}

/// The kernel that has issued a handle.
fn issuer() -> Rc<dyn Kernel> {
    kernel().expect("a handle stays on the thread of its kernel")
}
