//! Reads and changes [the sequences](super) of a sorted set.
//!
//! Invariant: the index is empty or has the members of sequence 0, with their scores. If a change finds that it does
//! not, the collection is damaged. A rank is a position in sequence 0.

use std::borrow::Cow;
use std::ops::Range;

use super::digits::Digits;
use super::score::{self, Stored};
use crate::collections::algebra::{Members, Scored};
use crate::collections::scan::Page;
use crate::collections::shape::Shape;
use crate::collections::{Keys, Replies};
use crate::error::CommandError;
use annulus_core::notification::KeyEvent;
use annulus_core::types::ValueType;
use annulus_value::collection::{
    Collection, CollectionResult, Damaged, Editor, Entry, Order, SEQUENCES, Sequence, require,
};

const RANKED: Sequence = Sequence { number: 0, order: Order::Key };
const INDEX: Sequence = Sequence { number: 1, order: Order::Any };

/// The orders of the sequences of a sorted set.
pub(crate) const ORDERS: [Order; SEQUENCES] = [RANKED.order, INDEX.order];

/// Without an index, a sorted set has at most so many members of at most this length.
const UNINDEXED_MEMBERS_MAX: usize = 128;
const UNINDEXED_MEMBER_BYTES_MAX: usize = 64;

/// The value of an entry of sequence 0 whose score is -0.
const NEGATIVE_ZERO: &[u8] = b"-";

/// The name of the encoding that Valkey would use.
pub(crate) fn encoding(collection: Collection<'_>) -> &'static str {
    if SortedSet(collection).has_index() { "skiplist" } else { "listpack" }
}

/// Number of members.
pub(crate) fn length(collection: Collection<'_>) -> usize {
    collection.len(RANKED)
}

/// Calls `each` with the members that have these ranks.
pub(crate) fn visit(
    set: Collection<'_>,
    ranks: Range<usize>,
    mut each: impl FnMut(&[u8]),
) -> CollectionResult<()> {
    for entry in set.range(RANKED, ranks) {
        each(split(&entry?)?.1);
    }
    Ok(())
}

/// A key of sequence 0. It allocates only for a long member.
enum Key {
    Short([u8; Self::SHORT_BYTES_MAX], usize),
    Long(Vec<u8>),
}

impl Key {
    const SHORT_BYTES_MAX: usize = score::BYTES_MAX + UNINDEXED_MEMBER_BYTES_MAX;

    #[inline(always)]
    fn of(score: f64, member: &[u8]) -> Self {
        // Adding 0 turns -0 into 0.
        Self::joined(Stored::of(score + 0.0).bytes(), member)
    }

    #[inline(always)]
    fn joined(first: &[u8], second: &[u8]) -> Self {
        let mut bytes = [0; Self::SHORT_BYTES_MAX];
        let length = first.len() + second.len();
        if length > bytes.len() {
            return Self::Long([first, second].concat());
        }
        bytes[..first.len()].copy_from_slice(first);
        bytes[first.len()..length].copy_from_slice(second);
        Self::Short(bytes, length)
    }

    fn bytes(&self) -> &[u8] {
        match self {
            Self::Short(bytes, length) => &bytes[..*length],
            Self::Long(bytes) => bytes,
        }
    }
}

/// The score and the member of an entry of sequence 0.
#[inline]
fn split<'e>(entry: &'e Entry<'_>) -> Result<(f64, &'e [u8]), Damaged> {
    split_parts(&entry.key, &entry.value)
}

/// The same for the key and the value of that entry.
#[inline]
fn split_parts<'k>(key: &'k [u8], value: &[u8]) -> Result<(f64, &'k [u8]), Damaged> {
    let (score, member) = score::split(key)?;
    Ok((if value.is_empty() { score } else { -0.0 }, member))
}

fn into_scored(entry: Entry<'_>) -> CollectionResult<Scored<'_>> {
    let (score, member) = split(&entry)?;
    let start = entry.key.len() - member.len();
    Ok(match entry.key {
        Cow::Borrowed(key) => (Cow::Borrowed(&key[start..]), score),
        Cow::Owned(mut key) => (Cow::Owned(key.split_off(start)), score),
    })
}

/// The order in which members are listed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Direction {
    Ascending,
    Descending,
}

impl Direction {
    /// The ranks of the members that have these positions in this direction, among `length` members.
    pub(super) const fn ranks(self, positions: Range<usize>, length: usize) -> Range<usize> {
        match self {
            Self::Ascending => positions,
            Self::Descending => length - positions.end..length - positions.start,
        }
    }
}

