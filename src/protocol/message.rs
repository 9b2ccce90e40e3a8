//! Requests and replies of the native protocol, as types. Messages between nodes are in `peer`, and the data that
//! nodes agree on is in `topology` and `consensus`.
//!
//! Invariant: an [`Outcome`] is either done, refused (nothing was applied anywhere) or unknown (it may take effect).
//! All types borrow from the received bytes; lists stay encoded and are iterated in place. [`crate::codec`] encodes
//! them, and the server handles them.

pub mod description;
pub mod settings;

pub mod address;
#[cfg(feature = "node")]
pub mod consensus;
#[cfg(feature = "node")]
pub mod control;
pub mod endpoint;
#[cfg(feature = "node")]
pub mod failure;
#[cfg(feature = "node")]
pub mod gossip;
#[cfg(feature = "node")]
pub mod member;
#[cfg(feature = "node")]
pub mod peer;
#[cfg(feature = "node")]
pub mod topology;
#[cfg(feature = "node")]
pub mod trace;

pub use annulus_core::notification;
use serde::{Deserialize, Serialize};

pub use annulus_core::condition::{Condition, ExpiryChange};
use annulus_core::types::{Level, Version, WallTime};

/// Chosen by the client; the response has the same id.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default, Serialize, Deserialize)]
pub struct RequestId(pub u32);

/// A request with its id and level.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Envelope<'a> {
    /// The id of the response.
    pub id: RequestId,
    /// The consistency level; `None` for the default of the connection or, in a batch, of the batch.
    pub level: Option<Level>,
    /// Whether the response waits until a loss of power cannot undo the request. A batch says so for all its requests.
    pub durable: bool,
    /// The request.
    pub request: Request<'a>,
}

/// A request of a client. Its `Debug` output contains no password.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Request<'a> {
    /// Tests the connection.
    Ping,
    /// Authenticates the connection.
    Authenticate {
        /// The name of the user; empty for the default user.
        user: &'a [u8],
        /// The user's password.
        password: &'a [u8],
    },
    /// Returns the node's counters and latencies.
    Stats,
    /// Returns a description of the cluster.
    Cluster,
    /// Returns a page of keys.
    Scan {
        /// 0 to begin; otherwise the cursor of the last page.
        cursor: u64,
        /// Approximate number of keys: a hint.
        count: u32,
    },
    /// Returns a value.
    Get {
        /// The key.
        key: &'a [u8],
    },
    /// Returns a part of a value. Start and end are inclusive; negative numbers count from the end.
    GetRange {
        /// The key.
        key: &'a [u8],
        /// The first byte.
        start: i64,
        /// The last byte.
        end: i64,
    },
    /// Stores a value.
    Put {
        /// The key.
        key: &'a [u8],
        /// The value.
        value: &'a [u8],
        /// The write is done only if this holds.
        condition: Condition,
        /// The new expiry time.
        expiry: ExpiryChange,
    },
    /// Removes a key.
    Remove {
        /// The key.
        key: &'a [u8],
        /// The key is removed only if this holds.
        condition: Condition,
    },
    /// Adds to a decimal number. A missing key counts as 0; the expiry time stays.
    Increment {
        /// The key.
        key: &'a [u8],
        /// What to add.
        delta: i64,
    },
    /// Appends to a value. A missing key counts as empty; the expiry time stays.
    Append {
        /// The key.
        key: &'a [u8],
        /// What to append.
        value: &'a [u8],
    },
    /// Changes the expiry time of an existing key.
    Expire {
        /// The key.
        key: &'a [u8],
        /// The new expiry time.
        expiry: ExpiryChange,
    },
    /// Several requests, answered by one response.
    Batch(RequestBatch<'a>),
}

/// What `Debug` prints in place of a secret.
#[derive(Debug)]
pub struct Hidden;

