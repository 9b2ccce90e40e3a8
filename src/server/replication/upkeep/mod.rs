//! The work that no client asks for: recovery, anti-entropy and eviction.

pub(super) mod anti_entropy;
pub(super) mod cache;
pub(super) mod recovery;
pub(super) mod unresolved;
