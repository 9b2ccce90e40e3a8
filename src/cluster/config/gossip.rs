//! Settings of membership and limits of gossip.
//!
//! Invariant: the limits are fixed, because nodes with different limits would reject each other's messages.

use std::num::NonZeroU8;
use std::num::NonZeroUsize;
use std::time::Duration;

/// Maximum length of a message: one packet in most networks.
pub const MESSAGE_BYTES_MAX: NonZeroUsize = NonZeroUsize::new(1400).expect("it is not 0");
/// Number of members that are asked for an indirect probe, and that receive updates in one gossip round.
pub const HELPERS: NonZeroUsize = NonZeroUsize::new(3).expect("it is not 0");
/// How often each node passes on an update; more than log2 of the cluster size.
pub const TRANSMISSIONS_MAX: NonZeroU8 = NonZeroU8::new(10).expect("it is not 0");
/// Number of dead members that are probed at once.
pub const SOUGHT_MAX: usize = 3;
/// Maximum increase of a node's refutation number that is accepted from other nodes. At one false message per second,
/// the numbers last for two years.
pub const RENEWAL_JUMP_BY_OTHERS_MAX: u32 = 64;
/// Maximum increase that is accepted from the node itself.
pub const RENEWAL_JUMP_MAX: u32 = 4096;
/// Burst and interval of the rate limit for a node's own refutations; a suspicion lasts longer.
pub const RENEWALS_MAX: u32 = 32;
/// See [`RENEWALS_MAX`].
pub const RENEWAL_INTERVAL: Duration = Duration::from_secs(1);
/// Maximum factor by which a node with poor local health extends its timeouts.
pub const LOCAL_HEALTH_MAX: u32 = 4;

/// How long a live node must be unreachable before that is reported to the others. Longer than a link takes to be
/// established, and than a broken link precedes the suspicion.
pub const MISSED_MIN: Duration = Duration::from_millis(300);
/// Interval at which the report is repeated …
pub const REPORT_INTERVAL: Duration = Duration::from_secs(1);
/// … and how long it is valid without that.
pub const REPORT_VALID: Duration = Duration::from_secs(3);
/// Interval at which a node checks which others it reaches.
pub const REACH_INTERVAL: Duration = Duration::from_millis(100);
const _: () = assert!(REPORT_INTERVAL.as_nanos() * 2 < REPORT_VALID.as_nanos());

/// Times of failure detection.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct MembershipConfig {
    /// Interval of probes. Each round probes all members in a new random order.
    pub probe_period: Duration,
    /// How long a member may take to answer before others are asked for an indirect probe; less than half the period.
    pub probe_round_trip: Duration,
    /// How long a suspected member has to answer before it is declared dead.
    pub suspicion: Duration,
    /// If the event loop runs later than planned by more than this, the node treats itself as having been paused.
    pub late_max: Duration,
}

impl Default for MembershipConfig {
    /// With these, a killed node is declared dead within two seconds, and a node without CPU time for one second is
    /// not.
    fn default() -> Self {
        Self {
            probe_period: Duration::from_millis(200),
            probe_round_trip: Duration::from_millis(80),
            suspicion: Duration::from_millis(1400),
            late_max: Duration::from_millis(100),
        }
    }
}

/// Time without pauses after which the local health improves by one step, in nanoseconds.
pub const RECOVERY_NS: u64 = 1_000_000_000;
