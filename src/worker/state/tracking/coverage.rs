//! Keeps the other nodes reporting their changes to this worker, and notices when some may not have been reported.
//!
//! Invariant: after any time in which a node may have stored a change without reporting it, all caches are dropped.
//! That is when its link ends, when it confirms the prefixes on a new link, and when keys get other owners.

use std::collections::BTreeMap;
use std::mem;

use annulus_cluster::link::RelayOffset;
use annulus_core::seeded_bug::seeded_bug;
use annulus_core::types::{Epoch, NodeNumber};
use annulus_execute::worker_context::WorkerContext;

/// What the other nodes know of this worker's prefixes.
#[derive(Default)]
pub(crate) struct Coverage {
    epoch: Epoch,
    /// The number of the stream on which each node was told the prefixes.
    reported: BTreeMap<NodeNumber, u64>,
    /// The nodes that clients read from although they have not confirmed the prefixes up to these marks.
    unconfirmed: BTreeMap<NodeNumber, RelayOffset>,
}

impl Coverage {
    /// Passes the latest changes of the prefixes to the streams that have the earlier ones.
    pub(crate) fn notify(&self, worker: &mut WorkerContext) {
        for (prefix, follows) in mem::take(&mut worker.tracker.untold) {
            let streams = worker.publishing.streams.iter_mut();
            let reported = streams.filter(|(node, stream)| self.reported.get(node) == Some(&stream.number()));
            reported.for_each(|(_, stream)| stream.follow(&prefix, follows));
        }
    }

    /// Records that a client was answered before the nodes have confirmed these marks.
    pub(crate) fn doubt(&mut self, worker: &WorkerContext, marks: &[(NodeNumber, RelayOffset)]) {
        for (node, mark) in marks {
            let stream = worker.publishing.streams.get(node).filter(|stream| stream.awaits(*mark));
            self.unconfirmed.extend(stream.map(|stream| (*node, stream.mark())));
        }
    }

    /// Tells new streams all prefixes, and invalidates everything if a change may have gone unreported.
    pub(crate) fn check(&mut self, worker: &mut WorkerContext, epoch: Epoch) {
        let WorkerContext { tracker, publishing, .. } = worker;
        let streams = &mut publishing.streams;
        let before = self.reported.len();
        self.reported
            .retain(|node, number| streams.get(node).is_some_and(|stream| stream.number() == *number));
        let has_lost = self.reported.len() < before;
        seeded_bug!(LostLinkKeepsCaches => let has_lost = false);
        let before = self.unconfirmed.len();
        self.unconfirmed.retain(|node, mark| streams.get(node).is_some_and(|stream| stream.awaits(*mark)));
        let has_confirmed = self.unconfirmed.len() < before;
        if mem::replace(&mut self.epoch, epoch) != epoch || has_lost || has_confirmed {
            tracker.invalidate_everything();
        }
        for (node, stream) in streams {
            if self.reported.insert(*node, stream.number()).is_none() && tracker.has_clients() {
                seeded_bug!(PrefixesNotReportedAgain => continue);
                tracker.followed.all().for_each(|prefix| stream.follow(prefix, true));
                self.unconfirmed.insert(*node, stream.mark());
            }
        }
    }
}
