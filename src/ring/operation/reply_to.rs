//! Replies to operations, and their destinations.
//!
//! Invariant: a reply is written once, to the output of its client's connection.

use std::ops::Range;

use bytes::Bytes;

use annulus_command::keyspace::scan::Listing;
use annulus_command::string::versions;
use annulus_command::{CommandError, Dialect, Read, Reply, begin_value, end_value, refuse, write_value};
use annulus_core::types::{Level, NodeNumber, Timestamp, Version, WallTime};
use annulus_execute::replies::write_keys;
use annulus_program::Outcome;
use annulus_protocol::codec::resp::reply;
use annulus_protocol::metrics::ErrorKind;
use annulus_reactor::connection::ConnectionId;
use annulus_reactor::net::output::Output;
use annulus_store::is_long;
use annulus_value::mutation::Current;

/// The part of a client's request that an operation belongs to.
#[derive(Clone, Copy, Debug)]
pub struct ReplyTo {
    pub client: ConnectionId,
    /// Sequence number of the request.
    pub sequence: u64,
    pub recipient: Recipient,
    /// The operation for the metrics.
    pub operation: u16,
    /// The consistency level; `None` for scans.
    pub level: Option<Level>,
    /// When the request was read.
    pub received: Timestamp,
    /// When the operation was started.
    pub begun: Timestamp,
    /// The time that the local replica took, in nanoseconds.
    pub local_ns: u64,
    /// The time in which its answers waited for the disk.
    pub(crate) disk: DiskWait,
    /// The other node that it has waited for: one that was late, or else the one whose answer ended the operation.
    pub awaited: Option<NodeNumber>,
    /// The protocol of the client.
    pub dialect: Dialect,
    /// What to return of the value, for a read.
    pub read: Option<Read>,
}

/// What takes a reply.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Recipient {
    /// The part of the client's request with this index.
    Part(u32),
    /// The program that has asked for a scan. The sequence number is that of its task.
    Listing,
    /// The blocking command that has made a try. The sequence number is that of its waiter.
    Try,
}

/// How long answers of the local replica to one operation have waited for the disk. Times are in microseconds.
#[derive(Clone, Copy, Default, Debug)]
pub(crate) struct DiskWait {
    /// The waits that have ended, and the beginning of the present one, counted from that of the operation.
    ended_us: u32,
    since_us: u32,
    /// Number of answers that wait.
    answers: u32,
}

/// The request to which a part belongs.
#[derive(Clone, Copy)]
pub struct Owner {
    pub client: ConnectionId,
    /// When the request was read.
    pub received: Timestamp,
    pub begun: Timestamp,
}

impl ReplyTo {
    /// The only part of a request, without a level.
    #[inline]
    pub(crate) fn new(owner: Owner, sequence: u64, operation: u16, dialect: Dialect) -> Self {
        Self {
            client: owner.client,
            sequence,
            recipient: Recipient::Part(0),
            operation,
            level: None,
            received: owner.received,
            begun: owner.begun,
            local_ns: 0,
            disk: DiskWait::default(),
            awaited: None,
            dialect,
            read: None,
        }
    }

    fn age_us(&self, now: Timestamp) -> u32 {
        u32::try_from(now.nanos_since(self.begun) / 1000).unwrap_or(u32::MAX)
    }

    pub(crate) fn begin_disk_wait(&mut self, now: Timestamp) {
        if self.disk.answers == 0 {
            self.disk.since_us = self.age_us(now);
        }
        self.disk.answers += 1;
    }

    /// Ends the wait of an answer that began at `since`. An older one belongs to an earlier operation.
    pub(crate) fn end_disk_wait(&mut self, since: Timestamp, now: Timestamp) {
        if since >= self.begun && self.disk.answers > 0 {
            let ended_us = u32::try_from(self.disk_ns(now) / 1000).unwrap_or(u32::MAX);
            self.disk = DiskWait { ended_us, since_us: self.age_us(now), answers: self.disk.answers - 1 };
        }
    }

    /// The time until `now` in which any answer has waited, in nanoseconds.
    #[inline]
    pub fn disk_ns(&self, now: Timestamp) -> u64 {
        let DiskWait { ended_us, since_us, answers } = self.disk;
        let present_us = if answers > 0 { self.age_us(now).saturating_sub(since_us) } else { 0 };
        (u64::from(ended_us) + u64::from(present_us)) * 1000
    }
}

