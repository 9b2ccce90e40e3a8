//! Logs clients in, with either protocol. A password that must be hashed is left to the `users` thread.

use std::sync::{Arc, Weak};

use crate::login::task::{LoginTask, count_denial};
use crate::state::features::Spawn;
use annulus_command::CommandError;
use annulus_command::config::RULE_BYTES_MAX;
use annulus_command::users::DEFAULT_USER;
use annulus_core::config::PASSWORD_BYTES_MAX;
use annulus_execute::worker_context::WorkerContext;
use annulus_shared::session::Session;
use annulus_shared::users::registry::{Login, LoginReply, UserRegistry};

/// Logs in the client whose request is running; returns what to reply.
///
/// # Errors
/// The task that replies later: the password must be hashed, or is wrong.
pub(crate) fn log_in(
    worker: &mut WorkerContext,
    session: &mut Session,
    user: &[u8],
    guess: &[u8],
    reply: LoginReply,
) -> Result<LoginReply, Box<Spawn>> {
    let WorkerContext { ref shared, peer, now, .. } = *worker;
    // What is longer than any password and its line break is wrong, whatever follows.
    let guess = &guess[..guess.len().min(PASSWORD_BYTES_MAX + 3)];
    let users @ UserRegistry { password, wrong_passwords, .. } = &shared.users;
    let current = users.current();
    let account = current.get(user).filter(|account| account.user.is_enabled());
    let error = match account {
        Some(account) if account.user.name() == DEFAULT_USER && password.is_set() => {
            CommandError::WrongPassword
        }
        _ => session.refusal(CommandError::WrongPassword),
    };
    let checked = match account {
        // The password of the node takes the place of those that the default user has.
        Some(account)
            if account.user.name() == DEFAULT_USER
                && (password.is_set() || !current.default_has_password()) =>
        {
            match !password.is_set() && session.begins_as_default() {
                true => Ok(()),
                false => wrong_passwords.look_at(peer, now, || password.is_right(guess)),
            }
        }
        Some(account) if !wrong_passwords.bars(peer, now) && account.knows(&users.key, guess) => Ok(()),
        // So long a name is not copied.
        None if user.len() > RULE_BYTES_MAX => wrong_passwords.look_at(peer, now, || false),
        // An address that has sent many wrong passwords delays no other.
        _ if wrong_passwords.bars(peer, now) => wrong_passwords.look_at(peer, now, || false),
        // Also if there is no such user, so that the time of the reply does not tell it.
        _ => {
            let user = user.into();
            let password = guess.into();
            let asked_at = now;
            let client = Weak::new();
            let login = Login { user, password, peer, asked_at, reply, error, client };
            return Err(Spawn::new(LoginTask::Unchecked(Box::new(login))));
        }
    };
    match (checked, account) {
        (Ok(()), Some(account)) => {
            users.record_login(now, account.user.name(), peer);
            session.log_in(Arc::clone(account));
            Ok(reply)
        }
        (Err(at), _) => {
            count_denial(worker, &error);
            Err(Spawn::new(LoginTask::Denied { at, user: Some(user.into()), reply, error }))
        }
        (Ok(()), None) => unreachable!("no password of an unknown user is right"),
    }
}
