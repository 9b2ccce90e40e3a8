//! The state of a worker and of its connections in a mirror. The folder `primary` acts on it.

use crate::server::net::link::Wire;
use crate::server::net::stream::Stream;
use crate::server::session::ConnectionId;
use crate::server::session::passed::Credentials;
use crate::server::shared::mirror::{PrimaryAddress, WorkerRole};
use crate::types::Timestamp;

pub(super) const NEVER: Timestamp = Timestamp(u64::MAX);

/// A connection's part in passing a client on.
pub(super) enum Passage {
    /// On a follower, while the client waits for the connection to the primary.
    Opening(Box<Opening>),
    /// On a follower, afterwards.
    Open(Upstream),
    /// On the primary, with what the follower has seen of the client.
    Arrived(Credentials),
}

/// What a worker knows of the primary, and its clients that depend on it.
pub(super) struct Primary {
    /// The role that the worker acts on, and the number of the change that brought it.
    pub(super) role: WorkerRole,
    pub(super) change: u64,
    /// Whether the worker has yet to report that it has carried out this change.
    pub(super) is_adopting: bool,
    /// Whether commands of bound sessions may be under way.
    pub(super) has_served: bool,
    /// The connections whose next request waits for a primary.
    pub(super) waiting: Vec<ConnectionId>,
    /// The clients whose passage this node is ending.
    pub(super) ending: Vec<ConnectionId>,
    /// No connection to the primary is opened before this time, because one has failed.
    pub(super) retry_at: Timestamp,
    /// When the worker attends to all this without an event.
    pub(super) next_at: Timestamp,
}

impl Default for Primary {
    fn default() -> Self {
        Self {
            role: WorkerRole::default(),
            change: 0,
            is_adopting: false,
            has_served: false,
            waiting: Vec::new(),
            ending: Vec::new(),
            retry_at: Timestamp::default(),
            next_at: NEVER,
        }
    }
}

impl Primary {
    /// Whether this worker may change the store on its own account.
    pub(super) fn serves(&self) -> bool {
        self.role == WorkerRole::Serves
    }

    pub(super) fn attend_by(&mut self, at: Timestamp) {
        self.next_at = self.next_at.min(at);
    }
}

/// A connection to the primary whose handshake is not answered yet.
pub(super) struct Opening {
    pub(super) wire: Wire,
    pub(super) primary: PrimaryAddress,
    /// When it is given up.
    pub(super) deadline: Timestamp,
}

/// The state of the direction towards the primary.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Sending {
    Open,
    /// No further byte of the client is sent, and the primary has yet to learn that.
    Closing,
    Closed,
}

/// A follower's connection to the primary for one client.
pub(super) struct Upstream {
    pub(super) stream: Stream,
    pub(super) primary: PrimaryAddress,
    /// The unsent part of the encoded session, which precedes the client's bytes.
    pub(super) session: Vec<u8>,
    pub(super) sending: Sending,
    /// Whether the socket may have bytes to read.
    pub(super) readable: bool,
    /// Whether the primary has closed, so that a short read does not mean that the socket is empty.
    pub(super) read_closed: bool,
    /// If this node ends the passage, since when the primary has been silent.
    pub(super) silent_since: Option<Timestamp>,
}
