//! Settings and limits of coordinators.

/// Bytes of the replies that one connection may wait for, approximately.
pub const WINDOW_BYTES: usize = 1 << 20;

/// Operations that a connection may start before the size of any reply is known.
pub const WINDOW_FIRST: usize = 64;

/// Maximum number of keys of a command such as MGET that runs beside other requests of its connection. A longer one
/// waits for them, and they for it.
pub const KEYS_BESIDE_OTHERS_MAX: usize = 32;

/// For how many requests after a repeated key the writes of a connection are held until the end of the turn, so that
/// those of one key can be combined.
pub const COMBINING_REQUESTS: u32 = 256;

/// Maximum length of the value of a plain write that is held for that.
pub const COMBINED_VALUE_BYTES_MAX: usize = 4 << 10;

/// Maximum number of requests that share one read.
pub const READERS_MAX: usize = 256;
