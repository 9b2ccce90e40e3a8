//! The users of a node, their passwords, and the logins that wait for a check.

pub(crate) mod login_queue;
pub mod password;
pub mod registry;
