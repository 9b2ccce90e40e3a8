//! The state in which a thread runs requests, and what all layouts do with it: evaluating and committing a transaction
//! or script on the local store, reading a key, publishing, tracking, and timing.
//!
//! Invariant: nothing here knows a connection. `annulus_command` decides the effect and the reply, and this crate
//! applies the effect to the store and writes the reply. A turn does a bounded amount of work.

#![expect(missing_docs, reason = "no user sees this crate, and its fields and accessors name themselves")]

pub mod carry_out;
pub mod client_line;
mod client_waits;
mod commit;
pub mod config;
mod copies;
pub mod delegation;
pub mod direct;
pub mod environment;
pub mod held_back;
pub mod laps;
pub mod preparation;
pub mod publishing;
pub mod reads;
pub mod refusals;
pub mod replies;
pub mod rules;
pub mod snapshot;
pub mod stop;
mod thread_counters;
pub mod tracker;
pub mod waits;
pub mod workbench;
pub mod worker_context;
