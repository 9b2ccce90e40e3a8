//! Limits and times of anti-entropy rounds.
//!
//! Invariant: fixed, except the interval, which is the default of a setting.

use std::time::Duration;

/// Pause after a comparison that has found differences or could not be completed.
pub const SOON: Duration = Duration::from_secs(2);
/// Pause between two comparisons while a replica is crowded.
pub const CROWDED_INTERVAL: Duration = Duration::from_millis(500);
/// How long a replica may take for a step.
pub const STEP_TIMEOUT: Duration = Duration::from_millis(500);
/// Cells that a replica examines in one step, approximately: about a millisecond.
pub const CELLS_PER_STEP: usize = 8 << 10;
/// Size of a list of cells, approximately.
pub const INVENTORY_BYTES: usize = 64 << 10;
/// The ring is divided into parts with this many top bits of a token in common. The floor of a part rises when it was
/// compared.
pub const PART_BITS: u32 = 6;
/// The cells of a slice are listed if a replica lacks at least one in so many, because smaller slices would nearly all
/// differ.
pub const LISTED_IF_ONE_IN: u32 = 32;
/// Neighbouring slices with at least so many cells are listed in one step.
pub const JOINED_CELLS_MIN: u32 = 8;
/// Size of the cells that are copied in one message, approximately.
pub const COPY_BYTES: usize = 256 << 10;
/// Longer values are repaired key by key, because more of them are then in transit than one message holds.
pub const COPIED_VALUE_BYTES_MAX: usize = COPY_BYTES / REPAIRS_MAX;
/// Keys that are repaired at the same time.
pub const REPAIRS_MAX: usize = 64;
/// Keys that wait for their repair before further ones are looked for, approximately.
pub const KEYS_MAX: usize = 1024;
/// How often the differing slices of a part are compared before it is left for the next time.
pub const TRIES_MAX: u32 = 4;
/// Sets of replicas that a node describes to operators.
pub const DESCRIBED_SETS_MAX: usize = 32;
/// Interval at which the description of the sets of replicas is renewed; ten times as often during a comparison.
pub const DESCRIPTION_INTERVAL: Duration = Duration::from_secs(1);
/// A replica hinders the rounds if it has failed so many times in a row, for at least `PATIENCE`.
pub const FAILURES_MIN: u32 = 3;
/// How long a replica may fail, or a comparison may take, before the replica counts as hindering the rounds.
pub const PATIENCE: Duration = Duration::from_secs(3);
/// A replica also hinders the rounds if it has lacked so many keys in a comparison that has taken `PATIENCE`.
pub const LACKING_MIN: u64 = 256;
