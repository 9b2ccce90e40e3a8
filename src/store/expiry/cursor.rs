//! The way of background work through its share of the shards.
//!
//! Invariant: a sweeper skips a locked shard without spinning, and that counts towards the bound of its step. A shard
//! that it has skipped a few times in a row is *overdue*, and a thread that may sleep then waits for it in its queue.
//! So a bounded number of requests pass the work on a shard.

use std::sync::atomic::{AtomicU64, AtomicUsize};

use crate::config::{SKIPS_MAX, SLOTS_PER_SKIP};
use crate::shard_lock::mode::{LockMode, ShardWouldBlock};

/// One thread's sweep over its share of the shards.
#[derive(Debug)]
pub struct Sweeper {
    /// The number of the next shard within the share.
    next: usize,
    first: usize,
    stride: usize,
    round: bool,
    /// For each shard of the share, how often it was skipped in a row.
    skips: Vec<u8>,
    /// Whether any of these counts was ever raised.
    has_skipped: bool,
    /// Whether it has skipped an overdue shard since those were last taken.
    has_overdue: bool,
    may_sleep: bool,
    visits_only_overdue: bool,
}

/// The way of the steps that any thread may take, and their budget.
#[derive(Default)]
pub(crate) struct Reclaimer {
    pub(super) cursor: AtomicUsize,
    /// No shard was due at this time. A new key expires later, so none is until the time has advanced.
    pub(super) clean_at_ms: AtomicU64,
    /// The budget is spent until this time, whose unit is the time in which it grows by one read.
    pub(super) spent_until: AtomicU64,
    /// The cells that writes have removed, and that the owner has not counted yet.
    pub(super) uncounted: AtomicU64,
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
            next: 0,
            first: index,
            stride: sweepers.max(1),
            round: false,
            skips: Vec::new(),
            has_skipped: false,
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
            has_skipped: true,
            may_sleep: true,
            visits_only_overdue: true,
            ..Self::new(self.first, self.stride)
        })
    }

    /// Passes its next ones of so many `shards` to `sweep`, until about `slots_max` slots were visited, or the whole
    /// share. It leaves out those that are not `due`. Returns the number of affected cells.
    #[inline]
    pub(crate) fn advance(
        &mut self,
        shards: usize,
        slots_max: usize,
        is_due: impl Fn(usize) -> bool,
        mut sweep: impl FnMut(usize, LockMode) -> Result<Step, ShardWouldBlock>,
    ) -> u64 {
        let share = shards.saturating_sub(self.first).div_ceil(self.stride);
        self.skips.resize(share, 0);
        self.round = share == 0;
        let mut slots = 0;
        let mut cells = 0;
        let mut left = share;
        while left > 0 && slots < slots_max {
            let first = self.first + self.next * self.stride;
            let ahead = &mut self.skips[self.next..share.min(self.next + left)];
            let idle = (0..ahead.len()).take_while(|number| !is_due(first + number * self.stride)).count();
            if self.has_skipped {
                ahead[..idle].fill(0);
            }
            if idle == 0 {
                let step = self.visit(first, &mut sweep);
                slots += step.slots;
                cells += u64::from(step.cells);
                if step.stopped {
                    break;
                }
            }
            left -= idle.max(1);
            self.next += idle.max(1);
            if self.next == share {
                self.next = 0;
                self.round = true;
            }
        }
        cells
    }

    fn visit(
        &mut self,
        shard: usize,
        sweep: impl FnOnce(usize, LockMode) -> Result<Step, ShardWouldBlock>,
    ) -> Step {
        let skips = &mut self.skips[self.next];
        let is_overdue = *skips == SKIPS_MAX;
        if self.visits_only_overdue && !is_overdue {
            return Step { slots: 0, cells: 0, stopped: false };
        }
        match sweep(shard, if is_overdue && self.may_sleep { LockMode::Sleeps } else { LockMode::Skips }) {
            Ok(step) => {
                *skips = 0;
                step
            }
            Err(ShardWouldBlock) => {
                *skips = SKIPS_MAX.min(*skips + 1);
                self.has_skipped = true;
                self.has_overdue |= *skips == SKIPS_MAX;
                Step { slots: SLOTS_PER_SKIP, cells: 0, stopped: false }
            }
        }
    }
}
