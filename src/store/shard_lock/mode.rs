//! How long a thread tries a lock that another one holds.
//!
//! Invariant: a thread spins for a bounded time on one lock, and an event loop also for a bounded time in one turn,
//! however many of its tries succeed in the end.

use std::cell::Cell;

/// An event loop tries the lock of a shard so often, with so many pauses of the processor in between: for about 20
/// microseconds, which is longer than most commands hold it.
const LOCK_TRIES: u32 = 64;

/// See [`LOCK_TRIES`].
const PAUSES_PER_LOCK_TRY: u32 = 8;

/// It repeats so many tries in one turn at most, which take about a millisecond.
const LOCK_TRIES_PER_TURN: u64 = 3072;

/// What a thread does if another one holds a shard that it needs.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum LockMode {
    /// It gives up at once. This is for background work.
    Skips,
    /// It tries the lock for some microseconds, and then gives up.
    Spins,
    /// It takes a place in the shard's queue, and sleeps until it has the lock. It may hold only lower shards.
    Sleeps,
}

/// An operation has done nothing, because another thread holds a shard that it needs, or waits for it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ShardWouldBlock;

thread_local! {
    /// How often this thread may still spin. Only an event loop sets a bound.
    static SPINS_LEFT: Cell<u64> = const { Cell::new(u64::MAX) };
}

impl LockMode {
    /// Lets this thread [spin](Self::Spins) for about a millisecond in total, after which it skips locked shards until
    /// the next call. An event loop calls this at the beginning of each turn.
    #[inline]
    pub fn renew() {
        SPINS_LEFT.set(LOCK_TRIES_PER_TURN);
    }

    /// Calls `try_lock` as often as this lock mode allows without sleeping, and at least once.
    pub(crate) fn spin<G>(self, try_lock: impl Fn() -> Option<G>) -> Option<G> {
        for _ in 1..LOCK_TRIES {
            if let Some(guard) = try_lock() {
                return Some(guard);
            }
            match self {
                Self::Skips => return None,
                Self::Spins => SPINS_LEFT.set(SPINS_LEFT.get().checked_sub(1)?),
                Self::Sleeps => {}
            }
            (0..PAUSES_PER_LOCK_TRY).for_each(|_| std::hint::spin_loop());
        }
        try_lock()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn tries(lock_mode: LockMode) -> u64 {
        let tries = Cell::new(0);
        lock_mode.spin(|| {
            tries.set(tries.get() + 1);
            None::<()>
        });
        tries.get()
    }

    #[test]
    fn background_work_tries_once_and_a_turn_spins_for_a_bounded_time() {
        LockMode::renew();
        assert_eq!(tries(LockMode::Skips), 1);
        assert_eq!(tries(LockMode::Spins), u64::from(LOCK_TRIES));
        LockMode::renew();
        let spins: u64 = (0..1000).map(|_| tries(LockMode::Spins) - 1).sum();
        assert_eq!(spins, LOCK_TRIES_PER_TURN);
        assert_eq!(LockMode::Spins.spin(|| Some(())), Some(()), "a free lock is still taken");
    }
}
