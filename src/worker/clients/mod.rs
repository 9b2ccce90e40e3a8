//! The life of a client's connection, and what every reply passes on its way out.

pub(crate) mod accept;
pub(crate) mod commit_waits;
pub(crate) mod connection;
pub(crate) mod killing;
pub(crate) mod moving;
pub(crate) mod saving;
pub(crate) mod task_context;
pub(crate) mod trace;
pub(crate) mod unread;
pub(crate) mod users;
