//! Limits of received messages. They are fixed, because all nodes and clients must agree on them.

/// Maximum number of arguments of a request.
pub const ARGUMENTS_MAX: usize = 1 << 20;

/// Maximum length of an inline request, in bytes.
pub const INLINE_BYTES_MAX: usize = 64 << 10;

/// If no more than this many arguments are missing, a request is parsed further whenever bytes arrive, so that
/// errors are reported at once. If more are missing, parsing waits until they can have arrived, which limits
/// repeated work.
pub const ARGUMENTS_LOOKED_AT: usize = 32;

/// Maximum number of operations in one acknowledgement.
pub const ACKNOWLEDGED_MAX: usize = 4096;
