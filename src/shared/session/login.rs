//! Who a client is: its user, and whether it has logged in.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use crate::session::Session;
use crate::users::password::Account;
use annulus_command::CommandError;
use annulus_command::config::STEPS_OF_PERMISSION;
use annulus_command::spec::CommandId;
use annulus_command::users::error::Forbidden;
use annulus_command::users::{DEFAULT_USER, User, forbidden_of_command};
use annulus_core::seeded_bug::seeded_bug;
use annulus_program::rights::Caller;
use annulus_protocol::codec::resp::request::Arguments;
use annulus_value::budget::Budget;

#[derive(Default, Debug)]
pub struct SessionLogin {
    /// Whether the client needs no password: none is set, or it has presented a certificate.
    trusted: bool,
    /// Whether the client is authenticated, or needs no password.
    authenticated: bool,
    /// Whether it is judged by users that may lack the changes made while the node was down.
    pub is_provisional: bool,
    pub has_logged_in: bool,
    /// Whether it has shown this node a certificate.
    pub is_certified: bool,
    /// The user; `None` is the default user who may do everything.
    pub user: Option<Arc<Account>>,
    /// The user that the client is without a login.
    first_user: Option<Arc<Account>>,
    /// Whether the user's permissions must be checked for other things than channels.
    pub restricted: bool,
}

impl SessionLogin {
    pub(crate) fn new(trusted: bool) -> Self {
        Self { trusted, authenticated: trusted, ..Self::default() }
    }

    /// Makes the client the user that it is without a login.
    pub(crate) fn reset(&mut self) {
        self.authenticated = self.trusted;
        self.user.clone_from(&self.first_user);
        self.restricted = self.user.as_ref().is_some_and(|account| !account.user.is_unrestricted());
    }
}

impl Session {
    /// Whether the client is authenticated, or no password is set.
    pub const fn is_authenticated(&self) -> bool {
        self.login.authenticated
    }

    /// Whether the client is the default user without a login.
    pub fn begins_as_default(&self) -> bool {
        self.login.trusted
            && self.login.first_user.as_ref().is_none_or(|first| first.user.name() == DEFAULT_USER)
    }

    /// Makes the client this user without a login, if it is trusted: the default user, or that of its certificate.
    pub fn begin_as(&mut self, account: &Arc<Account>, trusted: bool) {
        self.login.trusted = trusted && account.user.is_enabled();
        self.login.authenticated = self.login.trusted;
        self.set_user(Arc::clone(account));
        self.login.first_user = self.login.user.clone();
    }

    /// Makes the client this user, whose password was right.
    pub fn log_in(&mut self, account: Arc<Account>) {
        self.login.authenticated = true;
        self.login.has_logged_in = true;
        self.set_user(account);
    }

    /// The error for a refusal by the users. Clients give up at a final error, so outdated users give none.
    pub fn refusal(&self, error: CommandError) -> CommandError {
        seeded_bug!(RefusedByOldUsers => return error);
        if self.login.is_provisional { CommandError::UsersLoading } else { error }
    }

    /// The error for a missing login. A certificate is an attempt to log in, which outdated users may have failed.
    /// Other clients are asked for a password even by a Redis that is loading.
    pub fn demand_for_login(&self, error: CommandError) -> CommandError {
        if self.login.is_certified { self.refusal(error) } else { error }
    }

    fn set_user(&mut self, account: Arc<Account>) {
        let is_plain = account.user.is_unrestricted();
        let may_do_all = is_plain && !account.user.limits_channels();
        self.login.user = Some(account).filter(|account| !may_do_all || account.user.name() != DEFAULT_USER);
        self.login.restricted = !is_plain;
        self.update_plain();
    }

    /// The name of the user.
    pub fn user_name(&self) -> &str {
        self.login.user.as_ref().map_or(DEFAULT_USER, |account| account.user.name())
    }

    /// Whether the client is still this user, possibly with other rules.
    pub fn is_user(&self, account: &Account) -> bool {
        self.login.user.as_ref().map_or(account.user.name() == DEFAULT_USER, |own| own.is_same_user(account))
    }

    /// The user, if its permissions must be checked.
    #[inline]
    pub fn restricted_user(&self) -> Option<&User> {
        self.login
            .user
            .as_ref()
            .map(|account| &account.user)
            .filter(|user| self.login.restricted || user.limits_channels())
    }

    /// The user as whom a program runs, if its permissions must be checked.
    #[inline]
    pub fn caller(&self) -> Option<Caller> {
        let name = self.restricted_user()?.name().to_owned();
        Some(Caller { name, revision: self.login.user.as_ref()?.changed_at.load(Ordering::Relaxed) })
    }

    /// Adopts the present rules of its user. RESET will make it `first`, as [`Self::begin_as`] does.
    pub fn adopt_rules(&mut self, present: &Arc<Account>, first: &Arc<Account>, trusted: bool) {
        let authenticated =
            self.login.authenticated && (self.login.has_logged_in || !self.login.is_provisional);
        self.begin_as(first, trusted);
        if authenticated {
            self.log_in(Arc::clone(present));
        }
    }

    /// What its user may not do of a command.
    pub fn forbidden(&self, id: CommandId, arguments: &Arguments<'_>) -> Option<Forbidden> {
        let budget = &mut Budget::new(STEPS_OF_PERMISSION);
        forbidden_of_command(
            self.restricted_user()?,
            id,
            arguments,
            self.database(),
            self.context.level,
            budget,
        )
    }
}
