//! Basic types: hashes, tokens, stamps, versions, consistency levels, ids.
//!
//! Invariant: each type has one meaning and one unit, so that a token cannot be confused with a hash, nor milliseconds
//! with nanoseconds. Nothing here does I/O, reads a clock or allocates.

use std::num::NonZeroU64;
use std::time::Duration;

use serde::{Deserialize, Serialize};

/// The hash of a key, computed once per request: XXH3, 64 bits, seeded with the cluster's seed.
///
/// The hash table uses the low bits (bucket) and the top 7 bits (tag); the bits below the tag select the shard.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct KeyHash(pub u64);

impl KeyHash {
    /// Hashes `key` with the cluster's `seed`.
    #[inline]
    #[must_use]
    pub fn of(key: &[u8], seed: u64) -> Self {
        Self(xxhash_rust::xxh3::xxh3_64_with_seed(key, seed))
    }

    /// The key's position on the ring: the hash rotated so that the bits of the shard are on top.
    #[inline]
    #[must_use]
    pub const fn token(self) -> Token {
        Token(self.0.rotate_left(TAG_BITS))
    }
}

/// Number of top bits of a hash that the hash table uses as a tag.
pub const TAG_BITS: u32 = 7;

/// A position on the ring, 0 to 2^64 - 1, clockwise.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Token(pub u64);

/// Neighbouring positions on the ring.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct TokenSpan {
    /// The first token.
    pub first: Token,
    /// The last token, not below the first.
    pub last: Token,
}

/// Number of low bits of a token that a cursor omits, so that it fits into 53 bits and is exact in clients that use
/// doubles.
pub const CURSOR_SHIFT: u32 = 11;

impl Token {
    /// The hash that has this token.
    #[inline]
    #[must_use]
    pub const fn hash(self) -> KeyHash {
        KeyHash(self.0.rotate_right(TAG_BITS))
    }
}

/// Monotonic time in nanoseconds since the process started. Not comparable between nodes.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default, Serialize, Deserialize)]
pub struct Timestamp(pub u64);

impl Timestamp {
    /// The time `later` after this one; saturates.
    #[inline]
    #[must_use]
    pub fn after(self, later: Duration) -> Self {
        Self(self.0.saturating_add(u64::try_from(later.as_nanos()).unwrap_or(u64::MAX)))
    }

    /// Nanoseconds since `earlier`; 0 if `earlier` is later.
    #[inline]
    #[must_use]
    pub const fn nanos_since(self, earlier: Self) -> u64 {
        self.0.saturating_sub(earlier.0)
    }
}

/// Wall-clock time in milliseconds since 1970-01-01 UTC.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default, Serialize, Deserialize)]
pub struct WallTime(pub u64);

impl WallTime {
    /// The expiry time of a cell that has a lock over a value.
    pub const LOCKED: Self = Self(u64::MAX - 1);
    /// The expiry time of a cell that has a lock, and no value under it.
    pub const LOCKED_ABSENCE: Self = Self(u64::MAX - 2);

    /// An import that follows a server adds this to expiry times, so that they do not pass. Such *held* times lie about
    /// 233,000 years ahead, away from the round numbers that programs use for "never", and Lua counts exactly there.
    #[doc(hidden)]
    pub const HELD_MS: u64 = 7_371_000_000_000_000;
    /// The number of held times.
    #[doc(hidden)]
    pub const HELD_SPAN_MS: u64 = 1 << 44;

    /// The time that a held expiry time stands for. Any other stays as it is.
    #[doc(hidden)]
    #[inline]
    pub const fn unheld(self) -> Self {
        let earlier = self.0.wrapping_sub(Self::HELD_MS);
        if earlier < Self::HELD_SPAN_MS { Self(earlier) } else { self }
    }

    /// Whether it is the expiry time of a locked cell.
    #[inline]
    #[must_use]
    pub const fn marks_lock(self) -> bool {
        matches!(self, Self::LOCKED | Self::LOCKED_ABSENCE)
    }

    /// The time `later` after this one; saturates.
    #[inline]
    #[must_use]
    pub const fn after(self, later: Duration) -> Self {
        Self(
            self.0
                .saturating_add(later.as_secs().saturating_mul(1000))
                .saturating_add(later.subsec_millis() as u64),
        )
    }
}

/// The issuer of a version: a bit that marks ballots, the incarnation of a node (22 bits) and one of its workers (9
/// bits).
///
/// Each worker has its own writer id, so no version is issued twice.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default, Serialize, Deserialize)]
pub struct WriterId(pub u32);