impl std::fmt::Debug for Request<'_> {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let (name, fields): (_, &[(_, &dyn std::fmt::Debug)]) = match self {
            Self::Ping => ("Ping", &[]),
            Self::Authenticate { user, .. } => ("Authenticate", &[("user", user), ("password", &Hidden)]),
            Self::Stats => ("Stats", &[]),
            Self::Cluster => ("Cluster", &[]),
            Self::Scan { cursor, count } => ("Scan", &[("cursor", cursor), ("count", count)]),
            Self::Get { key } => ("Get", &[("key", key)]),
            Self::GetRange { key, start, end } => {
                ("GetRange", &[("key", key), ("start", start), ("end", end)])
            }
            Self::Put { key, value, condition, expiry } => {
                ("Put", &[("key", key), ("value", value), ("condition", condition), ("expiry", expiry)])
            }
            Self::Remove { key, condition } => ("Remove", &[("key", key), ("condition", condition)]),
            Self::Increment { key, delta } => ("Increment", &[("key", key), ("delta", delta)]),
            Self::Append { key, value } => ("Append", &[("key", key), ("value", value)]),
            Self::Expire { key, expiry } => ("Expire", &[("key", key), ("expiry", expiry)]),
            Self::Batch(batch) => return out.debug_tuple("Batch").field(batch).finish(),
        };
        let mut request = out.debug_struct(name);
        fields.iter().for_each(|(name, field)| _ = request.field(name, field));
        request.finish()
    }
}

impl<'a> Request<'a> {
    /// The key of a request about one key.
    #[inline]
    #[must_use]
    pub const fn key(&self) -> Option<&'a [u8]> {
        match *self {
            Self::Get { key }
            | Self::GetRange { key, .. }
            | Self::Put { key, .. }
            | Self::Remove { key, .. }
            | Self::Increment { key, .. }
            | Self::Append { key, .. }
            | Self::Expire { key, .. } => Some(key),
            Self::Ping
            | Self::Authenticate { .. }
            | Self::Stats
            | Self::Cluster
            | Self::Scan { .. }
            | Self::Batch(_) => None,
        }
    }
}

/// The requests of a batch. Their framing is valid; each request is decoded separately and may be malformed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct RequestBatch<'a> {
    #[doc(hidden)]
    pub count: u32,
    #[doc(hidden)]
    pub frames: &'a [u8],
}

/// The outcome of a request.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Outcome<'a> {
    /// It was done.
    Done(Reply<'a>),
    /// Nothing was applied anywhere.
    Refused {
        /// The reason, for programs.
        reason: Refusal,
        /// An error message for humans; may be empty.
        message: &'a str,
    },
    /// The request may take effect, now or later.
    Unknown {
        /// An error message for humans; may be empty.
        message: &'a str,
    },
}

/// The reply to a successful request.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Reply<'a> {
    /// To `Ping`.
    Pong,
    /// To `Authenticate`.
    Authenticated,
    /// To `Stats`.
    Stats(Stats<'a>),
    /// To `Cluster`.
    Cluster {
        /// A [`description::Cluster`] as JSON.
        json: &'a str,
    },
    /// To `Scan`.
    Page {
        /// The cursor of the next page; 0 after the last one.
        cursor: u64,
        /// The keys; a page can be empty before the last one.
        keys: Keys<'a>,
    },
    /// To `Get`, `GetRange` and `Expire`: the key does not exist.
    Absent,
    /// To `Get` and `GetRange`.
    Value {
        /// The version that was read.
        version: Version,
        /// When the key expires, if ever.
        expires_at: Option<WallTime>,
        /// The value, or the requested part of it.
        value: &'a [u8],
    },
    /// To `Put` and `Expire`.
    Written {
        /// The version that was written.
        version: Version,
    },
    /// To `Remove`.
    Removed {
        /// Whether the key existed.
        existed: bool,
    },
    /// To `Increment`.
    Integer {
        /// The version that was written.
        version: Version,
        /// The sum.
        value: i64,
    },
    /// To `Append`.
    Length {
        /// The version that was written.
        version: Version,
        /// The new length of the value.
        bytes: u64,
    },
    /// To `Batch`: one outcome for each request, in order.
    Batch(Outcomes<'a>),
}

/// The outcomes of a batch, still encoded.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Outcomes<'a> {
    pub(crate) count: u32,
    #[doc(hidden)]
    pub frames: &'a [u8],
}

/// The keys of a page, still encoded.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Keys<'a> {
    pub(crate) count: u32,
    pub(crate) encoded: &'a [u8],
}

