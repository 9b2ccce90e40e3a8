//! The scatter-gathers of one worker that run or are due, their results, and the tasks that wait for them.

use std::sync::{Arc, OnceLock, Weak};

use annulus_reactor::scheduler::WaitList;
use annulus_shared::clients::moves::Survey;
use annulus_shared::clients::scatter_gather::{Collected, ScatterGather, Wanted};
use bytes::Bytes;

/// The merged data of all workers.
pub(crate) struct Merged {
    pub(crate) known: Collected,
    /// The encoded lists of connections.
    pub(crate) lists: Vec<Bytes>,
}

impl Merged {
    pub(crate) fn of(mut known: Collected) -> Self {
        known.slow.sort_unstable_by_key(|entry| std::cmp::Reverse(entry.id));
        let reported = |mut list: Vec<(u64, String)>| {
            list.sort_unstable_by_key(|(id, _)| *id);
            list.iter().map(|(_, line)| line.as_str()).collect::<String>().into()
        };
        let lists = std::mem::take(&mut known.lists).into_iter().map(reported).collect();
        Self { known, lists }
    }
}

/// The result of one scatter-gather, and the tasks that wait for it.
#[derive(Default)]
pub(crate) struct Round {
    pub(crate) merged: Arc<OnceLock<Merged>>,
    pub(crate) tasks: WaitList,
}

/// The scatter-gathers of one worker.
#[derive(Default)]
pub(crate) struct GatherRounds {
    pub(crate) running: Option<(Arc<ScatterGather>, Survey, Round)>,
    /// What the next one collects, and for whom.
    pub(crate) next: Option<(Wanted, Round)>,
    /// The tasks for which the next one has no room.
    pub(crate) crowded: WaitList,
    /// The result of the last one, while its tasks hold it.
    pub(crate) last: Weak<OnceLock<Merged>>,
}

impl GatherRounds {
    /// Whether one can begin.
    #[inline]
    pub(crate) fn is_due(&self) -> bool {
        self.next.is_some() && self.running.is_none() && self.last.strong_count() == 0
    }

    #[inline]
    pub(crate) fn has_work(&self) -> bool {
        self.running.is_some() || self.is_due()
    }
}
