//! The trace, which tells where the time of requests has gone. `net::tap` adds the reads and writes of sockets.
//!
//! `attend` times the parts of a turn, with the state in `worker`. The records wait in `shared` until a reader takes
//! them with `commands`.

mod attend;
pub(crate) mod commands;
pub(crate) mod shared;
pub(crate) mod worker;
