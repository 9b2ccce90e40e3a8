//! The trace of a node: when it read, ran and answered the requests of each connection, and what it waited for.
//!
//! Invariant: a request is known by where it and its reply end in the bytes of its connection, so a trace is the same
//! for every protocol. It contains no value, and only keys that its reader may read. Times are those of the node's
//! monotonic clock. `LATENCY TRACE` returns the records, and `annulus-load --explain` joins them with its own.

mod culprit;
mod lookout;
mod wait;

use std::net::SocketAddr;
use std::ops::Range;

use serde::{Deserialize, Serialize};

use annulus_core::types::{NodeNumber, Timestamp};

pub use culprit::{Culprit, UsedKey, Work};
pub use lookout::Lookout;
pub use wait::{RecordedWait, WaitReason};

/// The first byte of a reply to `LATENCY TRACE`. It changes whenever the records do.
pub const FORMAT: u8 = 6;

/// What precedes the records in a reply.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Head {
    /// When the reply was made.
    pub now: Timestamp,
    /// The address of the client that asks, as the node sees it.
    pub peer: Option<SocketAddr>,
    /// The names of the cluster's nodes.
    pub nodes: Vec<(NodeNumber, String)>,
}

/// A part of a trace. The records of one turn of a worker are in the same reply.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum TraceRecord {
    /// Something happened on the connection with this id.
    Connection(u64, ConnectionStep),
    /// The worker with this index could not poll its connections during this time.
    Worker(usize, Range<Timestamp>, WorkerAbsence),
    /// Something happened to the node or its cluster; the text is a sentence.
    Event(Range<Timestamp>, EventKind, String),
    /// Records were dropped here, because the client did not take them in time.
    Lost,
    /// No node sends this record. The variant keeps the numbers of the later ones in this format.
    Helper(Range<Timestamp>, String),
    /// No node sends this record either.
    Hold(Range<Timestamp>, Culprit),
    /// The key of a sampled request.
    Used(UsedKey),
    /// This node follows a primary, whose trace `LATENCY TRACE PRIMARY` returns.
    Follows,
    /// A request of any connection has waited for a millisecond or more. This may precede the connection's records.
    Wait(RecordedWait),
    /// A sample of the short work of the worker with this index, which stands for this time.
    Sample(usize, Range<Timestamp>, Culprit),
    /// A long turn of the worker with this index. What a turn has for other threads and nodes leaves at its end, and
    /// their answers are seen in a later one. The last field is the time since which its events may have waited.
    Turn(usize, Range<Timestamp>, Timestamp),
}

/// What happened on a connection.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum ConnectionStep {
    /// It was accepted.
    Opened {
        /// The index of its worker.
        worker: usize,
        /// The address of the client.
        peer: Option<SocketAddr>,
    },
    /// Bytes were read.
    Read {
        /// Their positions among all bytes of requests.
        bytes: Range<u64>,
        /// When they were read.
        at: Timestamp,
        /// How long they may have waited for the worker; see [`Lookout`].
        unseen_ns: u64,
    },
    /// Requests were executed, or started at their replicas.
    Ran(Range<Timestamp>),
    /// A request waited: first for the disk of this node, and then for replicas.
    Waited {
        /// The whole wait.
        time: Range<Timestamp>,
        /// The share of the disk.
        disk_ns: u64,
        /// The other node that it waited for, if that is known.
        replica: Option<NodeNumber>,
    },
    /// Bytes were written.
    Wrote {
        /// Their positions among all bytes of replies.
        bytes: Range<u64>,
        /// The time of the system call.
        time: Range<Timestamp>,
    },
    /// A program waited for others that use one of its keys. This time is the beginning of a wait that follows.
    Contended {
        /// The time.
        time: Range<Timestamp>,
        /// The name of the key, which is cut if it is long.
        key: String,
    },
    /// A follower began to proxy it. The primary traces it under the same id, and counts its bytes from here.
    Proxied {
        /// The position among the bytes of requests.
        requests_from: u64,
        /// The position among the bytes of replies.
        replies_from: u64,
    },
}

