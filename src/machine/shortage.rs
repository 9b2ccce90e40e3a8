//! Waits for the end of a [shortage](is_shortage) of descriptors, threads or the system's memory.

use std::io;
use std::time::Duration;

use crate::clock::pause;
use annulus_durability::is_shortage;

/// Pause before work is repeated for which the system has lacked descriptors, threads or memory, …
const SHORTAGE_PAUSE: Duration = Duration::from_millis(20);

/// … and how long a node that stops goes on repeating it.
const SHORTAGE_WAIT_AT_STOP: Duration = Duration::from_secs(5);

/// Repeats `work` while it fails in a shortage, and logs that the node cannot do `what`. Once the node `is_stopping`,
/// it waits only a few seconds more. Only for a thread that has nothing else to do.
pub fn outlast<T>(
    what: &str,
    is_stopping: impl Fn() -> bool,
    mut work: impl FnMut() -> io::Result<T>,
) -> io::Result<T> {
    let mut is_logged = false;
    let mut waited_at_stop = Duration::ZERO;
    loop {
        match work() {
            Err(error) if is_shortage(&error) && waited_at_stop < SHORTAGE_WAIT_AT_STOP => {
                if !std::mem::replace(&mut is_logged, true) {
                    tracing::warn!("cannot {what}: {error}; waiting for the end of this shortage");
                }
                pause(SHORTAGE_PAUSE);
                if is_stopping() {
                    waited_at_stop += SHORTAGE_PAUSE;
                }
            }
            result => return result,
        }
    }
}
