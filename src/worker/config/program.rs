//! Limits of programs (transactions and scripts), and the timing of transactions in a cluster.

use std::time::Duration;

use annulus_ring::config::program::BATCHED_REQUESTS_MAX;

/// In so many turns a request tries a shard that is locked. Then a helper waits for the shard, and runs the request.
pub const TRIES_ON_WORKER_MAX: u32 = 32;

/// It stops trying after this time too. A try has no place in the shard's queue, and a busy worker has long turns.
pub const TRYING_ON_WORKER_MAX: Duration = Duration::from_millis(1);

/// How often a program lets others pass before it goes ahead of them.
pub const SETBACKS_MAX: u32 = 2;

/// How often a standalone node evaluates a large program on a helper. If other commands have replaced its keys each
/// time, it is evaluated under the locks of their shards, so that it ends.
pub const OFFLOADED_EVALUATIONS_MAX: u32 = 3;

/// The commands of a block are queued while so many replies wait behind a command batch.
pub const PENDING_REPLIES_MAX: usize = 8 * BATCHED_REQUESTS_MAX;