/// Maximum number of workers of a node.
pub const WORKERS_MAX: u32 = 1 << 9;

/// Number of incarnations that a cluster can assign.
pub const INCARNATIONS_MAX: u32 = 1 << 22;

/// The bit that marks a ballot.
const BALLOT: u32 = 1 << 31;
const _: () = assert!(INCARNATIONS_MAX as u64 * WORKERS_MAX as u64 == BALLOT as u64);

impl WriterId {
    /// The incarnation of a standalone node.
    pub const STANDALONE: u32 = 1;

    /// Whether a standalone node may have this id. It issues no ballots.
    #[must_use]
    pub const fn may_be_standalone(self) -> bool {
        self.0 / WORKERS_MAX == Self::STANDALONE
    }

    /// The writer id of `worker` in an `incarnation`; `None` if either is out of range.
    #[must_use]
    pub const fn new(incarnation: u32, worker: u32) -> Option<Self> {
        if incarnation >= INCARNATIONS_MAX || worker >= WORKERS_MAX {
            return None;
        }
        Some(Self(incarnation * WORKERS_MAX + worker))
    }

    /// The same writer, for ballots.
    #[inline]
    #[must_use]
    pub const fn of_ballots(self) -> Self {
        Self(self.0 | BALLOT)
    }
}

/// A hybrid logical clock reading: 48 bits of wall milliseconds, then a 16-bit counter.
///
/// Source: Kulkarni et al., "Logical Physical Clocks and Consistent Snapshots" (2014), section 3; with the
/// counter in the low bits of one integer, so that comparing integers compares stamps.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default, Serialize, Deserialize)]
pub struct Stamp(pub u64);

/// Number of bits of the counter within a millisecond.
pub const STAMP_COUNTER_BITS: u32 = 16;

impl Stamp {
    /// The first stamp of a wall-clock millisecond.
    #[inline]
    #[must_use]
    pub const fn at(wall: WallTime) -> Self {
        Self(wall.0 << STAMP_COUNTER_BITS)
    }

    /// The last stamp of a wall-clock millisecond.
    #[must_use]
    pub const fn last_of(wall: WallTime) -> Self {
        Self(wall.0 << STAMP_COUNTER_BITS | ((1 << STAMP_COUNTER_BITS) - 1))
    }

    /// The wall-clock millisecond of this stamp.
    #[must_use]
    pub const fn wall(self) -> WallTime {
        WallTime(self.0 >> STAMP_COUNTER_BITS)
    }
}

/// The version of a cell: a stamp, and the writer that issued it to break ties. Totally ordered.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default, Serialize, Deserialize)]
pub struct Version {
    /// The time of the hybrid logical clock that issued it.
    pub stamp: Stamp,
    /// The writer that issued it.
    pub writer: WriterId,
}

impl Version {
    /// The highest version with this stamp.
    #[inline]
    #[must_use]
    pub const fn last_of(stamp: Stamp) -> Self {
        Self { stamp, writer: WriterId(u32::MAX) }
    }

    /// Whether it is a ballot, not the version of a plain write.
    #[inline]
    #[must_use]
    pub const fn is_ballot(self) -> bool {
        self.writer.0 & BALLOT != 0
    }
}

impl std::fmt::Display for Version {
    /// Formats it as stamp and writer, separated by a hyphen.
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(formatter, "{}-{}", self.stamp.0, self.writer.0)
    }
}

/// The text is not a valid version.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("expected a version as `put` prints it, such as 116508372345061376-1024")]
pub struct NotAVersion;

impl std::str::FromStr for Version {
    type Err = NotAVersion;

    fn from_str(text: &str) -> Result<Self, NotAVersion> {
        let (stamp, writer) = text.split_once('-').ok_or(NotAVersion)?;
        let (Ok(stamp), Ok(writer)) = (stamp.parse(), writer.parse()) else { return Err(NotAVersion) };
        Ok(Self { stamp: Stamp(stamp), writer: WriterId(writer) })
    }
}

/// Bytes of an encoded version: stamp (8), writer (4).
pub const VERSION_BYTES: usize = 12;

/// The consistency level: how many replicas an operation waits for. A standalone node meets every level.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default, Serialize, Deserialize)]
pub enum Level {
    /// One replica.
    One,
    /// A majority of the replicas.
    #[default]
    Quorum,
    /// Every replica.
    All,
    /// Consensus of a majority.
    Linearizable,
}

impl Level {
    /// All of them, the weakest first.
    pub const ALL: [Self; 4] = [Self::One, Self::Quorum, Self::All, Self::Linearizable];

