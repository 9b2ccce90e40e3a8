//! The limits and times that several files use. Units are the last part of a name.

use std::num::NonZeroUsize;
use std::time::Duration;

use annulus_core::config::{CLOCK_AHEAD_MAX, PROMISE_HOLDS_OFF_MS, REPLICAS_MAX};
use annulus_protocol::config::READ_BYTES;

// Limits and times of anti-entropy rounds. Invariant: fixed, except the interval, which is the default of a setting.

/// Pause after a comparison that has found differences or could not be completed.
pub const SOON: Duration = Duration::from_secs(2);

/// How long a replica may take for a step.
pub const STEP_TIMEOUT: Duration = Duration::from_millis(500);

/// The ring is divided into parts with this many top bits of a token in common. The floor of a part rises when it was
/// compared.
pub const PART_BITS: u32 = 6;

/// Size of the cells that are copied in one message, approximately.
pub const COPY_BYTES: usize = 256 << 10;

/// Keys that are repaired at the same time.
pub const REPAIRS_MAX: usize = 64;

/// How long a replica may fail, or a comparison may take, before the replica counts as hindering the rounds.
pub const PATIENCE: Duration = Duration::from_secs(3);

// Limits of background work: how much time recoveries, rebalances, anti-entropy and sweeps may take from clients.

/// Size of the pages that a source delivers while it has no clients, approximately.
pub const QUIET_PAGE_BYTES: usize = 512 << 10;

/// Background work always gets this share of a thread's time, so that it ends.
pub const SHARE_MIN: f64 = 0.03125;

/// Interval at which the share is adapted.
pub const BACKGROUND_WINDOW: Duration = Duration::from_millis(50);

/// Interval at which each worker reports its turns.
pub const REPORT_INTERVAL: Duration = Duration::from_millis(20);

/// Growth of the share after a window in which clients did not wait too long.
pub const SHARE_GROWTH: f64 = 1.1;

/// Maximum rest after a piece: one that took long, because the machine was busy or a disk slow, does not stop its job.
pub const REST_MAX: Duration = Duration::from_millis(100);

const _: () = assert!(REPORT_INTERVAL.as_nanos() < BACKGROUND_WINDOW.as_nanos());

const _: () = assert!(SHARE_MIN > 0.0 && SHARE_MIN < 1.0 && SHARE_GROWTH > 1.0);

// Limits and times of publishing and subscribing.

/// Memory that is charged for a waiting message, in addition to its channel and its content.
pub const MESSAGE_BYTES: usize = 64;

// Limits and times of the control thread.

/// A leader drops a request that it has not proposed yet, if it is not repeated for this long.
pub const REQUEST_STANDS_FOR: Duration = Duration::from_millis(300);

/// Maximum number of topology commands that are requested at once.
pub const WANTED_MAX: usize = 64;

/// How far ahead of the latest version the clock bound is written to disk.
pub const CLOCK_BOUND_AHEAD: Duration = Duration::from_secs(3);

/// A node whose persisted clock bound is further ahead of the cluster's time refuses to start.
pub const PERSISTED_AHEAD_MAX: Duration =
    Duration::from_millis((CLOCK_AHEAD_MAX.as_millis() + 2 * CLOCK_BOUND_AHEAD.as_millis()) as u64);

/// Interval of log lines while a node waits for its clock.
pub const WAIT_LOG_INTERVAL: Duration = Duration::from_secs(10);

/// After this time, the wait to join is logged as a warning, and so is a link that a new node does not accept yet.
pub const WAITING_WARNED_MIN: Duration = Duration::from_secs(5);

// Settings and limits of coordinators.

/// For so long a proposer relies on that. The rest of the time is for its round, and for clocks that differ.
pub const PROMISE_IS_FRESH_FOR: Duration = Duration::from_millis(PROMISE_HOLDS_OFF_MS / 2);

/// Maximum number of replicas of a key during a rebalance: the old and the new owners.
pub const PLACES_MAX: usize = 2 * REPLICAS_MAX;

/// How long after its deadline a change that may have taken effect waits for its outcome. That outlasts every pause of
/// another node which its link survives.
pub const OUTCOME_WAIT: Duration = SILENCE_MAX;

/// Number of lost rounds that are retried without delay. The first is often lost to a version that is newer than
/// expected.
pub const ROUNDS_AT_ONCE: u32 = 2;

