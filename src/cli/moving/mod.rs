//! Moves keys between Annulus and other servers: `annulus import --follow`, `annulus verify` and `annulus export`.
//!
//! Invariant: nothing here changes the keys of a source.
//!
//! ```text
//! Redis or Valkey ── PSYNC ──► link ──► changes ──► applying ── MULTI, with its position ──► Annulus
//! Annulus ── CAPTURE ──► feeding ──► receiver ── RESTORE ──► Redis, Valkey or Annulus
//! ```
//!
//! | command | begins in | proves its success in |
//! |---|---|---|
//! | `import --follow` | `follow`, and then `first_copy` and `applying` | `finish`, with `source_watch` |
//! | `export --follow` | `feeding` | `quiet` for the source, and `witness` for the destination |
//! | `verify` | `verify`, which reads with `pages`, `states` and `walk` | `findings` |
//!
//! An Annulus that a move fills proves with `write_count` that nobody else has changed it. If it cannot, `comparing`
//! decides.

mod ahead;
mod applying;
mod batch;
mod changes;
mod committing;
mod comparing;
mod details;
mod export;
mod feeding;
mod findings;
mod finish;
mod first_copy;
pub(crate) mod follow;
mod held;
mod lineage;
mod link;
mod listing;
mod name_sums;
mod pages;
mod position;
mod quiet;
mod receiver;
mod release;
mod server;
mod shard;
mod showing;
mod snapshot;
mod source_watch;
mod sources;
mod states;
mod unfinished;
mod users;
mod verify;
mod walk;
mod witness;
mod write_count;

pub use export::Export;
pub(crate) use position::has_unfinished_import;
pub use verify::Verify;
