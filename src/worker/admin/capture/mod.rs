//! Copies of all keys at one moment, for backups and exports. The store has their shared state.
//!
//! `commands` is CAPTURE and SYNC. `rdb_copy` encodes the RDB file of a SYNC, and `transfer` sends it.

mod beginning;
pub(crate) mod commands;
mod rdb_copy;
mod transfer;
