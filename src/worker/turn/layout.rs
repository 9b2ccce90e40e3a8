//! What each layout does at the steps of a turn, in their order.

use std::io;
use std::time::Duration;

use crate::clients::saving::{release_saved, save_awaited};
use crate::proxy::arriving::{serve_mux_link, serve_proxied};
use crate::proxy::committing::ask_to_commit;
use crate::proxy::forwarding::{end_proxying, poll_ending};
use crate::proxy::handle_proxying_event;
use crate::proxy::idle_timeout::send_idle_timeout;
use crate::proxy::listing::ask_for_lines;
use crate::proxy::mux_links::{end_turn_of_mux_links, has_finished_mux_links, receive_mux_links};
use crate::proxy::roles::{follow_role, is_role_due};
use crate::state::features::{Connections, Host};
use crate::state::layout::{Frees, Layout};
use crate::turn::ring_replies;
use annulus_core::types::Timestamp;
use annulus_execute::worker_context::WorkerContext;
use annulus_link::LINKS;
use annulus_machine::sockets::{Event, Registry};
use annulus_mirror::{Reader, follower_of};
use annulus_shared::cluster::published_view::PublishedView;
use annulus_shared::messages::ToLayout;

impl Layout {
    /// Begins to listen for other nodes, before the first turn.
    pub(crate) fn start(&mut self, worker: &WorkerContext, registry: &Registry) -> io::Result<()> {
        self.ring_mut().map_or(Ok(()), |ring| ring.start(worker, registry))
    }

    /// Sends the bytes of the clients that are proxied. Returns whether more can be read without an event.
    #[inline]
    pub(crate) fn flush_proxied(&self, worker: &mut WorkerContext, connections: &mut Connections) -> bool {
        matches!(self, Self::Mirror(_)) && end_turn_of_mux_links(connections, worker)
    }

    /// How long a worker may sleep whose own work is due at this time.
    #[inline]
    pub(crate) fn idle_for(&self, connections: &Connections, now: Timestamp, due_at: Timestamp) -> Duration {
        let due_at = connections.service.confirming.late_at.map_or(due_at, |late_at| late_at.min(due_at));
        let idle = Duration::from_nanos(due_at.min(connections.service.proxy.next_at).nanos_since(now));
        self.ring().map_or(idle, |ring| idle.min(ring.idle_for(now)))
    }

    /// Passes the cluster's time to the worker's clock.
    #[inline]
    pub(crate) fn steer_clock(&mut self, worker: &mut WorkerContext) {
        if let Self::Ring(ring) = self {
            worker.clock.observe(ring.observe(worker.now));
        }
    }

    /// Decides which clients this node serves, passes on or closes. Its tasks may delay the end of a role.
    #[inline]
    pub(crate) fn follow_role(
        &mut self,
        worker: &mut WorkerContext,
        connections: &mut Connections,
        registry: &Registry,
    ) {
        if let Self::Mirror(mirror) = self
            && is_role_due(connections, worker, mirror.handle())
        {
            let role = mirror.handle().role();
            follow_role(connections, &mut Host { worker, layout: self, registry }, role);
        }
    }

    /// Records an I/O event, if it belongs to a connection between nodes.
    #[inline(never)]
    pub(crate) fn handle_event(
        &mut self,
        worker: &mut WorkerContext,
        connections: &mut Connections,
        registry: &Registry,
        event: &Event,
    ) {
        match self {
            Self::Mirror(mirror) if let Some(node) = follower_of(event.token()) => {
                mirror.take_answer(Reader { worker: connections.index, registry }, node);
                release_saved(connections, worker);
            }
            Self::Ring(ring) if event.token().0 >= LINKS => ring.handle_event(event),
            _ => handle_proxying_event(connections, event.token().0, event),
        }
    }

    /// Reads the bytes of the clients that are proxied, and gives those clients a part in this turn.
    #[inline]
    pub(crate) fn receive_proxied(&self, worker: &mut WorkerContext, connections: &mut Connections) {
        if let Self::Mirror(_) = self {
            receive_mux_links(connections, worker);
        }
    }

