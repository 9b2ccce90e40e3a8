//! A worker's part in publishing and subscribing, which it does at the end of a turn.
//!
//! Invariant: a subscription changes behind the messages that were in the worker's inbox when its client asked, so a
//! client gets what was published before it unsubscribed, and nothing from before it subscribed. The client is answered
//! when every node with a link has confirmed the change. No client waits longer than `WAIT_MAX` for other nodes.
//!
//! ```text
//! publisher ─► route ─┬──────────────────────────────► inbox of each worker with subscribers ─► connections
//!                     └─► stream ─► link ─► other node ─► the same
//! ```

pub(crate) mod subscribers;

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use bytes::Bytes;

use annulus_cluster::link::{Backlog, RelayOffset};
use annulus_core::seeded_bug::seeded_bug;
use annulus_core::types::NodeNumber;
use annulus_execute::worker_context::WorkerContext;
use annulus_protocol::message::peer::Publication;
use annulus_reactor::scheduler::{TaskId, WaitList};
use annulus_shared::channels::Route;

use subscribers::Subscribers;

/// What a reply waits for.
pub(crate) enum Awaited {
    Nothing,
    /// Other nodes must confirm the subscriptions up to these marks.
    Nodes(Vec<(NodeNumber, RelayOffset)>),
    /// A route must have room for another message.
    Room(Route),
}

impl Awaited {
    /// All nodes must confirm what their streams were told so far.
    pub(crate) fn all_nodes(worker: &WorkerContext) -> Self {
        Self::Nodes(worker.publishing.streams.iter().map(|(node, stream)| (*node, stream.mark())).collect())
    }

    pub(crate) fn is_over(&self, worker: &WorkerContext) -> bool {
        let streams = &worker.publishing.streams;
        match self {
            Self::Nothing => true,
            Self::Nodes(marks) => {
                seeded_bug!(SubscribedBeforeKnown => return true);
                !marks.iter().any(|(node, mark)| streams.get(node).is_some_and(|stream| stream.awaits(*mark)))
            }
            Self::Room(route) => !worker.any_backlog(route, Backlog::is_congested),
        }
    }
}

/// The subscribers of a worker, and its tasks that wait because of channels.
#[derive(Default)]
pub(crate) struct WorkerChannels {
    pub(crate) subscribers: Subscribers,
    pub(crate) deliveries: Deliveries,
    /// The tasks that wait for their places among the messages, each with the number that must have left the inbox.
    pub(crate) asked: VecDeque<(u64, TaskId)>,
    /// The one whose place is reached.
    pub(crate) next: Option<TaskId>,
    /// The number of messages that have left the inbox.
    pub(crate) taken: u64,
    /// Whether the next one waits for the commit log.
    pub(crate) awaits_saving: bool,
    /// The tasks whose replies wait for other nodes, or for room.
    pub(crate) delayed: WaitList,
}

impl WorkerChannels {
    /// Whether messages or replies wait for a later turn.
    pub(crate) fn is_waiting(&self) -> bool {
        self.awaits_saving || !self.deliveries.held.is_empty() || !self.delayed.is_empty()
    }

    /// Whether every message and event that the node has published so far has left this worker's inbox.
    pub(crate) fn has_taken_all(&self, worker: &WorkerContext) -> bool {
        let channels = &worker.shared.channels;
        // Events are on their way from the store to the inboxes only under this lock.
        let _order = channels.in_order();
        !worker.shared.store.listeners().announcements().are_waiting()
            && channels.inbox(worker.publishing.worker).added == self.taken
    }

    /// Ends the subscriptions of a closed connection, and drops its held messages.
    pub(crate) fn forget(&mut self, worker: &WorkerContext, slot: usize) {
        self.subscribers.remove(worker, slot);
        let dropped = self.deliveries.take_held(slot).len();
        if dropped > 0 {
            worker.shared.channels.on_dropped(dropped);
        }
    }
}

/// The messages of a connection that waits for a reply, each with the pattern that it has matched.
#[derive(Default)]
pub(crate) struct Held {
    pub(crate) messages: Vec<(Option<Bytes>, Publication)>,
    pub(crate) bytes: usize,
}

/// The messages of a worker that have left its inbox and were not sent yet.
#[derive(Default)]
pub(crate) struct Deliveries {
    pub(crate) held: BTreeMap<usize, Held>,
    pub(crate) allocated_bytes: usize,
    /// The connections that have got messages in this turn, and the number of these messages.
    pub(crate) written: BTreeSet<usize>,
    pub(crate) count: u64,
    /// The slots and patterns of the subscribers of one message. Between messages it is empty, and keeps its memory.
    pub(crate) receivers: Vec<(usize, Option<Bytes>)>,
}

impl Deliveries {
    /// Removes the held messages of a connection.
    pub(crate) fn take_held(&mut self, slot: usize) -> Vec<(Option<Bytes>, Publication)> {
        let held = self.held.remove(&slot).unwrap_or_default();
        self.allocated_bytes -= held.bytes;
        held.messages
    }
}
