//! A blocked client as the nodes of its keys know it.
//!
//! Invariant: the waiters of a wait queue sort by their age, the longest first.

use serde::{Deserialize, Serialize};

use annulus_command::blocking::WaitQueue;
use annulus_core::types::NodeNumber;

/// One blocking command of a client.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub struct Waiter {
    pub wait_queue: WaitQueue,
    /// When the command arrived, in microseconds of wall time. No other command of its node has this number.
    pub since: u64,
    pub node: NodeNumber,
    pub worker: u16,
    pub session: u64,
}

/// Marks a program as a try of a blocking command.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct Try {
    pub waiter: Waiter,
    /// Whether an earlier try has used the same keys. If this one finds nothing, it then writes nothing either.
    pub(crate) is_repeated: bool,
    /// Whether it only looks at the key, so that its waiter stays whatever it finds.
    pub only_looks: bool,
}
