//! The way of background work through its share of the shards.
//!
//! Invariant: a sweeper skips a locked shard without spinning, and that counts towards the bound of its step. A shard
//! that it has skipped a few times in a row is *overdue*, and a thread that may sleep then waits for it in its queue.
//! So a bounded number of requests pass the work on a shard.

use crate::config::store::{SKIPS_MAX, SLOTS_PER_SKIP};
use crate::shard_lock::mode::{LockMode, ShardWouldBlock};

/// One thread's sweep over its share of the shards.
#[derive(Debug)]
pub struct Sweeper {
    next: usize,
    first: usize,
    stride: usize,
    round: bool,
    /// For each shard of the share, how often it was skipped in a row.
    skips: Vec<u8>,
    /// Whether it has skipped an overdue shard since those were last taken.
    has_overdue: bool,
    may_sleep: bool,
    visits_only_overdue: bool,
}

/// The result of sweeping a shard.
pub(crate) struct Step {
    /// Visited slots.
    pub(crate) slots: usize,
    /// Affected cells.
    pub(crate) cells: u32,
    /// The shard is not finished: the next sweep continues there.
    pub(crate) stopped: bool,
}

impl Sweeper {
    /// Sweeper `index` of `sweepers`, which share the shards. It never sleeps.
    #[must_use]
    pub fn new(index: usize, sweepers: usize) -> Self {
        Self {
            next: index,
            first: index,
            stride: sweepers.max(1),
            round: false,
            skips: Vec::new(),
            has_overdue: false,
            may_sleep: false,
            visits_only_overdue: false,
        }
    }

    /// Sets the lock mode of its thread. If that sleeps, the sweeper waits for overdue shards itself.
    pub fn set_lock_mode(&mut self, lock_mode: LockMode) {
        self.may_sleep = lock_mode == LockMode::Sleeps;
    }

    /// Whether the last step has reached the end of the share.
    #[must_use]
    pub fn has_come_round(&self) -> bool {
        self.round
    }

    /// A sweeper for another thread, which sleeps on the shards that are overdue and visits no others. `None` if no
    /// overdue shard was skipped since the last call.
    pub fn take_overdue(&mut self) -> Option<Self> {
        std::mem::take(&mut self.has_overdue).then(|| Self {
            skips: self.skips.clone(),
            may_sleep: true,
            visits_only_overdue: true,
            ..Self::new(self.first, self.stride)
        })
    }

    /// Passes its next ones of so many `shards` to `sweep`, until about `slots_max` slots were visited, or the whole
    /// share. Returns the number of affected cells.
    pub(crate) fn advance(
        &mut self,
        shards: usize,
        slots_max: usize,
        mut sweep: impl FnMut(usize, LockMode) -> Result<Step, ShardWouldBlock>,
    ) -> u64 {
        let share = shards.div_ceil(self.stride);
        self.skips.resize(share, 0);
        self.round = false;
        let mut slots = 0;
        let mut cells = 0;
        for _ in 0..share {
            if slots >= slots_max {
                break;
            }
            let step = self.visit(&mut sweep);
            slots += step.slots;
            cells += u64::from(step.cells);
            if step.stopped {
                break;
            }
            self.next += self.stride;
            if self.next >= shards {
                self.next = self.first;
                self.round = true;
            }
        }
        cells
    }

    fn visit(&mut self, sweep: impl FnOnce(usize, LockMode) -> Result<Step, ShardWouldBlock>) -> Step {
        let skips = &mut self.skips[self.next / self.stride];
        let is_overdue = *skips == SKIPS_MAX;
        if self.visits_only_overdue && !is_overdue {
            return Step { slots: 0, cells: 0, stopped: false };
        }
        match sweep(self.next, if is_overdue && self.may_sleep { LockMode::Sleeps } else { LockMode::Skips })
        {
            Ok(step) => {
                *skips = 0;
                step
            }
            Err(ShardWouldBlock) => {
                *skips = SKIPS_MAX.min(*skips + 1);
                self.has_overdue |= *skips == SKIPS_MAX;
                Step { slots: SLOTS_PER_SKIP, cells: 0, stopped: false }
            }
        }
    }
}
