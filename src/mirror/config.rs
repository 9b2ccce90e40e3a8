//! The limits and times that several files use. Units are the last part of a name.

use std::time::Duration;

/// How long the next primary waits for that lease to end. The margin allows for clocks whose rates differ by a tenth.
pub const LEASE_WAIT: Duration = Duration::from_millis(280);

/// A change of the members whose term has not opened after so long is undone, and a switch-over without an heir ends.
pub const CHANGE_WAIT_MAX: Duration = Duration::from_secs(4);

/// A stream gets further groups and pages only while fewer bytes than these wait for its socket.
pub const QUEUED_BYTES_MAX: usize = 512 << 10;
