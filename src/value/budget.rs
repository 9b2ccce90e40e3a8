//! The work budget of a turn for commands whose cost is not bounded by a single short key.
//!
//! Invariant: a step takes about a nanosecond, so a budget limits time without reading the clock. Work is charged
//! before or while it is done. If the budget is spent, it continues with the next one. Nothing is scheduled here.

/// The progress of work that may take several turns.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Progress {
    /// It is done.
    Done,
    /// It continues with the next budget.
    Unfinished,
}

/// Steps left.
#[derive(Clone, Copy, Debug)]
pub struct Budget {
    steps_left: u64,
}

impl Budget {
    /// A budget of so many steps.
    #[must_use]
    pub const fn new(steps: u64) -> Self {
        Self { steps_left: steps }
    }

    /// A budget that is never spent, for work that must finish at once.
    #[must_use]
    pub const fn unlimited() -> Self {
        Self::new(u64::MAX)
    }

    /// Subtracts `steps`. A single charge may exceed the budget by its own size.
    #[inline]
    pub fn charge(&mut self, steps: usize) {
        self.steps_left = self.steps_left.saturating_sub(steps as u64);
    }

    /// Steps left.
    #[must_use]
    pub const fn steps_left(&self) -> u64 {
        self.steps_left
    }

    /// Whether the budget is spent.
    #[inline]
    #[must_use]
    pub const fn is_spent(&self) -> bool {
        self.steps_left == 0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_budget_is_spent_by_what_is_charged() {
        let mut budget = Budget::new(10);
        budget.charge(9);
        assert!(!budget.is_spent());
        budget.charge(5);
        assert!(budget.is_spent());
    }
}
