//! A worker of a ring's node that stops, and has answered its own clients, finishes what other nodes have asked of it.
//!
//! Invariant: no worker says goodbye before all have answered every proposal that they have taken. So the next proposer
//! of a key meets no round of this node, and the other nodes can send it whatever is unanswered. Each wait is bounded.
//!
//! ```text
//! Finishes own transactions ─► Drains: takes no proposal, answers the others ─► Parts: goodbye, links close ─► Gone
//! ```

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use super::clients::programs::Programs;
use super::coordinating::operations::Operations;
use crate::serving::inbound_links::InboundLinks;
use annulus_core::seeded_bug::seeded_bug;
use annulus_core::types::Timestamp;
use annulus_reactor::config::{STOP_TIMEOUT, VISITORS_WAIT_MAX};
use annulus_shared::cluster::ClusterHandle;

/// How long a stopping worker then works on the proposals of other nodes.
const PROPOSALS_WAIT_MAX: Duration = Duration::from_secs(1);

/// How long a stopping worker waits for other nodes to close their links.
const GOODBYE_WAIT_MAX: Duration = Duration::from_millis(250);

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Stage {
    Finishes,
    Drains,
    Parts,
    Gone,
}

/// How far a worker is.
pub(super) struct Departure {
    cluster: Arc<ClusterHandle>,
    stage: Stage,
    /// When that stage ends at the latest; `None` until the node stops.
    until: Option<Timestamp>,
    /// Number of stages that this worker has completed. It waits for the others before it begins the next one.
    completed: usize,
}

impl Departure {
    pub(super) const fn new(cluster: Arc<ClusterHandle>) -> Self {
        Self { cluster, stage: Stage::Finishes, until: None, completed: 0 }
    }

    pub(super) const fn has_begun(&self) -> bool {
        self.until.is_some()
    }

    /// Goes on with the departure. Returns whether the worker may end.
    pub(super) fn advance(
        &mut self,
        operations: &mut Operations,
        inbound_links: &mut InboundLinks,
        programs: &mut Programs,
        now: Timestamp,
    ) -> bool {
        seeded_bug!(StopsWithoutHandOver => return true);
        programs.visitors.are_turned_away = true;
        let has_visitors = !programs.visitors.is_empty();
        seeded_bug!(GoodbyeBeforeVisitors => let has_visitors = false);
        seeded_bug!(GoodbyeBeforeVisitors => programs.visitors.are_turned_away = false);
        let lasts = VISITORS_WAIT_MAX;
        seeded_bug!(StopCutsVisitorsShort => let lasts = STOP_TIMEOUT);
        let until = *self.until.get_or_insert(now.after(lasts));
        let has_finished = match self.stage {
            // Without a majority, the last steps of its attempts would be repeated for good.
            Stage::Finishes if now.after(lasts) >= until.after(STOP_TIMEOUT) => !has_visitors,
            Stage::Finishes => programs.transactions.are_done(),
            Stage::Drains => {
                operations.coordinator.turn_away_parked(&mut operations.outbox);
                !operations.owes_outcomes() && !has_visitors && !inbound_links.hold_outcomes()
            }
            Stage::Parts => !inbound_links.has_any(),
            Stage::Gone => return true,
        };
        if has_finished {
            self.complete(self.stage);
        }
        // What it has begun since then, such as a refusal, is no reason to stay behind the others.
        let is_done = self.completed > self.stage as usize;
        let is_late = now >= until;
        let have_all = self.cluster.staying[self.stage as usize].load(Ordering::SeqCst) == 0;
        let (next, lasts) = match self.stage {
            _ if !(is_done && have_all || is_late) => return false,
            Stage::Finishes => {
                self.complete(Stage::Finishes);
                operations.takes_no_proposals = true;
                (Stage::Drains, PROPOSALS_WAIT_MAX)
            }
            Stage::Drains if is_done => {
                inbound_links.say_goodbye();
                (Stage::Parts, GOODBYE_WAIT_MAX)
            }
            _ => (Stage::Gone, GOODBYE_WAIT_MAX),
        };
        self.stage = next;
        self.until = Some(now.after(lasts));
        next == Stage::Gone
    }

    fn complete(&mut self, stage: Stage) {
        for staying in self.cluster.staying.iter().take(stage as usize + 1).skip(self.completed) {
            staying.fetch_sub(1, Ordering::SeqCst);
        }
        self.completed = self.completed.max(stage as usize + 1);
    }
}

/// Nobody waits for a worker that has ended, for whatever reason.
impl Drop for Departure {
    fn drop(&mut self) {
        self.complete(Stage::Parts);
    }
}
