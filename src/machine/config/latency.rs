//! The choices of `--low-latency`, and the times of polling and of touching memory ahead.

use std::time::Duration;

/// How long a thread polls after an event. A worker with a hundred requests a second then hardly ever sleeps.
pub const SPIN: Duration = Duration::from_millis(10);
/// One of so many physical cores is left to the threads that are no workers.
pub const SPARE_SHARE: usize = 8;
/// A core is slow if it has less than so many percent of the highest speed. Cores of one kind differ a little too.
pub const FAST_PERCENT_MIN: u64 = 88;

/// A core is busy if other programs use half of it in each of so many samples …
pub const BUSY_SAMPLES: usize = 5;
/// … of this length. The kernel counts in hundredths of a second.
pub const BUSY_SAMPLE_TIME: Duration = Duration::from_millis(100);

/// A polling thread checks at this interval whether it has waited for its core for most of the time.
pub const CONTENTION_WINDOW: Duration = Duration::from_millis(5);
/// It pauses only after so many such windows. A pause would come too late for a single burst of another thread.
pub const CONTENDED_WINDOWS_MIN: u32 = 3;
/// The first pause of polling on such a core.
pub const POLLING_PAUSE_MIN: Duration = Duration::from_millis(50);
/// Each further pause is so many times as long, …
pub const POLLING_PAUSE_FACTOR: u32 = 4;
/// … up to this. Each new try delays the requests of one window, which must stay below a thousandth of all.
pub const POLLING_PAUSE_MAX: Duration = Duration::from_secs(30);
/// From a pause of this length on, the core counts as shared.
pub const SHARED_PAUSE_MIN: Duration = Duration::from_millis(800);
/// After so many windows without contention, the earlier ones are forgotten.
pub const CALM_WINDOWS: u32 = 20;

/// The pause after memory was touched ahead, …
pub const TOUCHING_PAUSE_MIN: Duration = Duration::from_millis(2);
/// … which doubles up to this while writes take none.
pub const TOUCHING_PAUSE_MAX: Duration = Duration::from_millis(50);
