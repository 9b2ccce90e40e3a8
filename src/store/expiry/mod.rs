//! Removes expired cells and fields in the background, in bounded steps.

pub(crate) mod cursor;
pub mod expired_fields;
pub mod idle;
pub(crate) mod reclaim;
pub(crate) mod sweep;