/// Why a request was refused. Numbers from 1 on are faults of the request, from 32 on depend on the key, from 64 on
/// depend on the node.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Refusal {
    /// The request is malformed.
    BadRequest,
    /// The key is longer than the limit.
    KeyTooLarge,
    /// The value exceeds the limit, or would do so after the change.
    ValueTooLarge,
    /// The response would exceed the limit of a frame.
    AnswerTooLarge,
    /// The connection has not authenticated.
    AuthenticationRequired,
    /// The password is wrong.
    AuthenticationFailed,
    /// The user may not do this.
    NotPermitted,
    /// The node is standalone.
    Standalone,
    /// The condition does not hold.
    ConditionFailed {
        /// The present version, if the key exists.
        current: Option<Version>,
    },
    /// The value is not a 64-bit signed decimal number.
    NotAnInteger,
    /// The sum exceeds 64 bits.
    Overflow,
    /// The node's memory limit is reached.
    OutOfMemory,
    /// The limit of dead cells (tombstones and expired keys) is reached: no new key is created.
    DeadCells,
    /// A queue of the node is full.
    Overloaded,
    /// Too few replicas can be reached.
    Unavailable,
    /// The node is not ready yet.
    Loading,
    /// The node is shutting down.
    ShuttingDown,
}

impl Refusal {
    /// The number in the protocol; it is never reused.
    #[must_use]
    pub const fn number(self) -> u8 {
        match self {
            Self::BadRequest => 1,
            Self::KeyTooLarge => 2,
            Self::ValueTooLarge => 3,
            Self::AnswerTooLarge => 4,
            Self::AuthenticationRequired => 5,
            Self::AuthenticationFailed => 6,
            Self::Standalone => 7,
            Self::NotPermitted => 8,
            Self::ConditionFailed { .. } => 32,
            Self::NotAnInteger => 33,
            Self::Overflow => 34,
            Self::OutOfMemory => 64,
            Self::Overloaded => 65,
            Self::Unavailable => 66,
            Self::Loading => 67,
            Self::ShuttingDown => 68,
            Self::DeadCells => 69,
        }
    }

    /// The refusal with this number. Only `ConditionFailed` uses `current`.
    #[must_use]
    pub const fn from_number(number: u8, current: Option<Version>) -> Option<Self> {
        let refusal = match number {
            1 => Self::BadRequest,
            2 => Self::KeyTooLarge,
            3 => Self::ValueTooLarge,
            4 => Self::AnswerTooLarge,
            5 => Self::AuthenticationRequired,
            6 => Self::AuthenticationFailed,
            7 => Self::Standalone,
            8 => Self::NotPermitted,
            32 => return Some(Self::ConditionFailed { current }),
            33 => Self::NotAnInteger,
            34 => Self::Overflow,
            64 => Self::OutOfMemory,
            65 => Self::Overloaded,
            66 => Self::Unavailable,
            67 => Self::Loading,
            68 => Self::ShuttingDown,
            69 => Self::DeadCells,
            _ => return None,
        };
        if current.is_some() { None } else { Some(refusal) }
    }

    /// Whether the same request may succeed later, or on another node.
    #[must_use]
    pub const fn is_the_nodes_state(self) -> bool {
        self.number() >= 64
    }
}

/// Counters and latencies of a node since it started.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Stats<'a> {
    /// Counters and gauges.
    pub counters: Vec<Counter<'a>>,
    /// Latencies.
    pub operations: Vec<OperationStats<'a>>,
}

/// A counter or a gauge.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Counter<'a> {
    /// The name; the unit comes last.
    pub name: &'a str,
    /// Its value.
    pub value: u64,
}

/// Number and latencies of one operation.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct OperationStats<'a> {
    /// The operation.
    pub name: &'a str,
    /// Number of requests that were answered.
    pub count: u64,
    /// Number of requests that were refused or ended as unknown.
    pub errors: u64,
    /// Median latency in nanoseconds.
    pub p50_ns: u64,
    /// 90th percentile in nanoseconds.
    pub p90_ns: u64,
    /// 99th percentile in nanoseconds.
    pub p99_ns: u64,
    /// 99.9th percentile in nanoseconds.
    pub p999_ns: u64,
    /// Maximum in nanoseconds.
    pub max_ns: u64,
}
