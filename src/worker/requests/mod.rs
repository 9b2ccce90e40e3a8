//! The way of a request from the bytes of its connection to the command that runs it.
//!
//! ```text
//! intake (read) ─► batch (parse, hash) ─► admission ─► execute ─┬─► routing ─► the ring
//!                                                               └─► dispatch ─► local, blocking, native, admin
//! ```

mod admission;
mod audit_room;
mod awaiting_log;
mod batch;
mod blame;
pub(crate) mod client_pause;
mod command_batch;
mod dispatch;
mod execute;
mod gate;
pub(crate) mod intake;
mod monitored;
mod outlook;
mod routing;
pub(crate) mod traced;
pub(crate) mod tracked;
mod transactions;
mod write_count;
