//! The limits and times that several files use. Units are the last part of a name.

use std::time::Duration;

/// How long cached information about the cluster is valid.
pub const KNOWLEDGE_LASTS: Duration = Duration::from_secs(10);

/// First pause after all known nodes have failed. Each further pause is twice as long.
pub const PAUSE_MIN: Duration = Duration::from_millis(10);

/// Longest such pause.
pub const PAUSE_MAX: Duration = Duration::from_millis(250);

const _: () = assert!(PAUSE_MIN.as_nanos() < PAUSE_MAX.as_nanos());

/// Requests of this many bytes in total fit the socket's buffer, so sending them does not block.
pub const SENT_AT_ONCE_BYTES_MAX: usize = 16 << 10;

/// Bytes read from the socket at once.
pub const CHUNK_BYTES: usize = 64 << 10;

/// Keys that a scan requests at once.
pub const PAGE_KEYS: u32 = 512;
