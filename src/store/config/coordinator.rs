//! Settings and limits of coordinators.

use std::time::Duration;

/// For how long after a promise a key counts as busy, also if that was used. The replica of a forwarding node then
/// makes no promise of its own, which would disturb the rounds of the key's proposer.
pub const BUSY_KEY_TIME: Duration = Duration::from_millis(10);
