//! Queries: requests that cannot be answered at once, mostly because they need data of all workers.

use crate::message::RequestId;
use crate::message::topology::TopologyChange;
use crate::program::wait::{Unblocking, Wait};
use crate::server::execute::deferred::DeferredRequest;
use crate::server::execute::long_running::Unfinished;
use crate::server::execute::publishing::ChannelQuery;
use crate::server::session::client_filter::ClientFilter;
use crate::server::shared::collection::Forget;
use crate::server::shared::users::{Login, LoginReply, UserCommand};
use crate::types::Timestamp;

/// A query; its connection waits for the answer.
#[derive(Debug)]
pub(crate) enum Query {
    /// INFO with these sections; the default ones if empty.
    Info { sections: Vec<String> },
    /// The native `Stats` request with this id.
    Stats { id: RequestId },
    /// Latency histograms of these operations; of all if empty.
    Latencies { operations: Vec<usize> },
    /// The last `count` entries of the slow log; `None` requests their number.
    SlowLog { count: Option<usize> },
    /// A list of the connections that match.
    Clients(ClientFilter),
    /// Close the connections that match; `counted` selects the form of the reply.
    Kill { filter: ClientFilter, counted: bool },
    /// Reset the counters or the slow log of all workers.
    Forget(Forget),
    /// Apply a change to the topology, if the nodes have room for the keys that it brings them.
    ChangeTopology(TopologyChange),
    /// Apply a change to the topology, whether they have room or not.
    ForceTopology(TopologyChange),
    /// Ask all nodes for their states.
    Survey,
    /// Change subscriptions, or wait for room for messages.
    Channels(ChannelQuery),
    /// Check a password, and log the client in if it is right.
    Login(Box<Login>),
    /// Change users.
    ChangeUsers(UserCommand),
    /// Nothing is queried: the password of this user was wrong, and the error is sent at this time.
    Denied { at: Timestamp, user: Vec<u8>, reply: LoginReply },
    /// Nothing is queried: the rest of a command runs in later turns.
    Rest(Box<Unfinished>),
    /// Nothing is queried: a program is large, or waits for a large one.
    Deferred(DeferredRequest),
    /// Nothing is queried: a blocking command waits for its keys.
    Blocked(Box<Wait>),
    /// End the blocking command of the client with this id.
    Unblock(u64, Unblocking),
}

impl Query {
    /// The operation of the request, if this is its rest.
    pub(crate) const fn unfinished_operation(&self) -> Option<u16> {
        match self {
            Self::Rest(rest) => Some(rest.operation),
            Self::Deferred(request) => Some(request.operation),
            _ => None,
        }
    }

    /// Whether it must be carried out even if the client wants no reply.
    pub(crate) const fn has_effect(&self) -> bool {
        match self {
            Self::Info { .. }
            | Self::Stats { .. }
            | Self::Latencies { .. }
            | Self::SlowLog { .. }
            | Self::Survey
            | Self::Clients(_) => false,
            Self::Kill { .. }
            | Self::Forget(_)
            | Self::ChangeTopology(_)
            | Self::ForceTopology(_)
            | Self::Channels(_)
            | Self::Login(_)
            | Self::ChangeUsers(_)
            | Self::Denied { .. }
            | Self::Blocked(_)
            | Self::Deferred(_)
            | Self::Unblock(..)
            | Self::Rest(_) => true,
        }
    }
}
