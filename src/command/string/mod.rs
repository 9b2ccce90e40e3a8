//! Commands about strings, also those that read a string as a number or as bits.

pub(crate) mod bitop;
pub mod bits;
pub(crate) mod comparison;
pub mod error;
pub(crate) mod fields;
pub(crate) mod float;
pub mod parse;
pub(crate) mod subsequence;
pub mod versions;

pub use float::increment_float;

pub use annulus_value::string::*;
