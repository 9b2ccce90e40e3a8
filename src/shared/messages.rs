//! Messages between the threads of a node.
//!
//! Invariant: a message contains everything that its receiver needs; no thread waits for an answer.

use std::sync::Arc;

use crate::clients::scatter_gather::{ClusterSearch, ScatterGather};
use crate::cluster::published_view::PublishedView;
use crate::mirror::listing::Listing;
use crate::mirror::mux_link_places::MuxLinkPlace;
use crate::users::password::Account;
use crate::users::registry::{Login, UserTask};
use annulus_cluster::forwarding::Forwarded;
use annulus_command::CommandError;
use annulus_core::types::{Epoch, Timestamp, WallTime};
use annulus_protocol::codec::addresses::NodeAddress;
use annulus_protocol::codec::handshake::Handshake;
use annulus_protocol::message::topology::TopologyChange;
use annulus_reactor::acceptor::Accepted;
use annulus_reactor::net::mailbox::Mailbox;
use annulus_reactor::net::stream::Stream;
use annulus_reactor::scheduler::TaskId;

/// Messages to a worker.
pub enum ToWorker {
    /// Serve this new client.
    Serve(Accepted),
    /// Another worker has moved a connection to this one.
    Arrived,
    Layout(ToLayout),
    /// Add your data to a scatter-gather.
    Collect(Arc<ScatterGather>),
    /// Adopt this view of the cluster.
    Adopt(Arc<PublishedView>),
    /// The outcome of a change of the topology or of users that a connection has requested.
    ChangeOutcome {
        requester: Requester,
        outcome: Result<(), CommandError>,
    },
    /// The outcome of a login; the time is when to reply that it is refused.
    LoggedIn {
        login: Box<Login>,
        requester: Requester,
        outcome: Result<Arc<Account>, Timestamp>,
    },
    /// Your inbox has published messages, or that of another worker has room again.
    Channels,
    /// A batch of notices about blocked clients.
    Notices(Vec<u8>),
    /// A helper has ended a job of your part in the ring.
    Offloaded,
    /// The wakers of some of your tasks were called.
    TasksWoken,
    /// Take a turn. In each turn a worker looks at the users, the pause of clients, its role, the kills, the saved
    /// changes, its scatter-gathers, and whether the node stops.
    Wake,
}

/// Has a worker take a turn, in which it finds what the caller has changed.
#[inline]
pub fn wake(worker: &Mailbox<ToWorker>) {
    // A worker whose mailbox is full does not sleep.
    let _ = worker.send(ToWorker::Wake);
}

/// Has each of these workers take a turn.
pub fn wake_all(workers: &[Mailbox<ToWorker>]) {
    workers.iter().for_each(wake);
}

/// Messages that a worker leaves to its layout.
pub enum ToLayout {
    /// Serve a client that another member passes on. Its handshake was answered, and nothing further was read.
    ServeProxied(Box<Stream>),
    /// Serve the mux link of the follower with this handshake.
    ServeMuxLink(Box<(Stream, Handshake)>, MuxLinkPlace),
    /// Ask the followers on your mux links for their connections.
    List(Arc<Listing>),
    /// A proposal of another worker, or the outcome of one of yours.
    Forwarded(Forwarded),
}

/// Messages to the control thread.
pub enum ToControl {
    /// A control link with its handshake, and the peer addresses that the other node knows. Or a relayed client,
    /// whose handshake was answered, and which needs a worker.
    Serve(Stream, Handshake, Vec<NodeAddress>),
    /// A client requests a change of the topology.
    Ask(TopologyChange, Requester),
    /// The same for a change of users, with the task that makes it again if it was made from outdated ones.
    AskForUsers(TopologyChange, Requester, Box<UserTask>),
    /// Ask other nodes for what an operator wants to see.
    Search(Arc<ClusterSearch>),
    /// This node has received all data, for a recovery or a rebalance.
    Whole(Whole),
    /// A worker waits for a higher persisted clock bound.
    RaiseClockBound,
    /// Take a turn, which the watchdog waits for.
    Wake,
    /// Stop.
    Stop,
}

/// A task that waits for an outcome.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Requester {
    pub worker: usize,
    pub task: TaskId,
    /// The number to reply with if the change is made; `None` stands for OK.
    pub count: Option<u32>,
    /// Whether its request was allowed by users that may lack the changes made while the node was down.
    pub is_provisional: bool,
}

/// A worker's report that this node has received all data.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Whole {
    /// The latest time of any version that the sources had stored or promised.
    pub latest: WallTime,
    /// The rebalance that it belongs to; `None` for a recovery.
    pub receiving: Option<Epoch>,
    /// The epoch of the report.
    pub epoch: Epoch,
    /// Whether no acknowledged write is missing.
    pub complete: bool,
}
