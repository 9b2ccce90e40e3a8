//! Limits of received messages. They are fixed, because all nodes and clients must agree on them.

/// Maximum length of a control frame, in bytes.
pub const CONTROL_BYTES_MAX: u32 = 4 << 20;
const _: () = assert!(CONTROL_BYTES_MAX as u64 >= 2 * annulus_cluster::config::topology::MESSAGE_BYTES_MAX);