    /// Its name in commands.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::One => "one",
            Self::Quorum => "quorum",
            Self::All => "all",
            Self::Linearizable => "linearizable",
        }
    }

    /// The level with this name, in upper or lower case.
    #[must_use]
    pub fn named(name: &[u8]) -> Option<Self> {
        Self::ALL.into_iter().find(|level| level.name().as_bytes().eq_ignore_ascii_case(name))
    }
}

/// How a request is to be carried out, whatever it asks for. A session has one, a request may change its own copy, and
/// that travels as a whole to the coordinator. A new attribute of requests is a field here.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct RequestContext {
    /// The consistency level.
    pub level: Level,
    /// Whether the reply waits until a loss of power cannot undo what the request has done or found.
    pub durable: bool,
}

impl RequestContext {
    /// The context of a request at `level` that has no other attribute.
    #[must_use]
    pub const fn at(level: Level) -> Self {
        Self { level, durable: false }
    }

    /// This context for a request that may name its own level, and may ask to be durable.
    #[inline]
    #[must_use]
    pub fn with(self, level: Option<Level>, durable: bool) -> Self {
        Self { level: level.unwrap_or(self.level), durable: self.durable | durable }
    }
}

/// What an acknowledged write survives.
#[cfg_attr(feature = "cli", derive(clap::ValueEnum))]
#[derive(Serialize, Deserialize, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Debug)]
#[serde(rename_all = "kebab-case")]
pub enum Durability {
    /// Nothing: values are in memory only.
    #[default]
    None,
    /// The end of the process. A loss of power may cost the writes of the last tenth of a second.
    Interval,
    /// A loss of power too: every write is on disk before it is acknowledged.
    Always,
}

impl Durability {
    /// All of them, the weakest first.
    pub const ALL: [Self; 3] = [Self::None, Self::Interval, Self::Always];

    /// The setting with this name, in upper or lower case.
    #[must_use]
    pub fn named(name: &[u8]) -> Option<Self> {
        Self::ALL.into_iter().find(|durability| durability.name().as_bytes().eq_ignore_ascii_case(name))
    }

    /// The name of the setting.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::None => "none",
            Self::Interval => "interval",
            Self::Always => "always",
        }
    }
}

/// The number of a node, assigned by the topology log and never reused.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default, Serialize, Deserialize)]
pub struct NodeNumber(pub u16);

impl std::fmt::Display for NodeNumber {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.0.fmt(formatter)
    }
}

/// The number of a process of a node: assigned by the topology log at each start, never reused.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default, Serialize, Deserialize)]
pub struct Incarnation(pub u32);

/// A failure domain, such as a rack, a room or a provider's zone.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default, Serialize, Deserialize)]
pub struct Zone(pub u16);

/// The version number of the ownership of the ring: it rises with every change of owners and every new incarnation of
/// an owner.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default, Serialize, Deserialize)]
pub struct Epoch(pub u64);

impl std::fmt::Display for Epoch {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.0.fmt(formatter)
    }
}

/// The id of a cluster: links between nodes of different clusters are refused.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default, Serialize, Deserialize)]
pub struct ClusterId(pub u64);

/// The random id of a node's process; never 0.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Serialize, Deserialize)]
pub struct ProcessId(pub NonZeroU64);

/// The type of a value. Its number is stored and sent, and is never reused.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default, Serialize, Deserialize)]
pub enum ValueType {
    /// Any bytes.
    #[default]
    String,
    /// Fields with values.
    Hash,
    /// Members.
    Set,
    /// Members that are ordered by scores.
    SortedSet,
    /// Elements in a sequence.
    List,
    /// Entries with ids, and their consumer groups.
    Stream,
}

impl ValueType {
    /// All types, in the order of their numbers.
    pub const ALL: [Self; 6] =
        [Self::String, Self::Hash, Self::Set, Self::SortedSet, Self::List, Self::Stream];

    /// The type with this number.
    #[inline]
    #[must_use]
    pub const fn of(number: u8) -> Option<Self> {
        Some(match number {
            0 => Self::String,
            1 => Self::Hash,
            2 => Self::Set,
            3 => Self::SortedSet,
            4 => Self::List,
            5 => Self::Stream,
            _ => return None,
        })
    }

    /// Whether it is any type but a string.
    #[inline]
    #[must_use]
    pub const fn is_collection(self) -> bool {
        !matches!(self, Self::String)
    }

    /// Its name, as `TYPE` replies with it.
    #[must_use]
    pub const fn name(self) -> &'static str {
        ["string", "hash", "set", "zset", "list", "stream"][self as usize]
    }
}
