//! Moves keys between Annulus and other servers: `annulus import --follow`, `annulus verify` and `annulus export`.
//!
//! Invariant: nothing here changes the keys of a source.
//!
//! ```text
//! Redis or Valkey ── PSYNC ──► link ──► changes ──► applying ── MULTI, with its position ──► Annulus
//! Annulus ── CAPTURE ──► feeding ──► receiver ── RESTORE ──► Redis, Valkey or Annulus
//! ```

mod applying;
mod changes;
mod export;
mod feeding;
pub(super) mod follow;
mod held;
mod link;
mod position;
mod receiver;
mod server;
mod snapshot;
mod states;
mod verify;

pub use export::Export;
pub use verify::Verify;