/// Why a worker did not poll its connections.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum WorkerAbsence {
    /// Its thread did not run: it was stopped, preempted or blocked.
    Stalled,
    /// Up to format 3, it worked on one thing: the command with this name, if that is known.
    Worked(Option<String>),
    /// It worked on this.
    Held(Culprit),
}

impl From<WorkerAbsence> for Culprit {
    fn from(absence: WorkerAbsence) -> Self {
        match absence {
            WorkerAbsence::Stalled => Work::NotRunning.into(),
            WorkerAbsence::Worked(None) => Work::Other.into(),
            WorkerAbsence::Worked(command) => Self { command, ..Work::Command.into() },
            WorkerAbsence::Held(culprit) => culprit,
        }
    }
}

/// The subject of an event.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum EventKind {
    /// The cluster has another leader, or none.
    Election,
    /// A node began or ceased to recover its data.
    Recovery,
    /// Any other change of the cluster.
    Cluster,
    /// A snapshot began or ended.
    Snapshot,
    /// A sync of the commit log took long, whether or not a request has waited for it.
    SlowSync,
}

/// Why a reply cannot be read.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum Unreadable {
    /// The node is of another release.
    #[error("its trace has format {0}, and this program reads format {FORMAT}")]
    Format(u8),
    /// The bytes are not a trace.
    #[error("its reply is not a trace")]
    Malformed,
}

impl Head {
    /// The beginning of a reply.
    #[must_use]
    pub fn encoded(&self) -> Vec<u8> {
        let mut bytes = vec![FORMAT];
        postcard::to_extend(self, &mut bytes).expect("a vector takes all");
        bytes
    }
}

impl TraceRecord {
    /// Appends the record.
    pub fn encode(&self, out: &mut Vec<u8>) {
        postcard::to_extend(self, out).expect("a vector takes all");
    }
}

/// Decodes a reply to `LATENCY TRACE`.
///
/// # Errors
/// It has another format, or is no trace.
pub fn decode(reply: &[u8]) -> Result<(Head, Vec<TraceRecord>), Unreadable> {
    let (head, rest) = match reply.split_first() {
        Some((&FORMAT, rest)) => postcard::take_from_bytes(rest).map_err(|_| Unreadable::Malformed)?,
        Some((&other, _)) => return Err(Unreadable::Format(other)),
        None => return Err(Unreadable::Malformed),
    };
    Ok((head, records(rest).collect::<Result<_, _>>()?))
}

/// Decodes records, up to the first malformed one.
pub fn records(mut bytes: &[u8]) -> impl Iterator<Item = Result<TraceRecord, Unreadable>> {
    std::iter::from_fn(move || {
        let taken = postcard::take_from_bytes(Some(std::mem::take(&mut bytes)).filter(|it| !it.is_empty())?);
        bytes = taken.as_ref().map_or(&[], |(_, rest)| rest);
        Some(taken.map(|(record, _)| record).map_err(|_| Unreadable::Malformed))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reply_is_read_whole_or_refused() {
        let head = Head { now: Timestamp(7), peer: None, nodes: vec![(NodeNumber(2), "b".into())] };
        let record = TraceRecord::Connection(
            3,
            ConnectionStep::Wrote { bytes: 0..5, time: Timestamp(1)..Timestamp(300) },
        );
        let mut reply = head.encoded();
        record.encode(&mut reply);
        assert_eq!(
            reply,
            [FORMAT, 7, 0, 1, 2, 1, b'b', 0, 3, 4, 0, 5, 1, 172, 2],
            "raise FORMAT if it changes"
        );
        assert_eq!(decode(&reply), Ok((head, vec![record])));
        assert_eq!(decode(&reply[..reply.len() - 1]), Err(Unreadable::Malformed));
        assert_eq!(decode(&[]), Err(Unreadable::Malformed));
        assert_eq!(decode(&[FORMAT + 1]), Err(Unreadable::Format(FORMAT + 1)));
    }
}
