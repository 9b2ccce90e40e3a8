//! Unions, intersections and differences of sets and sorted sets. A member of a set has the score 1.
//!
//! Invariant: the order of a result follows from the operands alone, and no score in it is NaN. Scores are combined
//! from the smallest operand to the largest, as in Valkey, because the order decides how sums are rounded.

use std::borrow::Cow;
use std::hash::{BuildHasher, RandomState};
use std::sync::LazyLock;

use hashbrown::HashTable;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::arguments::at_least;
use crate::error::CommandError;
use annulus_value::collection::CollectionResult;

/// Number of members for which a result makes room at once.
const RESERVED_MAX: usize = 4096;

/// A member with its score.
pub(crate) type Scored<'a> = (Cow<'a, [u8]>, f64);

/// A set or a sorted set.
pub(crate) trait Members {
    /// Number of its members.
    fn count(&self) -> usize;

    /// The score of a member, if it has this member.
    fn score(&self, member: &[u8]) -> CollectionResult<Option<f64>>;

    /// All of its members.
    fn scored(&self) -> Box<dyn Iterator<Item = CollectionResult<Scored<'_>>> + '_>;
}

/// Members, and the factor for their scores.
pub(crate) struct Operand<'a> {
    pub(crate) members: Box<dyn Members + 'a>,
    pub(crate) weight: f64,
}

/// What a command makes of its operands.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Operation {
    Union,
    Intersection,
    /// The members of the first operand that no other one has.
    Difference,
}

/// How the scores of a member in several operands are combined.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Aggregate {
    Sum,
    Minimum,
    Maximum,
    /// The sum, with each score counted as 1.
    Count,
}

impl Aggregate {
    fn weighted(self, score: f64, operand: &Operand<'_>) -> f64 {
        if self == Self::Count { operand.weight } else { score * operand.weight }
    }

    fn of(self, first: f64, second: f64) -> f64 {
        match self {
            Self::Sum | Self::Count => number_or_zero(first + second),
            Self::Minimum if second < first => second,
            Self::Maximum if second > first => second,
            Self::Minimum | Self::Maximum => first,
        }
    }
}

/// Zero times infinity, and the sum of opposite infinities, count as zero.
const fn number_or_zero(score: f64) -> f64 {
    if score.is_nan() { 0.0 } else { score }
}

impl Operation {
    /// The result for at least one operand.
    pub(crate) fn apply<'a>(
        self,
        operands: &'a [Operand<'_>],
        aggregate: Aggregate,
    ) -> CollectionResult<Vec<Scored<'a>>> {
        match self {
            Self::Union => union(operands, aggregate),
            Self::Intersection => intersection(operands, aggregate).collect(),
            Self::Difference => difference(operands),
        }
    }
}

/// Parses the LIMIT of SINTERCARD and ZINTERCARD, where 0 means none.
pub(crate) fn limit(word: &[u8]) -> Result<usize, CommandError> {
    at_least(word, 0, "ERR LIMIT can't be negative").map(|limit| if limit == 0 { usize::MAX } else { limit })
}

/// Counts the members that all operands have, up to `limit`.
pub(crate) fn count_common(operands: &[Operand<'_>], limit: usize) -> CollectionResult<usize> {
    intersection(operands, Aggregate::Sum).take(limit).try_fold(0, |count, found| found.map(|_| count + 1))
}

fn smallest_first<'a>(operands: &'a [Operand<'_>]) -> Vec<&'a Operand<'a>> {
    let mut sorted: Vec<&Operand<'_>> = operands.iter().collect();
    sorted.sort_by_key(|operand| operand.members.count());
    sorted
}

/// Members with their scores, in the order of their insertion.
struct Distinct<'a> {
    members: Vec<Scored<'a>>,
    /// The hash and the index of each.
    places: HashTable<(u64, usize)>,
    /// It is random, so that clients cannot choose members that collide.
    seed: u64,
}

impl<'a> Distinct<'a> {
    fn with_capacity(members: usize) -> Self {
        static SEED: LazyLock<u64> = LazyLock::new(|| RandomState::new().hash_one(0));
        Self { members: Vec::with_capacity(members), places: HashTable::with_capacity(members), seed: *SEED }
    }

    /// Adds a member with this score, or returns the score that it has already.
    #[inline]
    fn insert(&mut self, member: Cow<'a, [u8]>, score: f64) -> Option<&mut f64> {
        let hash = xxh3_64_with_seed(&member, self.seed);
        if let Some(place) = self.find(hash, &member) {
            return Some(&mut self.members[place].1);
        }
        self.places.insert_unique(hash, (hash, self.members.len()), |(hash, _)| *hash);
        self.members.push((member, score));
        None
    }

    fn contains(&self, member: &[u8]) -> bool {
        !self.members.is_empty() && self.find(xxh3_64_with_seed(member, self.seed), member).is_some()
    }

    #[inline]
    fn find(&self, hash: u64, member: &[u8]) -> Option<usize> {
        let is_it = |&(own, place): &(u64, usize)| own == hash && *self.members[place].0 == *member;
        self.places.find(hash, is_it).map(|(_, place)| *place)
    }
}

/// The members are in the order in which they were first met.
fn union<'a>(operands: &'a [Operand<'_>], aggregate: Aggregate) -> CollectionResult<Vec<Scored<'a>>> {
    // The count of a damaged collection can be anything.
    let most = operands.iter().fold(0_usize, |sum, operand| sum.saturating_add(operand.members.count()));
    let mut found = Distinct::with_capacity(most.min(RESERVED_MAX));
    for operand in smallest_first(operands) {
        for scored in operand.members.scored() {
            let (member, score) = scored?;
            let score = number_or_zero(aggregate.weighted(score, operand));
            if let Some(before) = found.insert(member, score) {
                *before = aggregate.of(*before, score);
            }
        }
    }
    Ok(found.members)
}

/// The members are in the order of the smallest operand, which alone is read whole.
fn intersection<'a>(
    operands: &'a [Operand<'_>],
    aggregate: Aggregate,
) -> impl Iterator<Item = CollectionResult<Scored<'a>>> {
    let mut others = smallest_first(operands);
    let first = others.remove(0);
    let common = move |scored: CollectionResult<Scored<'a>>| {
        let (member, score) = scored?;
        let mut combined = number_or_zero(aggregate.weighted(score, first));
        for other in &others {
            let Some(score) = other.members.score(&member)? else { return Ok(None) };
            combined = aggregate.of(combined, aggregate.weighted(score, other));
        }
        Ok(Some((member, combined)))
    };
    first.members.scored().map(common).filter_map(Result::transpose)
}

/// The members are in the order of the first operand. Another operand is read whole only if it is smaller.
fn difference<'a>(operands: &'a [Operand<'_>]) -> CollectionResult<Vec<Scored<'a>>> {
    let first = &operands[0].members;
    let mut excluded = Distinct::with_capacity(0);
    let mut larger = Vec::new();
    for Operand { members, .. } in &operands[1..] {
        if members.count() >= first.count() {
            larger.push(members);
            continue;
        }
        for scored in members.scored() {
            excluded.insert(scored?.0, 0.0);
        }
    }
    let mut result = Vec::with_capacity(first.count().min(RESERVED_MAX));
    'members: for scored in first.scored() {
        let (member, score) = scored?;
        if excluded.contains(&member) {
            continue;
        }
        for members in &larger {
            if members.score(&member)?.is_some() {
                continue 'members;
            }
        }
        result.push((member, score));
    }
    Ok(result)
}
