//! Limits of work on many keys or long values: per turn and per command.

/// Steps of pattern matching that are charged together.
pub const CHARGED_AT_ONCE: usize = 4096;
