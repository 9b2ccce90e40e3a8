//! The thread that checks passwords and changes users, because hashing a password takes long.
//!
//! Invariant: it does one thing after another, so that guessing is slow and a change is made to the users that the one
//! before has left. Each client gets one answer. Event loops never wait for it: they refuse a change if many wait.
//! A change is on disk before it takes effect, if the node has a directory.

use std::collections::{BTreeSet, VecDeque};
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use ring::rand::{SecureRandom, SystemRandom};

use crate::users::file::UserFile;
use annulus_command::CommandError;
use annulus_command::users::error::UserError;
use annulus_command::users::password::{PasswordHash, Salt};
use annulus_command::users::{DEFAULT_USER, User};
use annulus_core::seeded_bug::seeded_bug;
use annulus_machine::clock::Clock;
use annulus_protocol::config::USERS_MAX;
use annulus_protocol::message::topology::{Denial, TopologyChange, UserChange, UserRules};
use annulus_protocol::topology::rules::change_users;
use annulus_protocol::topology::validate::are_few_users;
use annulus_reactor::config::MAILBOX_MESSAGES;
use annulus_shared::Shared;
use annulus_shared::cluster::events::audit::AuditedChange;
use annulus_shared::messages::{Requester, ToControl, ToWorker};
use annulus_shared::users::registry::{Actor, Audit, Login, UserCommand, UserTask, Users};

/// Maximum number of answers to logins in the mailboxes of the workers, so that other messages still fit.
const LOGIN_ANSWERS_MAX: usize = MAILBOX_MESSAGES / 2;

/// Interval at which answers are sent again to workers whose mailboxes were full.
const AGAIN: Duration = Duration::from_millis(5);

/// How long the thread waits for a task before it waits again.
const IDLE: Duration = Duration::from_secs(3600);

/// The state of the thread.
pub(crate) struct UserThread {
    shared: Arc<Shared>,
    clock: Clock,
    /// Where a standalone node stores its users.
    file: Option<UserFile>,
    /// Answers for workers whose mailboxes were full.
    unsent: VecDeque<(usize, ToWorker)>,
}

impl UserThread {
    pub(crate) const fn new(shared: Arc<Shared>, clock: Clock, file: Option<UserFile>) -> Self {
        Self { shared, clock, file, unsent: VecDeque::new() }
    }

    /// Runs until the node stops.
    ///
    /// # Errors
    /// None; the other threads of a node can fail.
    pub(crate) fn run(mut self) -> io::Result<()> {
        while !self.shared.run.stopping.load(Ordering::Relaxed) {
            match self.shared.users.next_task(if self.unsent.is_empty() { IDLE } else { AGAIN }) {
                Some(UserTask::Login(login, requester)) => self.log_in(login, requester),
                Some(UserTask::Change(change, requester, actor)) => self.change(change, requester, actor),
                Some(UserTask::ChangeAgain(change, requester, actor, since)) => {
                    self.change_again(change, requester, actor, since);
                }
                None => {}
                Some(UserTask::Stop) => break,
            }
            self.send();
        }
        Ok(())
    }

    /// Sends answers until a mailbox is full, or the workers have many logins to answer.
    fn send(&mut self) {
        let under_way = &self.shared.users.login_answers;
        while under_way.load(Ordering::Relaxed) < LOGIN_ANSWERS_MAX
            && let Some((worker, message)) = self.unsent.pop_front()
        {
            let logins = usize::from(matches!(message, ToWorker::LoggedIn { .. }));
            under_way.fetch_add(logins, Ordering::Relaxed);
            if let Err(message) = self.shared.mailboxes[worker].send(message) {
                under_way.fetch_sub(logins, Ordering::Relaxed);
                return self.unsent.push_front((worker, message));
            }
        }
    }

    fn log_in(&mut self, login: Box<Login>, requester: Requester) {
        let users = &self.shared.users;
        let current = users.current();
        let account = current.get(&login.user).filter(|account| account.user.is_enabled());
        let accepts = || match account {
            // The client has left.
            _ if login.client.strong_count() == 0 => false,
            Some(account) => account.accepts(&users.key, &login.password),
            None => {
                // The time of the reply does not tell whether there is such a user.
                PasswordHash::of(&login.password, &Salt::default());
                false
            }
        };
        let checked = users.wrong_passwords.look_at(login.peer, login.asked_at, accepts);
        let outcome = checked.map(|()| Arc::clone(account.expect("it has accepted the password")));
        self.unsent.push_back((requester.worker, ToWorker::LoggedIn { login, requester, outcome }));
    }

    /// Makes a change from newer users, unless those have taken the right to do so from the actor.
    fn change_again(&mut self, command: UserCommand, requester: Requester, actor: Actor, since: u64) {
        let current = self.shared.users.current();
        let is_same =
            current.table.users.get(actor.user.as_str()).is_none_or(|user| user.changed_at <= since);
        if current.get(actor.user.as_bytes()).is_some_and(|account| is_same || account.user.manages_users()) {
            return self.change(command, requester, actor);
        }
        let outcome = Err(CommandError::Denied(Denial::UserChanged(actor.user)));
        self.unsent.push_back((requester.worker, ToWorker::ChangeOutcome { requester, outcome }));
    }

