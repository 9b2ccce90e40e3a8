//! Limits of the comparison by which a page leaves out cells that its receiver holds.

/// Maximum number of digests in a request.
pub const SPAN_DIGESTS_MAX: usize = 512;
