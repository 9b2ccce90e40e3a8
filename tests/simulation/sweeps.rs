//! Nodes free the values of expired cells, each by its own clock.
//!
//! Invariant: values are freed much sooner after their expiry than in production, and clocks may differ by more than is
//! allowed. Correctness depends on the order of versions, not on time.

use annulus::message::peer::{Cell, Content};
use annulus::seeded_bug::SeededBug;
use annulus::store::{Store, Sweeper};
use annulus::types::WallTime;

use crate::clients::Clients;
use crate::seeded::seeded_bug;
use crate::service::name_of;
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
        let mut sweeper = Sweeper::new(0, 1);
        let freed = match seeded_bug() {
            SeededBug::ExpiredMarkedByOneClock => {
                mark_expired(&node.store, Clients::fleeting().map(name_of), before)
            }
            SeededBug::ExpiredForgotten => node.store.sweep(&mut sweeper, before, usize::MAX),
            _ => node.store.free_expired(&mut sweeper, before, usize::MAX),
        };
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

/// Marks the values of these keys that have expired by one clock. Returns their number.
pub(crate) fn mark_expired<K: AsRef<[u8]>>(
    store: &Store,
    names: impl IntoIterator<Item = K>,
    before: WallTime,
) -> u64 {
    let mut marked = 0;
    for name in names {
        let name = name.as_ref();
        let hash = store.hash(name);
        let version = store.inspect(hash, name, |cell| match cell {
            Some(Cell { version, content: Content::Value { expires_at: Some(at), .. } }) if at <= before => {
                Some(version)
            }
            _ => None,
        });
        if let Some(version) = version {
            let mark = Cell { version, content: Content::Expired };
            marked += u64::from(store.merge_streamed(hash, name, mark, before).is_ok());
        }
    }
    marked
}
