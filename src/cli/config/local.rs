//! Times of local clusters and of the commands that watch a cluster.
//!
//! Invariant: values only. The code that uses them explains them.

use std::time::Duration;

/// Interval at which `local` checks for a signal and for exited nodes.
pub const TICK_INTERVAL: Duration = Duration::from_millis(100);

/// Number of nodes in the demonstration of a failure.
pub const DEMO_NODES: usize = 3;

/// Timeout of each step of the demonstration.
pub const DEMO_WITHIN: Duration = Duration::from_secs(15);

/// Refresh interval of a watched cluster.
pub const WATCH_PERIOD: Duration = Duration::from_millis(200);

/// How long a command that waits gives a node for one answer.
pub const ANSWERS_WITHIN: Duration = Duration::from_secs(5);

/// How long a command that waits for its change goes on while no node answers.
pub const SILENCE_MAX: Duration = Duration::from_secs(30);
