//! The ways of a command to its keys.
//!
//! A command begins at the [`accessor`]. `unlocked` is its read without a lock, `locked_keys` holds the one or two keys
//! of a single command, and `read_shards` and `locked_shards` hold any number at one moment. The other files are single
//! operations.

pub mod accessor;
mod draw;
mod edited;
pub(crate) mod large_reads;
pub(crate) mod largest;
pub mod locked_keys;
pub(crate) mod locked_shards;
pub(crate) mod patching;
pub(crate) mod point_in_time;
mod prefetch;
pub(crate) mod put_all;
pub mod read_shards;
pub(crate) mod scan;
pub mod unlocked;
pub(crate) mod watch;
pub(crate) mod with_events;
