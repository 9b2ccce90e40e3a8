//! Which live nodes do not reach each other. Gossip finds such nodes alive, because others pass its probes on.
//!
//! Invariant: this only informs the choice of proposers, and nothing depends on it for safety. A node reports which
//! live nodes it misses as long as it does, and a report that is not repeated expires. So a lost message, or a node
//! that is gone, leaves nothing behind. Without such nodes, nothing is sent.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::config::{REPORT_VALID, UNREACHED_REPORT_INTERVAL};
use annulus_core::types::{NodeNumber, Timestamp};

/// How long a live node must be unreachable before that is reported to the others. Longer than a link takes to be
/// established, and than a broken link precedes the suspicion.
const MISSED_MIN: Duration = Duration::from_millis(300);

/// Pairs of nodes that do not reach each other, the lower number first.
pub type Apart = BTreeSet<(NodeNumber, NodeNumber)>;

/// What one node knows.
#[derive(Debug)]
pub struct Connectivity {
    own: NodeNumber,
    /// Live nodes that this node does not reach, and since when.
    missed: BTreeMap<NodeNumber, Timestamp>,
    /// The latest report of this node, and when it was made.
    reported: (Vec<NodeNumber>, Timestamp),
    /// The reports of others, and when they arrived.
    reports: BTreeMap<NodeNumber, (Vec<NodeNumber>, Timestamp)>,
}

impl Connectivity {
    /// The state of the node `own`, which misses none.
    #[must_use]
    pub fn new(own: NodeNumber) -> Self {
        Self {
            own,
            missed: BTreeMap::new(),
            reported: (Vec::new(), Timestamp::default()),
            reports: BTreeMap::new(),
        }
    }

    /// Records which live nodes this node does not reach at present. Returns the report to be sent to all others, if
    /// one is due.
    pub fn record(&mut self, now: Timestamp, missed: &[NodeNumber]) -> Option<&[NodeNumber]> {
        self.missed.retain(|node, _| missed.contains(node));
        for &node in missed {
            self.missed.entry(node).or_insert(now);
        }
        self.reports.retain(|_, (_, at)| now < at.after(REPORT_VALID));
        // A link that breaks because its node has ended is no reason for a report: soon that node is suspected.
        let lasting = self.missed.iter().filter(|(_, since)| now >= since.after(MISSED_MIN));
        let lasting: Vec<NodeNumber> = lasting.map(|(&node, _)| node).collect();
        let (reported, at) = &self.reported;
        let repeats = !lasting.is_empty() && now >= at.after(UNREACHED_REPORT_INTERVAL);
        if lasting == *reported && !repeats {
            return None;
        }
        self.reported = (lasting, now);
        Some(&self.reported.0)
    }

    /// Handles the report of another node.
    pub fn handle(&mut self, now: Timestamp, from: NodeNumber, missed: Vec<NodeNumber>) {
        if missed.is_empty() {
            self.reports.remove(&from);
        } else {
            self.reports.insert(from, (missed, now));
        }
    }

    /// The pairs of nodes that do not reach each other, among those that `exists` accepts.
    pub fn apart(&self, exists: impl Fn(NodeNumber) -> bool) -> Apart {
        let own = self.reported.0.iter().map(|&missed| (self.own, missed));
        let others =
            self.reports.iter().flat_map(|(&from, (missed, _))| missed.iter().map(move |&it| (from, it)));
        let pairs = own.chain(others).filter(|&(one, other)| one != other && exists(one) && exists(other));
        pairs.map(|(one, other)| (one.min(other), one.max(other))).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    const NODES: [NodeNumber; 4] = [NodeNumber(0), NodeNumber(1), NodeNumber(2), NodeNumber(3)];

    #[test]
    fn a_node_that_is_missed_for_a_while_is_reported_until_it_is_reached() {
        let [own, _, missed, _] = NODES;
        let mut connectivity = Connectivity::new(own);
        let start = Timestamp(7);
        let mut told = |after: Duration, missed: &[NodeNumber]| {
            connectivity.record(start.after(after), missed).map(<[NodeNumber]>::to_vec)
        };
        assert_eq!(told(Duration::ZERO, &[missed]), None);
        assert_eq!(told(MISSED_MIN / 2, &[missed]), None);
        assert_eq!(told(MISSED_MIN, &[missed]), Some(vec![missed]));
        assert_eq!(told(MISSED_MIN + UNREACHED_REPORT_INTERVAL / 2, &[missed]), None);
        assert_eq!(told(MISSED_MIN + UNREACHED_REPORT_INTERVAL, &[missed]), Some(vec![missed]));
        assert_eq!(told(MISSED_MIN + UNREACHED_REPORT_INTERVAL * 2, &[]), Some(vec![]));
        assert_eq!(told(MISSED_MIN + UNREACHED_REPORT_INTERVAL * 9, &[]), None);
    }

    #[test]
    fn pairs_come_from_this_node_and_others_and_expire() {
        let [own, from, missed, gone] = NODES;
        let mut connectivity = Connectivity::new(own);
        let start = Timestamp(7);
        connectivity.handle(start, from, vec![missed, gone, from]);
        connectivity.handle(start, missed, vec![from]);
        let exists = |node| node != gone;
        assert_eq!(connectivity.apart(exists), Apart::from([(from, missed)]));
        connectivity.record(start, &[missed]);
        connectivity.record(start.after(MISSED_MIN), &[missed]);
        assert_eq!(connectivity.apart(exists), Apart::from([(own, missed), (from, missed)]));
        connectivity.record(start.after(REPORT_VALID), &[missed]);
        assert_eq!(connectivity.apart(exists), Apart::from([(own, missed)]));
    }
}
