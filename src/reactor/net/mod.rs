//! Sockets with their buffers, and the mailboxes of event loops. It does not know any requests.

pub mod account;
pub mod handshakes;
pub mod input;
pub mod limited_log;
pub mod listener;
pub mod mailbox;
pub mod output;
pub mod stream;
pub mod sync;
pub mod tap;
mod tls;
pub mod transport;
pub mod unix;
