//! What writers have unlinked from the shards, until no reader can have it.
//!
//! Invariant: it is freed in batches after a [`Grace`] period, by later writers of the same domain or by the node's
//! periodic work. It is not charged to the memory limit, and so causes no eviction. While it exceeds its own bound and
//! nothing of it can be freed, because a reader stands still, writers wait before they lock a shard.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Mutex, MutexGuard};

use crossbeam::utils::CachePadded;

use crate::allocation::domain::own_domain;
use crate::allocation::slabs;
use crate::cell::Cell;
use crate::config::{
    DOMAINS, KEPT_ITEMS_MAX, RETIRED_BATCH_BYTES, RETIRED_BATCH_ITEMS, RETIRED_BYTES_MAX, RETIRED_BYTES_MIN,
    RETIRED_SHARE,
};
use crate::lock_free::grace::{Grace, is_simulated};
use crate::lock_free::slots::{OwnedView, bytes_of};
use crate::shard_lock::congestion::{Chore, Congestion};
use annulus_core::unpoisoned::Unpoisoned;

/// A thread stops freeing when it has returned so many slabs for each batch to the system. The bytes of a batch fill
/// two slabs, so that keeps up.
const PURGES_PER_BATCH: u64 = 4;

/// It looks at that number after so many items.
const FREED_TOGETHER_ITEMS: usize = 16;

/// Memory that a reader may still look at.
pub(crate) enum Retiree {
    Cell(Cell),
    View(OwnedView<AtomicU64>),
    /// Anything else, with its size.
    Other(Box<(usize, Box<dyn Send>)>),
}

impl Retiree {
    pub(crate) fn other(bytes: usize, memory: impl Send + 'static) -> Self {
        Self::Other(Box::new((bytes, Box::new(memory))))
    }

    /// Frees what no reader needs, and returns the size of the rest.
    #[inline]
    fn shrink(&mut self) -> usize {
        match self {
            Self::Cell(cell) => cell.give_up_value(),
            Self::View(view) => bytes_of(view.buckets()),
            Self::Other(other) => other.0,
        }
    }
}

#[derive(Clone, Copy, Default)]
struct Amount {
    items: usize,
    bytes: usize,
}

/// What the threads of one domain have retired, the oldest first.
#[derive(Default)]
struct Queue {
    items: VecDeque<Retiree>,
    batches: VecDeque<(Grace, Amount)>,
    /// The items after the last batch.
    open: Amount,
}

/// The retired memory of a store.
pub(crate) struct Retired {
    queues: [CachePadded<Mutex<Queue>>; DOMAINS],
    /// Bytes in batches. It changes once for each batch.
    bytes: CachePadded<AtomicUsize>,
    bytes_max: AtomicUsize,
    /// A writer measures the holes of the slabs whenever so many bytes were freed; with 0 none does.
    pub(crate) measuring_interval_bytes: AtomicUsize,
    unmeasured_bytes: CachePadded<AtomicUsize>,
    /// Says whether the bytes in batches have passed the bound, and which chores are asked of writers.
    pub(crate) congestion: Congestion,
}

impl Default for Retired {
    fn default() -> Self {
        Self {
            queues: Default::default(),
            bytes: CachePadded::default(),
            bytes_max: AtomicUsize::new(RETIRED_BYTES_MAX),
            measuring_interval_bytes: AtomicUsize::new(0),
            unmeasured_bytes: CachePadded::default(),
            congestion: Congestion::default(),
        }
    }
}

/// The number of this thread's purges at which it stops freeing so many batches.
fn purges_after(batches: usize) -> u64 {
    // The course of a simulation must not depend on the slabs, which other tests share.
    if is_simulated() { u64::MAX } else { slabs::purges() + batches as u64 * PURGES_PER_BATCH }
}

impl Retired {
    /// Adapts the bound to a memory limit.
    pub(crate) fn follow_limit(&self, limit_bytes: Option<u64>) {
        let bytes_max = limit_bytes.map_or(RETIRED_BYTES_MAX, |bytes| {
            (bytes as usize / RETIRED_SHARE).clamp(RETIRED_BYTES_MIN, RETIRED_BYTES_MAX)
        });
        self.bytes_max.store(bytes_max, Ordering::Relaxed);
    }

