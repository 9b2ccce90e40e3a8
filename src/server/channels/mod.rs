//! Publishing and subscribing, and keyspace notifications.
//!
//! `shared` has the routes and the inboxes, `worker` the subscribers, and `session` their counts. `commands` checks
//! requests, and `execute` queues messages. `attend` empties the inbox, and `delivery` writes to subscribers.

pub(crate) mod attend;
pub(crate) mod commands;
pub(crate) mod delivery;
pub(crate) mod execute;
pub(crate) mod session;
pub(crate) mod shared;
pub(crate) mod task;
pub(crate) mod worker;
