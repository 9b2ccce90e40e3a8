//! The thread that hashes passwords and changes users, and the file in which a standalone node keeps them.

pub(crate) mod file;
pub(crate) mod thread;