    /// Exchanges requests and answers with other nodes, and writes the replies that they have decided.
    #[inline]
    pub(crate) fn exchange(
        &mut self,
        worker: &mut WorkerContext,
        connections: &mut Connections,
        registry: &Registry,
    ) {
        if let Self::Ring(ring) = self {
            ring_replies::run_turn(ring, worker, connections, registry);
        }
    }

    pub(crate) fn handle_message(
        &mut self,
        worker: &mut WorkerContext,
        connections: &mut Connections,
        registry: &Registry,
        message: ToLayout,
    ) {
        match (message, self) {
            (ToLayout::ServeProxied(stream), _) => serve_proxied(connections, worker, registry, *stream),
            (ToLayout::ServeMuxLink(mux_link, place), _) => {
                serve_mux_link(connections, registry, *mux_link, place);
            }
            (ToLayout::List(listing), _) => ask_for_lines(connections, worker, listing),
            (ToLayout::Forwarded(forwarded), Self::Ring(ring)) => {
                ring.handle_forwarded(worker.now, &forwarded, &worker.shared.store);
            }
            (ToLayout::Forwarded(_), _) => {}
        }
    }

    /// Adopts another view of the cluster.
    #[cold]
    pub(crate) fn adopt(&mut self, worker: &mut WorkerContext, cluster_view: &PublishedView) {
        worker.shared.settings.set_value_bytes_max(cluster_view.value_bytes_max);
        worker.limits = worker.shared.limits.with_values_of(cluster_view.value_bytes_max);
        if let Self::Ring(ring) = self {
            ring.set_doubt(worker.shared.saving.doubt());
            ring.adopt(worker.now, cluster_view, &worker.shared.store);
            ring.bound_links(&worker.limits);
        }
    }

    /// Takes the results of the jobs that helpers have run for a ring.
    pub(crate) fn take_from_helpers(&mut self) {
        if let Self::Ring(ring) = self {
            ring.take_from_helpers();
        }
    }

    /// Has the changes committed that replies wait for, and asks to be woken then.
    #[inline]
    pub(crate) fn ask_to_commit(
        &self,
        worker: &mut WorkerContext,
        connections: &mut Connections,
        registry: &Registry,
    ) {
        let waits = connections.service.unsaved.first_group().is_some();
        match self {
            Self::Mirror(mirror) => ask_to_commit(connections, worker, mirror, registry),
            Self::Standalone if waits => save_awaited(connections, worker),
            Self::Ring(ring) if waits || ring.awaits_saving() => worker.shared.saving.ask(connections.index),
            Self::Standalone | Self::Ring(_) => {}
        }
    }

    /// What the worker may free of expired cells.
    pub(crate) fn frees(&self, worker: &WorkerContext, connections: &Connections) -> Frees {
        match self {
            Self::Mirror(_) if !connections.service.proxy.serves() => Frees::Nothing,
            Self::Standalone | Self::Mirror(_) => Frees::Cells,
            Self::Ring(ring) => ring
                .frees_expired_at(worker.now, worker.clock.wall())
                .map_or(Frees::Nothing, |until| Frees::Values { until }),
        }
    }

    /// Does the periodic work for proxied clients: it ends the relays of a node that stops, and sends a changed
    /// timeout.
    pub(crate) fn meet_deadlines(&self, worker: &mut WorkerContext, connections: &mut Connections) {
        match self {
            Self::Standalone => {}
            Self::Ring(_) => poll_ending(connections, worker.now),
            Self::Mirror(_) => send_idle_timeout(connections, worker),
        }
    }

    /// Ends all proxied connections and waits, because the node stops.
    pub(crate) fn begin_stop(connections: &mut Connections, now: Timestamp) {
        end_proxying(connections, now, None);
        connections.service.proxy.poll_by(now);
    }

    /// Takes leave of the other nodes, when no client is left. Returns whether the worker may end.
    pub(crate) fn has_departed(
        &mut self,
        connections: &mut Connections,
        now: Timestamp,
        is_late: bool,
    ) -> bool {
        match self {
            Self::Standalone => true,
            Self::Ring(ring) => ring.has_departed(now),
            Self::Mirror(_) => has_finished_mux_links(connections, now) || is_late,
        }
    }
}
