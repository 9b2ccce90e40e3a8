//! The stalls that a node keeps, with their culprits.
//!
//! Invariant: each kind of work has a bounded number of them, the longest of each second as in Redis. Only a thread
//! that has just stalled takes the lock, and whoever asks for them.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use annulus_core::config::trace::{STALLS_DESCRIBED, STALLS_KEPT};
use annulus_core::message::trace::{Culprit, Work};
use annulus_core::types::WallTime;

/// One stall.
#[derive(Clone, PartialEq, Debug)]
pub(crate) struct Stall {
    pub(crate) ended_at: WallTime,
    pub(crate) took: Duration,
    pub(crate) culprit: Culprit,
}

/// The stalls of one kind since the last reset.
#[derive(Clone)]
pub(crate) struct Series {
    /// The newest last. It is never empty.
    pub(crate) latest: VecDeque<Stall>,
    pub(crate) worst: Stall,
    pub(crate) sum: Duration,
    pub(crate) count: u64,
}

/// The stalls of a node.
#[derive(Default)]
pub(crate) struct Stalls(Mutex<BTreeMap<Work, Series>>);

impl Stalls {
    pub(crate) fn series(&self) -> MutexGuard<'_, BTreeMap<Work, Series>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn add(&self, stall: Stall) {
        let mut all = self.series();
        let first =
            || Series { latest: VecDeque::new(), worst: stall.clone(), sum: Duration::ZERO, count: 0 };
        let Series { latest, worst, sum, count } = all.entry(stall.culprit.work).or_insert_with(first);
        (*sum, *count) = (sum.saturating_add(stall.took), *count + 1);
        if stall.took > worst.took {
            *worst = stall.clone();
        }
        let same_second = latest.pop_back_if(|last| last.ended_at.0 / 1000 == stall.ended_at.0 / 1000);
        latest.push_back(same_second.filter(|other| other.took > stall.took).unwrap_or(stall));
        latest.drain(..latest.len().saturating_sub(STALLS_KEPT));
    }

    /// The worst ones, the longest first.
    pub(crate) fn worst(&self) -> Vec<Stall> {
        let all = self.series();
        let mut worst: Vec<&Stall> =
            all.values().flat_map(|it| it.latest.iter().chain([&it.worst])).collect();
        worst.sort_by_key(|stall| std::cmp::Reverse(stall.took));
        worst.dedup();
        worst.into_iter().take(STALLS_DESCRIBED).cloned().collect()
    }

    /// Forgets those of these events, or with none all; returns how many events had any.
    pub(crate) fn forget(&self, events: &[String]) -> usize {
        let is_named = |work: &Work| events.is_empty() || events.iter().any(|event| event == work.event());
        self.series().extract_if(.., |work, _| is_named(work)).count()
    }
}

#[test]
fn the_worst_stall_outlasts_the_history_which_has_the_longest_of_each_second() {
    let stalls = Stalls::default();
    let add = |at_ms, ms| {
        stalls.add(Stall {
            ended_at: WallTime(at_ms),
            took: Duration::from_millis(ms),
            culprit: Work::Sync.into(),
        });
    };
    add(0, 900);
    (1..=200).for_each(|second| [11, 20, 12].into_iter().for_each(|ms| add(second * 1000 + ms, ms)));
    let Series { latest, count, .. } = stalls.series()[&Work::Sync].clone();
    assert!(latest.iter().all(|stall| stall.took.as_millis() == 20));
    assert_eq!((latest.len(), count, stalls.worst()[0].took.as_millis()), (STALLS_KEPT, 601, 900));
    assert_eq!([stalls.forget(&["command".into()]), stalls.forget(&[]), stalls.forget(&[])], [0, 1, 0]);
}