/// A node waits so long after the epoch in which it has taken over a key, before its first round for that key.
pub const HANDOVER_PAUSE: Duration = Duration::from_millis(250);

/// An accept request is not repeated sooner. Links lose messages only when they are overloaded or break.
pub const ACCEPT_REPEATED_AFTER: Duration = Duration::from_millis(150);

/// However slowly replicas answer, an operation has time to ask them so often.
pub const HEDGES_IN_TIMEOUT: u32 = 4;

/// How many requests at the front of a key's queue are sorted by their kinds, so that each kind shares a round.
pub const GATHERED_MAX: usize = 256;

// Settings of membership and limits of gossip. Invariant: the limits are fixed, because nodes with different limits
// would reject each other's messages.

/// Maximum length of a message: one packet in most networks.
pub const GOSSIP_BYTES_MAX: NonZeroUsize = NonZeroUsize::new(1400).expect("it is not 0");

/// Maximum increase of a node's refutation number that is accepted from other nodes. At one false message per second,
/// the numbers last for two years.
pub const RENEWAL_JUMP_BY_OTHERS_MAX: u32 = 64;

/// Maximum increase that is accepted from the node itself.
pub const RENEWAL_JUMP_MAX: u32 = 4096;

/// Burst and interval of the rate limit for a node's own refutations; a suspicion lasts longer.
pub const RENEWALS_MAX: u32 = 32;

/// See [`RENEWALS_MAX`].
pub const REFUTATION_INTERVAL: Duration = Duration::from_secs(1);

/// Interval at which the report is repeated …
pub const UNREACHED_REPORT_INTERVAL: Duration = Duration::from_secs(1);

/// … and how long it is valid without that.
pub const REPORT_VALID: Duration = Duration::from_secs(3);

const _: () = assert!(UNREACHED_REPORT_INTERVAL.as_nanos() * 2 < REPORT_VALID.as_nanos());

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

// Limits and times of links between nodes. Invariant: constants that depend on each other are defined from each other.
// The buffers of all links are limited by a setting of the node, `peer_buffered_bytes_max` in `Limits`.

/// First pause before a failed link is retried; it doubles after each failure. A sign that the other node is back ends
/// the pause.
pub const RETRY_PAUSE_MIN: Duration = Duration::from_millis(100);

/// See [`RETRY_PAUSE_MIN`].
pub const RETRY_PAUSE_MAX: Duration = Duration::from_secs(1);

const _: () = assert!(RETRY_PAUSE_MIN.as_nanos() < RETRY_PAUSE_MAX.as_nanos());

/// How long the other node may send nothing while a response is pending.
pub const SILENCE_MAX: Duration = Duration::from_secs(2);

/// How long a node may leave messages unanswered before others propose changes in its place, as a share of the timeout
/// of operations. With the default timeout it is 0.3 s.
pub const UNANSWERED_TENTHS: u32 = 3;

/// Idle time after which a heartbeat is sent. A node that hangs is detected after at most this time and `SILENCE_MAX`.
pub const HEARTBEAT_INTERVAL: Duration = Duration::from_millis(500);

const _: () = assert!(HEARTBEAT_INTERVAL.as_nanos() < SILENCE_MAX.as_nanos());

/// Bytes read from a link, and written to it, in one turn, approximately.
pub const TURN_BYTES: usize = 256 << 10;

/// Maximum extension of an operation's deadline while a long message for it is being transferred.
pub const EXTENSION_MAX: Duration = Duration::from_secs(10);

/// A buffer with more capacity than this is freed when it is empty.
pub const KEPT_BYTES_MAX: usize = 1 << 20;

/// Pending short responses on a link, in bytes, above which the node stops serving its requests.
pub const ANSWERS_BYTES_HIGH: usize = 1 << 20;

/// Reads of values of at least this length are postponed from half of these limits on, so that other requests pass.
pub const BULKY_VALUE_BYTES_MIN: usize = 2 << 10;

const _: () = assert!(READ_BYTES <= TURN_BYTES);

/// Maximum number of messages of a link that are prefetched together.
pub const TOGETHER_MAX: usize = 32;

// Constants of the mirror layout.

/// How often a primary sends a heartbeat.
pub const BEAT_INTERVAL: Duration = Duration::from_millis(50);

/// How long a group may wait while the primary sends fewer messages.
pub const PACED_DELAY_MAX: Duration = Duration::from_millis(1);

