//! Gives a worker's sessions the present rules of their users.

use crate::clients::connection::first_user;
use crate::state::features::Connections;
use annulus_core::seeded_bug::seeded_bug;
use annulus_execute::worker_context::WorkerContext;
use annulus_shared::session::Session;
use annulus_shared::session::readiness::Readiness;

/// If users have changed, gives the sessions their new rules, and closes the connections of deleted users, and
/// those of subscribers that have lost a channel. The same step tells the sessions whether the node has a monitor,
/// a pause or a count of writes.
#[inline]
pub(crate) fn adopt_users(connections: &mut Connections, worker: &WorkerContext) {
    if worker.shared.users.version() != connections.service.users.version {
        adopt_changed_users(connections, worker);
    }
}

#[cold]
fn adopt_changed_users(connections: &mut Connections, worker: &WorkerContext) {
    connections.service.users.version = worker.shared.users.version();
    let are_up_to_date = worker.shared.users.are_up_to_date();
    let users = worker.shared.users.current();
    let is_monitored = worker.shared.monitors.are_present();
    let are_writes_counted = worker.shared.write_count.id().is_some();
    let is_under_pause = worker.shared.clients.pause.is_present();
    release_held_back(connections);
    let mut closed = Vec::new();
    for (slot, connection) in &mut connections.slab {
        // The primary knows who such a client is by now.
        if matches!(connection.session.readiness, Readiness::PassedOn) {
            continue;
        }
        let was_closing = connection.session.closing;
        connection.session.set_monitored(is_monitored);
        connection.session.set_under_pause(is_under_pause);
        connection.session.set_writes_counted(are_writes_counted);
        let (first, trusted) = first_user(connection, &users, &worker.shared);
        let present = users.get(connection.session.user_name().as_bytes());
        match present.filter(|present| connection.session.is_user(present)) {
            Some(present) => {
                let session = &mut connection.session;
                let is_same = session.restricted_user().is_some_and(|user| std::ptr::eq(user, &present.user));
                session.closing |=
                    !is_same && !connections.service.channels.subscribers.are_allowed(slot, &present.user);
                // Its password is not kept, so it cannot be checked again.
                let is_in_doubt = session.login.is_provisional
                    && session.login.has_logged_in
                    && users.with_lost_logins.contains(session.user_name());
                seeded_bug!(OldLoginOutlivesStart => let is_in_doubt = false);
                session.closing |= is_in_doubt;
                let was_authenticated = session.is_authenticated();
                session.adopt_rules(present, first, trusted);
                // The next request of an idle client is checked, but nothing checks what is under way.
                let must_log_in = !session.is_authenticated();
                seeded_bug!(BegunWithoutLoginGoesOn => let must_log_in = false);
                let may_do_less =
                    session.login.is_provisional && !is_same && session.restricted_user().is_some();
                seeded_bug!(BegunByOldRulesGoesOn => let may_do_less = false);
                session.closing |= was_authenticated && (must_log_in || may_do_less) && !session.is_idle();
                session.login.is_provisional &= !are_up_to_date;
            }
            // What has not begun is not executed; the reply to a command that has begun is sent.
            None => connection.session.closing = true,
        }
        if connection.session.closing && (!was_closing || present.is_none()) {
            closed.push(slot);
        }
    }
    for slot in closed {
        connections.close_behind_replies(worker, slot);
    }
    let has_work =
        |session: &Session| session.closing || matches!(session.readiness, Readiness::AwaitsSession);
    let affected = connections.slab.iter().filter(|(_, connection)| has_work(&connection.session));
    let affected: Vec<usize> = affected.map(|(slot, _)| slot).collect();
    affected.into_iter().for_each(|slot| connections.queue(slot));
}

/// Has all requests that are held back judged anew.
pub(crate) fn release_held_back(connections: &mut Connections) {
    connections.tasks.wake_all(&mut connections.service.held_back);
}
