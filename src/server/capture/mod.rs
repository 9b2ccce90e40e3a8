//! Copies of all keys at one moment, for backups and exports. The store has their shared state.
//!
//! `commands` is CAPTURE and SYNC, and `session` keeps a capture between requests. `execute` encodes the RDB file of a
//! SYNC, and `worker` sends it.

mod beginning;
pub(crate) mod commands;
pub(crate) mod execute;
pub(crate) mod session;
pub(crate) mod worker;
