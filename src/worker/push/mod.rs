//! What a client gets without asking: published messages, invalidations and the lines of a monitor.
//!
//! Invariant: one connection may get all three, and they keep one order among its replies. So the commands that begin
//! them wait in one queue, as [tasks](channels::task).

pub(crate) mod channels;
pub(crate) mod monitor;
pub(crate) mod tracking;
