//! Copies cells that a majority holds to the replicas that lack them, many in one message.
//!
//! Invariant: only a cell that a majority of its replicas has listed, and has not received in a stream, is copied. Each
//! of them stored it before it promised anything higher, so every later ballot builds on that cell or on a newer one.
//! Its receiver therefore stores it whatever it has promised. That matters after a restart: the node has forgotten its
//! promises, refuses every old version in their place, and would need a round of consensus for each key that it missed.

use crate::config::COPY_BYTES;
use crate::view::RoutingView;
use annulus_core::seeded_bug::seeded_bug;
use annulus_core::types::{NodeNumber, Stamp};
use annulus_protocol::codec::page::EncodedCells;
use annulus_protocol::codec::range_copy::{CopyHead, CopyStep};
use annulus_protocol::message::peer::{Kind, Summary};

/// A key, and the summary of its cell.
type Named = (Box<[u8]>, Summary);

/// The way of a cell: from a replica that holds it to one that lacks it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct Route {
    holder: NodeNumber,
    receiver: NodeNumber,
}

/// Returns the newest of the `cells` that the replicas `nodes` have listed for a key, and its routes, if it may be
/// copied in a round with this floor.
pub(super) fn routes(
    nodes: &[NodeNumber],
    cells: &[Option<Summary>],
    floor: Stamp,
    view: &RoutingView,
) -> Option<(Summary, impl Iterator<Item = Route>)> {
    let newest = cells.iter().flatten().copied().max_by_key(|cell| cell.rank)?;
    let version = newest.rank.version;
    // An expiry mark is newer than its version, and the fence of the round refuses it.
    if version.stamp > floor || newest.kind == Kind::Expired {
        return None;
    }
    let those = move |holds: bool| {
        let has_it = move |cell: &Option<Summary>| cell.is_some_and(|cell| cell.rank == newest.rank);
        nodes.iter().zip(cells).filter(move |(_, cell)| has_it(cell) == holds).map(|(node, _)| *node)
    };
    let counts = |node: &NodeNumber| {
        seeded_bug!(StreamedCounted => return true);
        view.counts_toward_quorum(*node, version)
    };
    let is_majority = those(true).filter(counts).count() > view.ring.replicas() / 2;
    seeded_bug!(MinorityCopied => let is_majority = true);
    if !is_majority {
        return None;
    }
    let holder = those(true).min_by_key(|node| *node != view.own)?;
    Some((newest, those(false).map(move |receiver| Route { holder, receiver })))
}

/// The cells of one list that take the same route.
#[derive(Debug)]
pub(super) struct Copying {
    route: Route,
    /// The cells that the holder has not returned yet, in the order of their keys.
    named: Vec<Named>,
    /// Those that it has returned and the receiver has not confirmed.
    returned: Option<Returned>,
}

/// The cells of a holder's response.
#[derive(Debug, Default)]
pub(super) struct Returned {
    cells: Vec<(Named, Box<[u8]>)>,
    /// Whether the response had no room for further cells.
    is_full: bool,
}

impl Returned {
    pub(super) fn of(cells: EncodedCells<'_>) -> Self {
        let owned = cells.iter().map(|(key, cell)| ((key.into(), cell.summary()), cell.value().into()));
        Self { cells: owned.collect(), is_full: cells.bytes() >= COPY_BYTES }
    }
}

impl Copying {
    pub(super) const fn new(route: Route, named: Vec<Named>) -> Self {
        Self { route, named, returned: None }
    }

    /// The next step, and the replica that carries it out.
    pub(super) const fn next_step(&self) -> (CopyStep, NodeNumber) {
        match self.returned {
            None => (CopyStep::Request, self.route.holder),
            Some(_) => (CopyStep::Store, self.route.receiver),
        }
    }

    /// The message of that step.
    pub(super) fn frame(&self, head: CopyHead) -> Vec<u8> {
        let mut frame = Vec::new();
        match &self.returned {
            None => head.encode(self.named.iter().map(|(key, cell)| (&**key, cell.with(&[]))), &mut frame),
            Some(Returned { cells, .. }) => {
                head.encode(cells.iter().map(|((key, cell), value)| (&**key, cell.with(value))), &mut frame);
            }
        }
        frame
    }

    /// Uses the holder's response. The keys that it has passed over, because their values are long or have changed, are
    /// added to `single`.
    pub(super) fn record_returned(&mut self, returned: Returned, single: &mut Vec<Box<[u8]>>) {
        let mut cells = returned.cells.into_iter().peekable();
        let mut matching = Vec::new();
        let mut named = std::mem::take(&mut self.named).into_iter();
        while let Some((key, cell)) = named.next() {
            // Only what was named is known to be on a majority.
            match cells.next_if(|((other, held), _)| *other == key && held.rank == cell.rank) {
                Some(found) => matching.push(found),
                None => single.push(key),
            }
            if returned.is_full && cells.peek().is_none() {
                self.named = named.collect();
                break;
            }
        }
        self.returned = (!matching.is_empty()).then_some(Returned { cells: matching, is_full: false });
    }

    /// Records that the receiver has answered.
    pub(super) fn on_stored(&mut self) {
        self.returned = None;
    }

    /// Whether no step is left.
    pub(super) const fn is_done(&self) -> bool {
        self.named.is_empty() && self.returned.is_none()
    }
}
