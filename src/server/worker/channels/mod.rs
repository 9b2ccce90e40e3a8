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

mod attend;
mod delivery;
mod held;
mod monitors;
mod subscribers;
mod tracking;

use std::collections::VecDeque;

use crate::execute::engine::Engine;
use crate::execute::publishing::ChannelQuery;
use crate::session::ConnectionId;
use crate::shared::channels::Route;
use annulus_cluster::link::{Backlog, StreamMark};
use annulus_core::seeded_bug::seeded_bug;
use annulus_core::types::{NodeNumber, Timestamp};

use held::Deliveries;
use monitors::WorkerMonitors;
use subscribers::Subscribers;
use tracking::WorkerTracking;

/// A query that waits for its place among the messages.
struct ChannelRequest {
    client: ConnectionId,
    /// The number of messages that must have left the inbox before.
    behind: u64,
    query: ChannelQuery,
}

/// What a reply waits for.
enum Awaited {
    Nothing,
    /// Other nodes must confirm the subscriptions up to these marks.
    Nodes(Vec<(NodeNumber, StreamMark)>),
    /// A route must have room for another message.
    Room(Route),
}

impl Awaited {
    /// All nodes must confirm what their streams were told so far.
    fn all_nodes(engine: &Engine) -> Self {
        Self::Nodes(engine.publishing.streams.iter().map(|(node, stream)| (*node, stream.mark())).collect())
    }

    fn is_over(&self, engine: &Engine) -> bool {
        let streams = &engine.publishing.streams;
        match self {
            Self::Nothing => true,
            Self::Nodes(marks) => {
                seeded_bug!(SubscribedBeforeKnown => return true);
                !marks.iter().any(|(node, mark)| streams.get(node).is_some_and(|stream| stream.awaits(*mark)))
            }
            Self::Room(route) => !engine.any_backlog(route, Backlog::is_congested),
        }
    }
}

/// A reply that is not sent yet.
struct Delayed {
    client: ConnectionId,
    reply: Vec<u8>,
    awaited: Awaited,
    until: Timestamp,
}

/// The subscribers of a worker, and its clients that wait because of channels.
#[derive(Default)]
pub(super) struct WorkerChannels {
    pub(super) subscribers: Subscribers,
    deliveries: Deliveries,
    asked: VecDeque<ChannelRequest>,
    /// The number of messages that have left the inbox.
    taken: u64,
    /// Whether the next one waits for the commit log.
    awaits_saving: bool,
    delayed: Vec<Delayed>,
    tracking: WorkerTracking,
    monitors: WorkerMonitors,
}

impl WorkerChannels {
    /// Adds a query, whose connection already waits.
    pub(super) fn ask(&mut self, engine: &Engine, client: ConnectionId, query: ChannelQuery) {
        let behind = engine.shared.channels.inbox(engine.publishing.worker).added;
        self.asked.extend(self.tracking.search(engine, ChannelRequest { client, behind, query }));
        engine.publishing.set_due(true);
    }

    /// Ends the subscriptions, the tracking and the monitoring of a closed connection, and drops its held messages.
    pub(super) fn forget(&mut self, engine: &Engine, slot: usize) {
        self.subscribers.remove(engine, slot);
        self.tracking.forget(engine, slot);
        self.monitors.forget(engine, slot);
        let dropped = self.deliveries.take_held(slot).len();
        if dropped > 0 {
            engine.shared.channels.note_dropped(dropped);
        }
    }
}
