//! Limits of the comparison by which a page leaves out cells that its receiver holds.
//!
//! Invariant: a request for a page costs its sender and its source a bounded time.

/// Bytes of keys and values that one digest covers, approximately. It takes 16 bytes itself, and if one of its cells
/// differs, all are sent.
pub const DIGESTED_SPAN_BYTES: usize = 2 << 10;
/// Cells that the sender of a request looks at, approximately …
pub const DIGESTED_CELLS_MAX: usize = 4 << 10;
/// … and those that a source looks at for a page.
pub const PAGE_CELLS_MAX: usize = 4 * DIGESTED_CELLS_MAX;
