//! Divides the memory that a node may use among its limits.
//!
//! Invariant: from 256 MiB on, the default limits add up to no more than that memory. Every limit but that of keys is a
//! share of it, and keys get what is left, up to `MEMORY_PERCENT_DEFAULT`. The caller finds out how much there is.

use crate::config::UNCOMMITTED_BYTES_MAX;
pub use crate::message::settings::auxiliary::AuxiliaryLimits;
use crate::message::settings::of_node::Limits;
use annulus_core::config::{
    DEAD_SHARE_DEFAULT, MEMORY_BYTES_MAX_LEAST, RESERVE_BYTES_MAX, RESERVE_SHARE, RESIDENT_BYTES_FREE,
    VALUE_BYTES_MAX_DEFAULT,
};

/// The default of `--memory-max` is at most this percentage of the memory that the process may use. The rest is for the
/// other limits and for fragmentation.
const MEMORY_PERCENT_DEFAULT: u64 = 60;

/// The buffers of connections get the memory divided by this, …
const BUFFERED_SHARE: usize = 16;
/// … and those of links with other nodes the memory divided by this. Both have room for their longest messages.
const PEER_BUFFERED_SHARE: usize = 32;

/// A program gets the memory divided by this, …
const PROGRAM_SHARE: usize = 16;
/// … or by this, as long as that is at most [`SMALL_PROGRAM_BYTES`].
const SMALL_PROGRAM_SHARE: usize = 8;
const SMALL_PROGRAM_BYTES: usize = 128 << 20;

/// Beside the one program that may reach its limit, all others together may take that limit divided by this.
pub const PROGRAM_POOL_SHARE: usize = 4;

/// The sources of the scripts that a node keeps at hand. The members of a mirror must agree on this.
pub const SCRIPT_CACHE_BYTES: usize = 8 << 20;

/// What a node may take.
pub struct MemoryBudget<'l> {
    /// The limit of keys and values.
    pub memory_bytes_max: u64,
    /// The limit of dead cells, if it does not follow that.
    pub dead_bytes_max: Option<u64>,
    /// All other limits.
    pub limits: &'l Limits,
    /// Whether the node is a member of a ring or a mirror.
    pub is_in_cluster: bool,
}

impl MemoryBudget<'_> {
    /// The parts, with the words by which a user knows them. Those that the node lacks have 0 bytes.
    #[must_use]
    pub fn parts(&self) -> [(&'static str, u64); 6] {
        let Self { memory_bytes_max: keys, limits, .. } = *self;
        let reserve = (keys / RESERVE_SHARE.unsigned_abs()).min(RESERVE_BYTES_MAX.unsigned_abs());
        // A ring has dead cells, and a mirror a backlog of at most the same default size.
        let dead = (keys / DEAD_SHARE_DEFAULT.unsigned_abs()).max(UNCOMMITTED_BYTES_MAX as u64);
        let in_cluster = |bytes| if self.is_in_cluster { bytes } else { 0 };
        let programs = limits.program_bytes_max + limits.program_bytes_max / PROGRAM_POOL_SHARE;
        let others =
            (limits.auxiliary.sum() + SCRIPT_CACHE_BYTES) as u64 + RESIDENT_BYTES_FREE.unsigned_abs();
        [
            ("--memory-max and its reserve", keys.saturating_add(reserve)),
            ("--dead-max or the backlog", in_cluster(self.dead_bytes_max.unwrap_or(dead))),
            ("--buffered-max", limits.buffered_bytes_max as u64),
            ("links with other nodes", in_cluster(limits.peer_buffered_bytes_max as u64)),
            ("all programs under --program-memory-max", programs as u64),
            ("tracking, subscriptions, caches of scripts, the log and the process itself", others),
        ]
    }

    /// The sum of the parts.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.parts().iter().fold(0, |sum, (_, bytes)| sum.saturating_add(*bytes))
    }
}

/// The default limits of a node that may use `allowed_bytes`, for values of up to this length.
#[must_use]
pub fn default_limits(allowed_bytes: u64, value_bytes_max: usize) -> Limits {
    let allowed = usize::try_from(allowed_bytes).unwrap_or(usize::MAX);
    let mut limits = Limits::for_values_of(value_bytes_max);
    let program_bytes = (allowed / SMALL_PROGRAM_SHARE).min(SMALL_PROGRAM_BYTES).max(allowed / PROGRAM_SHARE);
    limits.program_bytes_max = limits.program_bytes_max.min(program_bytes >> 20 << 20).max(1 << 20);
    limits.buffered_bytes_max =
        limits.buffered_bytes_max.min(allowed / BUFFERED_SHARE).max(limits.request_bytes_max);
    limits.peer_buffered_bytes_max = limits
        .peer_buffered_bytes_max
        .min(allowed / PEER_BUFFERED_SHARE)
        .max(Limits::peer_buffered_bytes_least(value_bytes_max));
    limits.auxiliary = AuxiliaryLimits::of_memory(allowed);
    limits
}

/// The default limit of keys and values of such a node, in whole MiB. No other option changes it.
#[must_use]
pub fn default_memory_bytes_max(allowed_bytes: u64, is_in_cluster: bool) -> u64 {
    let limits = &default_limits(allowed_bytes, VALUE_BYTES_MAX_DEFAULT);
    let fits = |mib: u64| {
        let budget =
            MemoryBudget { memory_bytes_max: mib << 20, dead_bytes_max: None, limits, is_in_cluster };
        budget.bytes() <= allowed_bytes
    };
    let least_mib = MEMORY_BYTES_MAX_LEAST >> 20;
    let most_mib = (allowed_bytes / 100 * MEMORY_PERCENT_DEFAULT) >> 20;
    (least_mib..=most_mib).rev().find(|mib| fits(*mib)).unwrap_or(least_mib) << 20
}
