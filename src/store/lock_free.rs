//! What lets a thread read a shard while another one writes it, or stands still in the middle of a write.
//!
//! This module knows cells only as words. It is generic in its atomics, so that a model checker runs the same code.
//!
//! ```text
//! reader ─► seqlock of shard ──┬─ open ─► undo records: the keys as they were before the writer began
//!                              └────────► view: a hash table, and a few recent keys
//! ```

pub(crate) mod grace;
pub(crate) mod processor;
pub mod reader;
pub mod seat;
pub mod slots;
#[cfg(all(feature = "simulation", debug_assertions))]
pub mod switching;
pub mod undo;
pub mod word;

pub use grace::vacate_other_seats;
