//! Limits and times of anti-entropy rounds.
//!
//! Invariant: fixed, except the interval, which is the default of a setting.

use std::time::Duration;

/// Pause after a comparison that has found differences or could not be completed.
pub const SOON: Duration = Duration::from_secs(2);
/// A node is crowded if its dead cells take more than their limit divided by this.
pub const CROWDED_SHARE: u64 = 4;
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
/// The first digests of a part cover the tokens that have this many top bits in common …
pub const DIGEST_BITS: u8 = 12;
/// … and those of a slice that differs this many more …
pub const DIGEST_BITS_MORE: u8 = 6;
/// … up to this many …
pub const DIGEST_BITS_MAX: u8 = 48;
/// … unless it has no more cells than this: then they are listed.
pub const LISTED_CELLS_MAX: u32 = 64;
/// They are listed too if a replica lacks at least one in so many: smaller slices would nearly all differ.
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
/// Slices that a replica digests for one request. A part has fewer; more would occupy any amount of memory.
pub const SLICES_MAX: u64 = 1 << DIGEST_BITS;
/// Neighbouring parts of the ring with different floors. A ring has fewer; beyond this, no floor is raised.
pub const FLOORS_MAX: usize = 1 << 20;
/// Sets of replicas that a node describes to operators.
pub const DESCRIBED_SETS_MAX: usize = 32;
/// Interval at which that description is renewed; ten times as often during a comparison.
pub const DESCRIPTION_INTERVAL: Duration = Duration::from_secs(1);
/// A replica hinders the rounds if it has failed so many times in a row …
pub const FAILURES_MIN: u32 = 3;
/// … for at least this long.
pub const PATIENCE: Duration = Duration::from_secs(3);
/// So does one that has lacked so many keys in a comparison that has taken as long.
pub const LACKING_MIN: u64 = 256;
/// Interval at which a node tells others that it is crowded, or that its transfer advances …
pub const NEEDS_INTERVAL: Duration = Duration::from_millis(250);
/// … and how long they rely on that.
pub const NEEDS_HOLD_FOR: Duration = Duration::from_secs(1);
/// The time in which the growth of dead cells is measured.
pub const GROWTH_WINDOW: Duration = Duration::from_secs(1);
/// A crowded node needs room if that growth would reach the limit within so many seconds.
pub const FULL_WITHIN_SECONDS: u64 = 4;
