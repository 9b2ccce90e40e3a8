//! Limits of programs (transactions and scripts), and the timing of transactions in a cluster.

use std::time::Duration;

/// How long a program may run on a helper in a cluster, whatever the setting is. Its proposer and its locks wait no
/// longer for an evaluation.
pub const TIME_MAX_IN_CLUSTER: Duration = Duration::from_secs(4);

/// How often a program in a cluster may ask for keys or listings that earlier passes of its evaluation did not know of.
pub const PASSES_MAX: usize = 256;

/// Maximum number of scripts that SCRIPT LOAD stores.
pub const LOADED_SCRIPTS_MAX: usize = 10_000;

/// Buffers up to this size are kept for the next program.
pub const KEPT_BYTES_MAX: usize = 4 << 10;
