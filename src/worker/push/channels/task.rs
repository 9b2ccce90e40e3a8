//! The task of a request about channels, tracking or monitoring.
//!
//! Invariant: it is carried out behind the messages that were in its worker's inbox when it began, and before any later
//! one. Its reply then waits at most `WAIT_MAX` for other nodes, or for room.

use std::sync::atomic::Ordering;

use crate::clients::connection::is_within_reply;
use crate::config::WAIT_MAX;
use crate::push::channels::delivery::release_messages;
use crate::push::channels::inbox::confirm_query;
use crate::state::channels::Awaited;
use crate::state::features::{Features, TaskContext};
use annulus_core::types::Timestamp;
use annulus_execute::publishing::ChannelQuery;
use annulus_execute::worker_context::WorkerContext;
use annulus_protocol::message::trace::WaitReason;
use annulus_reactor::task::{Cancellation, Poll, Task, WhenSilent};

enum State {
    New,
    /// All workers search for the recipient of its invalidations. It will follow so many messages.
    Searching(u64),
    /// It is among the [requests](crate::state::channels::WorkerChannels::asked) of its worker.
    Queued,
    /// It was carried out, and this is its reply.
    Delayed {
        reply: Vec<u8>,
        awaited: Awaited,
        until: Timestamp,
    },
}

/// Such a task.
pub(crate) struct ChannelTask {
    /// It is there until it is carried out.
    pub(super) query: Option<ChannelQuery>,
    state: State,
}

impl ChannelTask {
    pub(crate) const fn new(query: ChannelQuery) -> Self {
        Self { query: Some(query), state: State::New }
    }

    /// Whether it subscribes or unsubscribes.
    pub(super) const fn changes_subscriptions(&self) -> bool {
        matches!(self.query, Some(ChannelQuery::Subscribe(..) | ChannelQuery::Unsubscribe(..)))
    }

    fn queue(&mut self, context: &mut TaskContext<'_>, behind: u64) -> Poll {
        if let Some(ChannelQuery::Track(_, Some(search))) = &self.query
            && search.unanswered.load(Ordering::Acquire) > 0
        {
            self.state = State::Searching(behind);
            return Poll::Wait(WaitReason::Workers);
        }
        self.state = State::Queued;
        context.connections.service.channels.asked.push_back((behind, context.id));
        context.worker.publishing.set_due(true);
        Poll::Wait(WaitReason::Turn)
    }

    /// Carries out its query, and keeps the reply until that may be sent.
    fn carry_out(&mut self, context: &mut TaskContext<'_>) -> Poll {
        let (Some(client), Some(query)) = (context.client(), self.query.take()) else { return Poll::Done };
        let connections = &mut *context.connections;
        if !is_within_reply(&connections.slab[client.slot]) {
            release_messages(connections, client.slot);
        }
        let mut reply = Vec::new();
        let awaited = confirm_query(connections, context.worker, client, query, &mut reply);
        connections.service.channels.delayed.add(context.id);
        self.state = State::Delayed { reply, awaited, until: context.worker.now.after(WAIT_MAX) };
        Poll::Wait(WaitReason::Turn)
    }
}

impl Task<Features> for ChannelTask {
    fn poll(&mut self, context: &mut TaskContext<'_>) -> Poll {
        match &mut self.state {
            State::New => {
                let behind = context.worker.shared.channels.inbox(context.connections.index).added;
                if let Some(ChannelQuery::Track(tracking, search)) = &mut self.query {
                    *search = context.connections.service.tracking.search(
                        context.worker,
                        tracking.redirection,
                        context.id,
                    );
                }
                self.queue(context, behind)
            }
            &mut State::Searching(behind) => self.queue(context, behind),
            State::Queued if context.connections.service.channels.next == Some(context.id) => {
                self.carry_out(context)
            }
            State::Queued => Poll::Wait(WaitReason::Turn),
            State::Delayed { awaited, until, .. }
                if context.worker.now < *until && !awaited.is_over(context.worker) =>
            {
                context.connections.service.channels.delayed.add(context.id);
                Poll::Wait(if let Awaited::Room(_) = awaited {
                    WaitReason::Receivers
                } else {
                    WaitReason::Cluster
                })
            }
            State::Delayed { reply, awaited, .. } => {
                if let Awaited::Nodes(marks) = awaited {
                    context.connections.service.tracking.coverage.doubt(context.worker, marks);
                }
                context.reply(|_, _, output| output.give(std::mem::take(reply)))
            }
        }
    }

    fn cancel(&mut self, _: &WorkerContext) -> Cancellation {
        Cancellation::Continues
    }

    fn uses_store(&self) -> bool {
        false
    }

    fn when_silent(&self) -> WhenSilent {
        // As in Valkey, CLIENT REPLY does not silence confirmations.
        if self.changes_subscriptions() { WhenSilent::Replies } else { WhenSilent::Runs }
    }
}
