//! Precision of latency histograms, and limits of the HTTP endpoint.

use std::time::Duration;

/// Connections of the HTTP endpoint at a time.
pub const HTTP_CONNECTIONS_MAX: usize = 64;

/// How long a request to the HTTP endpoint may take to arrive.
pub const HTTP_HEADER_TIMEOUT: Duration = Duration::from_secs(5);

/// Pages of the console that are updated at a time.
pub const WATCHERS_MAX: usize = 16;

/// How often the pages of the console are updated.
pub const WATCH_INTERVAL: Duration = Duration::from_secs(1);

/// The time over which the pages of the console sum up requests and waits.
pub const WATCH_WINDOW: Duration = Duration::from_secs(10);

/// The time that their plots show.
pub const WATCH_TIMELINE: Duration = Duration::from_secs(120);

/// How long a page may take to receive an update before it is closed.
pub const WATCHER_TIMEOUT: Duration = Duration::from_secs(10);

/// Number of random places of the store at which `/debug` looks for large keys …
pub const PLACES_SAMPLED: usize = 64;
/// … and number of keys at each, approximately.
pub const CELLS_PER_PLACE: usize = 32;