    /// Its bytes, apart from less than a batch for each domain.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes.load(Ordering::Relaxed)
    }

    /// Takes all `retirees`, which are unlinked already, and frees about as much that was retired earlier.
    #[inline(never)]
    pub(crate) fn add(&self, retirees: &mut Vec<Retiree>) {
        let own = own_domain();
        let mut queue = self.queues[own].try_lock().unwrap_or_else(|_| self.other_queue(own));
        let mut grace = None;
        let mut batches = 0;
        for mut retiree in retirees.drain(..) {
            queue.open = Amount { items: queue.open.items + 1, bytes: queue.open.bytes + retiree.shrink() };
            queue.items.push_back(retiree);
            if queue.open.items >= RETIRED_BATCH_ITEMS || queue.open.bytes >= RETIRED_BATCH_BYTES {
                self.end_batch(&mut queue, *grace.get_or_insert_with(Grace::begin));
                batches += 1;
            }
        }
        if batches > 0 {
            retirees.shrink_to(KEPT_ITEMS_MAX);
            self.free_batches(&mut queue, batches + 1, Grace::has_passed, purges_after(batches + 1));
        }
    }

    /// The periodic work of another worker may hold a writer's queue, and lose its core there. Any queue will do, so
    /// the writer waits only if all are taken.
    #[cold]
    fn other_queue(&self, own: usize) -> MutexGuard<'_, Queue> {
        let free = (own + 1..DOMAINS).chain(0..own).find_map(|domain| self.queues[domain].try_lock().ok());
        free.unwrap_or_else(|| self.queues[own].lock().unpoisoned())
    }

    fn end_batch(&self, queue: &mut Queue, grace: Grace) {
        let amount = std::mem::take(&mut queue.open);
        queue.batches.push_back((grace, amount));
        let bytes = self.bytes.fetch_add(amount.bytes, Ordering::Relaxed) + amount.bytes;
        if bytes > self.bytes_max.load(Ordering::Relaxed) {
            self.congestion.set_over_bound(true);
        }
    }

    /// Frees up to `count` batches whose periods have passed, but stops within one when the thread's
    /// [purges](slabs::purges) reach `purges_end`. Returns the number of batches that it has begun.
    fn free_batches(
        &self,
        queue: &mut Queue,
        count: usize,
        has_passed: fn(Grace) -> bool,
        purges_end: u64,
    ) -> usize {
        let mut begun = 0;
        while begun < count
            && slabs::purges() < purges_end
            && let Some((grace, amount)) = queue.batches.front_mut()
            && has_passed(*grace)
        {
            begun += 1;
            while amount.items > 0 {
                if slabs::purges() >= purges_end {
                    return begun;
                }
                let items = amount.items.min(FREED_TOGETHER_ITEMS);
                queue.items.drain(..items);
                amount.items -= items;
            }
            self.bytes.fetch_sub(amount.bytes, Ordering::Relaxed);
            self.count_unmeasured(amount.bytes);
            queue.batches.pop_front();
        }
        begun
    }

    fn count_unmeasured(&self, freed_bytes: usize) {
        let interval_bytes = self.measuring_interval_bytes.load(Ordering::Relaxed);
        if interval_bytes > 0
            && self.unmeasured_bytes.fetch_add(freed_bytes, Ordering::Relaxed) >= interval_bytes
        {
            self.unmeasured_bytes.store(0, Ordering::Relaxed);
            self.congestion.ask(Chore::Measure, true);
        }
    }

    /// Frees a batch of each domain if it can; returns how many it has freed. It never waits.
    pub(crate) fn free_some(&self) -> usize {
        let purges_end = purges_after(2);
        let free = |mut queue: MutexGuard<'_, Queue>| {
            if queue.open.items > 0 {
                self.end_batch(&mut queue, Grace::begin());
            }
            let freed = self.free_batches(&mut queue, 1, Grace::try_to_pass, purges_end);
            if queue.items.is_empty() {
                queue.items.shrink_to(8 * RETIRED_BATCH_ITEMS);
                queue.batches.shrink_to(RETIRED_BATCH_ITEMS);
            }
            freed
        };
        self.queues.iter().filter_map(|queue| queue.try_lock().ok()).map(free).sum()
    }

    /// Whether a writer may go on.
    pub(crate) fn admits_writer(&self) -> bool {
        !self.congestion.is_over_bound() || self.make_room()
    }

    #[cold]
    fn make_room(&self) -> bool {
        if self.bytes() > self.bytes_max.load(Ordering::Relaxed) {
            return self.free_some() > 0;
        }
        // If another thread passes the bound just now, its next batch says so again.
        self.congestion.set_over_bound(false);
        true
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::channel;
    use std::time::Duration;

    use super::*;
    use crate::allocation::domain::in_domain;

    #[test]
    fn a_writer_does_not_wait_for_the_thread_that_frees_its_queue() {
        let retired = Retired::default();
        let (done, is_done) = channel();
        std::thread::scope(|scope| {
            let _freeing = retired.queues[0].lock().unwrap();
            scope.spawn(|| {
                in_domain(0, || retired.add(&mut vec![Retiree::other(RETIRED_BATCH_BYTES, ())]));
                done.send(()).unwrap();
            });
            is_done.recv_timeout(Duration::from_secs(20)).expect("the writer waits");
        });
        while retired.bytes() > 0 {
            retired.free_some();
        }
    }
}
