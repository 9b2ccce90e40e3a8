//! Carries out the role that the thread `mirror` has given to the workers.
//!
//! Invariant: a worker reports `Waits` or `Passes` as adopted only when it can change the store no more, and holds no
//! reply. A role is adopted at the start of a turn, before any held reply is released.

use crate::blocking::delivery::wake_all_blocked;
use crate::clients::moving::take_arrivals;
use crate::clients::users::release_held_back;
use crate::config::ADOPTION_INTERVAL;
use crate::proxy::forwarding::{end_proxying, poll_ending};
use crate::proxy::handing_back::hand_back;
use crate::proxy::kills::catch_up_on_kills;
use crate::proxy::late_commands::end_late_commands;
use crate::proxy::opening::keep_mux_link;
use crate::proxy::resuming::{poll_held, report_gathered};
use crate::push::tracking::moving::resume_tracking;
use crate::state::features::{Connection, Connections, Host};
use crate::state::proxying::NEVER;
use crate::state::unsaved_replies::UnsavedReplies;
use annulus_execute::worker_context::WorkerContext;
use annulus_shared::mirror::{MirrorHandle, WorkerRole};
use annulus_shared::session::binding::Binding;
use annulus_shared::session::transaction::Stage;

/// Whether the role has changed, a wait is over, or another worker has published a kill.
#[inline]
pub(crate) fn is_role_due(connections: &Connections, worker: &WorkerContext, mirror: &MirrorHandle) -> bool {
    mirror.role_changes() != connections.service.proxy.change
        || worker.now >= connections.service.proxy.next_at
        || worker.shared.kills.last() != connections.service.proxy.last_kill
}

#[cold]
pub(crate) fn follow_role(
    connections: &mut Connections,
    host: &mut Host<'_>,
    (role, change): (WorkerRole, u64),
) {
    let worker = &mut *host.worker;
    connections.service.proxy.next_at = NEVER;
    if change != connections.service.proxy.change {
        adopt_role(connections, worker, role, change);
    }
    if connections.service.proxy.is_adopting {
        if role != WorkerRole::Serves && connections.service.proxy.has_served && is_busy(connections, worker)
        {
            // The client of a script is gone by now, and SCRIPT KILL would go to the next primary.
            if matches!(role, WorkerRole::Waits | WorkerRole::Passes(_)) {
                worker.shared.programs.kill_scripts();
            }
            connections.service.proxy.poll_by(worker.now.after(ADOPTION_INTERVAL));
        } else {
            finish_adoption(connections, worker);
        }
    }
    catch_up_on_kills(connections, worker);
    keep_mux_link(connections, worker, host.registry);
    for task in connections.service.proxy.waiting.take() {
        connections.poll_task(host, task);
    }
    let worker = &mut *host.worker;
    poll_ending(connections, worker.now);
    poll_held(connections, worker);
    report_gathered(connections, worker);
}

/// Whether a worker that has ceased to serve has yet to carry out its role.
fn is_busy(connections: &mut Connections, worker: &mut WorkerContext) -> bool {
    if connections.service.proxy.hands_over() {
        end_late_commands(connections, worker);
    }
    if !connections.service.proxy.serves() {
        // A helper may be removing expired fields, or running the command of a client that has hung up.
        let ends_term = matches!(connections.service.proxy.role, WorkerRole::Waits | WorkerRole::Passes(_));
        connections.cancel_tasks(worker, |it| !it.is_request() || ends_term && it.client().is_none());
    }
    let runs_commands = connections.tasks.iter().any(|(_, running)| running.uses_store());
    // The rest of an EXEC may publish.
    let is_replying =
        |(_, it): (usize, &Connection)| it.session.stage() == Stage::Replying && !it.session.closing;
    let is_quiet = !runs_commands && !connections.slab.iter().any(is_replying);
    match connections.service.proxy.role {
        WorkerRole::Serves | WorkerRole::Gathers(_) => false,
        WorkerRole::Drains => !is_quiet,
        WorkerRole::HandsBack(term) => hand_back(connections, worker, term, is_quiet) || !is_quiet,
        WorkerRole::Waits | WorkerRole::Passes(_) => runs_commands || !connections.service.blocked.is_empty(),
    }
}

fn adopt_role(connections: &mut Connections, worker: &mut WorkerContext, role: WorkerRole, change: u64) {
    // A connection that is on its way from another worker must not miss the hand-over.
    take_arrivals(connections, worker);
    let proxy = &mut connections.service.proxy;
    proxy.role = role;
    proxy.change = change;
    proxy.is_adopting = true;
    proxy.role_since = worker.now;
    proxy.bulky_bytes = 0;
    if matches!(role, WorkerRole::Waits | WorkerRole::Passes(_)) {
        proxy.closed_in = change;
    } else {
        proxy.has_served = true;
    }
    proxy.retry_at = worker.now;
    release_held_back(connections);
    end_proxying(
        connections,
        worker.now,
        if let WorkerRole::Passes(primary) = role { Some(primary) } else { None },
    );
    for slot in 0..connections.slab.capacity() {
        let Some(connection) = connections.slab.get_mut(slot) else { continue };
        // A connection that is half closed has all its replies, which a reset could still destroy.
        if connection.half_closed_since.is_some() {
            continue;
        }
        let session = &mut connection.session;
        match (role, session.binding()) {
            (WorkerRole::Waits | WorkerRole::Passes(_), _)
                if session.is_bound_to_primary() || connection.unsaved > 0 =>
            {
                connections.close(worker, slot);
            }
            (WorkerRole::Serves | WorkerRole::Passes(_), Binding::Refused(_)) => {
                session.set_binding(Binding::Unbound);
            }
            (WorkerRole::Serves, Binding::Draining) => session.set_binding(Binding::Bound),
            (WorkerRole::Drains | WorkerRole::HandsBack(_), Binding::Bound) => {
                session.set_binding(Binding::Draining);
            }
            _ => {}
        }
    }
    if matches!(role, WorkerRole::Serves | WorkerRole::Drains) {
        wake_all_blocked(connections);
        resume_tracking(connections, worker);
    }
}

fn finish_adoption(connections: &mut Connections, worker: &WorkerContext) {
    connections.service.proxy.is_adopting = false;
    if matches!(connections.service.proxy.role, WorkerRole::Waits | WorkerRole::Passes(_)) {
        connections.service.proxy.has_served = false;
        // The groups that closed connections have waited for may never be committed, and must delay no other reply.
        let _ = worker.shared.store.journal().take_awaited();
        if connections.slab.iter().all(|(_, connection)| connection.unsaved == 0) {
            connections.service.unsaved = UnsavedReplies::default();
        }
    }
    worker
        .shared
        .mirror
        .iter()
        .for_each(|mirror| mirror.record_adopted(connections.index, connections.service.proxy.change));
}
