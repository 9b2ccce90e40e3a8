//! Limits of the comparison by which a page leaves out cells that its receiver holds.
//!
//! Invariant: a request for a page costs its sender and its source a bounded time.

use std::time::Duration;

/// Bytes of keys and values that one digest covers, approximately. It takes 16 bytes itself, and if one of its cells
/// differs, all are sent.
pub const HELD_SPAN_BYTES: usize = 2 << 10;
/// Maximum number of digests in a request.
pub const HELD_SPANS_MAX: usize = 512;
/// Cells that the sender of a request looks at, approximately …
pub const HELD_CELLS_MAX: usize = 4 << 10;
/// … and those that a source looks at for a page.
pub const PAGE_CELLS_MAX: usize = 4 * HELD_CELLS_MAX;
/// Other sources wait for a page for this fraction of its timeout.
pub const TURNS_PER_TIMEOUT: u32 = 4;
/// A value of at least this length that has changed within this time is sent by only one source, if that suffices.
pub const BUSY_VALUE_BYTES_MIN: usize = 256 << 10;
/// See [`BUSY_VALUE_BYTES_MIN`].
pub const BUSY_FOR: Duration = Duration::from_secs(5);
