//! Logs clients in. The thread of the users does the slow hashing, while a task waits for it.

pub(crate) mod attempt;
pub(crate) mod greeting;
pub(crate) mod task;
