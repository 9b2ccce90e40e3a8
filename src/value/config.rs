//! The limits and times that several files use. Units are the last part of a name.

/// Steps of pattern matching that are charged together.
pub const CHARGED_AT_ONCE: usize = 4096;
