//! Limits and times of links between nodes.

/// Maximum number of log lines about refused links per second and thread.
pub const LOG_LINES_A_SECOND_MAX: u32 = 20;

/// Encrypted bytes that wait for a socket, beyond which no more are made.
pub const TLS_UNSENT_BYTES_HIGH: usize = 64 << 10;
