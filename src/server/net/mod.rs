//! Sockets with their buffers, and the mailboxes of event loops. It does not know any requests.

pub(crate) mod handshakes;
pub(crate) mod input;
pub(crate) mod link;
pub(crate) mod listener;
pub(crate) mod mailbox;
pub(crate) mod output;
pub(crate) mod stream;
pub mod sync;
pub(crate) mod tap;
mod tls;
pub(crate) mod transport;
pub(crate) mod trunk;
pub(crate) mod unix;
