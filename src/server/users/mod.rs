//! Users, their passwords and their logins. The crate of commands decides what a user may do.
//!
//! `shared` has the node's users, `session` a client's login, and `password` checks guesses. `commands` is ACL.
//! `execute` begins a login, `thread` does the slow hashing and changes users, and `file` keeps them on disk. `attend`
//! ends logins and gives sessions their new rules, with the state in `worker`.

pub(crate) mod attend;
pub(crate) mod commands;
pub(crate) mod execute;
pub(crate) mod file;
pub(crate) mod login_task;
pub(crate) mod password;
pub(crate) mod session;
pub(crate) mod shared;
pub(crate) mod thread;
pub(crate) mod worker;