/// A member that has begun no turn for so long is busy, or was not running.
pub const TURN_GAP_MAX: Duration = BEAT_INTERVAL.saturating_mul(2);

/// A disk hangs if it has saved nothing of what waits for so long, plus the time that its write needs.
pub const DISK_SILENCE_MAX: Duration = Duration::from_secs(5);

/// A node that has no contact with a majority or with its primary for so long closes the connections of its clients,
/// so that they try other nodes. A long `primary-timeout-ms` extends this time.
pub const ISOLATION_MAX: Duration = Duration::from_secs(3);

/// How long a primary that hands over waits for its workers and followers.
pub const DRAIN_MAX: Duration = Duration::from_secs(2);

/// The next primary gives up the sessions of a live node when none has arrived for so long.
pub const GATHER_SILENCE: Duration = Duration::from_secs(1);

/// A longer page travels in pieces of this size, and the message of a longer group shares its records.
pub const PIECE_BYTES: usize = 1 << 20;

// Constants of a mirror's clients that wait for the primary, or are proxied to it.

/// While more bytes than these wait for a mux link's socket, long writes take turns.
pub const MUX_LINK_QUEUED_BYTES_HIGH: usize = 128 << 10;

/// Writes to a mux link of up to this length need no turn.
pub const SHORT_WRITE_BYTES_MAX: usize = 4 << 10;

// Limits of the comparison by which a page leaves out cells that its receiver holds.

/// A value of at least this length that has changed within this time is sent by only one source, if that suffices.
pub const BUSY_VALUE_BYTES_MIN: usize = 256 << 10;

/// See [`BUSY_VALUE_BYTES_MIN`].
pub const BUSY_FOR: Duration = Duration::from_secs(5);

// Limits and times of the topology log. Invariant: fixed, because nodes with different limits would reject each
// other's messages.

/// Raft's unit of time.
pub const RAFT_TICK: Duration = Duration::from_millis(1);

/// Interval of a leader's heartbeats.
pub const HEARTBEAT_TICKS: usize = 75;

/// The same in a mirror, whose requests and leases do not depend on this log. They are most of an idle member's work.
pub const MIRROR_HEARTBEAT_TICKS: usize = 99;

/// Range of the random election timeout: from this …
pub const ELECTION_TICKS_MIN: usize = 300;

/// … to less than this.
pub const ELECTION_TICKS_MAX: usize = 600;

/// Number of log entries after which a snapshot replaces them.
pub const ENTRIES_MAX: usize = 64;

/// The same while a node recovers, in a cluster that uses a protocol before version 14.
pub const ENTRIES_WHILE_RECOVERING_MAX: usize = 1024;

/// Maximum size of the entries in one message, approximately.
pub const RAFT_MESSAGE_BYTES_MAX: u64 = 256 << 10;

/// A message with more entries is rejected as invalid.
pub const MESSAGE_ENTRIES_MAX: usize = 4096;

/// Burst of the rate limit for commands that a leader proposes on request.
pub const PROPOSALS_MAX: u32 = 64;

/// Maximum increase of the term by one message. A node that is further behind catches up in steps.
pub const TERM_JUMP_MAX: u64 = 1 << 20;

/// Maximum distance between a snapshot and the log that it replaces.
pub const INDEX_JUMP_MAX: u64 = 1 << 20;

/// Burst of the rate limit for messages that raise the term …
pub const TERM_RAISES_MAX: u32 = 32;

/// … and its interval.
pub const TERM_RAISE_INTERVAL: Duration = Duration::from_secs(2);

/// After a request to transfer leadership, a follower ignores further ones for this long.
pub const TRANSFER_INTERVAL: Duration = Duration::from_secs(10);

/// A node that leaves has at least so long to finish the rounds and programs that it has begun for other nodes. On a
/// slow network, one attempt of a contended program can take more than a second.
pub const LEAVE_LASTS_MIN: Duration = Duration::from_secs(3);

const _: () = assert!(ELECTION_TICKS_MIN > 3 * MIRROR_HEARTBEAT_TICKS);

const _: () = assert!(ELECTION_TICKS_MIN > 3 * HEARTBEAT_TICKS && ELECTION_TICKS_MAX > ELECTION_TICKS_MIN);

// Limits of an event loop's turn.

/// The workers are looked at at least this often. Of a longer gap, only twice this time counts.
pub const WATCH_INTERVAL: Duration = Duration::from_millis(250);
