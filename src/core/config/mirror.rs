//! Constants of the mirror layout.

use std::time::Duration;

/// Maximum number of members. Further nodes follow without counting.
pub const MEMBERS_MAX: usize = 5;

/// `--remove-dead-after` leaves at least so many members, the fewest that survive a failure.
pub const MEMBERS_KEPT: usize = 3;

/// How often a primary sends a heartbeat.
pub const BEAT_INTERVAL: Duration = Duration::from_millis(50);

/// For so long after it has sent a heartbeat that a majority answers, a primary answers reads by itself.
pub const LEASE: Duration = Duration::from_millis(250);

/// How long the next primary waits for that lease to end. The margin allows for clocks whose rates differ by a tenth.
pub const LEASE_WAIT: Duration = Duration::from_millis(280);

/// If a group is committed within this time, the followers are near, and the primary sends fewer messages, …
pub const NEAR_ROUND_TRIP: Duration = Duration::from_micros(150);

/// … for which a group may wait this long.
pub const PACED_DELAY_MAX: Duration = Duration::from_millis(1);

/// While commits come in time, the followers that they do not need get their groups at this interval, …
pub const PACED_FLUSH_INTERVAL: Duration = Duration::from_millis(5);

/// … or when so many bytes wait for them.
pub const PACED_BYTES_MAX: u64 = 256 << 10;

/// A member that has begun no turn for so long is busy, or was not running.
pub const TURN_GAP_MAX: Duration = BEAT_INTERVAL.saturating_mul(2);

/// A stream may stand still for so long while its other end says that it is busy. Then that end counts as stuck.
pub const BUSY_MAX: Duration = Duration::from_secs(20);

/// A disk hangs if it has saved nothing of what waits for so long, …
pub const DISK_SILENCE_MAX: Duration = Duration::from_secs(5);

/// … plus the time that its write takes at this rate.
pub const DISK_BYTES_PER_SECOND_MIN: u64 = 8 << 20;

/// A member that would be a bad primary reports so much later, so that the others can choose without it.
pub const REPORT_DELAY: Duration = Duration::from_millis(500);

/// A former primary with a stuck worker can neither lead nor follow, so it waits longer.
pub const STUCK_REPORT_DELAY: Duration = Duration::from_secs(4);

/// A node that has no contact with a majority or with its primary for so long closes the connections of its clients,
/// so that they try other nodes. A long `primary-timeout-ms` extends this time.
pub const ISOLATION_MAX: Duration = Duration::from_secs(3);

/// The pause before a follower connects to its primary again.
pub const RECONNECT_PAUSE: Duration = Duration::from_millis(25);

/// A term that has no primary after so long is sealed again, without wishes. A witness returns to its files then.
pub const CHOICE_WAIT_MAX: Duration = Duration::from_secs(1);

/// A change of the members whose term has not opened after so long is undone, and a switch-over without an heir ends.
pub const CHANGE_WAIT_MAX: Duration = Duration::from_secs(4);

/// Before a primary stops its clients for a hand-over, it waits at most so long until its heir was sent the scripts.
pub const PREPARATION_MAX: Duration = Duration::from_millis(1_500);

/// The approximate size of a message with scripts.
pub const SCRIPTS_PIECE_BYTES: usize = 256 << 10;

/// A member that was in step before a planned change counts as such for so long afterwards, while it connects.
pub const RECONNECTION_MAX: Duration = Duration::from_secs(2);

/// How long a primary that hands over waits for its workers and followers.
pub const DRAIN_MAX: Duration = Duration::from_secs(2);

/// If that time is over before it could hand the sessions back, it takes so much longer for those that can move.
pub const HAND_BACK_MIN: Duration = Duration::from_millis(100);

/// The next primary gives up the sessions of a live node when none has arrived for so long, …
pub const GATHER_SILENCE: Duration = Duration::from_secs(1);

/// … or when it has waited so long in all. New requests wait longer than that for a primary.
pub const GATHER_MAX: Duration = Duration::from_millis(2_500);

/// How long a node that is told to stop waits for another one to become the primary.
pub const STOP_HAND_OVER_MAX: Duration = Duration::from_secs(4);

/// How long a term tries to open without a follower that needs a copy, before that follower gives up its store.
pub const COPY_DELAY: Duration = Duration::from_millis(500);

/// So many bytes of groups are read from the log ahead of the stream that needs them.
pub const RECALLED_BYTES_MAX: usize = 4 << 20;

/// How long the reader of the log pauses for that stream, or for the saver.
pub const RECALL_PAUSE: Duration = Duration::from_millis(2);

/// For so long, the memory of a backlog that has shrunk does not lower the limit of values.
pub const FREEING_TIME: Duration = Duration::from_secs(10);

/// While more bytes than these are not committed, a primary makes no further group, and its clients slow down.
pub const UNCOMMITTED_BYTES_MAX: usize = 16 << 20;

/// The same holds while more bytes than these wait for the own disk. A follower then reads no further group.
pub const UNWRITTEN_BYTES_MAX: usize = 64 << 20;

/// A stream gets further groups and pages only while fewer bytes than these wait for its socket.
pub const QUEUED_BYTES_MAX: usize = 512 << 10;

/// A follower gets a copy if the cells that replace its own changes have more bytes than these, beside the longest.
pub const CELLS_BYTES_MAX: usize = 256 << 20;

/// The approximate size of a page of a copy.
pub const COPY_PAGE_BYTES: usize = 256 << 10;

/// A longer page travels in pieces of this size, and the message of a longer group shares its records.
pub const PIECE_BYTES: usize = 1 << 20;

/// How often a primary has its followers compare the next shard.
pub const DIGEST_INTERVAL: Duration = Duration::from_millis(200);

/// A digest covers the length of a value, and so many bytes at each of its ends.
pub const DIGESTED_BYTES: usize = 2 << 10;

/// A follower reads up to about so many bytes of groups that have arrived, and then applies them together, …
pub const GATHERED_BYTES_MAX: usize = 1 << 20;

/// … on a thread for each so many of their records, if these are enough for two, …
pub const PART_RECORDS_MIN: usize = 192;

/// … and on at most as many threads as it has workers, or so many.
pub const APPLIERS_MAX: usize = 8;

/// Such a thread ends when it has had no work for so long.
pub const APPLIER_IDLE_MAX: Duration = Duration::from_secs(1);
