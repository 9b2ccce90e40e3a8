//! Constants of a mirror's clients that wait for the primary, or are passed on to it.

use std::time::Duration;

/// A request waits this long for a primary, or for the timeout of operations if that is longer. It outlasts a failover.
pub(crate) const WAIT_MIN: Duration = Duration::from_secs(3);

/// After such a wait, the connection's further requests are refused at once for this time, unless a primary appears.
pub(crate) const REFUSAL_PERIOD: Duration = Duration::from_secs(1);

/// How often a worker that gives up serving checks whether its last commands have ended.
pub(crate) const ADOPTION_INTERVAL: Duration = Duration::from_millis(1);

/// The pause after a worker has failed to open a connection to the primary.
pub(crate) const RETRY_INTERVAL: Duration = Duration::from_millis(20);

/// A former primary's replies are forwarded until it closes the connection, or has been silent for this long.
pub(crate) const ENDING_SILENCE: Duration = Duration::from_millis(50);

/// How often a worker checks for that silence.
pub(crate) const ENDING_INTERVAL: Duration = Duration::from_millis(10);
