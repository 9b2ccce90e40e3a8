//! Limits of users.
//!
//! Invariant: fixed, because all nodes of a cluster must accept the same rules.

use std::time::Duration;

/// Maximum number of passwords of a user.
pub const PASSWORDS_MAX: usize = 16;
/// Maximum number of passwords in clear of a command. Each may be hashed once for every password of the user.
pub const CLEAR_PASSWORDS_MAX: usize = 4;
/// Maximum number of patterns for keys, and for channels, of a selector.
pub const PATTERNS_MAX: usize = 64;
/// Maximum number of selectors of a user.
pub const SELECTORS_MAX: usize = 16;
/// Maximum length of a pattern, in bytes.
pub const RULE_BYTES_MAX: usize = 512;
/// Maximum number of changes of users that wait for the thread that hashes passwords.
pub const WAITING_MAX: usize = 1024;
/// Number of waiting logins from which those of closed connections are dropped.
pub const LOGINS_SWEPT_MIN: usize = 512;
/// Maximum number of answers to logins in the mailboxes of the workers, so that other messages still fit.
pub const LOGIN_ANSWERS_MAX: usize = super::turn::MAILBOX_MESSAGES / 2;
/// Number of refusals that ACL LOG keeps.
pub const LOG_ENTRIES_MAX: usize = 128;
/// Refusals within this time of an equal one are counted with it.
pub const LOG_GROUPED_FOR: Duration = Duration::from_secs(60);
