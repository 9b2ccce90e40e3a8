//! Decides what the locked keys of a member's files hold, for readers that have no cluster to ask.
//!
//! Invariant: a locked key gets the value from the record of its transaction, or else the value under the lock. A
//! record applies only to a cell that still has its lock. A standalone node of release 0.5.0 took locks for data, so
//! a cell that it has written keeps what its client wrote, and loses only the bytes and the expiry time of the lock.

use std::collections::BTreeMap;

use crate::transaction::step::{Value, committed_values};
use annulus_core::cells::lock::{AttemptId, LOCK_BYTES, Lock};
use annulus_core::patch::{Draft, Edits};
use annulus_core::types::{ValueType, WallTime, WriterId};
use annulus_protocol::message::peer::{Cell, Content, Kind};
use annulus_value::collection::Collection;

/// No deadline is further from the beginning of its attempt, and no cluster has so many epochs.
const DEADLINE_MS_MAX: u64 = 24 * 3600 * 1000;
const EPOCHS_MAX: u64 = 1 << 40;

/// No transaction began before this time, in 2020, or begins after that one, in 2500.
const BEGINNINGS_MS: std::ops::Range<u64> = 1_600_000_000_000..16_725_000_000_000;

/// A value with its expiry time and type.
pub(crate) type Held = (Vec<u8>, Option<WallTime>, ValueType);

/// What a key holds without its lock.
#[derive(PartialEq, Eq, Debug)]
pub struct Settled {
    /// `None` if the key is absent.
    pub value: Option<Held>,
    /// Whether a record has given the value.
    pub is_committed: bool,
}

/// The new values of committed transactions.
#[derive(Default)]
pub struct Records<'a>(BTreeMap<(AttemptId, &'a [u8]), Value<'a>>);

impl<'a> Records<'a> {
    /// Reads records from their stored keys and values.
    pub fn of(records: impl Iterator<Item = (&'a [u8], &'a [u8])>) -> Self {
        Self(records.flat_map(|(key, record)| committed_values(key, record)).collect())
    }

    /// What a key holds without its lock; `None` if its cell has no trace of one. The files must be known to have
    /// locks or records, unless the cell has the expiry time of a lock.
    pub fn settle(&self, key: &[u8], cell: Cell<'_>) -> Option<Settled> {
        let Content::Value { value, expires_at, value_type } = cell.content else { return None };
        if cell.version.writer.may_be_standalone() {
            return without_traces(value, expires_at, value_type)
                .map(|value| Settled { value, is_committed: false });
        }
        let lock = Lock::of(value, expires_at)?;
        let under = lock.under.unwrap_or_default().0;
        let mut edits = Edits::default();
        edits.reset(under.len());
        let mut draft = Draft::new(under, &mut edits);
        let new = self.0.get(&(lock.attempt, key)).and_then(|new| new.apply(&mut draft, value_type));
        let value = match new {
            Some(Kind::Value { expires_at, value_type }) => {
                Some((std::mem::take(draft.contiguous_mut()), expires_at, value_type))
            }
            Some(_) => None,
            None => lock.under.map(|(value, expires_at)| (value.to_vec(), expires_at, value_type)),
        };
        Some(Settled { value, is_committed: new.is_some() })
    }
}

/// Mends a value that a standalone node may have made from a locked cell; `None` if it has no trace of a lock. APPEND
/// has left the lock in its middle, SET with KEEPTTL only its expiry time, and EXPIRE or PERSIST only its bytes.
#[expect(clippy::option_option, reason = "the inner one is the value or its absence")]
fn without_traces(value: &[u8], expires_at: Option<WallTime>, value_type: ValueType) -> Option<Option<Held>> {
    let is_marked = expires_at.is_some_and(WallTime::marks_lock);
    let last = value.len().checked_sub(LOCK_BYTES);
    // A large collection without a lock consists of words of four bytes.
    let may_have_grown = is_marked || value_type.is_collection() && !value.len().is_multiple_of(4);
    let mut places = last.into_iter().flat_map(|last| (if may_have_grown { 0 } else { last }..=last).rev());
    let found = places.find_map(|at| Some((at, plausible_lock(&value[at..at + LOCK_BYTES])?)));
    let Some((at, lock)) = found else { return is_marked.then(|| Some((value.to_vec(), None, value_type))) };
    let expiry = if is_marked { lock.under.and_then(|(_, expiry)| expiry) } else { expires_at };
    // The parts of a collection that has grown behind the lock refer to each other by their places.
    if value_type.is_collection() && Some(at) != last {
        let compacted = Collection::new(value.into()).ok().and_then(|grown| grown.compacted().ok());
        return Some(Some((compacted.unwrap_or_else(|| value.to_vec()), expiry, value_type)));
    }
    let rest = [&value[..at], &value[at + LOCK_BYTES..]].concat();
    let exists = !rest.is_empty() || expires_at == Some(WallTime::LOCKED);
    Some(exists.then_some((rest, expiry, value_type)))
}

