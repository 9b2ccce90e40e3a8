//! Limits and times of anti-entropy rounds.
//!
//! Invariant: fixed, except the interval, which is the default of a setting.

use std::time::Duration;

/// Pause between two comparisons of all ranges, if the last one has found no difference.
pub const INTERVAL_DEFAULT: Duration = Duration::from_secs(60);
/// The longest pause that can be set, in seconds: a day.
pub const INTERVAL_SECONDS_MAX: i64 = 24 * 60 * 60;
/// Pause after a comparison that has found differences or could not be completed.
pub const SOON: Duration = Duration::from_secs(2);
/// Pause between two comparisons while dead cells take more than a quarter of their limit.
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
