//! Limits and times of anti-entropy rounds.

/// The first digests of a part cover the tokens that have this many top bits in common.
pub const DIGEST_BITS: u8 = 12;
/// The digests of a slice that differs cover tokens with this many more top bits in common.
pub const DIGEST_BITS_MORE: u8 = 6;
/// Maximum number of top bits that the tokens of one digest have in common.
pub const DIGEST_BITS_MAX: u8 = 48;
/// A slice that differs and has no more cells than this is listed, and not divided.
pub const LISTED_CELLS_MAX: u32 = 64;
/// Slices that a replica digests for one request. A part has fewer; more would occupy any amount of memory.
pub const SLICES_MAX: u64 = 1 << DIGEST_BITS;
