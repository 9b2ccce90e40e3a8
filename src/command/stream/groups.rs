//! The groups of a stream, their consumers and their pending entries, as the ledger stores them.
//!
//! Invariant: a pending entry has two keys, one under its group and one under its consumer, and that consumer exists.
//! The entry of the stream that it stands for may be gone.

use std::borrow::Cow;
use std::ops::{Range, RangeInclusive};

use super::entries::Stream;
use super::id::Id;
use super::layout::{GROUP, LEDGER, OF_GROUP};
use super::record::{Reader, Record};
use annulus_core::types::WallTime;
use annulus_value::collection::{Collection, CollectionResult, Damaged, Editor};

// The third numbers of the keys of a group.
const CONSUMER: u64 = 0;
const CONSUMER_NAME: u64 = 1;
const PENDING: u64 = 2;
const OWNED: u64 = 3;

/// The time of a consumer that no client has used.
const NEVER_SEEN: WallTime = WallTime(0);

#[derive(Clone, Copy, Debug)]
pub(crate) struct Group {
    number: u64,
    /// The id of the last entry that was delivered.
    pub last_id: Id,
    /// How many of the entries that were ever added lie up to that one, if that is known.
    pub(crate) entries_read: Option<u64>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Consumer {
    pub(crate) number: u64,
    /// When it last asked for entries.
    pub(crate) seen: WallTime,
    /// When it last got entries.
    pub(crate) active: Option<WallTime>,
}

/// An entry that was delivered and is not acknowledged.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Pending {
    /// The number of its consumer.
    pub(super) owner: u64,
    pub(crate) delivered: WallTime,
    pub(crate) deliveries: u64,
}

/// The positions of the keys that begin with the numbers of `prefix` and then `last`.
fn with_prefix(stream: Collection<'_>, prefix: &[u64], last: u64) -> CollectionResult<Range<usize>> {
    let rank = |last| stream.rank(LEDGER, &Record::named(prefix, &Record::of(&[last])));
    let start = rank(last)?;
    let end = rank(last.checked_add(1).ok_or(Damaged)?)?;
    if start <= end { Ok(start..end) } else { Err(Damaged.into()) }
}

/// The stored form of a number that may be unknown.
fn or_zero(number: Option<u64>) -> u64 {
    number.map_or(0, |number| number.saturating_add(1))
}

impl Group {
    fn read(bytes: &[u8]) -> CollectionResult<Self> {
        let [number, ms, sequence, read] = Reader(bytes).numbers()?;
        Ok(Self { number, last_id: Id { ms, sequence }, entries_read: read.checked_sub(1) })
    }

    pub(super) fn find(stream: Collection<'_>, name: &[u8]) -> CollectionResult<Option<Self>> {
        stream.get(LEDGER, &Record::named(&[GROUP], name))?.map(|value| Self::read(&value)).transpose()
    }

    pub(super) fn count(stream: Collection<'_>) -> CollectionResult<usize> {
        Ok(with_prefix(stream, &[], GROUP)?.len())
    }

    /// All groups in the order of their names.
    pub(crate) fn all(stream: Collection<'_>) -> CollectionResult<Vec<(Vec<u8>, Self)>> {
        let mut groups = Vec::new();
        for entry in stream.range(LEDGER, with_prefix(stream, &[], GROUP)?) {
            let entry = entry?;
            groups.push((entry.key.get(1..).ok_or(Damaged)?.to_vec(), Self::read(&entry.value)?));
        }
        Ok(groups)
    }

    /// Adds a group whose name is new. This creates the stream if the key is absent.
    pub(super) fn create(
        editor: &mut Editor<'_>,
        name: &[u8],
        last_id: Id,
        entries_read: Option<u64>,
    ) -> CollectionResult<()> {
        let mut head = Stream::open(editor.read())?.head;
        let number = head.groups_created;
        head.groups_created = number.checked_add(1).ok_or(Damaged)?;
        head.save(editor)?;
        Self { number, last_id, entries_read }.save(editor, name)
    }

    pub(super) fn save(&self, editor: &mut Editor<'_>, name: &[u8]) -> CollectionResult<()> {
        let value =
            Record::of(&[self.number, self.last_id.ms, self.last_id.sequence, or_zero(self.entries_read)]);
        editor.put(LEDGER, &Record::named(&[GROUP], name), &value).map(drop)
    }

    /// Removes the group with its consumers and pending entries.
    pub(super) fn destroy(self, editor: &mut Editor<'_>, name: &[u8]) -> CollectionResult<()> {
        let positions = with_prefix(editor.read(), &[OF_GROUP], self.number)?;
        editor.remove_range(LEDGER, positions)?;
        editor.remove(LEDGER, &Record::named(&[GROUP], name)).map(drop)
    }

