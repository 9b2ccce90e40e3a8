//! Which worker of a primary has which follower's mux links.
//!
//! Invariant: the mux links of each follower are spread evenly, because all clients may come through one follower.

use std::sync::{Arc, Weak};

use parking_lot::Mutex;

use annulus_core::types::NodeNumber;

/// A mux link counts for its worker until this is dropped.
pub type MuxLinkPlace = Arc<()>;

#[derive(Default)]
pub struct MuxLinkPlaces(Mutex<Vec<(usize, NodeNumber, Weak<()>)>>);

impl MuxLinkPlaces {
    /// Chooses the worker with the fewest mux links of this follower, and then with the fewest of all.
    pub(crate) fn choose(&self, follower: NodeNumber, workers: usize) -> (usize, MuxLinkPlace) {
        let mut places = self.0.lock();
        places.retain(|(.., place)| place.strong_count() > 0);
        let load = |worker: &usize| {
            let all = places.iter().filter(|(its, ..)| its == worker);
            (all.clone().filter(|(_, node, _)| *node == follower).count(), all.count())
        };
        let worker = (0..workers).min_by_key(load).unwrap_or(0);
        let place = MuxLinkPlace::default();
        places.push((worker, follower, Arc::downgrade(&place)));
        (worker, place)
    }
}

#[test]
fn each_follower_reaches_every_worker_also_after_a_mux_link_has_ended() {
    let places = MuxLinkPlaces::default();
    let mut chosen = Vec::from([1, 2, 1, 2].map(|node| places.choose(NodeNumber(node), 2)));
    assert_eq!(chosen.iter().map(|(worker, _)| *worker).collect::<Vec<_>>(), [0, 1, 1, 0]);
    chosen.remove(2);
    assert_eq!(places.choose(NodeNumber(1), 2).0, 1);
}
