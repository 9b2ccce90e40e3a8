//! The consistent-hash ring: the replicas of each key, in the order of preference.
//!
//! Invariants: a ring is computed once per epoch and never changes. Every preference list has the same length, the
//! replication factor or the number of nodes if that is lower, and contains no node twice. It depends on the members,
//! not on their order. A lookup allocates nothing. The ring does not know which nodes are alive.
//!
//! Sources: Karger et al., "Consistent Hashing and Random Trees" (1997); virtual nodes and preference lists over
//! distinct nodes: DeCandia et al., "Dynamo" (2007), sections 4.2 and 4.3.

mod explain;
mod gains;

use std::num::NonZeroUsize;
use std::ops::RangeInclusive;

use xxhash_rust::xxh3::xxh3_64_with_seed;

use annulus_core::types::{NodeNumber, Token, Zone};

pub use explain::{Explanation, Reason, Step};
pub use gains::{gains, lacks, pairs, share};

/// A node on the ring.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Member {
    /// Which node.
    pub node: NodeNumber,
    /// The number from which its tokens are derived: its own, or that of the node that it replaced.
    pub token_owner: NodeNumber,
    /// Its failure domain.
    pub zone: Zone,
    /// Number of its virtual nodes: its weight.
    pub virtual_nodes: u16,
}

/// A virtual node.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
struct Place {
    token: Token,
    member: Member,
}

/// The ring with precomputed preference lists.
///
/// A virtual node owns the tokens after the previous virtual node, up to and including its own.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Ring {
    places: Box<[Place]>,
    /// The tokens of `places`, contiguous for the search.
    tokens: Box<[u64]>,
    /// The preference lists of all `places`, concatenated.
    lists: Box<[NodeNumber]>,
    /// An index by the top bits of a token: the first of `places` whose token is not below that range.
    starts: Box<[u32]>,
    /// The number of low bits that the index ignores.
    shift: u32,
    replicas: usize,
    members: usize,
}

impl Ring {
    /// Returns the ring of `members`, with `replication_factor` replicas of each key, or with all members if they are
    /// fewer.
    ///
    /// If a node is listed twice, the first entry counts. A member without virtual nodes owns nothing.
    #[must_use]
    pub fn new(members: &[Member], replication_factor: NonZeroUsize, seed: u64) -> Self {
        let mut members: Vec<Member> = members.iter().copied().filter(|one| one.virtual_nodes > 0).collect();
        members.sort_by_key(|member| member.node);
        members.dedup_by_key(|member| member.node);
        let places = places(&members, seed);
        let replicas = replication_factor.get().min(members.len());
        let walk = Walk { places: &places, replicas, zones: zones(&members) };
        let mut lists = Vec::with_capacity(places.len() * replicas);
        let mut list = Vec::with_capacity(replicas);
        for start in 0..places.len() {
            walk.from(start, &mut list, |_, _| {});
            lists.extend_from_slice(&list);
        }
        let tokens: Box<[u64]> = places.iter().map(|place| place.token.0).collect();
        let (starts, shift) = index(&tokens);
        Self {
            places: places.into(),
            tokens,
            lists: lists.into(),
            starts,
            shift,
            replicas,
            members: members.len(),
        }
    }

    /// Number of replicas of each key; 0 without members.
    #[inline]
    #[must_use]
    pub fn replicas(&self) -> usize {
        self.replicas
    }

    /// Number of nodes that own keys.
    #[must_use]
    pub const fn owners(&self) -> usize {
        self.members
    }

    /// How many of a key's other replicas must deliver everything to a node that has lost its data: N-W+1 for N
    /// replicas and a majority of W, so that at least one of them has any acknowledged write.
    #[must_use]
    pub fn sources(&self) -> usize {
        self.replicas - self.replicas / 2
    }

    /// The replicas of keys at `token`, the preferred one first; empty without members.
    #[inline]
    #[must_use]
    pub fn preference_list(&self, token: Token) -> &[NodeNumber] {
        let first = self.place_of(token) * self.replicas;
        &self.lists[first..first + self.replicas]
    }

    /// Whether `node` owns any keys.
    #[must_use]
    pub fn has(&self, node: NodeNumber) -> bool {
        self.places.iter().any(|place| place.member.node == node)
    }

    /// The index of the virtual node that owns `token`; 0 on an empty ring.
    #[inline]
    fn place_of(&self, token: Token) -> usize {
        let mut place = self.starts[(token.0 >> self.shift) as usize] as usize;
        while place < self.tokens.len() && self.tokens[place] < token.0 {
            place += 1;
        }
        // After the last virtual node the ring wraps around.
        if place < self.tokens.len() { place } else { 0 }
    }

