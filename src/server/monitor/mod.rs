//! MONITOR: shows clients the requests that the node runs.
//!
//! `commands` begins it. `requests` makes the lines of requests, with the state in `session`, and `execute` those of
//! scripts. The lines wait in `shared` until `delivery` writes them to the monitors that `worker` lists.

pub(crate) mod commands;
pub(crate) mod delivery;
pub(crate) mod execute;
pub(crate) mod requests;
pub(crate) mod session;
pub(crate) mod shared;
pub(crate) mod worker;
