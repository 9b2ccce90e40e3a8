//! The tests that call parts of the library directly, without a node or a socket.
//!
//! They are one program because each program takes seconds to compile and link.

mod decoders;
mod durability;
mod history;
mod mailbox;
mod protocol;