    /// The arcs of the ring in the order of their tokens, each with its preference list.
    ///
    /// The arc that contains the end of the token range is returned as two parts, first and last.
    pub fn arcs(&self) -> impl Iterator<Item = (RangeInclusive<u64>, &[NodeNumber])> {
        let behind_last = self.tokens.last().and_then(|last| last.checked_add(1));
        let starts = self.tokens.iter().scan(Some(0), |next, &token| {
            let start = *next;
            *next = token.checked_add(1);
            Some(start.map(|start| start..=token))
        });
        let lists = self.lists.chunks_exact(self.replicas.max(1));
        let wrapped = behind_last.map(|start| (start..=u64::MAX, &self.lists[..self.replicas]));
        starts.zip(lists).filter_map(|(arc, list)| Some((arc?, list))).chain(wrapped)
    }

    /// Explains why `token` is stored on its replicas.
    #[must_use]
    pub fn explain(&self, token: Token) -> Explanation {
        let members: Vec<Member> = self.places.iter().map(|place| place.member).collect();
        let walk = Walk { places: &self.places, replicas: self.replicas, zones: zones(&members) };
        explain::explain(&walk, token, self.place_of(token))
    }
}

/// The virtual nodes of `members`, in the order of their tokens.
///
/// A token is a hash of the node's number and the index of the virtual node, so tokens do not move when other nodes
/// join. If two are equal, the node with the lower number owns the keys.
fn places(members: &[Member], seed: u64) -> Vec<Place> {
    let mut places: Vec<Place> = members
        .iter()
        .flat_map(|&member| {
            (0..member.virtual_nodes).map(move |number| {
                let [high, low] = number.to_be_bytes();
                let [seat_high, seat_low] = member.token_owner.0.to_be_bytes();
                let token = Token(xxh3_64_with_seed(&[seat_high, seat_low, high, low], seed));
                Place { token, member }
            })
        })
        .collect();
    places.sort_unstable();
    places
}

fn zones(members: &[Member]) -> usize {
    let mut zones: Vec<Zone> = members.iter().map(|member| member.zone).collect();
    zones.sort_unstable();
    zones.dedup();
    zones.len()
}

/// Builds the index by top bits, with at least as many entries as tokens; also returns the number of ignored bits.
fn index(tokens: &[u64]) -> (Box<[u32]>, u32) {
    let bits = (2 * tokens.len()).next_power_of_two().trailing_zeros().max(1);
    let shift = u64::BITS - bits;
    let start = |range: u64| tokens.partition_point(|&token| token < range << shift);
    let starts = (0..1u64 << bits)
        .map(|range| u32::try_from(start(range)).expect("65,536 nodes of 65,535 places stay below 2^32"))
        .collect();
    (starts, shift)
}

/// The walk around the ring that collects a preference list: distinct nodes, in as many zones as possible.
struct Walk<'a> {
    places: &'a [Place],
    replicas: usize,
    /// Number of zones on the ring: there is no point in looking for more.
    zones: usize,
}

impl Walk<'_> {
    /// Fills `list` with the replicas of the arc `start`, and calls `seen` for every virtual node on the way.
    ///
    /// First comes the first node of each zone on the way. If there are fewer zones than replicas, the nearest skipped
    /// nodes follow.
    fn from(&self, start: usize, list: &mut Vec<NodeNumber>, mut seen: impl FnMut(&Place, Reason)) {
        let zones_wanted = self.replicas.min(self.zones);
        let mut zones: Vec<Zone> = Vec::with_capacity(zones_wanted);
        let mut passed_over: Vec<NodeNumber> = Vec::new();
        list.clear();
        for step in 0..self.places.len() {
            if zones.len() == zones_wanted && list.len() + passed_over.len() >= self.replicas {
                break;
            }
            let place = &self.places[(start + step) % self.places.len()];
            let node = place.member.node;
            let reason = if list.contains(&node) || passed_over.contains(&node) {
                Reason::SameNode
            } else if zones.contains(&place.member.zone) {
                passed_over.push(node);
                Reason::SameZone
            } else {
                zones.push(place.member.zone);
                list.push(node);
                Reason::NewZone
            };
            seen(place, reason);
        }
        let missing = self.replicas - list.len();
        list.extend(passed_over.into_iter().take(missing));
    }
}

#[cfg(test)]
mod tests;
