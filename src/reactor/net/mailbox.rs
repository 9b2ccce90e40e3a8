//! Messages between threads: a bounded lock-free queue, with one wake-up for several messages.
//!
//! Invariant: the owner sees an accepted message in its next turn. A full mailbox returns an error and never blocks.
//! While a wake-up is pending, no other is sent.

use std::sync::atomic::Ordering;

use crate::net::sync::{Flag, Parts, Production, Queue, Wake};

/// The mailbox of one event loop.
pub struct Mailbox<M, P: Parts = Production> {
    queue: P::Queue<M>,
    waker: P::Waker,
    /// Whether a wake-up is pending.
    awake: P::Flag,
}

impl<M, P: Parts> Mailbox<M, P> {
    /// Returns a mailbox for `capacity` messages, whose owner is woken by `waker`.
    pub fn new(capacity: usize, waker: P::Waker) -> Self {
        Self { queue: P::Queue::with_capacity(capacity), waker, awake: P::Flag::default() }
    }

    /// Adds a message, and wakes the owner if needed.
    ///
    /// # Errors
    /// The message, if the mailbox is full.
    pub fn send(&self, message: M) -> Result<(), M> {
        self.queue.push(message)?;
        if !self.awake.swap(true, Ordering::AcqRel) && self.waker.wake().is_err() {
            // The message stays: the owner checks its mailbox in each turn anyway.
            self.awake.store(false, Ordering::Release);
        }
        Ok(())
    }

    /// Whether there are no messages.
    #[inline]
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.queue.is_empty()
    }

    /// Removes the next message. The owner calls it until the mailbox is empty.
    #[inline]
    pub fn receive(&self) -> Option<M> {
        if self.queue.is_empty() && !self.awake.load(Ordering::Relaxed) {
            return None;
        }
        // This must be an exchange, not a store. If a sender's exchange comes first, its message is seen below; if it
        // comes later, it wakes the owner again. This holds whatever ordering the queue guarantees.
        self.awake.swap(false, Ordering::AcqRel);
        self.queue.pop()
    }
}
