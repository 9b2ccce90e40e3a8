//! Time for commands that wait for other processes.
//!
//! Invariant: no other module of the command line reads the clock or sleeps.
#![expect(
    clippy::disallowed_methods,
    reason = "a person waits here, for other processes: there is nothing to simulate"
)]

use std::thread;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::fmt::time::{self, FormatTime};

use annulus_core::types::WallTime;

/// The current time in UTC, in RFC 3339 format.
#[must_use]
pub fn now_in_utc() -> String {
    let mut text = String::new();
    // Writing to a string cannot fail.
    let _ = time::SystemTime.format_time(&mut Writer::new(&mut text));
    text
}

/// The time of day in UTC, with milliseconds.
pub(crate) fn time_of_day() -> String {
    let now = since_1970();
    let seconds = now.as_secs() % 86_400;
    let millis = now.subsec_millis();
    format!("{:02}:{:02}:{:02}.{millis:03}", seconds / 3600, seconds / 60 % 60, seconds % 60)
}

/// The time of day and the date, since the beginning of 1970.
pub(crate) fn since_1970() -> Duration {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default()
}

/// The same in milliseconds.
pub(crate) fn wall_time() -> WallTime {
    WallTime(since_1970().as_millis() as u64)
}

pub(crate) fn now() -> Instant {
    Instant::now()
}

/// Sleeps.
pub(crate) fn pause(time: Duration) {
    thread::sleep(time); // What is waited for happens in other processes.
}
