//! Explains to operators why a key is stored on its replicas.
//!
//! Invariant: the explanation comes from the code that computes the preference lists, so they cannot disagree. It is
//! not used on the path of a request.

use super::{Place, Walk};
use annulus_core::types::{NodeNumber, Token, Zone};

/// Why a node was chosen or skipped.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Reason {
    /// The first node of its zone: chosen.
    NewZone,
    /// Its zone already has a replica: chosen only if there are fewer zones than replicas.
    SameZone,
    /// Another virtual node of a node that was already considered.
    SameNode,
}

/// A virtual node that was considered.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Step {
    /// Its token.
    pub token: Token,
    /// Its node.
    pub node: NodeNumber,
    /// The node's zone.
    pub zone: Zone,
    /// Why the node was chosen or skipped.
    pub reason: Reason,
}

/// The steps from a token to its replicas.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Explanation {
    /// The key's token.
    pub token: Token,
    /// The virtual nodes clockwise from the token, until the list was complete.
    pub steps: Vec<Step>,
    /// The replicas, the preferred one first.
    pub preference_list: Vec<NodeNumber>,
}

pub(super) fn explain(walk: &Walk<'_>, token: Token, start: usize) -> Explanation {
    let mut steps = Vec::new();
    let mut preference_list = Vec::new();
    walk.from(start, &mut preference_list, |&Place { token, member }, reason| {
        steps.push(Step { token, node: member.node, zone: member.zone, reason });
    });
    Explanation { token, steps, preference_list }
}
