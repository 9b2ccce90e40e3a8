//! The protocol of links between nodes without sockets: framing, long messages, liveness and retries.
//!
//! Invariant: messages arrive as they were sent, however the byte stream is split, or the link is closed. The code
//! knows frames and the parts of long messages, and no content but that of the streams for subscribers.

mod incoming;
mod liveness;
mod multiplexer;
mod outgoing;
mod postponed;
mod relay;
mod retry;
mod staged;
mod stall;
mod trunk_lease;

pub use incoming::{Incoming, ReceivedMessage};
pub use liveness::LinkLiveness;
pub use multiplexer::{Breach, CircuitEvent, Multiplexer};
pub use outgoing::{Long, Outgoing, Taken};
pub use postponed::{PostponedRead, PostponedReads};
pub use relay::{Arrival, Backlog, StreamMark, StreamReceiver, StreamSender};
pub use retry::Retry;
pub use staged::Staged;
pub use trunk_lease::{GrantedLease, HeldLease};
