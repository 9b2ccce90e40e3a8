//! Runs commands about keys on the store of this node: on a standalone node, and in a mirror.
//!
//! Invariant: a command ends in its first try, or becomes a [task](command_task) whose [attempt] makes further ones.

pub(crate) mod command_task;
pub(crate) mod context;
pub(crate) mod continuation;
pub(crate) mod expired_fields;
pub(crate) mod flushes;
mod functions;
mod memory_tasks;
mod per_key;
pub(crate) mod programs;
mod retries;
mod run;
pub(crate) mod tries;
pub(crate) mod updates;
mod walk;
mod watching;
