//! Shows the followers of a cache which keys are read, so that the next primary does not evict those first.
//!
//! Invariant: the primary goes round its shards at a bounded rate of cells, whatever its clients do. A follower that is
//! behind gets nothing, and learns it in a later round.

use std::time::Duration;

use crate::config::QUEUED_BYTES_MAX;
use crate::feed::FollowerStream;
use crate::host::Host;
use annulus_core::types::Timestamp;
use annulus_protocol::codec::mirror::ToFollower;

/// With a heartbeat, the primary of a mirror shows its followers the counts of whole shards with about so many cells: a
/// million keys take about 25 s, and 4 bytes for each key that was used.
const SHOWN_CELLS: usize = 2048;

/// The primary then pauses so long for each cell, which skips heartbeats after a large shard.
const SHOWN_CELL_PAUSE: Duration = Duration::from_micros(12);

/// The primary's place in its round.
#[derive(Default)]
pub(super) struct ShowingUses {
    next_shard: usize,
    due_at: Timestamp,
}

impl ShowingUses {
    /// Queues the counts of the next shards, if it is time to.
    pub(super) fn poll(&mut self, host: &Host, feeds: &mut [FollowerStream], now: Timestamp) {
        if now < self.due_at || feeds.is_empty() || !host.shared.store.cache().evictor().evicts() {
            return;
        }
        let Some(shown) = host.shared.store.cache().shown_uses(&mut self.next_shard, SHOWN_CELLS) else {
            return;
        };
        self.due_at = now.after(SHOWN_CELL_PAUSE.saturating_mul(shown.steps.try_into().unwrap_or(u32::MAX)));
        for feed in
            feeds.iter_mut().filter(|feed| feed.is_steady() && feed.end.queued_bytes() < QUEUED_BYTES_MAX)
        {
            feed.end
                .queue(&ToFollower::Uses { span: (shown.span.first.0, shown.span.last.0) }, &[&shown.words]);
        }
    }
}
