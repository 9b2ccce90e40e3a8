//! Removes expired cells and fields in the background, in bounded steps.

pub(crate) mod cursor;
pub mod expired_fields;
pub(crate) mod sweep;
