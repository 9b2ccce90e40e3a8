//! Limits and times of anti-entropy rounds.

/// A node is crowded if its dead cells take more than their limit divided by this.
pub const CROWDED_SHARE: u64 = 4;
/// Neighbouring parts of the ring with different floors. A ring has fewer; beyond this, no floor is raised.
pub const FLOORS_MAX: usize = 1 << 20;