/// A sorted set for reading.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SortedSet<'a>(pub Collection<'a>);

impl<'a> SortedSet<'a> {
    /// The sorted set of a key, which must be absent or have this type.
    pub(super) fn read(keys: &'a mut Keys<'_>, key: &[u8]) -> Result<Self, CommandError> {
        keys.read(key, ValueType::SortedSet).map(Self)
    }

    fn has_index(self) -> bool {
        self.0.len(INDEX) > 0
    }

    /// The member with a rank below the length.
    pub(super) fn at(self, rank: usize) -> CollectionResult<Scored<'a>> {
        into_scored(self.0.at(RANKED, rank)?.ok_or(Damaged)?)
    }

    /// The members with these ranks.
    pub(super) fn range(
        self,
        ranks: Range<usize>,
    ) -> impl Iterator<Item = CollectionResult<Scored<'a>>> + use<'a> {
        self.0.range(RANKED, ranks).map(|entry| into_scored(entry?))
    }

    /// Number of members that are ordered before this member with this score.
    pub(super) fn count_before(self, score: f64, member: &[u8]) -> CollectionResult<usize> {
        self.0.rank(RANKED, Key::of(score, member).bytes())
    }

    /// Writes the members with these ranks, without the head of their list.
    pub(super) fn write(
        self,
        ranks: Range<usize>,
        direction: Direction,
        shape: Shape,
        out: &mut Replies<'_>,
    ) -> CollectionResult<()> {
        let mut entries = self.0.range(RANKED, ranks);
        while let Some(entry) =
            if direction == Direction::Ascending { entries.next() } else { entries.next_back() }
        {
            let entry = entry?;
            let (score, member) = split(&entry)?;
            write_member(member, score, shape, out);
        }
        Ok(())
    }

    /// Offers `page` the members from `cursor` on. Returns the next cursor.
    pub(super) fn scan(self, cursor: u64, page: &mut Page) -> CollectionResult<u64> {
        if !self.has_index() {
            for scored in self.range(0..self.count()) {
                let (member, score) = scored?;
                page.offer(&member, Digits::of(score).bytes());
            }
            return Ok(0);
        }
        let (positions, next) = self.0.scan(INDEX, cursor, page.count)?;
        for entry in self.0.range(INDEX, positions) {
            let entry = entry?;
            page.offer(&entry.key, Digits::with_seventeen(score::split(&entry.value)?.0).bytes());
        }
        Ok(next)
    }
}

impl Members for SortedSet<'_> {
    fn count(&self) -> usize {
        self.0.len(RANKED)
    }

    fn score(&self, member: &[u8]) -> CollectionResult<Option<f64>> {
        if self.has_index() {
            return self.0.get(INDEX, member)?.map(|stored| Ok(score::split(&stored)?.0)).transpose();
        }
        self.0.find_by_suffix(RANKED, member, |key, value| {
            let (score, found) = split_parts(key, value)?;
            Ok((found.len() == member.len()).then_some(score))
        })
    }

    fn scored(&self) -> Box<dyn Iterator<Item = CollectionResult<Scored<'_>>> + '_> {
        Box::new(self.range(0..self.count()))
    }
}

/// Writes a member, and its score if the shape has it.
#[inline]
pub(super) fn write_member(member: &[u8], score: f64, shape: Shape, out: &mut Replies<'_>) {
    if shape.write_name(member, out) {
        write_score(Some(score), out);
    }
}

/// Writes a score, or nil.
pub(super) fn write_score(score: Option<f64>, out: &mut Replies<'_>) {
    match score {
        Some(score) => out.double(Digits::of(score).bytes()),
        None => out.nil(),
    }
}

/// Whether a sorted set with these members has an index, in whichever order they were added.
pub(super) fn need_index<'m>(mut members: impl Iterator<Item = &'m [u8]>) -> bool {
    members.by_ref().take(UNINDEXED_MEMBERS_MAX).any(|member| member.len() > UNINDEXED_MEMBER_BYTES_MAX)
        || members.next().is_some()
}

/// Gives a member a score. `before` is the score that it has. If `wants_index`, the sorted set gets its index before
/// it needs one.
pub(super) fn put(
    set: &mut Editor<'_>,
    member: &[u8],
    before: Option<f64>,
    score: f64,
    wants_index: bool,
) -> CollectionResult<()> {
    let had_index = SortedSet(set.read()).has_index();
    if let Some(before) = before {
        require(set.remove(RANKED, Key::of(before, member).bytes())?)?;
    }
    let has_index = had_index
        || wants_index
        || member.len() > UNINDEXED_MEMBER_BYTES_MAX
        || set.read().len(RANKED) >= UNINDEXED_MEMBERS_MAX;
    if has_index && !had_index {
        build_index(set)?;
    }
    put_ranked(set, member, score, has_index)?;
    if has_index {
        set.put(INDEX, member, Stored::of(score).bytes())?;
    }
    Ok(())
}

