//! Whole nodes on simulated machines. The code under test is everything between a client's bytes and the disk: the
//! start, the workers, the control thread and the saver.
//!
//! `system`, `cluster`, `connection`, `clients`, `transactions`, `queue`, `collections`, `faults`, `traps` and
//! `operator` are the machinery, and `invariants` judges a run. `scenarios` has the tests of clusters, `mirror` the
//! random runs of mirrors, and `standalone` those of one node.

mod clients;
mod cluster;
mod collections;
mod connection;
mod faults;
mod invariants;
mod mirror;
mod operator;
mod queue;
mod scenarios;
mod standalone;
mod system;
mod transactions;
mod traps;

use std::fmt;
use std::rc::{Rc, Weak};

use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::fmt::time::FormatTime;

use cluster::{Cluster, Layout, Verdict};
use system::{OUTSIDE, System};

thread_local! {
    /// The system whose log lines are shown.
    static SHOWN: std::cell::RefCell<Weak<System>> = const { std::cell::RefCell::new(Weak::new()) };
}

/// Begins each log line with the simulated time and the machine.
struct TimeAndMachine;

impl FormatTime for TimeAndMachine {
    fn format_time(&self, out: &mut Writer<'_>) -> fmt::Result {
        let Some(system) = SHOWN.with_borrow(Weak::upgrade) else { return Ok(()) };
        let machine =
            if system.machine() == OUTSIDE { "--".to_owned() } else { cluster::name(system.machine()) };
        write!(out, "{:9.4} {machine}", system.elapsed().as_secs_f64())
    }
}

/// Forms a cluster, and runs a scenario on it. If it `is_shown`, the log lines of all nodes are printed.
fn simulate<T: 'static>(
    seed: u64,
    is_shown: bool,
    layout: impl FnOnce() -> Layout + 'static,
    scenario: impl FnOnce(&Rc<Cluster>) -> Verdict<T> + 'static,
) -> Verdict<T> {
    let log = tracing_subscriber::fmt().with_timer(TimeAndMachine).with_target(false).with_ansi(false);
    let log = log.with_max_level(tracing::Level::DEBUG).with_test_writer();
    let _shows = is_shown.then(|| tracing::subscriber::set_default(log.finish()));
    System::run(seed, |system| {
        SHOWN.set(Rc::downgrade(&system));
        let layout = layout();
        tracing::info!("{layout:?}");
        scenario(&Cluster::form(system, layout)?)
    })
}
