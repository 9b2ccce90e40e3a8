//! The changes that programs and transactions make to single cells, and their answers, as types and as bytes.
//!
//! Invariant: a step begins with a byte that no update begins with. The numbers of steps and answers are their
//! positions in the enums, and records are stored in files, so new variants and fields are added at the end. A step or
//! an answer may be followed by a *tail*.

pub mod settle;

use bytes::Bytes;
use serde::{Deserialize, Serialize, Serializer};

use crate::time::ProgramTime;
use crate::transaction::homes::Route;
use crate::waiter::Try;
use crate::watch::Seen;
use crate::{Effect, Outcome, Setting};
use annulus_command::collections::Blocked;
use annulus_command::program_error::ProgramError;
use annulus_core::cells::lock::{ATTEMPT_BYTES, AttemptId};
use annulus_core::config::LONG_VALUE_BYTES_MIN;
use annulus_core::notification::KeyEvent;
use annulus_core::patch::{Draft, Patch};
use annulus_core::space::{PREFIX_BYTES, Space};
use annulus_core::types::{ValueType, Version, WallTime};
use annulus_protocol::codec::resp::reply;
use annulus_protocol::message::peer::Kind;

/// The first byte of a step.
const MARK: u8 = 2;

/// Bytes that are serialized as a whole, not one by one.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Deserialize)]
pub struct Blob<'a>(pub &'a [u8]);

impl Serialize for Blob<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(self.0)
    }
}

