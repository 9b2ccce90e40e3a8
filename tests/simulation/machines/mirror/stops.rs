//! A primary that is told to stop hands over first.

use std::rc::Rc;
use std::time::Duration;

use annulus::server::simulated::Kernel;

use super::hits::primary;
use crate::machines::cluster::{Cluster, Layout, Verdict};
use crate::machines::simulate;
use crate::machines::system::OUTSIDE;

/// The nodes are so far from each other that they cannot have reacted to the end of the process when they are asked.
fn stop_the_primary(cluster: &Rc<Cluster>) -> Verdict {
    cluster.system.with_network(|network, _| network.distance = Duration::from_millis(20));
    cluster.sleep_ms(500);
    let (stopped, own) = (primary(cluster).ok_or("there is no primary")?, Rc::clone(cluster));
    let term = || Some(cluster.describe((stopped + 1) % 3)?.mirror?.term);
    let before = term();
    let stopping = cluster.system.start(OUTSIDE, move || _ = own.stop(stopped));
    while cluster.ending(stopped).is_none() && !cluster.system.is_finished(stopping) {
        cluster.sleep_ms(1);
    }
    if term() > before { Ok(()) } else { Err("the primary has ended within its term".into()) }
}

#[test]
fn a_primary_that_is_told_to_stop_ends_its_term_before_its_process() {
    for seed in 0..3 {
        let layout = || Layout { is_mirror: true, ..Layout::default() };
        assert_eq!(simulate(seed, false, layout, stop_the_primary), Ok(()));
    }
}
