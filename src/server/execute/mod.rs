//! Runs commands about keys on the store of this node.
//!
//! Invariant: `command` decides the effect and the reply; this code applies the effect to the store, under the locks of
//! the keys' shards, and writes the reply. A turn does a bounded amount of work.

pub(crate) mod attempt;
pub(crate) mod client_line;
pub(crate) mod client_waits;
pub(crate) mod commit;
pub(crate) mod context;
pub(crate) mod continuation;
mod copies;
pub(crate) mod delegation;
pub(crate) mod engine;
pub(crate) mod environment;
pub(crate) mod errand;
pub(crate) mod expired_fields;
pub(crate) mod flushes;
mod functions;
mod local;
mod memory_tasks;
pub(crate) mod native;
pub(crate) mod per_key;
pub(crate) mod preparation;
pub(crate) mod programs;
pub(crate) mod query;
pub(crate) mod reads;
pub(crate) mod refusals;
pub(crate) mod replies;
mod retries;
mod snapshot;
pub(crate) mod stop;
pub(crate) mod updates;
pub(crate) mod walk;
mod watching;
mod workbench;
