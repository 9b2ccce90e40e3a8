//! What a request that cannot be answered at once leaves to its worker. Its connection runs nothing else meanwhile.

use crate::capture::execute::RdbCopy;
use crate::channels::execute::ChannelQuery;
use crate::execute::deferred::DeferredRequest;
use crate::execute::errand::Errand;
use crate::execute::long_running::Unfinished;
use crate::execute::query::Query;
use crate::shared::mirror::PrimaryAddress;
use crate::users::shared::{Login, LoginReply, UserCommand};
use annulus_command::CommandError;
use annulus_core::message::topology::TopologyChange;
use annulus_core::types::Timestamp;
use annulus_program::wait::Wait;

/// Why a connection pauses.
#[derive(Debug)]
pub(crate) enum Pause {
    Query(Query),
    /// Apply a change to the topology, if the nodes have room for the keys that it brings them.
    ChangeTopology(TopologyChange),
    /// Apply a change to the topology, whether they have room or not.
    ForceTopology(TopologyChange),
    /// Wait for the snapshot that answers the request with this number.
    Snapshot(u64),
    /// Send an RDB file.
    RdbCopy(Box<RdbCopy>),
    /// Relay the connection to this node of the ring.
    Relay(PrimaryAddress),
    /// Ask all nodes for their states.
    Survey,
    /// Ask other members of the mirror, or change the settings that they share.
    Errand(Box<Errand>),
    /// Change subscriptions, or wait for room for messages.
    Channels(ChannelQuery),
    /// Check a password, and log the client in if it is right.
    Login(Box<Login>),
    ChangeUsers(UserCommand),
    /// The password of this user was wrong, and the error is sent at this time.
    Denied {
        at: Timestamp,
        user: Vec<u8>,
        reply: LoginReply,
        error: CommandError,
    },
    /// The rest of a command runs in later turns.
    Rest(Box<Unfinished>),
    /// A program is large, or waits for a large one.
    Deferred(DeferredRequest),
    /// A blocking command waits for its keys.
    Blocked(Box<Wait>),
    /// Any of the others, whose reply the client does not want.
    Silent(Box<Pause>),
}

impl From<Query> for Pause {
    fn from(query: Query) -> Self {
        Self::Query(query)
    }
}

impl From<Errand> for Pause {
    fn from(errand: Errand) -> Self {
        Self::Errand(Box::new(errand))
    }
}

impl Pause {
    /// The operation of the request, if this is its rest.
    pub(crate) const fn unfinished_operation(&self) -> Option<u16> {
        match self {
            Self::Rest(rest) => Some(rest.operation),
            Self::Deferred(request) => Some(request.operation),
            Self::Silent(pause) => pause.unfinished_operation(),
            _ => None,
        }
    }

    /// The same pause for a client that wants no reply, if it is still needed.
    pub(crate) fn silenced(self: Box<Self>) -> Option<Box<Self>> {
        match *self {
            // As in Valkey, CLIENT REPLY does not silence confirmations.
            Self::Channels(ChannelQuery::Subscribe(..) | ChannelQuery::Unsubscribe(..)) => Some(self),
            _ => self.has_effect().then(|| Box::new(Self::Silent(self))),
        }
    }

    /// Whether it must be carried out even if the client wants no reply.
    const fn has_effect(&self) -> bool {
        match self {
            Self::Query(query) => matches!(
                query,
                Query::Kill { .. } | Query::ForgetStatistics | Query::Unblock(..) | Query::PauseKnown
            ),
            Self::Survey | Self::RdbCopy(_) | Self::Relay(_) => false,
            _ => true,
        }
    }
}
