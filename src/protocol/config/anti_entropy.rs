//! Limits and times of anti-entropy rounds.

/// The first digests of a part cover the tokens that have this many top bits in common …
pub const DIGEST_BITS: u8 = 12;
/// … and those of a slice that differs this many more …
pub const DIGEST_BITS_MORE: u8 = 6;
/// … up to this many …
pub const DIGEST_BITS_MAX: u8 = 48;
/// … unless it has no more cells than this: then they are listed.
pub const LISTED_CELLS_MAX: u32 = 64;
/// Slices that a replica digests for one request. A part has fewer; more would occupy any amount of memory.
pub const SLICES_MAX: u64 = 1 << DIGEST_BITS;
