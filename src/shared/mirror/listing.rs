//! A CLIENT LIST that waits for the connections which the followers of a mirror have not proxied.
//!
//! Invariant: the workers and mux links that still owe lines hold the question, so it ends when the last one drops it.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use parking_lot::Mutex;

use annulus_core::types::Timestamp;

/// The question, as the workers of the primary get it.
pub struct Listing {
    /// The encoded filter.
    pub filter: Vec<u8>,
    /// The worker of the client.
    pub asker: usize,
    lines: Arc<Mutex<String>>,
}

/// What the worker of the client keeps of it.
pub struct AwaitedListing {
    question: Weak<Listing>,
    lines: Arc<Mutex<String>>,
    until: Timestamp,
}

impl Listing {
    pub fn new(filter: Vec<u8>, asker: usize, until: Timestamp) -> (Arc<Self>, AwaitedListing) {
        let listing = Arc::new(Self { filter, asker, lines: Arc::default() });
        let question = Arc::downgrade(&listing);
        let lines = Arc::clone(&listing.lines);
        (listing, AwaitedListing { question, lines, until })
    }

    pub fn add(&self, line: &str) {
        self.lines.lock().push_str(line);
    }
}

impl AwaitedListing {
    pub fn is_over(&self, now: Timestamp) -> bool {
        self.question.strong_count() == 0 || now >= self.until
    }

    /// The lines of the followers among this node's `own`, by their ids. A client that was proxied meanwhile has
    /// only its own line.
    pub fn merged_with(&self, own: &[u8]) -> String {
        let others = self.lines.lock();
        let own = String::from_utf8_lossy(own);
        let id = |line: &str| line.strip_prefix("id=")?.split(' ').next()?.parse::<u64>().ok();
        let lines = others.split_inclusive('\n').chain(own.split_inclusive('\n'));
        let mut by_id = BTreeMap::new();
        lines.for_each(|line| _ = by_id.insert(id(line), line));
        by_id.into_values().collect()
    }
}

#[test]
fn lines_are_merged_by_id_and_the_wait_ends_with_the_last_holder() {
    let (listing, awaited) = Listing::new(Vec::new(), 0, Timestamp(9));
    ["id=10 a\n", "id=2 earlier\n"].into_iter().for_each(|line| listing.add(line));
    assert!(!awaited.is_over(Timestamp(8)) && awaited.is_over(Timestamp(9)));
    drop(listing);
    assert!(awaited.is_over(Timestamp(0)));
    assert_eq!(awaited.merged_with(b"id=2 own\nid=11 b\n"), "id=2 own\nid=10 a\nid=11 b\n");
}
