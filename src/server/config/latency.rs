//! The bound of touching memory ahead.

use annulus_core::config::{RESIDENT_BYTES_FREE, RESIDENT_PERCENT_MAX};

/// Memory is touched ahead while less than one of so many bytes of the limit is resident and unused.
pub const UNUSED_SHARE: u64 = 10;
/// So many bytes may be resident and unused in addition to `UNUSED_SHARE`. Both are at most half of what lowers the
/// limit of values.
pub const UNUSED_BYTES_FREE: u64 = RESIDENT_BYTES_FREE.unsigned_abs() / 2;

const _: () = assert!(2 * 100 / UNUSED_SHARE <= RESIDENT_PERCENT_MAX.unsigned_abs() - 100);
