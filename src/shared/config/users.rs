//! Limits of users.

use std::time::Duration;

/// Maximum number of changes of users that wait for the thread that hashes passwords.
pub const WAITING_MAX: usize = 1024;
/// Number of waiting logins from which those of closed connections are dropped.
pub const LOGINS_SWEPT_MIN: usize = 512;
/// Maximum number of answers to logins in the mailboxes of the workers, so that other messages still fit.
pub const LOGIN_ANSWERS_MAX: usize = annulus_reactor::config::turn::MAILBOX_MESSAGES / 2;
/// Refusals within this time of an equal one are counted with it.
pub const LOG_GROUPED_FOR: Duration = Duration::from_secs(60);
