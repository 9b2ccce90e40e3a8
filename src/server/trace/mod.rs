//! Tells where the time of requests has gone, and what has held them up.
//!
//! Every worker times its `laps`, `blame` finds the culprit of a long one, and the node keeps it among its `stalls`.
//! While a client reads the trace, `attend` also records the steps of each connection, with the state in `worker`, and
//! `net::tap` adds the reads and writes of sockets.
//! The records wait in `shared` until a reader takes them with `commands`.

mod attend;
mod blame;
pub(crate) mod commands;
pub(crate) mod laps;
pub(crate) mod shared;
pub(crate) mod stalls;
mod waits;
pub(crate) mod worker;