/// What a key holds, with its expiry time.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub enum Value<'a> {
    Absent,
    String(#[serde(borrow)] Blob<'a>, Option<WallTime>),
    Collection(Blob<'a>, Option<WallTime>, ValueType),
    /// In answers: a value with so many bytes, which is not sent because the asker may have a replica of it.
    Withheld(usize, Option<WallTime>, ValueType),
    /// In records and releases: what this patch makes of the value under the lock. The type stays.
    Patched(Blob<'a>, Option<WallTime>),
}

impl<'a> Value<'a> {
    pub(super) const fn whole(value: &'a [u8], expires_at: Option<WallTime>, value_type: ValueType) -> Self {
        match value_type.is_collection() {
            true => Self::Collection(Blob(value), expires_at, value_type),
            false => Self::String(Blob(value), expires_at),
        }
    }

    /// Changes `value`, which has the type `present`, into this one. Returns the kind of its cell, or `None` if it does
    /// not fit. The draft has no edits but its length.
    pub fn apply(self, value: &mut Draft<'_>, present: ValueType) -> Option<Kind> {
        let (bytes, expires_at, value_type) = match self {
            Self::Absent => return Some(Kind::Tombstone),
            Self::String(bytes, expires_at) => (bytes, expires_at, ValueType::String),
            Self::Collection(bytes, expires_at, value_type) => (bytes, expires_at, value_type),
            Self::Withheld(..) => return None,
            Self::Patched(patch, expires_at) => {
                let patch = Patch::decode(patch.0).filter(|patch| patch.fits(&value.view().whole()))?;
                value.apply(patch);
                return Some(Kind::Value { expires_at, value_type: present });
            }
        };
        value.replace().extend_from_slice(bytes.0);
        Some(Kind::Value { expires_at, value_type })
    }
}

/// A change of one cell.
#[derive(Debug, Serialize, Deserialize)]
pub enum Step<'a> {
    /// Evaluates a program that uses only this key.
    Run(#[serde(borrow)] ShippedProgram<'a>),
    /// Reads the key. If it is locked, the step `waits`, or else tells the lock.
    Read { waits: bool, wants_value: bool },
    /// Locks and reads the key, unless it has changed since `watched`.
    Lock { attempt: AttemptId, waits: bool, watched: Option<Seen> },
    /// Removes the attempt's lock, if the key still has it, and gives the key a `new` value if there is one.
    Release { attempt: AttemptId, new: Option<Value<'a>> },
    /// Stores the attempt's record. One that `grows` the data is refused when memory is full.
    Commit { attempt: AttemptId, record: Blob<'a>, grows: bool },
    /// Returns the attempt's record, and keeps it from being stored later if there is none.
    Ask { attempt: AttemptId },
    /// Removes a record.
    Forget,
    /// Reads the key with its value, however long that is, also under the lock of this attempt.
    Fetch { attempt: Option<AttemptId> },
    /// Does what `Run` does, for a blocking command. If it finds nothing, its waiter stays at the key.
    Try(Try, ShippedProgram<'a>),
    /// Has the worker that would propose for the key make the attempts of a program. The key has no cell.
    Visit(Visit<'a>),
    /// Replaces an expired cell by a tombstone, so that its round announces the expiry.
    Expire,
    /// Removes the key if it has this version, and announces an eviction. Its reply is that of an update.
    Evict { version: Version },
}

/// The numbers of [`Step::Commit`] and [`Step::Visit`].
const COMMIT: u8 = 4;
const VISIT: u8 = 9;

/// What follows a step.
#[derive(Clone, Copy, Default, Debug, Serialize, Deserialize)]
pub struct StepTail {
    /// After `Read` and `Lock`: the step waits for a lock whose attempt this one [outranks](AttemptId::outranks).
    pub(super) queues_as: Option<AttemptId>,
    /// After `Release`: the time of the programs that have made the new value.
    pub(super) time: ProgramTime,
}

/// What follows an answer.
#[derive(Clone, Copy, Default, Debug, Serialize, Deserialize)]
pub(crate) struct AnswerTail {
    /// After `Found` and `Locked`: no change of the key was made at a later time.
    pub(super) time: ProgramTime,
    /// After `Locked`: the version of the locked cell.
    pub(super) locked_as: Option<Version>,
    /// After the answer to `Visit`: programs on these keys should keep coming.
    pub(super) is_welcome: bool,
}

/// A program on its way to a home.
#[derive(Debug, Serialize, Deserialize)]
pub struct Visit<'a> {
    #[serde(borrow)]
    pub(super) program: ShippedProgram<'a>,
    pub(super) watches: Vec<(Blob<'a>, Option<Seen>)>,
    pub(super) blocking: Option<Try>,
    pub(super) locks_reads: bool,
    /// Whether it may be sent on, to a replica of its large values.
    pub(super) may_move: bool,
}

/// A program on its way to the proposer of its key.
#[derive(Debug, Serialize, Deserialize)]
pub struct ShippedProgram<'a> {
    pub(super) setting: Setting,
    /// An encoded [`Caller`](crate::rights::Caller), if the program is a transaction or has a script.
    pub(super) user: Option<&'a str>,
    pub(super) watched: Option<Seen>,
    /// The number of words of each command, and all words.
    pub(super) lengths: Vec<u32>,
    pub(super) words: Vec<Blob<'a>>,
    /// The sources of its scripts, if the proposer has asked for them.
    pub(super) sources: Vec<Blob<'a>>,
}

/// The answer to a step.
#[derive(Debug, Serialize, Deserialize)]
pub enum Answer<'a> {
    /// To `Run`: it was done.
    Ran(Outcome),
    /// To `Run`: nothing was done, because the proposer lacks a script.
    NeedsScripts,
    /// To `Run` and `Visit`: nothing was done, because the program needs more keys, or the node of its client.
    NeedsMore,
    /// To `Read` and `Lock`: what the key had, and how it counts from now on if this read gave it a new version.
    Found {
        seen: Seen,
        kept: Seen,
        #[serde(borrow)]
        value: Value<'a>,
    },
    /// To `Lock`: it is locked. `room_bytes` is the largest cell that its replicas take, unless their memory is ample.
    Locked { seen: Seen, value: Value<'a>, room_bytes: Option<u32> },
    /// To `Read` and `Lock`: this attempt holds the key.
    Held(AttemptId),
    /// To `Release`: how the key counts from now on, if it had the lock.
    Released(Option<Seen>),
    /// To `Commit` and `Forget`: it was done.
    Done,
    /// To `Commit`: the deadline has passed, or there was a flush. To `Ask`: the deadline has not passed.
    Untimely,
    /// To `Ask`: the record, if the attempt has committed and has not been finished.
    Record(Option<Blob<'a>>),
    /// To `Lock`: the value is too long to take a lock. To any step: it is unknown.
    Impossible,
    /// To `Run`: it was done, and is a blocking command that has found nothing.
    Blocked(Outcome, Box<Blocked>),
    /// To `Fetch`: the value under the attempt's lock.
    Under(Value<'a>),
    /// To `Visit`: nothing was done, because its large values are at this other home.
    Moved(Route),
}

impl<'a> Step<'a> {
    pub fn encode(&self) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(96);
        bytes.push(MARK);
        postcard::to_extend(self, &mut bytes).expect("a vector takes all");
        bytes
    }

    pub(super) fn encode_with(&self, tail: StepTail) -> Vec<u8> {
        let mut bytes = self.encode();
        postcard::to_extend(&tail, &mut bytes).expect("a vector takes all");
        bytes
    }

    /// The same for a `Release` while keyspace notifications are on: the events of the key follow the tail.
    pub(super) fn encode_with_events(&self, tail: StepTail, events: &[KeyEvent]) -> Vec<u8> {
        let mut bytes = self.encode_with(tail);
        postcard::to_extend(events, &mut bytes).expect("a vector takes all");
        bytes
    }

    /// The events that follow the tail of a step, if any do.
    pub(super) fn events_in(change: &[u8]) -> Vec<KeyEvent> {
        let decoded = postcard::from_bytes::<(u8, Step<'_>, StepTail, Vec<KeyEvent>)>(change);
        decoded.map(|(.., events)| events).unwrap_or_default()
    }

    /// Whether a change is a [`Step::Visit`].
    #[inline]
    pub fn is_visit(change: &[u8]) -> bool {
        change.starts_with(&[MARK, VISIT])
    }

    /// Whether a change is a step that nearly always stores a cell.
    pub fn stores(change: &[u8]) -> bool {
        // These are the numbers from `Lock` to `Forget`.
        matches!(change, [MARK, 2..=6, ..])
    }

    /// Whether a change is the commit of an attempt.
    pub(super) fn commits(change: &[u8]) -> bool {
        matches!(change, [MARK, COMMIT, ..])
    }

    /// Whether a change is a step, and not a sequence of updates.
    #[inline]
    pub fn is_one(change: &[u8]) -> bool {
        change.first() == Some(&MARK)
    }

    pub fn decode(change: &'a [u8]) -> Option<(Self, StepTail)> {
        with_tail(change.strip_prefix(&[MARK])?)
    }
}

fn with_tail<'a, T: Deserialize<'a>, Tail: Deserialize<'a> + Default>(bytes: &'a [u8]) -> Option<(T, Tail)> {
    let (decoded, rest) = postcard::take_from_bytes(bytes).ok()?;
    Some((decoded, if rest.is_empty() { Tail::default() } else { postcard::from_bytes(rest).ok()? }))
}

impl AnswerTail {
    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        postcard::to_extend(self, out).expect("a vector takes all");
    }
}

impl<'a> Answer<'a> {
    /// The answer with the outcome of a program.
    pub(super) fn of(mut outcome: Outcome) -> Self {
        match outcome.blocked.take() {
            Some(blocked) => Self::Blocked(outcome, blocked),
            None => Self::Ran(outcome),
        }
    }

    /// The answer for a program that has exceeded a limit.
    pub(super) fn stopped(error: &ProgramError) -> Self {
        let mut outcome = Outcome::default();
        reply::error(&mut outcome.reply, error.to_string());
        Self::Ran(outcome)
    }

    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        postcard::to_extend(self, out).expect("a vector takes all");
    }

    /// Decodes an answer. A long reply of a program stays in its memory, unless that is shared.
    pub(super) fn decode(bytes: &'a mut Bytes) -> Option<(Self, AnswerTail)> {
        /// The beginning of `Answer`, with the fields of `Outcome` that are sent.
        #[derive(Deserialize)]
        enum Borrowed<'r> {
            Ran(#[serde(borrow)] Blob<'r>, Vec<(usize, Effect)>, Option<Space>),
        }
        if bytes.len() >= LONG_VALUE_BYTES_MIN
            && let Some((Borrowed::Ran(reply, effects, selected), tail)) = with_tail(bytes)
        {
            *bytes = bytes.slice_ref(reply.0);
            let reply = std::mem::take(bytes).into();
            return Some((Self::Ran(Outcome { reply, effects, selected, ..Outcome::default() }), tail));
        }
        with_tail(bytes)
    }
}

/// The keys that an attempt has locked, each with its new value unless it keeps the one that it has.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Record<'a>(#[serde(borrow)] pub(super) Vec<(Blob<'a>, Option<Value<'a>>)>);

impl<'a> Record<'a> {
    pub(super) fn encode(&self) -> Vec<u8> {
        postcard::to_vec(self).expect("a vector takes all")
    }

    pub(super) fn decode(value: &'a [u8]) -> Option<Self> {
        postcard::from_bytes(value).ok()
    }
}

/// The key of an attempt's record.
pub(super) fn record_key(attempt: &AttemptId) -> Vec<u8> {
    let mut key = Vec::with_capacity(PREFIX_BYTES + ATTEMPT_BYTES);
    Space::RECORDS.put_prefix(&mut key);
    attempt.put(&mut key);
    key
}

/// The attempt whose record has this key.
pub fn attempt_of_record(key: &[u8]) -> Option<AttemptId> {
    let (Space::RECORDS, name) = Space::of(key) else { return None };
    AttemptId::take(name).map(|(attempt, _)| attempt)
}

/// The new values in the record with this key, each with the attempt and the key that it is for.
pub(crate) fn committed_values<'a>(
    key: &[u8],
    record: &'a [u8],
) -> impl Iterator<Item = ((AttemptId, &'a [u8]), Value<'a>)> + use<'a> {
    let attempt = attempt_of_record(key);
    let keys = Record::decode(record).map(|record| record.0);
    keys.into_iter().flatten().filter_map(move |(key, new)| Some(((attempt?, key.0), new?)))
}