    fn positions(&self, stream: Collection<'_>, kind: u64) -> CollectionResult<Range<usize>> {
        with_prefix(stream, &[OF_GROUP, self.number], kind)
    }
}

impl Consumer {
    fn read(bytes: &[u8]) -> CollectionResult<Self> {
        let [number, seen, active] = Reader(bytes).numbers()?;
        Ok(Self { number, seen: WallTime(seen), active: active.checked_sub(1).map(WallTime) })
    }
}

/// The consumers of a group.
impl Group {
    fn consumer_key(&self, name: &[u8]) -> Record {
        Record::named(&[OF_GROUP, self.number, CONSUMER], name)
    }

    fn name_key(&self, consumer: u64) -> Record {
        Record::of(&[OF_GROUP, self.number, CONSUMER_NAME, consumer])
    }

    pub(super) fn consumer(&self, stream: Collection<'_>, name: &[u8]) -> CollectionResult<Option<Consumer>> {
        stream.get(LEDGER, &self.consumer_key(name))?.map(|value| Consumer::read(&value)).transpose()
    }

    /// A consumer with an unused number, which is not saved yet.
    pub(super) fn new_consumer(&self, stream: Collection<'_>, now: WallTime) -> CollectionResult<Consumer> {
        let number = match stream.range(LEDGER, self.positions(stream, CONSUMER_NAME)?).next_back() {
            None => 0,
            Some(last) => Reader(&last?.key).numbers::<4>()?[3].checked_add(1).ok_or(Damaged)?,
        };
        Ok(Consumer { number, seen: now, active: None })
    }

    pub(super) fn consumer_name<'a>(
        &self,
        stream: Collection<'a>,
        number: u64,
    ) -> CollectionResult<Cow<'a, [u8]>> {
        Ok(stream.get(LEDGER, &self.name_key(number))?.ok_or(Damaged)?)
    }

    /// The number of the [listed consumers](Self::listed_consumers).
    pub(super) fn consumer_count(&self, stream: Collection<'_>) -> CollectionResult<usize> {
        let has_unlisted = self.consumer(stream, b"")?.is_some_and(|it| it.seen == NEVER_SEEN);
        Ok(self.positions(stream, CONSUMER)?.len().saturating_sub(has_unlisted.into()))
    }

    /// The consumers without the [nameless one](Self::nameless_consumer), unless a client has used that too.
    pub(super) fn listed_consumers(
        &self,
        stream: Collection<'_>,
    ) -> CollectionResult<Vec<(Vec<u8>, Consumer)>> {
        let mut consumers = self.consumers(stream)?;
        consumers.retain(|(name, consumer)| !name.is_empty() || consumer.seen != NEVER_SEEN);
        Ok(consumers)
    }

    /// All consumers in the order of their names.
    pub(crate) fn consumers(&self, stream: Collection<'_>) -> CollectionResult<Vec<(Vec<u8>, Consumer)>> {
        let mut consumers = Vec::new();
        let name_at = self.consumer_key(b"").len();
        for entry in stream.range(LEDGER, self.positions(stream, CONSUMER)?) {
            let entry = entry?;
            consumers
                .push((entry.key.get(name_at..).ok_or(Damaged)?.to_vec(), Consumer::read(&entry.value)?));
        }
        Ok(consumers)
    }

    pub(super) fn save_consumer(
        &self,
        editor: &mut Editor<'_>,
        name: &[u8],
        consumer: Consumer,
    ) -> CollectionResult<()> {
        let value =
            Record::of(&[consumer.number, consumer.seen.0, or_zero(consumer.active.map(|time| time.0))]);
        if editor.put(LEDGER, &self.consumer_key(name), &value)? {
            editor.put(LEDGER, &self.name_key(consumer.number), name)?;
        }
        Ok(())
    }

    /// The number of the consumer that has the entries which were given back. This creates it if it is absent.
    pub(super) fn nameless_consumer(&self, editor: &mut Editor<'_>) -> CollectionResult<u64> {
        if let Some(consumer) = self.consumer(editor.read(), b"")? {
            return Ok(consumer.number);
        }
        let consumer = self.new_consumer(editor.read(), NEVER_SEEN)?;
        self.save_consumer(editor, b"", consumer).map(|()| consumer.number)
    }

    /// Removes a consumer with its pending entries, and returns their number.
    pub(super) fn remove_consumer(&self, editor: &mut Editor<'_>, name: &[u8]) -> CollectionResult<usize> {
        let Some(Consumer { number, .. }) = self.consumer(editor.read(), name)? else { return Ok(0) };
        let owned = self.pending_positions(editor.read(), Some(number), &Id::ALL)?;
        let ids = editor.read().range(LEDGER, owned.clone()).map(|entry| id_in(&entry?.key, true));
        let ids: Vec<Id> = ids.collect::<Result<_, _>>()?;
        editor.remove_range(LEDGER, owned)?;
        for id in &ids {
            editor.remove(LEDGER, &self.pending_key(None, *id))?;
        }
        editor.remove(LEDGER, &self.name_key(number))?;
        editor.remove(LEDGER, &self.consumer_key(name))?;
        Ok(ids.len())
    }
}