    fn change(&mut self, command: UserCommand, requester: Requester, actor: Actor) {
        let (category, what) = match &command {
            UserCommand::Set { name, .. } => ("setuser", name.clone()),
            UserCommand::Delete { names } => ("deluser", names.join(" ")),
        };
        let are_up_to_date = self.shared.users.are_up_to_date();
        let current = self.shared.users.current();
        seeded_bug!(MissedUserNotDeleted => let are_up_to_date = true);
        let since = current.table.revision;
        let changes = Self::changes(&current, &command);
        if changes.is_ok() {
            AuditedChange { category, user: actor.user.clone(), client: actor.peer, what }.requested();
        } else {
            let line =
                Audit { category, user: &actor.user, peer: actor.peer, what: &what, outcome: "refused" };
            self.shared.users.audit(self.clock.now(), &line);
        }
        let changed = changes.map(|changes| {
            let is_deletion = matches!(command, UserCommand::Delete { .. });
            let deleted = changes.iter().filter(|change| change.rules.is_none()).count();
            let requester = Requester { count: is_deletion.then_some(deleted as u32), ..requester };
            (changes, requester)
        });
        let (requester, outcome) = match (changed, &self.shared.cluster) {
            (Err(error), _) => (requester, Err(error)),
            // The cluster may have the users that this node finds no need to delete.
            (Ok((changes, _)), _) if changes.is_empty() && !are_up_to_date => {
                (requester, Err(CommandError::UsersLoading))
            }
            // The revision stays, because other nodes wait until they have the one that a node has told them.
            (Ok((changes, requester)), _) if changes.is_empty() => (requester, Ok(())),
            (Ok((changes, requester)), Some(cluster)) => {
                let again = Box::new(UserTask::ChangeAgain(command, requester, actor, since));
                let request =
                    ToControl::AskForUsers(TopologyChange::Users { since, changes }, requester, again);
                if cluster.control.send(request).is_ok() {
                    // The control thread answers.
                    return;
                }
                (requester, Err(CommandError::ControlOverloaded))
            }
            (Ok((changes, requester)), None) => {
                let mut table = current.table.clone();
                change_users(&mut table, &changes);
                let stored = self.file.as_ref().map_or(Ok(()), |file| file.write(&table));
                if stored.is_ok() {
                    self.shared.set_users(table, true);
                }
                let not_stored = |error: io::Error| UserError::NotStored(error.to_string());
                (requester, stored.map_err(|error| CommandError::User(not_stored(error))))
            }
        };
        self.unsent.push_back((requester.worker, ToWorker::ChangeOutcome { requester, outcome }));
    }

    /// The changes that a command makes to the present users.
    fn changes(current: &Users, command: &UserCommand) -> Result<Vec<UserChange>, CommandError> {
        let change = |name: &str, rules| UserChange { name: name.into(), rules };
        let mut manages = false;
        let mut changes: Vec<UserChange> = match command {
            UserCommand::Set { name, rules } => {
                let present = current.get(name.as_bytes()).map(|account| account.user.clone());
                let user = present.unwrap_or_else(|| User::new(name)).changed(rules, &mut salt)?;
                manages = user.manages_users();
                vec![change(name, Some(UserRules(user.describe().into())))]
            }
            UserCommand::Delete { names } if names.iter().any(|name| name == DEFAULT_USER) => {
                return Err(CommandError::User(UserError::DefaultUser));
            }
            UserCommand::Delete { names } => {
                let names: BTreeSet<&String> = names.iter().collect();
                let present =
                    names.into_iter().filter(|name| current.table.users.contains_key(name.as_str()));
                present.map(|name| change(name, None)).collect()
            }
        };
        let managers = current.accounts().map(|account| &account.user).filter(|user| user.manages_users());
        let (changed, others): (Vec<_>, Vec<_>) =
            managers.partition(|user| changes.iter().any(|change| *change.name == *user.name()));
        if !manages {
            let other = others.first().ok_or(CommandError::User(UserError::LastManager))?;
            if !changed.is_empty() {
                // The change also writes a user who can still change users. So it is denied if another node has changed
                // or deleted that one at the same time.
                changes.push(change(other.name(), Some(UserRules(other.describe().into()))));
            }
        }
        let mut table = current.table.clone();
        change_users(&mut table, &changes);
        let fits = changes.len() <= USERS_MAX && are_few_users(&table);
        if fits { Ok(changes) } else { Err(CommandError::User(UserError::TooMany)) }
    }
}

fn salt() -> Salt {
    let mut salt = Salt::default();
    SystemRandom::new().fill(&mut salt).expect("the system has random numbers");
    salt
}

#[cfg(test)]
mod tests {
    use super::*;
    use annulus_core::types::ClusterId;
    use annulus_protocol::message::topology::{StoredUser, Topology};
    use annulus_shared::users::registry::UserRegistry;

    #[test]
    fn two_users_cannot_take_the_last_rights_from_each_other_through_two_nodes() {
        let mut topology = Topology::new(ClusterId(1), 0, annulus_protocol::node::settings(3, None));
        for (name, rules) in [("a", "on nopass +acl"), ("b", "on nopass +acl"), ("default", "off")] {
            let rules = UserRules(rules.into());
            topology.users.users.insert(name.into(), StoredUser { rules, created_at: 0, changed_at: 0 });
        }
        let registry = UserRegistry::new(topology.users.clone(), true, None);
        let current = registry.current();
        let delete = |name: &str| UserCommand::Delete { names: vec![name.into()] };
        let limit = UserCommand::Set { name: "b".into(), rules: vec!["-acl".into()] };
        for (one, other) in [(delete("a"), delete("b")), (delete("a"), limit)] {
            let mut topology = topology.clone();
            let [one, other] = [one, other].map(|command| {
                let changes = UserThread::changes(&current, &command).expect("the other one is left");
                TopologyChange::Users { since: 0, changes }
            });
            topology.apply(&one).expect("it comes first");
            assert!(topology.has(&one));
            assert!(matches!(topology.apply(&other), Err(Denial::UserChanged(_))));
        }
    }
}
