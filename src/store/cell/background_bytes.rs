//! Counts the memory that captures, snapshots and copies hold beside the store.
//!
//! Invariant: the total of a node is the sum of its accounts. None of it is charged to the memory limit, so it causes
//! no eviction. [`capturing`](crate::access::point_in_time) bounds it.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

/// Memory that captures, snapshots and copies have freed is not taken for a waste of the allocator at once: each
/// measurement of the resident memory forgets this fraction of it.
const FREED_DECAY_SHARE: usize = 128;

#[derive(Default, Debug)]
struct Total {
    bytes: AtomicUsize,
    /// The highest total of the recent past.
    peak_bytes: AtomicUsize,
}

/// What one capture holds, or all snapshots and copies together.
#[derive(Default, Debug)]
pub(crate) struct Account {
    bytes: AtomicUsize,
    total: Arc<Total>,
}

impl Account {
    /// A further account of the same node.
    pub(crate) fn sibling(&self) -> Arc<Self> {
        Arc::new(Self { bytes: AtomicUsize::new(0), total: Arc::clone(&self.total) })
    }

    pub(crate) fn charge(&self, bytes: usize) {
        self.bytes.fetch_add(bytes, Ordering::Relaxed);
        let total = self.total.bytes.fetch_add(bytes, Ordering::Relaxed) + bytes;
        self.total.peak_bytes.fetch_max(total, Ordering::Relaxed);
    }

    pub(crate) fn release(&self, bytes: usize) {
        self.bytes.fetch_sub(bytes, Ordering::Relaxed);
        self.total.bytes.fetch_sub(bytes, Ordering::Relaxed);
    }

    pub(crate) fn bytes(&self) -> usize {
        self.bytes.load(Ordering::Relaxed)
    }

    /// The bytes of all accounts of the node.
    pub(crate) fn total_bytes(&self) -> usize {
        self.total.bytes.load(Ordering::Relaxed)
    }

    /// By how much the total was higher lately. Each call forgets a part of that.
    pub(crate) fn measure_freed_bytes(&self) -> usize {
        let total = self.total_bytes();
        let peak = &self.total.peak_bytes;
        let lower = |peak: usize| peak - peak.saturating_sub(total).div_ceil(FREED_DECAY_SHARE);
        peak.update(Ordering::Relaxed, Ordering::Relaxed, lower).saturating_sub(total)
    }
}

impl Drop for Account {
    fn drop(&mut self) {
        self.release(self.bytes());
    }
}

/// Bytes that are charged to an account until this is dropped.
#[derive(Debug)]
pub(crate) struct Charge {
    account: Arc<Account>,
    bytes: usize,
}

impl Charge {
    pub(crate) fn new(account: &Arc<Account>, bytes: usize) -> Self {
        account.charge(bytes);
        Self { account: Arc::clone(account), bytes }
    }

    pub(crate) const fn account(&self) -> &Arc<Account> {
        &self.account
    }

    pub(crate) fn add(&mut self, bytes: usize) {
        self.bytes += bytes;
        self.account.charge(bytes);
    }

    pub(crate) fn subtract(&mut self, bytes: usize) {
        self.bytes -= bytes;
        self.account.release(bytes);
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        self.account.release(self.bytes);
    }
}

#[test]
fn freed_memory_is_remembered_for_a_while() {
    let account = Account::default();
    let charges = [1000, 24].map(|bytes| Charge::new(&account.sibling(), bytes));
    assert_eq!((account.bytes(), account.total_bytes(), account.measure_freed_bytes()), (0, 1024, 0));
    drop(charges);
    let freed: Vec<usize> = (0..1000).map(|_| account.measure_freed_bytes()).collect();
    assert_eq!((account.total_bytes(), freed[0], freed[999]), (0, 1024, 0));
    assert!(freed[FREED_DECAY_SHARE / 4] > 700);
}
