//! Whole nodes on simulated machines. The code under test is everything between a client's bytes and the disk: the
//! start, the workers, the control thread and the log writer.
//!
//! `system`, `cluster`, `connection`, `clients`, `transactions`, `queue`, `collections`, `faults`, `traps`, `logs`
//! and `operator` are the machinery, and `invariants` judges a run. `scenarios` has the tests of clusters, `mirror` the
//! random runs of mirrors, and `standalone` those of one node.

mod clients;
mod cluster;
mod collections;
mod connection;
mod faults;
mod invariants;
mod logs;
mod mirror;
mod operator;
mod queue;
mod scenarios;
mod standalone;
mod system;
mod transactions;
mod traps;

use std::rc::Rc;

use cluster::{Cluster, Layout, Verdict};
use system::System;

/// Forms a cluster, and runs a scenario on it. If it `is_shown`, the log lines of all nodes are printed.
fn simulate<T: 'static>(
    seed: u64,
    is_shown: bool,
    layout: impl FnOnce() -> Layout + 'static,
    scenario: impl FnOnce(&Rc<Cluster>) -> Verdict<T> + 'static,
) -> Verdict<T> {
    let _shows = is_shown.then(logs::show);
    System::run(seed, |system| {
        logs::SHOWN.set(Rc::downgrade(&system));
        let layout = layout();
        tracing::info!("{layout:?}");
        scenario(&Cluster::form(system, layout)?)
    })
}
