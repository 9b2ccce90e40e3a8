//! The parts of the ring whose rounds a node drives.
//!
//! Invariant: the keys of a part have the same replicas. Of these, the one with the lowest number drives the rounds, so
//! every node knows without asking who does. Revoked replicas are left out if the others are a majority: they drop what
//! they hold before they count again. A revocation begins an epoch, so all nodes agree on who is left out.

use std::ops::RangeInclusive;

use crate::view::RoutingView;
use annulus_core::types::{NodeNumber, Token, TokenSpan};

/// Neighbouring tokens with the same replicas.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct RingPart {
    pub(super) span: TokenSpan,
    /// The replicas that compare their cells, the lowest number first.
    pub(super) members: Vec<NodeNumber>,
}

/// The parts that the local node drives, in the order of the ring. Each has `part_bits` top bits of a token in common.
pub(super) fn driven_parts(view: &RoutingView, part_bits: u32) -> Vec<RingPart> {
    let mut parts: Vec<RingPart> = Vec::new();
    for (arc, list) in view.ring.arcs() {
        let mut members: Vec<NodeNumber> =
            list.iter().copied().filter(|node| !view.is_revoked(*node)).collect();
        if members.len() <= list.len() / 2 {
            members = list.to_vec();
        }
        members.sort_unstable();
        if members.first() != Some(&view.own) {
            continue;
        }
        for span in cut(&arc, part_bits) {
            match parts.last_mut() {
                Some(last) if last.members == members && joins(last.span, span, part_bits) => {
                    last.span.last = span.last;
                }
                _ => parts.push(RingPart { span, members: members.clone() }),
            }
        }
    }
    parts
}

/// Whether `next` continues `span` within the same part.
fn joins(span: TokenSpan, next: TokenSpan, part_bits: u32) -> bool {
    let top_bits = |token: Token| token.0 >> (u64::BITS - part_bits);
    span.last.0.checked_add(1) == Some(next.first.0) && top_bits(span.last) == top_bits(next.first)
}

/// Cuts an arc where a part ends, so that a floor rises soon after the comparison.
fn cut(arc: &RangeInclusive<u64>, part_bits: u32) -> impl Iterator<Item = TokenSpan> + use<> {
    let first = *arc.start();
    let last = *arc.end();
    let mut next = Some(first);
    std::iter::from_fn(move || {
        let first = next?;
        let end = (first | (u64::MAX >> part_bits)).min(last);
        next = end.checked_add(1).filter(|next| *next <= last);
        Some(TokenSpan { first: Token(first), last: Token(end) })
    })
}

#[cfg(test)]
mod tests {
    use std::num::NonZeroUsize;
    use std::sync::Arc;

    use super::*;
    use crate::config::PART_BITS;
    use annulus_core::types::{Epoch, Zone};
    use annulus_protocol::ring::{Member, Ring};

    fn parts_of(nodes: u16, own: u16) -> Vec<RingPart> {
        parts_without(nodes, own, &[])
    }

    fn parts_without(nodes: u16, own: u16, revoked: &[u16]) -> Vec<RingPart> {
        let member = |node| Member {
            node: NodeNumber(node),
            token_owner: NodeNumber(node),
            zone: Zone(0),
            virtual_nodes: 32,
        };
        let members: Vec<Member> = (1..=nodes).map(member).collect();
        let ring = Ring::new(&members, NonZeroUsize::new(3).expect("not 0"), 7);
        let mut view = RoutingView::new(Epoch(1), Arc::new(ring), NodeNumber(own), []);
        view.set_revoked(revoked.iter().copied().map(NodeNumber));
        driven_parts(&view, PART_BITS)
    }

    #[test]
    fn a_majority_compares_without_a_revoked_replica_and_a_minority_waits_for_it() {
        let members = |own, revoked: &[u16]| {
            parts_without(3, own, revoked)
                .first()
                .map(|part| part.members.iter().map(|node| node.0).collect())
        };
        assert_eq!(members(1, &[3]), Some(vec![1, 2]));
        assert_eq!(members(1, &[1]), None, "another node drives the rounds");
        assert_eq!(members(2, &[1]), Some(vec![2, 3]));
        assert_eq!(members(1, &[2, 3]), Some(vec![1, 2, 3]));
    }

    #[test]
    fn one_node_drives_each_part_of_the_ring() {
        assert_eq!(parts_of(3, 1).len(), 1 << PART_BITS, "all have the same replicas");
        assert!(parts_of(3, 2).is_empty());
        for nodes in [1, 2, 5, 9] {
            let mut all: Vec<RingPart> = (1..=nodes).flat_map(|own| parts_of(nodes, own)).collect();
            all.sort_by_key(|part| part.span.first);
            assert_eq!(
                (all[0].span.first, all.last().map(|part| part.span.last)),
                (Token(0), Some(Token(u64::MAX)))
            );
            for pair in all.windows(2) {
                assert_eq!(pair[0].span.last.0 + 1, pair[1].span.first.0);
            }
        }
    }
}
