//! Values that a recovering node has loaded and cannot trust: what is left of damaged files, or cells whose versions
//! come from a clock that was ahead.
//!
//! Invariant: they are used only in ranges with too few intact replicas, and dropped only when enough of those have
//! answered. The log of the topology alone does not tell that: if all nodes restart with damaged files, the first one
//! still finds the others active. Until it is decided, the node delivers no page, so no other node recovers without it.
//!
//! Versions that are ahead are first merged as they are, so that the newest value of each key wins. Then they are
//! lowered to the present. A lowered cell must win against the ones that it stands for, although its version is lower.

use std::collections::BTreeSet;

use annulus_cluster::view::RoutingView;
use annulus_core::types::{NodeNumber, Stamp, Token, WallTime};
use annulus_protocol::message::peer::Cell;
use annulus_shared::config::VERSION_AHEAD_MIN;
use annulus_shared::saving::Doubt;
use annulus_store::{OutOfMemory, Store};

/// Whether the node can go on.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Verdict {
    /// Replicas that the log has as active have not answered yet.
    Unknown,
    /// Only the damaged files may have some acknowledged writes.
    NeedsAcceptance,
    /// It is known what to keep.
    Known,
}

/// The state of the decision, and of the lowering.
pub(super) struct Doubted {
    pub(super) doubt: Doubt,
    pub(super) verdict: Verdict,
    /// The present view, and since when its epoch is known.
    view: RoutingView,
    adopted_at: WallTime,
    /// The nodes that have delivered a page in this epoch.
    answered: BTreeSet<NodeNumber>,
    /// The nodes that were recovering in any epoch since this one began to.
    were_recovering: BTreeSet<NodeNumber>,
    /// Whether the store may have versions that are ahead.
    has_ahead: bool,
}

impl Doubted {
    pub(super) fn new(doubt: Doubt, view: &RoutingView, wall: WallTime) -> Self {
        Self {
            doubt,
            verdict: Verdict::Unknown,
            view: view.clone(),
            adopted_at: wall.max(doubt.is_ahead_since.unwrap_or(wall)),
            answered: BTreeSet::new(),
            were_recovering: BTreeSet::new(),
            has_ahead: doubt.is_ahead_since.is_some(),
        }
    }

    pub(super) fn adopt(&mut self, view: &RoutingView, wall: WallTime) {
        if view.epoch != self.view.epoch {
            self.view = view.clone();
            self.adopted_at = wall;
            self.answered.clear();
        }
        let replicas = view.holders_of_what_is_lacking().into_iter().flatten();
        self.were_recovering.extend(replicas.filter(|node| !view.in_quorum(**node)));
    }

    pub(super) fn record_answered(&mut self, node: NodeNumber) {
        self.answered.insert(node);
    }

    /// Whether too few of a range's replicas are intact to have every acknowledged write.
    fn is_short(&self, replicas: &[NodeNumber]) -> bool {
        replicas.iter().filter(|node| self.view.in_quorum(**node)).count() < self.view.ring.sources()
    }

    const fn may_be_used(&self) -> bool {
        !self.doubt.is_damaged || self.doubt.accepts_loss
    }

    pub(super) fn judge(&mut self) {
        let ranges = self.view.holders_of_what_is_lacking();
        let has_answered = |node: &&NodeNumber| self.view.in_quorum(**node) && self.answered.contains(node);
        let is_known = |replicas: &&[NodeNumber]| {
            self.is_short(replicas)
                || replicas.iter().filter(has_answered).count() >= self.view.ring.sources()
        };
        self.verdict = if !self.may_be_used() && ranges.iter().any(|replicas| self.is_short(replicas)) {
            Verdict::NeedsAcceptance
        } else if ranges.iter().all(is_known) {
            Verdict::Known
        } else {
            Verdict::Unknown
        };
    }

    /// Whether the loaded cells of this token stay.
    pub(super) fn keeps(&self, token: Token) -> bool {
        self.may_be_used() && self.is_short(self.view.ring.preference_list(token))
    }

    /// Merges a cell from `source` into a store that may have versions which are ahead.
    pub(super) fn merge(
        &mut self,
        store: &Store,
        source: NodeNumber,
        key: &[u8],
        cell: Cell<'_>,
        wall: WallTime,
    ) -> Result<(), OutOfMemory> {
        let hash = store.hash(key);
        let stamp = cell.version.stamp;
        let limit = limit(wall);
        let since = Stamp::at(self.doubt.is_ahead_since.unwrap_or(wall));
        // Lowered versions have the highest counter.
        let is_lowered =
            |stamp: Stamp| (since..=limit).contains(&stamp) && stamp == Stamp::last_of(stamp.wall());
        // Such a node has merged the cells of all replicas, and may have taken new writes since.
        let has_recovered =
            |node: &NodeNumber| self.were_recovering.contains(node) && self.view.in_quorum(*node);
        if stamp > limit {
            if self.view.ring.preference_list(hash.token()).iter().any(has_recovered)
                || store
                    .replica()
                    .inspect(hash, key, |present| present.is_some_and(|it| is_lowered(it.version.stamp)))
            {
                return Ok(());
            }
            self.has_ahead = true;
        } else if has_recovered(&source) || is_lowered(stamp) {
            store.loading().replace_above(limit, key, &cell)?;
        }
        store.replica().merge_streamed(hash, key, cell, wall)
    }

    /// Lowers the versions that are ahead, when all replicas have delivered their cells; returns their number.
    ///
    /// They get the time at which the epoch began: if a node has taken a new write that this one has not received, it
    /// has done so in a later epoch.
    pub(super) fn lower(&mut self, store: &Store, wall: WallTime) -> Result<u64, OutOfMemory> {
        if !self.has_ahead {
            return Ok(0);
        }
        let lowered = store.loading().lower_versions(limit(wall), Stamp::last_of(self.adopted_at))?;
        self.has_ahead = false;
        Ok(lowered)
    }
}

/// Versions above this stamp are ahead.
pub(super) fn limit(wall: WallTime) -> Stamp {
    Stamp::last_of(wall.after(VERSION_AHEAD_MIN))
}