/// A reply that was not written yet.
#[derive(Debug)]
pub enum KeptReply {
    /// A value, or a part of one. A long one is shared; a short one is in a common buffer.
    Value { version: Version, expires_at: Option<WallTime>, held: Option<Bytes> },
    /// The reply to GETV for a key that exists.
    Versioned { version: Version, value: Bytes },
    /// Any other reply; `version` is that of the key.
    Plain { reply: Reply<'static>, version: Version },
    /// A list of keys.
    Keys(Box<Listing>),
    /// The outcome of a program, until the worker has done what follows it.
    Program(Box<Result<Outcome, CommandError>>),
    /// A reply in RESP.
    Resp(Vec<u8>),
    /// An error.
    Failed(CommandError),
}

impl From<CommandError> for KeptReply {
    fn from(error: CommandError) -> Self {
        Self::Failed(error)
    }
}

impl KeptReply {
    /// The result for the metrics.
    #[inline]
    pub fn result(&self) -> OperationResult {
        if let Self::Failed(error) = self { Err(error.kind()) } else { Ok(()) }
    }

    /// Makes the reply independent of the common buffer; `short` is its value.
    pub(crate) fn keep(&mut self, short: &[u8]) {
        if let Self::Value { held: held @ None, .. } = self {
            *held = Some(Bytes::copy_from_slice(short));
        }
    }

    /// Bytes of memory that it takes.
    pub(crate) fn allocated_bytes(&self) -> usize {
        let beside = match self {
            Self::Value { held, .. } => held.as_ref().map_or(0, Bytes::len),
            Self::Versioned { value, .. } => value.len(),
            Self::Keys(listing) => listing.allocated_bytes(),
            Self::Resp(reply) => reply.len(),
            Self::Plain { .. } | Self::Program(_) | Self::Failed(_) => 0,
        };
        size_of::<Self>() + beside
    }

    /// Writes the reply; `short` is its value, unless that is shared.
    #[inline]
    pub(crate) fn write(self, dialect: Dialect, short: &[u8], out: &mut Output) {
        match self {
            Self::Value { version, expires_at, held } => {
                let value = held.as_deref().unwrap_or(short);
                let current = Current::string(version, expires_at, value);
                if !is_long(value) {
                    return write_value(dialect, &current, value, out.bytes());
                }
                begin_value(dialect, &current, value.len(), out.bytes());
                if let Some(value) = held {
                    out.share(value);
                }
                end_value(dialect, out.bytes());
            }
            Self::Versioned { version, value } => write_versioned(version, value, out),
            Self::Plain { reply, version } => annulus_command::write(dialect, &reply, version, out.bytes()),
            Self::Keys(listing) => write_keys(*listing, out),
            Self::Program(_) => unreachable!("the worker has concluded the program"),
            Self::Resp(reply) if is_long(&reply) => out.give(reply),
            Self::Resp(reply) => out.bytes().extend_from_slice(&reply),
            Self::Failed(error) => refuse(dialect, "", &error, out.bytes()),
        }
    }
}

#[inline(never)]
fn write_versioned(version: Version, value: Bytes, out: &mut Output) {
    reply::array_head(out.bytes(), 2);
    if is_long(&value) {
        reply::bulk_head(out.bytes(), value.len());
        out.share(value);
        out.bytes().extend_from_slice(reply::END);
    } else {
        reply::bulk(out.bytes(), &value);
    }
    reply::bulk(out.bytes(), versions::text(version).as_bytes());
}

/// A reply that has arrived.
#[derive(Debug)]
pub struct Finished {
    /// Its destination.
    pub reply_to: ReplyTo,
    /// The reply, until it is taken.
    pub reply: Option<KeptReply>,
    /// The range of its short value in the common buffer.
    pub short: Range<usize>,
    /// Whether the key existed, for a read.
    pub found: Option<bool>,
    /// When the outcome was known.
    pub decided: Timestamp,
    /// The result of the request that this reply completes, if any.
    pub answers: Option<OperationResult>,
}

/// The result for the metrics: success, or the kind of error.
pub(crate) type OperationResult = Result<(), ErrorKind>;
