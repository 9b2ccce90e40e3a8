//! What the rounds have found for each set of replicas, for operators.
//!
//! Invariant: no decision depends on it. Keys are spread evenly over the ring, so what the first digests of a
//! comparison show is taken as a sample of the ranges that remain.

use std::collections::BTreeMap;

use crate::anti_entropy::parts::RingPart;
use annulus_core::types::{NodeNumber, Timestamp, TokenSpan};

/// The share of the ring that a span has, from 0 to 1.
pub(super) fn share_of(span: TokenSpan) -> f64 {
    (span.last.0 - span.first.0) as f64 / u64::MAX as f64
}

/// What the first digests of some ranges have shown.
#[derive(Default, Debug)]
pub(super) struct Sample {
    /// Their share of the ring.
    pub(super) share: f64,
    /// How many recent cells each replica had fewer than the one with the most.
    pub(super) lacking: BTreeMap<NodeNumber, u64>,
}

/// The ranges that have the same replicas.
#[derive(Default, Debug)]
pub struct ReplicaSet {
    /// Their share of the ring, from 0 to 1.
    pub share: f64,
    /// When a comparison last left all of them equal.
    pub agreed_at: Option<Timestamp>,
    /// Keys that the present or last comparison has repaired.
    pub repaired: u64,
    /// Bytes of the digests and lists in it.
    pub compared_bytes: u64,
    /// Whether it has left a part for the next time.
    pub is_postponed: bool,
    /// Number of parts.
    parts: usize,
    /// The parts that the present comparison has left equal, and their share.
    agreed: (usize, f64),
    pub(super) sample: Sample,
}

impl ReplicaSet {
    /// An estimate of the cells that each replica still lacks.
    pub fn behind(&self) -> impl Iterator<Item = (NodeNumber, u64)> {
        let factor = (self.share - self.agreed.1) / self.sample.share;
        self.sample.lacking.iter().map(move |(node, cells)| (*node, (*cells as f64 * factor).round() as u64))
    }

    /// Records that the replicas have the same cells in a part.
    pub(super) fn record_agreed(&mut self, now: Timestamp, span: TokenSpan) {
        self.agreed = (self.agreed.0 + 1, self.agreed.1 + share_of(span));
        if self.agreed.0 == self.parts {
            self.agreed_at = Some(now);
        }
    }
}

/// The sets whose rounds a node drives, by their members.
pub type ReplicaSets = BTreeMap<Vec<NodeNumber>, ReplicaSet>;

/// The sets of these parts at the beginning of a comparison.
pub(super) fn renewed(before: &ReplicaSets, parts: &[RingPart]) -> ReplicaSets {
    let mut sets = ReplicaSets::new();
    for RingPart { span, members } in parts {
        let set = sets.entry(members.clone()).or_default();
        set.agreed_at = before.get(members).and_then(|before| before.agreed_at);
        set.share += share_of(*span);
        set.parts += 1;
    }
    sets
}

#[cfg(test)]
mod tests {
    use super::*;
    use annulus_core::types::Token;

    #[test]
    fn a_replica_is_less_behind_with_each_part_that_is_equal() {
        let node = NodeNumber(2);
        let quarter = |at: u64| TokenSpan { first: Token(at << 62), last: Token(at << 62 | u64::MAX >> 2) };
        let parts = [0, 2].map(|at| RingPart { span: quarter(at), members: vec![node] });
        let (_, mut set) = renewed(&ReplicaSets::new(), &parts).pop_first().unwrap();
        set.sample = Sample { share: 0.125, lacking: [(node, 10)].into() };
        for (part, behind) in parts.iter().zip([40, 20]) {
            assert_eq!((set.behind().next(), set.agreed_at), (Some((node, behind)), None));
            set.record_agreed(Timestamp(7), part.span);
        }
        assert_eq!((set.behind().next(), set.agreed_at), (Some((node, 0)), Some(Timestamp(7))));
    }
}
