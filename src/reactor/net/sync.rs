//! The parts of a mailbox: a queue, a flag and a waker.
//!
//! Invariant: each method is safe to call from several threads. `tests/mailbox` replaces the parts by those of a
//! model checker, which runs the mailbox through every interleaving of threads.

use std::io;
use std::sync::atomic::{AtomicBool, Ordering};

use crossbeam::queue::ArrayQueue;

use annulus_machine::sockets::Waker;

/// The types of the parts.
pub trait Parts {
    /// Where messages wait.
    type Queue<M>: Queue<M>;
    /// Whether a wake-up is pending.
    type Flag: Flag;
    /// Wakes the owner.
    type Waker: Wake;
}

/// A bounded queue.
pub trait Queue<M> {
    /// Returns a queue for `capacity` messages.
    fn with_capacity(capacity: usize) -> Self;

    /// Appends a message.
    ///
    /// # Errors
    /// The message, if the queue is full.
    fn push(&self, message: M) -> Result<(), M>;

    /// Removes the first message.
    fn pop(&self) -> Option<M>;

    /// Whether the queue is empty.
    fn is_empty(&self) -> bool;
}

/// An atomic flag, initially `false`.
pub trait Flag: Default {
    /// Reads the flag.
    fn load(&self, order: Ordering) -> bool;

    /// Sets the flag.
    fn store(&self, up: bool, order: Ordering);

    /// Sets the flag, and returns its previous value.
    fn swap(&self, up: bool, order: Ordering) -> bool;
}

/// What wakes an event loop.
pub trait Wake {
    /// Wakes it.
    ///
    /// # Errors
    /// An I/O error.
    fn wake(&self) -> io::Result<()>;
}

/// The parts that a node uses.
#[derive(Debug)]
pub struct Production;

impl Parts for Production {
    type Queue<M> = ArrayQueue<M>;
    type Flag = AtomicBool;
    type Waker = Waker;
}

impl<M> Queue<M> for ArrayQueue<M> {
    fn with_capacity(capacity: usize) -> Self {
        Self::new(capacity)
    }

    #[inline]
    fn push(&self, message: M) -> Result<(), M> {
        Self::push(self, message)
    }

    #[inline]
    fn pop(&self) -> Option<M> {
        Self::pop(self)
    }

    #[inline]
    fn is_empty(&self) -> bool {
        Self::is_empty(self)
    }
}

impl Flag for AtomicBool {
    #[inline]
    fn load(&self, order: Ordering) -> bool {
        Self::load(self, order)
    }

    #[inline]
    fn store(&self, up: bool, order: Ordering) {
        Self::store(self, up, order);
    }

    #[inline]
    fn swap(&self, up: bool, order: Ordering) -> bool {
        Self::swap(self, up, order)
    }
}

impl Wake for Waker {
    fn wake(&self) -> io::Result<()> {
        Self::wake(self)
    }
}
