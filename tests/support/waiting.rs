//! Waiting for a condition, with a deadline.

use std::time::{Duration, Instant};

/// How long a test waits for anything before it fails.
pub const DEADLINE: Duration = Duration::from_secs(20);

/// The bounds of the pause between two looks at a condition.
const POLL_PAUSE_MIN: Duration = Duration::from_millis(2);
const POLL_PAUSE_MAX: Duration = Duration::from_millis(50);

/// Waits until `holds`, and fails the test if that takes too long.
///
/// The pauses grow with the wait, because most conditions ask nodes for `INFO`, and asking all the time would take the
/// processor from the nodes that are waited for.
pub fn wait_until(what: &str, mut holds: impl FnMut() -> bool) {
    let started = Instant::now();
    while !holds() {
        assert!(started.elapsed() < DEADLINE, "waited too long until {what}");
        // Polls a condition, with the deadline above.
        std::thread::sleep((started.elapsed() / 8).clamp(POLL_PAUSE_MIN, POLL_PAUSE_MAX));
    }
}
