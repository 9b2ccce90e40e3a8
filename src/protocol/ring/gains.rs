//! Which nodes lack data when a new ring replaces an old one.
//!
//! Invariant: once every node has received what it lacks, a majority of the new owners of a token has everything that a
//! majority of the old owners was known to have. Where a token gets fewer owners, each of them has confirmed its data
//! in its present incarnation. This module does not know which nodes are alive.

use std::collections::BTreeSet;

use crate::ring::Ring;
use annulus_core::types::{NodeNumber, Token};

/// The preference lists of both rings for every arc on which they may differ; some pairs are repeated.
pub fn pairs<'r>(old: &'r Ring, new: &'r Ring) -> impl Iterator<Item = (&'r [NodeNumber], &'r [NodeNumber])> {
    // Between two neighbouring tokens of either ring the lists do not change, and the arc includes the second token.
    let ends = old.tokens.iter().chain(&new.tokens);
    ends.map(|&end| (old.preference_list(Token(end)), new.preference_list(Token(end))))
}

/// Whether `node` needs data of the old owners before the new owners take over: if it is a new owner, or if there will
/// be fewer owners than before. In the second case, a majority of the remaining owners may lack a write that a majority
/// of the old ones has. Even where that is impossible, each remaining owner confirms its data, because the others will
/// drop theirs.
#[must_use]
pub fn lacks(node: NodeNumber, old: &[NodeNumber], new: &[NodeNumber]) -> bool {
    new.contains(&node) && (!old.contains(&node) || new.len() < old.len())
}

/// The share of the ring, from 0 to 1, for whose old and new owners `fits` returns `true`.
#[must_use]
pub fn share(old: &Ring, new: &Ring, fits: impl Fn(&[NodeNumber], &[NodeNumber]) -> bool) -> f64 {
    let mut ends: Vec<u64> = old.tokens.iter().chain(&new.tokens).copied().collect();
    ends.sort_unstable();
    ends.dedup();
    let Some(&last) = ends.last() else { return 0.0 };
    let lists = |end: u64| (old.preference_list(Token(end)), new.preference_list(Token(end)));
    let mut start = last;
    let mut sum = 0.0;
    for end in ends.iter().copied() {
        // With a single token the arc is the whole ring.
        let length = if ends.len() == 1 { u64::MAX } else { end.wrapping_sub(start) };
        let (old, new) = lists(end);
        sum += if fits(old, new) { length as f64 } else { 0.0 };
        start = end;
    }
    sum / 2f64.powi(64)
}

/// The nodes that lack something.
#[must_use]
pub fn gains(old: &Ring, new: &Ring) -> BTreeSet<NodeNumber> {
    let lacking = |(old, new): (_, &[NodeNumber])| {
        new.iter().copied().filter(|&node| lacks(node, old, new)).collect::<Vec<_>>()
    };
    pairs(old, new).flat_map(lacking).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lacking(old: &[u16], new: &[u16]) -> Vec<u16> {
        let numbers = |list: &[u16]| list.iter().copied().map(NodeNumber).collect::<Vec<_>>();
        let old = numbers(old);
        let new = numbers(new);
        new.iter().filter(|&&node| lacks(node, &old, &new)).map(|node| node.0).collect()
    }

    #[test]
    fn newcomers_lack_everything_and_so_does_each_of_fewer_owners() {
        assert_eq!(lacking(&[1, 2, 3], &[1, 2, 3]), [0u16; 0]);
        assert_eq!(lacking(&[1, 2, 3], &[4, 1, 2]), [4]);
        assert_eq!(lacking(&[1, 2, 3], &[4, 5, 1]), [4, 5]);
        assert_eq!(lacking(&[1], &[1, 2, 3]), [2, 3]);
        assert_eq!(lacking(&[1, 2], &[1]), [1], "both have it, but 1 may have died since");
        assert_eq!(lacking(&[1, 2, 3], &[1, 2]), [1, 2], "1 and 3 may have it, of which 1 is half");
        assert_eq!(lacking(&[1, 2, 3], &[2]), [2]);
        assert_eq!(lacking(&[1, 2, 3, 4], &[1, 2, 3]), [1, 2, 3], "two of them may have died since");
        assert_eq!(lacking(&[1, 2, 3, 4, 5], &[1, 2, 3]), [1, 2, 3]);
    }
}
