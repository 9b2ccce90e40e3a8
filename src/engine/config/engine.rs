//! Constants of the engine in a user's process.

use std::time::Duration;

/// The lowest memory limit.
pub const MEMORY_BYTES_LEAST: u64 = 1 << 20;

/// An engine with a low limit has a shard for about so many bytes of it, so that their heads stay in a core's cache, …
pub const BYTES_PER_SHARD: u64 = 64 << 10;
/// … but at least so many.
pub const SHARDS_LEAST: usize = 256;

/// A longer lifetime counts as this one, which is about 10,000 years. Some later times have special meanings.
pub const LIFETIME_MAX: Duration = Duration::from_secs(10_000 * 365 * 86_400);

/// How often an update runs its closure. Among hundreds of threads that update one key, each succeeds far sooner.
pub const UPDATE_TRIES: u32 = 20_000;

/// The number of keys whose memory `read_each` and `put_each` fetch together.
pub const WINDOW_KEYS: usize = 32;

/// A page of a scan ends after about so many keys, …
pub const PAGE_KEYS: usize = 1024;
/// … or bytes.
pub const PAGE_BYTES: usize = 1 << 20;

/// The longest time for which the engine's thread does one kind of work.
pub const STEP_TIME_MAX: Duration = Duration::from_millis(5);

/// It rests after so many rounds without writes and without work, …
pub const QUIET_ROUNDS: u32 = 4;
/// … for at most this time, after which it notices a step of the clock.
pub const REST_MAX: Duration = Duration::from_secs(3);

/// Writers help to sweep while more than one of so many keys has expired, which keeps far below twice the live keys.
pub const URGENT_YIELD: u64 = 4;
/// Writers help with a pass over idle keys when the pass has taken its period divided by this.
pub const AGING_LATE_SHARE: u32 = 8;

/// A writer's share of either ends after so many cells, …
pub const SHARE_CELLS: u64 = 256;
/// … or shards.
pub const SHARE_SHARDS: u32 = 64;
/// Its share of closing holes ends after this time.
pub const DEFRAGMENTING_SHARE_TIME: Duration = Duration::from_micros(250);

/// A large write does a further share for so many keys, …
pub const SHARE_KEYS: usize = 16;
/// … or bytes.
pub const SHARE_BYTES: usize = 32 << 10;

/// How long a write that waits for a sweep sleeps, before it looks for room again.
pub const SWEEP_WAIT: Duration = Duration::from_millis(1);

/// How often the thread looks for sparse slabs.
pub const MEASURING_INTERVAL: Duration = Duration::from_secs(1);

/// How often an engine checks that the files of its directory are still there.
pub const CHECKING_INTERVAL: Duration = Duration::from_millis(250);

/// A `fork` waits at most so long for the threads of engines, which may wait for a thread that stands still.
pub const FORK_WAIT_MAX: Duration = Duration::from_secs(1);

/// How long a `fork` or the thread of an engine sleeps before it looks for the other again.
pub const FORK_PAUSE: Duration = Duration::from_micros(200);

/// An engine whose time is no further ahead of the clock saves its expiry times as they are.
pub const IGNORED_LEAD: Duration = Duration::from_millis(500);

/// The running computations are divided among so many locks.
pub const COMPUTATION_PARTS: usize = 64;

/// The first and longest patience of those who wait for a computation, unless the builder sets one.
pub const PATIENCE_MAX: Duration = Duration::from_secs(5);
/// After a further run has overtaken the first one, the patience is so many times its duration.
pub const PATIENCE_RUNS: u32 = 4;
/// The least patience after a further run of a computation has overtaken the first one.
pub const PATIENCE_MIN: Duration = Duration::from_millis(1);
/// A thread that waits looks at the patience again after this time at the latest.
pub const PATIENCE_TICK: Duration = Duration::from_millis(100);

/// A call fails as a cycle if its thread is within so many closures of its key. A pool that runs other tasks within a
/// closure nests a few, and a cycle nests them without end.
pub const NESTED_RUNS_MAX: usize = 32;

/// So many threads of a process have counters of their own at a time.
pub const METERED_THREADS_MAX: usize = 1024;

/// Events are dropped while so many bytes of them wait for the listener, …
pub const QUEUED_EVENT_BYTES_MAX: usize = 4 << 20;
/// … where each counts as its key, its value if that is wanted, and so many bytes more.
pub const EVENT_BYTES: usize = 64;
