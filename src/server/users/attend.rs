//! Gives a worker's sessions the present rules of their users, and answers the logins that have waited.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use crate::admin::answer_login;
use crate::execute::engine::Engine;
use crate::session::Session;
use crate::session::readiness::Readiness;
use crate::shared::messages::Requester;
use crate::users::password::Account;
use crate::users::shared::{Login, UserTask};
use crate::users::worker::Denied;
use crate::worker::connection::BySession;
use crate::worker::connections::Connections;
use annulus_command::error::quoted;
use annulus_core::config::work;
use annulus_core::metrics::ErrorKind;
use annulus_core::seeded_bug::seeded_bug;
use annulus_core::types::Timestamp;

impl Connections {
    /// If users have changed, gives the sessions their new rules, and closes the connections of deleted users, and
    /// those of subscribers that have lost a channel. The same step tells the sessions whether the node has a monitor,
    /// a pause or a count of writes.
    #[inline]
    pub(crate) fn adopt_users(&mut self, engine: &mut Engine) {
        if engine.shared.users.version() != self.users.version {
            self.adopt_changed_users(engine);
        }
    }

    #[cold]
    fn adopt_changed_users(&mut self, engine: &mut Engine) {
        self.users.version = engine.shared.users.version();
        let are_up_to_date = engine.shared.users.are_up_to_date();
        let users = engine.shared.users.current();
        let is_monitored = engine.shared.monitors.are_present();
        let are_writes_counted = engine.shared.write_count.id().is_some();
        let is_under_pause = engine.shared.clients.pause.is_present();
        self.release_held_back(engine);
        for (slot, connection) in &mut self.slab {
            // The primary knows who such a client is by now.
            if matches!(connection.session.readiness, Readiness::PassedOn) {
                continue;
            }
            connection.session.set_monitored(is_monitored);
            connection.session.set_under_pause(is_under_pause);
            connection.session.set_writes_counted(are_writes_counted);
            let (first, trusted) = connection.first_user(&users, &engine.shared);
            let present = users.get(connection.session.user_name().as_bytes());
            match present.filter(|present| connection.session.is_user(present)) {
                Some(present) => {
                    let session = &mut connection.session;
                    let is_same =
                        session.restricted_user().is_some_and(|user| std::ptr::eq(user, &present.user));
                    session.closing |=
                        !is_same && !self.channels.subscribers.are_allowed(slot, &present.user);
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
                    session.closing |=
                        was_authenticated && (must_log_in || may_do_less) && !session.is_idle();
                    session.login.is_provisional &= !are_up_to_date;
                }
                // What its client has not sent yet is not executed; a reply that it waits for is sent.
                None => connection.session.closing = true,
            }
        }
        let has_work =
            |session: &Session| session.closing || matches!(session.readiness, Readiness::AwaitsSession);
        let affected = self.slab.iter().filter(|(_, connection)| has_work(&connection.session));
        let affected: Vec<usize> = affected.map(|(slot, _)| slot).collect();
        affected.into_iter().for_each(|slot| self.queue(slot));
    }

    /// Replies to a login whose password was checked.
    pub(crate) fn finish_login(
        &mut self,
        engine: &mut Engine,
        login: Box<Login>,
        requester: Requester,
        outcome: Result<Arc<Account>, Timestamp>,
    ) {
        engine.shared.users.login_answers.fetch_sub(1, Ordering::Relaxed);
        let (client, dialect) = (requester.client, login.reply.dialect());
        let account = match outcome {
            Ok(account) => account,
            Err(at) => {
                return self.deny(engine, &login.user, Denied { at, client, dialect, error: login.error });
            }
        };
        let current = engine.shared.users.current();
        let account = current.get(&login.user).filter(|current| Arc::ptr_eq(current, &account));
        let Some(account) = account else {
            // The user has changed since, and perhaps its passwords: they are checked again.
            engine.shared.users.send(UserTask::Login(login, requester));
            return;
        };
        self.end_pause(engine, client, |engine, session, output| {
            engine.shared.users.note_login(engine.now, account.user.name(), engine.peer);
            session.log_in(Arc::clone(account));
            answer_login(engine, session, output.bytes(), login.reply);
        });
    }

    /// Records a wrong password, and refuses the login when that is due.
    pub(crate) fn deny(&mut self, engine: &mut Engine, user: &[u8], denied: Denied) {
        engine.recorder.totals.wrong_passwords += 1;
        engine.recorder.error_reply(ErrorKind::Command, None, denied.error.code_of_refusal());
        if let Some(connection) = self.slab.client(denied.client) {
            let user = String::from_utf8_lossy(quoted(user, work::QUOTED_BYTES_MAX));
            connection.note_refusal(engine, &user, ("auth", b"AUTH"));
        }
        self.users.denied.push(denied);
    }

    /// Sends delayed errors that are due.
    pub(crate) fn answer_denied(&mut self, engine: &mut Engine) {
        let now = engine.now;
        // Clients that leave before their answer occupy no memory.
        let is_open = |denied: &Denied| self.slab.client(denied.client).is_some();
        self.users.denied.retain(is_open);
        if self.users.denied.iter().all(|denied| denied.at > now) {
            return;
        }
        for denied in self.users.denied.extract_if(.., |denied| denied.at <= now).collect::<Vec<_>>() {
            let Denied { client, dialect, error, .. } = denied;
            self.answer(engine, client, dialect, &Err(error));
        }
    }
}