impl Pending {
    /// The count of deliveries stops here, because replies have signed numbers.
    pub(super) const DELIVERIES_MAX: u64 = i64::MAX as u64;

    fn read(bytes: &[u8]) -> CollectionResult<Self> {
        let [owner, delivered, deliveries] = Reader(bytes).numbers()?;
        Ok(Self { owner, delivered: WallTime(delivered), deliveries })
    }

    /// Milliseconds since its delivery, which a node with a faster clock may have recorded.
    pub(super) const fn idle_ms(&self, now: WallTime) -> u64 {
        now.0.saturating_sub(self.delivered.0)
    }
}

/// The id in the key of a pending entry, which may be the one under its consumer.
fn id_in(key: &[u8], is_under_consumer: bool) -> CollectionResult<Id> {
    let mut reader = Reader(key);
    reader.numbers::<3>()?;
    if is_under_consumer {
        reader.number()?;
    }
    Id::read(&mut reader)
}

/// The pending entries of a group. With an `owner`, a function is about those of the consumer with this number.
impl Group {
    fn pending_key(&self, owner: Option<u64>, id: Id) -> Record {
        match owner {
            None => Record::of(&[OF_GROUP, self.number, PENDING, id.ms, id.sequence]),
            Some(owner) => Record::of(&[OF_GROUP, self.number, OWNED, owner, id.ms, id.sequence]),
        }
    }

    pub(super) fn pending(&self, stream: Collection<'_>, id: Id) -> CollectionResult<Option<Pending>> {
        stream.get(LEDGER, &self.pending_key(None, id))?.map(|value| Pending::read(&value)).transpose()
    }

    /// The positions in the ledger of the pending entries with these ids.
    pub(super) fn pending_positions(
        &self,
        stream: Collection<'_>,
        owner: Option<u64>,
        ids: &RangeInclusive<Id>,
    ) -> CollectionResult<Range<usize>> {
        // No key lies between that of an id and the same key with a further byte.
        let mut behind = self.pending_key(owner, *ids.end());
        behind.push(&[0]);
        let end = stream.rank(LEDGER, &behind)?;
        Ok(stream.rank(LEDGER, &self.pending_key(owner, *ids.start()))?.min(end)..end)
    }

    /// The pending entries at positions that [`pending_positions`](Self::pending_positions) has returned.
    pub(super) fn pending_at(
        self,
        stream: Collection<'_>,
        owner: Option<u64>,
        positions: Range<usize>,
    ) -> impl DoubleEndedIterator<Item = CollectionResult<(Id, Pending)>> {
        stream.range(LEDGER, positions).map(move |entry| {
            let entry = entry?;
            let id = id_in(&entry.key, owner.is_some())?;
            match owner {
                None => Ok((id, Pending::read(&entry.value)?)),
                Some(_) => Ok((id, self.pending(stream, id)?.ok_or(Damaged)?)),
            }
        })
    }

    /// Makes an entry pending, and takes it from any other consumer.
    pub(super) fn set_pending(
        &self,
        editor: &mut Editor<'_>,
        id: Id,
        pending: Pending,
    ) -> CollectionResult<()> {
        let former_owner = self.pending(editor.read(), id)?.map(|former| former.owner);
        if former_owner != Some(pending.owner) {
            if former_owner.is_some() {
                editor.remove(LEDGER, &self.pending_key(former_owner, id))?;
            }
            editor.put(LEDGER, &self.pending_key(Some(pending.owner), id), &[])?;
        }
        let value = Record::of(&[
            pending.owner,
            pending.delivered.0,
            pending.deliveries.min(Pending::DELIVERIES_MAX),
        ]);
        editor.put(LEDGER, &self.pending_key(None, id), &value).map(drop)
    }

    /// Returns whether the entry was pending.
    pub(super) fn remove_pending(&self, editor: &mut Editor<'_>, id: Id) -> CollectionResult<bool> {
        let Some(pending) = self.pending(editor.read(), id)? else { return Ok(false) };
        editor.remove(LEDGER, &self.pending_key(Some(pending.owner), id))?;
        editor.remove(LEDGER, &self.pending_key(None, id))
    }
}
