//! The work that no client asks for: recovery, anti-entropy, and the removal of expired fields.

pub(super) mod anti_entropy;
pub mod expired_fields;
pub(super) mod recovery;
pub(super) mod unresolved;
