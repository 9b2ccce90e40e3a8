//! The state of a node's [count of writes](super::write_count), which all workers share.
//!
//! Invariant: a count that has ended never goes on, and no two counts of a process have the same id.

use std::sync::Weak;

use parking_lot::Mutex;

#[derive(Default)]
pub struct WriteCount(Mutex<State>);

#[derive(Default)]
struct State {
    /// How many counts have begun in this process.
    begun: u64,
    is_on: bool,
    writes: u64,
    /// The session that has begun the count has the strong reference.
    owner: Weak<()>,
}

impl State {
    const fn id(&self) -> Option<u64> {
        if self.is_on { Some(self.begun) } else { None }
    }
}

impl WriteCount {
    /// What tells the count that is on from earlier ones.
    pub fn id(&self) -> Option<u64> {
        self.0.lock().id()
    }

    /// The fields of INFO.
    pub fn named(&self) -> [(&'static str, u64); 2] {
        let state = self.0.lock();
        [("move_count_id", state.id().unwrap_or(0)), ("move_counted_writes", state.writes)]
    }

    /// Begins a count, in place of an earlier one.
    pub(crate) fn begin(&self, owner: Weak<()>) {
        let mut state = self.0.lock();
        *state = State { begun: state.begun + 1, is_on: true, writes: 0, owner };
    }

    /// Returns whether a count was on.
    pub(crate) fn end(&self) -> bool {
        std::mem::take(&mut self.0.lock().is_on)
    }

    /// Counts a write, unless its session belongs to the present count. Returns whether the count has ended by that.
    ///
    /// The tool makes writes that are counted only while it keeps the owner's connection. After that, one write is all
    /// that it must know of, so an abandoned move does not slow the node down for good.
    pub(crate) fn add(&self, own_count: Option<u64>) -> bool {
        let mut state = self.0.lock();
        if !state.is_on || own_count == state.id() {
            return false;
        }
        state.writes += 1;
        state.is_on = state.owner.strong_count() > 0;
        !state.is_on
    }
}
