//! The condition of a write, and what it does to the expiry time of its key.

use serde::Deserialize;

use serde::Serialize;

use crate::types::{Version, WallTime};

/// The condition of a write.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub enum Condition {
    /// No condition.
    #[default]
    Always,
    /// The key does not exist.
    Absent,
    /// The key exists.
    Present,
    /// The key has exactly this version.
    VersionIs(Version),
}

/// How a write changes the expiry time of a key.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub enum ExpiryChange {
    /// The key does not expire.
    #[default]
    Clear,
    /// The expiry time stays as it is.
    Keep,
    /// The key expires at this time.
    At(WallTime),
    /// The key expires this many milliseconds after the write.
    AfterMs(u64),
}

impl ExpiryChange {
    /// Expiry at `at`. A time that has passed becomes 0, so that the key is dead at once on every node, also where the
    /// clock is behind `now`. The times that mark locks become the end of time.
    #[doc(hidden)]
    pub fn until(at: WallTime, now: WallTime) -> Self {
        let at = if at.marks_lock() { WallTime(u64::MAX) } else { at };
        Self::At(if at <= now { WallTime(0) } else { at })
    }
}
