//! Contended programs find their home and stay there, so that other nodes make only their first attempts.

use std::rc::Rc;

use annulus::config::Durability;
use support::seeded_bug::SeededBug;

use super::exchanges::{ADD_JOB, exchange, slow_down, transfer};
use super::{Scenario, ensure, saving};
use crate::machines::cluster::{Cluster, Layout, Verdict};

const COMPETE: &str = "other nodes compete with the home";

fn layout(nodes: usize) -> Layout {
    Layout { nodes, workers: 2, has_few_promises: false, ..saving(Durability::Always) }
}

/// Fails if the nodes other than the busiest have made more than four attempts each on average.
fn leave_it_to_the_home(cluster: &Cluster) -> Verdict {
    let attempts_of = |node| cluster.info(node, "transaction_attempts").expect("it counts them");
    let mut attempts: Vec<u64> = (0..cluster.layout.nodes).map(attempts_of).collect();
    attempts.sort_unstable();
    attempts.pop();
    ensure(attempts.iter().sum::<u64>() <= 4 * attempts.len() as u64, &format!("{COMPETE}: {attempts:?}"))
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn programs_stay_with_a_home_that_takes_seconds_to_answer() {
    let contend = |cluster: &Rc<Cluster>| {
        slow_down(cluster, 100, 60);
        exchange(cluster, (12, 6), |_, _, _| ADD_JOB.into())?;
        leave_it_to_the_home(cluster)
    };
    Scenario(layout(6), contend).holds().finds(SeededBug::LateRenewalLost, COMPETE);
}

/// An attempt with many keys has more time, and so ranks higher than one that has only lost often.
#[test]
fn a_home_wins_against_larger_programs_of_other_nodes() {
    let contend = |cluster: &Rc<Cluster>| {
        slow_down(cluster, 4, 2);
        let unused: String = (0..3_000).map(|key| format!(" k{key}")).collect();
        let large = format!(
            "EVAL return(redis.call('INCR',KEYS[1])+redis.call('INCR',KEYS[2])) 3002 account:0 account:1{unused}"
        );
        exchange(cluster, (4, 10), move |_, client, _| if client < 2 { large.clone() } else { transfer(2) })?;
        leave_it_to_the_home(cluster)
    };
    Scenario(layout(3), contend).holds().finds(SeededBug::RivalsNotOutranked, COMPETE);
}
