//! Copies of all keys at one moment, for backups and exports. The store has their shared state.
//!
//! `commands` is CAPTURE and SYNC, and `session` keeps a capture between requests. `execute` encodes the RDB file of a
//! SYNC, and `worker` sends it. `write_count`, with its state in `shared`, serves the target of a move.

pub(crate) mod beginning;
pub(crate) mod commands;
pub(crate) mod execute;
pub(crate) mod session;
pub(crate) mod shared;
pub(crate) mod worker;
pub(crate) mod write_count;
