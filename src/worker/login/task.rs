//! The task of a login whose password must be hashed, or is wrong.
//!
//! Invariant: the refusal of a wrong password is never sent before its time. The thread that hashes passwords skips
//! the login of a task that is gone.

use std::mem;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use crate::clients::connection::record_refusal;
use crate::clients::task_context::{reply_plainly, requester_of};
use crate::login::greeting::answer_login;
use crate::state::features::{Connections, Features, TaskContext};
use annulus_command::CommandError;
use annulus_command::config::QUOTED_BYTES_MAX;
use annulus_command::error::quoted;
use annulus_core::types::Timestamp;
use annulus_execute::worker_context::WorkerContext;
use annulus_protocol::message::trace::WaitReason;
use annulus_protocol::metrics::ErrorKind;
use annulus_reactor::task::{Poll, Task};
use annulus_shared::messages::Requester;
use annulus_shared::users::password::Account;
use annulus_shared::users::registry::{Login, LoginReply, UserTask};

/// A login, and its account or the time at which it is refused.
type Checked = (Box<Login>, Result<Arc<Account>, Timestamp>);

pub(super) enum LoginTask {
    Unchecked(Box<Login>),
    /// The login lasts as long as this reference.
    Checking(#[expect(dead_code, reason = "only its count is read")] Arc<()>),
    /// The user is there until the refusal is recorded.
    Denied {
        at: Timestamp,
        user: Option<Vec<u8>>,
        reply: LoginReply,
        error: CommandError,
    },
}

impl LoginTask {
    /// Has the password checked.
    fn check(&mut self, context: &mut TaskContext<'_>, mut login: Box<Login>) -> Poll {
        let waits = Arc::new(());
        login.client = Arc::downgrade(&waits);
        *self = Self::Checking(waits);
        let is_provisional = context.connection().is_some_and(|it| it.session.login.is_provisional);
        let requester = requester_of(context, is_provisional);
        let users = &context.worker.shared.users;
        context.worker.recorder.totals.wrong_passwords += users.drop_abandoned_logins() as u64;
        users.send(UserTask::Login(login, requester));
        Poll::Wait(WaitReason::Login)
    }

    fn conclude(&mut self, context: &mut TaskContext<'_>, (login, outcome): Checked) -> Poll {
        let account = match outcome {
            Ok(account) => account,
            Err(at) => {
                let Login { user, reply, error, .. } = *login;
                *self = Self::Denied { at, user: Some(user), reply, error };
                return self.poll(context);
            }
        };
        let current = context.worker.shared.users.current();
        if !current.get(&login.user).is_some_and(|current| Arc::ptr_eq(current, &account)) {
            // The user has changed since, and perhaps its passwords: they are checked again.
            return self.check(context, login);
        }
        context.reply(|worker, session, output| {
            worker.shared.users.record_login(worker.now, account.user.name(), worker.peer);
            session.log_in(account);
            answer_login(worker, session, output.bytes(), login.reply);
        })
    }
}

impl Task<Features> for LoginTask {
    fn poll(&mut self, context: &mut TaskContext<'_>) -> Poll {
        match self {
            Self::Unchecked(_) => {
                let Self::Unchecked(login) = mem::replace(self, Self::Checking(Arc::new(()))) else {
                    unreachable!("it was matched")
                };
                self.check(context, login)
            }
            Self::Checking(_) => match context.take_message() {
                Some(checked) => self.conclude(context, checked),
                None => Poll::Wait(WaitReason::Login),
            },
            Self::Denied { at, user, reply, error } => {
                if let (Some(user), Some(connection)) = (user.take(), context.connection()) {
                    let user = String::from_utf8_lossy(quoted(&user, QUOTED_BYTES_MAX));
                    record_refusal(connection, context.worker, &user, ("auth", b"AUTH"));
                }
                match context.worker.now < *at {
                    true => context.sleep_until(*at, WaitReason::Login),
                    false => reply_plainly(context, reply.dialect(), &Err(error.clone())),
                }
            }
        }
    }

    fn uses_store(&self) -> bool {
        false
    }
}

/// Counts a wrong password, whether or not its client waits for the refusal.
pub(super) fn count_denial(worker: &mut WorkerContext, error: &CommandError) {
    worker.recorder.totals.wrong_passwords += 1;
    worker.recorder.error_reply(ErrorKind::Command, None, error.code_of_refusal());
}

/// Passes a login whose password was checked to its task.
pub(crate) fn finish_login(
    connections: &mut Connections,
    worker: &mut WorkerContext,
    requester: Requester,
    checked: Checked,
) {
    worker.shared.users.login_answers.fetch_sub(1, Ordering::Relaxed);
    if let (login, Err(_)) = &checked {
        count_denial(worker, &login.error);
    }
    connections.send_to_task(requester.task, checked);
}
