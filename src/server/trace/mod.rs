//! Tells where the time of requests has gone, and what has held them up.
//!
//! Every worker times its `laps`, and `blame` finds the culprit of a long one. It also records the `waits` of its
//! requests, among them those for `commits`, and finds the input that lay `unread` during a long lap. Long laps and
//! long waits are the node's `stalls`, which rank by the waiting that they have caused.
//! While a client reads the trace, `attend` also records the steps of each connection, with the state in `worker`, and
//! `net::tap` adds the reads and writes of sockets.
//! The records wait in `shared` until a reader takes them with `commands`.

pub(crate) mod attend;
pub(crate) mod blame;
pub(crate) mod commands;
pub(crate) mod commits;
pub(crate) mod culprits;
pub(crate) mod laps;
pub(crate) mod serving;
pub(crate) mod shared;
pub(crate) mod stalls;
pub(crate) mod unread;
pub(crate) mod waits;
pub(crate) mod worker;
