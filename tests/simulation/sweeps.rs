//! Nodes free the values of expired cells, each by its own clock.
//!
//! Invariant: values are freed much sooner after their expiry than in production, and clocks may differ by more than is
//! allowed. Correctness depends on the order of versions, not on time.

use annulus::store::Sweeper;
use annulus::types::WallTime;

use crate::world::World;

/// Expired values are freed once in this many messages.
const MESSAGES: u8 = 4;

/// Maximum time between expiry and freeing, in milliseconds.
const KEPT_MS_MAX: u64 = 40;

impl World {
    /// Frees expired values of a node, now and then.
    pub(crate) fn sweep(&mut self, number: usize) {
        if self.sweeps.u8(..MESSAGES) > 0 {
            return;
        }
        let kept_ms = self.sweeps.u64(..KEPT_MS_MAX);
        let node = &mut self.nodes[number];
        let before = WallTime(node.wall.0.saturating_sub(kept_ms));
        let freed = node.store.free_expired(&mut Sweeper::new(0, 1), before, usize::MAX);
        if self.bias.compares {
            self.collect(number);
        }
        if freed > 0 {
            self.count.freed += freed;
            self.trace.note(self.now_ns, &[9, number as u64, freed], || {
                format!("node {number} frees {freed} values that had expired")
            });
        }
    }
}