/// The lock in these bytes, if a node could have written it.
fn plausible_lock(bytes: &[u8]) -> Option<Lock<'_>> {
    let lock = Lock::of(bytes, Some(WallTime::LOCKED))?;
    let AttemptId { number, deadline, flushed, .. } = lock.attempt;
    let begun_ms = number.stamp.wall().0;
    let is_timely = BEGINNINGS_MS.contains(&begun_ms) && deadline.0.abs_diff(begun_ms) <= DEADLINE_MS_MAX;
    (is_timely && flushed.0 < EPOCHS_MAX && number.writer != WriterId(0)).then_some(lock)
}

#[test]
fn what_a_standalone_node_has_written_over_a_lock_stays() {
    use crate::transaction::step::{Blob, Record, record_key};
    use annulus_core::types::{Epoch, Stamp, Version};

    let begun = WallTime(1_800_000_000_000);
    let writer = WriterId::new(WriterId::STANDALONE, 0).expect("it fits");
    let number = Version { stamp: Stamp::at(begun), writer };
    let attempt = AttemptId { number, deadline: WallTime(begun.0 + 300), flushed: Epoch(0), durable: false };
    let mut edits = Edits::default();
    Lock::put(attempt, Some(Some(WallTime(77))), &mut Draft::new(&[], &mut edits));
    let lock = std::mem::take(Draft::new(&[], &mut edits).contiguous_mut());
    let name = record_key(&attempt);
    let record = Record(vec![(Blob(b"k"), Some(Value::String(Blob(b"new"), None)))]);
    let record = record.encode();
    let records = Records::of([(&name[..], &record[..])].into_iter());
    let settle = |writer, parts: &[&[u8]], expires_at: Option<u64>| {
        let value = parts.concat();
        let content = Content::string(&value, expires_at.map(WallTime));
        let settled = records.settle(b"k", Cell { version: Version { writer, ..number }, content })?;
        Some(
            settled
                .value
                .map(|(value, at, _)| (String::from_utf8_lossy(&value).into_owned(), at.map(|at| at.0))),
        )
    };
    let holds = |value: &str, expiry| Some(Some((value.to_owned(), expiry)));
    let locked = Some(WallTime::LOCKED.0);
    let absent = Some(WallTime::LOCKED_ABSENCE.0);
    let long = "x".repeat(80);
    assert_eq!(settle(writer.of_ballots(), &[b"old", &lock], locked), holds("new", None));
    assert_eq!(settle(writer.of_ballots(), &[b"old", &lock], None), None);
    assert_eq!(settle(writer, &[b"Old", &lock], locked), holds("Old", Some(77)));
    assert_eq!(settle(writer, &[b"old", &lock, b"er"], locked), holds("older", Some(77)));
    assert_eq!(settle(writer, &[b"old", &lock], Some(5)), holds("old", Some(5)));
    assert_eq!(settle(writer, &[&lock], absent), Some(None));
    assert_eq!(settle(writer, &[long.as_bytes()], absent), holds(&long, None));
    assert_eq!(settle(writer, &[b"short"], locked), holds("short", None));
    assert_eq!(settle(writer, &[long.as_bytes()], None), None);
}

#[test]
fn a_collection_that_has_grown_behind_its_lock_is_whole_again() {
    use annulus_core::types::{Epoch, Stamp, Version};
    use annulus_value::collection::{Editor, Order, Sequence};

    let fields = Sequence { number: 0, order: Order::Any };
    let mut edits = Edits::default();
    let grow = |edits: &mut Edits, numbers: std::ops::Range<u32>| {
        let mut editor = Editor::new(Draft::new(&[], edits)).expect("it is a collection");
        numbers.for_each(|it| assert_eq!(editor.put(fields, &it.to_le_bytes(), b"value"), Ok(true)));
    };
    let deadline = WallTime(1_800_000_000_000);
    let number = Version { stamp: Stamp::at(deadline), writer: WriterId(1024) };
    grow(&mut edits, 0..2000);
    let attempt = AttemptId { number, deadline, flushed: Epoch(0), durable: false };
    let marker = Lock::put(attempt, Some(None), &mut Draft::new(&[], &mut edits));
    grow(&mut edits, 2000..3000);
    let grown = std::mem::take(Draft::new(&[], &mut edits).contiguous_mut());
    for expires_at in [Some(marker), None] {
        let (value, expiry, _) =
            without_traces(&grown, expires_at, ValueType::Hash).flatten().expect("it exists");
        let hash = Collection::new(value[..].into()).expect("it is a collection");
        assert_eq!((hash.check([Order::Any, Order::Key]), hash.len(fields), expiry), (Ok(()), 3000, None));
    }
}
