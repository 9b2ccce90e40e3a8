//! What a worker keeps about its connections, for each feature and for its layout.
//!
//! Invariant: nothing here acts on a connection. The other folders do, and they all import these types.

mod blocking;
pub(crate) mod channels;
pub(crate) mod confirming;
pub(crate) mod features;
pub(crate) mod gather_rounds;
pub mod layout;
mod monitors;
pub(crate) mod open_group;
pub(crate) mod proxy_meter;
pub(crate) mod proxying;
mod remote;
pub(crate) mod tracer;
mod tracking;
pub(crate) mod unsaved_replies;
mod users;
