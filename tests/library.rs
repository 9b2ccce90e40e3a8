//! The tests that call parts of the library directly, without a node or a socket.
//!
//! They are one program because each program takes seconds to compile and link.

mod decoders;
mod durability;
mod history;
mod lock_free;
mod mailbox;
mod protocol;

/// A thread that is stopped in the system's allocator would hold up the others.
#[global_allocator]
static ALLOCATOR: annulus::Allocator = annulus::Allocator;
