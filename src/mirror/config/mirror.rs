//! Constants of the mirror layout.

use std::time::Duration;

/// How long the next primary waits for that lease to end. The margin allows for clocks whose rates differ by a tenth.
pub const LEASE_WAIT: Duration = Duration::from_millis(280);

/// A member that would be a bad primary reports so much later, so that the others can choose without it.
pub const REPORT_DELAY: Duration = Duration::from_millis(500);

/// A former primary with a stuck worker can neither lead nor follow, so it waits longer.
pub const STUCK_REPORT_DELAY: Duration = Duration::from_secs(4);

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

/// A primary that hands over has at least so long to hand back the sessions that can move, even if its time to drain is
/// over.
pub const HAND_BACK_MIN: Duration = Duration::from_millis(100);

/// How long a term tries to open without a follower that needs a copy, before that follower gives up its store.
pub const COPY_DELAY: Duration = Duration::from_millis(500);

/// For so long, the memory of a backlog that has shrunk does not lower the limit of values.
pub const FREEING_TIME: Duration = Duration::from_secs(10);

/// A stream gets further groups and pages only while fewer bytes than these wait for its socket.
pub const QUEUED_BYTES_MAX: usize = 512 << 10;

/// A follower gets a copy if the cells that replace its own changes have more bytes than these, beside the longest.
pub const CELLS_BYTES_MAX: usize = 256 << 20;

/// The approximate size of a page of a copy.
pub const COPY_PAGE_BYTES: usize = 256 << 10;

/// How often a primary has its followers compare the next shard.
pub const DIGEST_INTERVAL: Duration = Duration::from_millis(200);

/// A follower reads up to about so many bytes of groups that have arrived, and then applies them together.
pub const GATHERED_BYTES_MAX: usize = 1 << 20;

/// Groups are applied on a thread for each so many of their records, if these are enough for two threads.
pub const PART_RECORDS_MIN: usize = 192;

/// Maximum number of threads that apply groups. A follower also uses no more than it has workers.
pub const APPLIERS_MAX: usize = 8;

/// Such a thread ends when it has had no work for so long.
pub const APPLIER_IDLE_MAX: Duration = Duration::from_secs(1);
