//! What the workers of a node pass to each other for client-side caching: changed keys, and redirected invalidations.
//!
//! Invariant: the store's feed is on exactly while some worker follows it. Changes move from the feed into the inboxes
//! of all followers under one lock, so a worker that takes this lock finds every change that was made before.

use std::collections::{BTreeMap, BTreeSet};
use std::mem;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock, Weak};

use bytes::Bytes;
use crossbeam::utils::CachePadded;
use parking_lot::{Mutex, MutexGuard};

use crate::clients::moves::Survey;
use annulus_store::config::CHANGED_NAME_BYTES;
use annulus_store::{Changes, Store};

/// Memory of the invalidations that wait for one client.
const ALLOCATED_BYTES_MAX: usize = 1 << 20;

/// The keys that a client must drop from its cache.
#[derive(Default, Debug)]
pub struct Invalidations {
    names: BTreeSet<Bytes>,
    bytes: usize,
    is_everything: bool,
    /// Whether the names are sent in one message, instead of one for each.
    pub are_joined: bool,
}

impl Invalidations {
    pub fn add(&mut self, name: &Bytes) {
        if self.bytes > ALLOCATED_BYTES_MAX {
            self.add_everything();
        } else if !self.is_everything && self.names.insert(name.clone()) {
            self.bytes += CHANGED_NAME_BYTES + name.len();
        }
    }

    pub fn add_everything(&mut self) {
        *self = Self { is_everything: true, ..Self::default() };
    }

    pub fn append(&mut self, others: &Self) {
        match others.names() {
            Some(names) => names.iter().for_each(|name| self.add(name)),
            None => self.add_everything(),
        }
        self.are_joined = others.are_joined;
    }

    /// The names of the keys; `None` stands for all keys.
    pub fn names(&self) -> Option<&BTreeSet<Bytes>> {
        (!self.is_everything).then_some(&self.names)
    }

    pub fn is_empty(&self) -> bool {
        self.names().is_some_and(BTreeSet::is_empty)
    }

    pub const fn bytes(&self) -> usize {
        self.bytes
    }
}

/// A connection to which invalidations are redirected.
#[derive(Default, Debug)]
pub struct Recipient {
    pub worker: u16,
    pub slot: usize,
    pub is_gone: AtomicBool,
    pub held: Mutex<Invalidations>,
}

/// The search of all workers for the connection that REDIRECT names.
#[derive(Debug)]
pub struct Search {
    pub session: u64,
    /// The worker that waits for the result, and the number of workers that have not searched yet.
    pub asker: u16,
    pub unanswered: AtomicUsize,
    pub found: OnceLock<Arc<Recipient>>,
    pub _survey: Survey,
}

/// What other workers ask of a worker.
#[derive(Default)]
pub struct TrackingRequests {
    pub searches: Vec<Arc<Search>>,
    /// The slots of its recipients that have got invalidations.
    pub recipients: Vec<usize>,
}

/// The names in INFO of a worker's numbers of clients that track, of keys, of their readers, and of prefixes.
const COUNTED: [&str; 4] =
    ["tracking_clients", "tracking_total_keys", "tracking_total_items", "tracking_total_prefixes"];

/// The shared state of client-side caching.
pub struct SharedTracking {
    /// The changes that wait for each worker; `None` if it does not follow them.
    inboxes: Mutex<Box<[Option<Changes>]>>,
    notices: Box<[Mutex<TrackingRequests>]>,
    /// The recipients that have come from the last primary, by the ids of their sessions.
    pub moved: Mutex<BTreeMap<u64, Weak<Recipient>>>,
    counts: Box<[CachePadded<[AtomicUsize; COUNTED.len()]>]>,
    /// The memory that each worker takes for its clients.
    bytes: Box<[CachePadded<AtomicUsize>]>,
}

impl SharedTracking {
    pub fn new(workers: usize) -> Self {
        Self {
            inboxes: Mutex::new((0..workers).map(|_| None).collect()),
            moved: Mutex::default(),
            notices: (0..workers).map(|_| Mutex::default()).collect(),
            bytes: (0..workers).map(|_| CachePadded::default()).collect(),
            counts: (0..workers).map(|_| CachePadded::default()).collect(),
        }
    }

    /// Records whether a worker follows the changes of the store.
    pub fn set_follows(&self, store: &Store, worker: usize, follows: bool) {
        let mut inboxes = self.inboxes.lock();
        inboxes[worker] = follows.then(Changes::default);
        store.listeners().set_followed(inboxes.iter().any(Option::is_some));
    }

    /// Moves the latest changes into the inboxes. Returns those of this worker, and the workers that must be woken.
    pub fn collect(&self, store: &Store, worker: usize) -> (Changes, Vec<u16>) {
        let mut inboxes = self.inboxes.lock();
        let mut idle = Vec::new();
        store.listeners().take_changes(|changes| {
            for (follower, inbox) in (0..).zip(inboxes.iter_mut()) {
                let Some(inbox) = inbox else { continue };
                idle.extend(inbox.is_empty().then_some(follower));
                inbox.append(changes);
            }
        });
        (inboxes[worker].as_mut().map(mem::take).unwrap_or_default(), idle)
    }

    pub fn notices(&self, worker: usize) -> MutexGuard<'_, TrackingRequests> {
        self.notices[worker].lock()
    }

    /// Records a worker's numbers, in the order of [`Self::named`], and its memory.
    pub fn set_counts(&self, worker: usize, counts: [usize; COUNTED.len()], bytes: usize) {
        self.bytes[worker].store(bytes, Ordering::Relaxed);
        self.counts[worker]
            .iter()
            .zip(counts)
            .for_each(|(gauge, count)| gauge.store(count, Ordering::Relaxed));
    }

    /// The memory of all workers together.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes.iter().map(|bytes| bytes.load(Ordering::Relaxed)).sum()
    }

    /// The numbers of all workers together, with their names in INFO.
    pub fn named(&self) -> [(&'static str, usize); COUNTED.len()] {
        let sum = |place: usize| self.counts.iter().map(|counts| counts[place].load(Ordering::Relaxed)).sum();
        std::array::from_fn(|place| (COUNTED[place], sum(place)))
    }
}
