//! Cache mode: makes room at the memory limit by removing the keys that are used least.

pub(crate) mod evict;
pub(crate) mod eviction_credits;
pub(crate) mod pressure;
pub(crate) mod shown_uses;
