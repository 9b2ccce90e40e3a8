//! The state on which the commit of a helper races with the cancellation of its task.
//!
//! Invariant: no commit begins after the task was cancelled, and whoever cancels it learns of one that has begun.

use std::sync::atomic::{AtomicU8, Ordering};

use annulus_core::seeded_bug::seeded_bug;

const CANCELLED: u8 = 1;
const UNDER_WAY: u8 = 2;
const ENDED: u8 = 4;

#[derive(Default, Debug)]
pub struct CommitState(AtomicU8);

impl CommitState {
    /// Calls `commit` unless the task is cancelled. `has_ended` says whether its result is that of the request.
    pub fn run<R>(&self, commit: impl FnOnce() -> R, has_ended: impl FnOnce(&R) -> bool) -> Option<R> {
        let begun = self.0.compare_exchange(0, UNDER_WAY, Ordering::SeqCst, Ordering::SeqCst);
        seeded_bug!(CancelledJobCommits =>
            let begun = begun.or(Ok::<u8, u8>(self.0.fetch_or(UNDER_WAY, Ordering::SeqCst))));
        begun.ok()?;
        let result = commit();
        self.0.fetch_xor(if has_ended(&result) { UNDER_WAY | ENDED } else { UNDER_WAY }, Ordering::SeqCst);
        Some(result)
    }

    /// Lets no further commit begin. Returns `false` if that is too late, because one is under way or has been made.
    pub fn cancel(&self) -> bool {
        self.0.fetch_or(CANCELLED, Ordering::SeqCst) & (UNDER_WAY | ENDED) == 0
    }

    pub fn is_cancelled(&self) -> bool {
        self.0.load(Ordering::SeqCst) & CANCELLED != 0
    }

    pub fn is_under_way(&self) -> bool {
        self.0.load(Ordering::SeqCst) & UNDER_WAY != 0
    }
}

#[test]
fn either_the_commit_or_the_cancellation_wins() {
    let state = CommitState::default();
    assert_eq!(state.run(|| (state.cancel(), state.is_under_way()), |_| false), Some((false, true)));
    assert!(state.cancel() && !state.is_under_way(), "that try has changed nothing");
    assert_eq!(state.run(|| (), |()| true), None);
    let state = CommitState::default();
    state.run(|| (), |()| true);
    assert!(!state.cancel() && !state.is_under_way(), "its result is there");
}
