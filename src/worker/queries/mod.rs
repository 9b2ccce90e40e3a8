//! Requests that need data of all workers, or act on all of them, and the text of INFO.

pub(crate) mod gathering;
pub mod info;
pub(crate) mod query;
pub(crate) mod role;
pub(crate) mod task;
