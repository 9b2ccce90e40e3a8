//! Writes the lines that wait for a worker's monitors, at the end of a turn.
//!
//! Invariant: lines stand between replies, and leave their backlog only when all earlier output is sent, or when
//! their session moves to another primary.

use crate::clients::connection::delays_messages;
use crate::clients::users::adopt_users;
use crate::state::features::Connections;
use annulus_command::config::STEPS_OF_PERMISSION;
use annulus_command::monitor::{Origin, write_gap};
use annulus_command::spec::{CommandId, named};
use annulus_command::users::forbidden_of_command;
use annulus_command::words::Words;
use annulus_core::space::Space;
use annulus_execute::worker_context::WorkerContext;
use annulus_shared::clients::monitors::Backlog;
use annulus_shared::session::Session;
use annulus_value::budget::Budget;

const MONITOR: CommandId = named("monitor");

/// Sends the lines that wait; returns `true` if some must wait longer.
pub(crate) fn send_monitor_lines(connections: &mut Connections, worker: &mut WorkerContext) -> bool {
    let mut has_more = false;
    for (slot, monitor) in connections.service.monitors.0.clone() {
        let connection = &connections.slab[slot];
        let is_busy = connection.waiting_bytes() > 0 || delays_messages(connection);
        let backlog = (!is_busy).then(|| monitor.take());
        // Another worker may have changed the rules, and run a later request, since this turn adopted them.
        adopt_users(connections, worker);
        let session = &mut connections.slab[slot].session;
        if !session.monitoring.is_monitor || session.closing {
            connections.service.monitors.forget(worker, slot);
        } else if !may_monitor(session) {
            session.closing = true;
            connections.service.monitors.forget(worker, slot);
            connections.queue(slot);
        } else if let Some(backlog) = backlog {
            if !backlog.is_empty() {
                send_backlog(connections, worker, slot, backlog);
                connections.settle(worker, slot);
            }
        } else {
            has_more |= !monitor.backlog().is_empty();
        }
    }
    has_more
}

/// Puts the lines that wait behind the output of a connection that is about to move, even if that is unread.
pub(crate) fn send_last_monitor_lines(
    connections: &mut Connections,
    worker: &mut WorkerContext,
    slot: usize,
) {
    let backlog = connections.service.monitors.0.get(&slot).map(|monitor| monitor.take()).unwrap_or_default();
    if !backlog.is_empty() && may_monitor(&connections.slab[slot].session) {
        send_backlog(connections, worker, slot, backlog);
    }
}

fn send_backlog(connections: &mut Connections, worker: &mut WorkerContext, slot: usize, backlog: Backlog) {
    let mut output = connections.take_output(slot);
    output.give(backlog.lines);
    if backlog.dropped > 0 {
        let at_us = worker.time.wall_us();
        let client = Some(worker.shared.clients.address.into());
        write_gap(output.bytes(), Origin { at_us, database: Space::DEFAULT, client }, backlog.dropped);
    }
    connections.send_unless_pending(worker, slot, output);
}

/// Whether the user of a monitor still has the permission: its rules may have changed, or it has logged in again.
fn may_monitor(session: &Session) -> bool {
    let Some(user) = session.restricted_user() else { return true };
    let mut words = Words::default();
    let budget = &mut Budget::new(STEPS_OF_PERMISSION);
    words.push(b"monitor");
    forbidden_of_command(user, MONITOR, &words.arguments(), session.database(), session.context.level, budget)
        .is_none()
}

/// Gives a line to those monitors of this node whose samples have `lot`.
pub(crate) fn show_line(worker: &mut WorkerContext, lot: u32, write: impl Fn(&mut Vec<u8>)) {
    let wake = |worker_index| {
        worker.wake_for_messages([worker_index]);
        worker.publishing.set_due(true);
    };
    let bytes = worker.shared.monitors.show(lot, write, wake);
    worker.charge_value(bytes);
}
