//! Constants of the mirror layout.

use std::time::Duration;

/// `--remove-dead-after` leaves at least so many members, the fewest that survive a failure.
pub const MEMBERS_KEPT: usize = 3;

/// How often a primary sends a heartbeat.
pub const BEAT_INTERVAL: Duration = Duration::from_millis(50);

/// A member is idle when it has had no group for so long.
pub const IDLE_AFTER: Duration = Duration::from_secs(1);

/// An idle primary puts a heartbeat into its streams at this interval, or five times in the timeout of its followers.
pub const IDLE_BEAT_INTERVAL: Duration = Duration::from_millis(100);

/// An idle follower sleeps so much longer than that, so that the heartbeat wakes it before its timer does.
pub const IDLE_BEAT_SLACK: Duration = Duration::from_millis(10);

/// If a group is committed within this time, the followers are near, and the next group waits for the last commit.
pub const NEAR_ROUND_TRIP: Duration = Duration::from_micros(150);

/// The primary sends fewer messages if a round trip is within this time, which includes the wake-ups of two idle cores.
pub const PACED_ROUND_TRIP: Duration = Duration::from_micros(500);

/// How long a group may wait while the primary sends fewer messages.
pub const PACED_DELAY_MAX: Duration = Duration::from_millis(1);

/// While commits come in time, the followers that they do not need get their groups at this interval.
pub const PACED_FLUSH_INTERVAL: Duration = Duration::from_millis(20);

/// A follower that commits do not need gets its groups early when so many bytes wait for it.
pub const PACED_BYTES_MAX: u64 = 256 << 10;

/// A member that has begun no turn for so long is busy, or was not running.
pub const TURN_GAP_MAX: Duration = BEAT_INTERVAL.saturating_mul(2);

/// A stream may stand still for so long while its other end says that it is busy. Then that end counts as stuck.
pub const BUSY_MAX: Duration = Duration::from_secs(20);

/// A disk hangs if it has saved nothing of what waits for so long, plus the time that its write needs.
pub const DISK_SILENCE_MAX: Duration = Duration::from_secs(5);

/// The rate from which the time that a write needs is estimated.
pub const DISK_BYTES_PER_SECOND_MIN: u64 = 8 << 20;

/// A disk whose write holds a worker hangs after this time. That worker takes no part in the hand-over, which therefore
/// lasts as long as it may.
pub const HOLDING_DISK_SILENCE_MAX: Duration =
    DISK_SILENCE_MAX.saturating_sub(DRAIN_MAX).saturating_sub(GATHER_SILENCE);

/// A node that has no contact with a majority or with its primary for so long closes the connections of its clients,
/// so that they try other nodes. A long `primary-timeout-ms` extends this time.
pub const ISOLATION_MAX: Duration = Duration::from_secs(3);

/// How long a primary that hands over waits for its workers and followers.
pub const DRAIN_MAX: Duration = Duration::from_secs(2);

/// The next primary gives up the sessions of a live node when none has arrived for so long.
pub const GATHER_SILENCE: Duration = Duration::from_secs(1);

/// The next primary waits at most so long for all sessions. New requests wait longer than that for a primary.
pub const GATHER_MAX: Duration = Duration::from_millis(2_500);

/// How long a node that is told to stop waits for another one to become the primary.
pub const STOP_HAND_OVER_MAX: Duration = Duration::from_secs(4);

/// So many bytes of groups are read from the log ahead of the stream that needs them.
pub const CATCH_UP_BYTES_MAX: usize = 4 << 20;

/// How long the reader of the log pauses for that stream, or for the log writer.
pub const CATCH_UP_PAUSE: Duration = Duration::from_millis(2);

/// A longer page travels in pieces of this size, and the message of a longer group shares its records.
pub const PIECE_BYTES: usize = 1 << 20;
