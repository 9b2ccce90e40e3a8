//! The memory of all programs that a node is evaluating.
//!
//! Invariant: the programs share a pool of a quarter of `program-memory-max`. One program at a time has the *turn*,
//! with which it may grow beyond the pool up to its own limit. The others that find the pool too small get the turn in
//! the order of their requests. The program with the turn never waits for memory, so every wait ends. This file only
//! keeps the account: the caller decides whether a program waits, or begins again on a helper.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;

use annulus_protocol::node::budget::PROGRAM_POOL_SHARE;

/// The account of a node.
#[derive(Default)]
pub struct ProgramMemory(Mutex<Account>);

#[derive(Default)]
struct Account {
    last_number: u64,
    /// The bytes of each reservation that has any, by its number.
    reserved: Vec<(u64, usize)>,
    /// The reservation that has the turn, followed by those that wait for it.
    queue: VecDeque<u64>,
}

impl ProgramMemory {
    /// An empty reservation.
    pub fn reservation(self: &Arc<Self>) -> Arc<Reservation> {
        let mut account = self.0.lock();
        account.last_number += 1;
        Arc::new(Reservation { memory: Arc::clone(self), number: account.last_number, waited_ns: 0.into() })
    }

    /// The bytes of all reservations.
    pub fn bytes(&self) -> usize {
        self.0.lock().reserved.iter().map(|(_, bytes)| bytes).sum()
    }
}

/// The memory of one program, and its place in the queue, until this is dropped.
pub struct Reservation {
    memory: Arc<ProgramMemory>,
    number: u64,
    waited_ns: AtomicU64,
}

impl Reservation {
    /// Grows to so many `bytes` if the pool has room or the program has the turn, and returns whether it has them.
    /// Otherwise the program joins the queue. `program_bytes_max` is the limit of one program.
    pub fn try_grow(&self, bytes: usize, program_bytes_max: usize) -> bool {
        let Account { reserved, queue, .. } = &mut *self.memory.0.lock();
        let own = reserved.iter().position(|(number, _)| *number == self.number);
        if own.is_some_and(|own| reserved[own].1 >= bytes) {
            return true;
        }
        let others =
            reserved.iter().filter(|(number, _)| *number != self.number && queue.front() != Some(number));
        let fits =
            others.map(|(_, bytes)| bytes).sum::<usize>() + bytes <= program_bytes_max / PROGRAM_POOL_SHARE;
        if !fits && !queue.contains(&self.number) {
            queue.push_back(self.number);
        }
        if !fits && queue.front() != Some(&self.number) {
            return false;
        }
        match own {
            Some(own) => reserved[own].1 = bytes,
            None => reserved.push((self.number, bytes)),
        }
        true
    }

    /// How long the program has waited for memory. That does not count toward its time limit.
    pub fn waited_ns(&self) -> u64 {
        self.waited_ns.load(Ordering::Relaxed)
    }

    pub fn add_wait(&self, nanos: u64) {
        self.waited_ns.fetch_add(nanos, Ordering::Relaxed);
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        let mut account = self.memory.0.lock();
        account.reserved.retain(|(number, _)| *number != self.number);
        account.queue.retain(|number| *number != self.number);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_program_at_a_time_outgrows_the_pool_and_the_others_follow_in_order() {
        const LIMIT: usize = 400;
        let memory = Arc::<ProgramMemory>::default();
        let [first, second, third, small] = [(); 4].map(|()| memory.reservation());
        assert!(first.try_grow(60, LIMIT) && first.try_grow(LIMIT, LIMIT));
        assert!(second.try_grow(60, LIMIT), "the program with the turn takes nothing from the pool");
        assert!(!second.try_grow(101, LIMIT) && !third.try_grow(101, LIMIT));
        assert!(small.try_grow(40, LIMIT), "a program that fits passes the queue");
        assert_eq!(memory.bytes(), LIMIT + LIMIT / PROGRAM_POOL_SHARE);
        drop(first);
        assert!(!third.try_grow(101, LIMIT) && second.try_grow(LIMIT, LIMIT));
        drop(second);
        assert!(third.try_grow(LIMIT, LIMIT));
        drop((third, small));
        assert_eq!(memory.bytes(), 0);
    }
}