fn put_ranked(set: &mut Editor<'_>, member: &[u8], score: f64, has_index: bool) -> CollectionResult<()> {
    let is_negative_zero = has_index && score == 0.0 && score.is_sign_negative();
    let value = if is_negative_zero { NEGATIVE_ZERO } else { &[] };
    Ok(require(set.put(RANKED, Key::of(score, member).bytes(), value)?)?)
}

/// Shows `change` the score of a member, and gives the member the score that it returns, if any. For `wants_index` see
/// [`put`].
#[inline]
pub(super) fn update(
    set: &mut Editor<'_>,
    member: &[u8],
    wants_index: bool,
    change: impl FnOnce(Option<f64>) -> Option<f64>,
) -> CollectionResult<()> {
    if !SortedSet(set.read()).has_index() {
        let before = SortedSet(set.read()).score(member)?;
        return change(before).map_or(Ok(()), |score| put(set, member, before, score, wants_index));
    }
    let mut before = Ok(None);
    let mut new = None;
    set.update(INDEX, member, |stored| {
        before = stored.map(|stored| score::split(stored).map(|(score, _)| score)).transpose();
        new = before.ok().and_then(change);
        new.map(Stored::of)
    })?;
    let (before, Some(score)) = (before?, new) else { return Ok(()) };
    if let Some(before) = before {
        require(set.remove(RANKED, Key::of(before, member).bytes())?)?;
    }
    put_ranked(set, member, score, true)
}

/// Adds a member with a score that is not NaN, unless it is there. Returns whether it is new.
pub(crate) fn insert(set: &mut Editor<'_>, member: &[u8], score: f64) -> CollectionResult<bool> {
    let is_new = SortedSet(set.read()).score(member)?.is_none();
    if is_new {
        put(set, member, None, score, false)?;
    }
    Ok(is_new)
}

#[cold]
fn build_index(set: &mut Editor<'_>) -> CollectionResult<()> {
    let members = copies(SortedSet(set.read()).range(0..usize::MAX))?;
    members
        .iter()
        .try_for_each(|(member, score)| set.put(INDEX, member, Stored::of(*score).bytes()).map(drop))
}

/// Removes a member. Returns whether it was there.
pub(super) fn remove(set: &mut Editor<'_>, member: &[u8]) -> CollectionResult<bool> {
    let Some(score) = SortedSet(set.read()).score(member)? else { return Ok(false) };
    require(set.remove(RANKED, Key::of(score, member).bytes())?)?;
    if SortedSet(set.read()).has_index() {
        set.remove(INDEX, member)?;
    }
    Ok(true)
}

/// Removes the members with ranks below the length.
pub(super) fn remove_ranks(set: &mut Editor<'_>, ranks: Range<usize>) -> CollectionResult<()> {
    if ranks.len() == set.read().len(RANKED) {
        set.remove_range(INDEX, 0..ranks.len())?;
    } else if SortedSet(set.read()).has_index() {
        for rank in ranks.clone() {
            let member = Key::joined(&[], &SortedSet(set.read()).at(rank)?.0);
            require(set.remove(INDEX, member.bytes())?)?;
        }
    }
    set.remove_range(RANKED, ranks)
}

/// Copies members, so that their collection can be changed.
pub(super) fn copies<'a>(
    members: impl Iterator<Item = CollectionResult<Scored<'a>>>,
) -> CollectionResult<Vec<(Vec<u8>, f64)>> {
    members.map(|scored| scored.map(|(member, score)| (member.into_owned(), score))).collect()
}

/// Replaces a key of any type, and its expiry time, by a sorted set of these members, which are different.
pub(super) fn replace(
    keys: &mut Keys<'_>,
    key: &[u8],
    members: &[(Vec<u8>, f64)],
    event: KeyEvent,
) -> Result<(), CommandError> {
    if keys.type_of(key).is_some() {
        keys.remove(key)?;
    }
    let wants_index = need_index(members.iter().map(|(member, _)| &member[..]));
    keys.edit(key, ValueType::SortedSet, |set| {
        Ok(members.iter().try_for_each(|(member, score)| put(set, member, None, *score, wants_index))?)
    })?;
    keys.events().add_if_stored(key, event);
    Ok(())
}
