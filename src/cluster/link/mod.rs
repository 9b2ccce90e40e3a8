//! The protocol of links between nodes without sockets: framing, long messages, liveness and retries.
//!
//! Invariant: messages arrive as they were sent, however the byte stream is split, or the link is closed. The code
//! knows frames and the parts of long messages, and no content but that of the streams for subscribers.

mod incoming;
mod liveness;
mod multiplexer;
mod mux_link_lease;
mod outgoing;
mod postponed;
mod relay;
mod retry;
mod staged;
mod stall;

pub use incoming::{Incoming, ReceivedMessage};
pub use liveness::LinkLiveness;
pub use multiplexer::{Breach, Multiplexer, MuxStreamEvent};
pub use mux_link_lease::{GrantedLease, PrimaryLease};
pub use outgoing::{Long, Outgoing, Taken};
pub use postponed::{PostponedRead, PostponedReads};
pub use relay::{Arrival, Backlog, RelayOffset, StreamReceiver, StreamSender};
pub use retry::Retry;
pub use staged::Staged;
