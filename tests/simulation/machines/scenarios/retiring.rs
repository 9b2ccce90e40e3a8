//! The simulated operator retires a node that has only just begun to join. If it took that node for gone too early,
//! random runs would count a fault that has not happened, or wait in vain for a healthy cluster.

use std::rc::Rc;

use super::{Scenario, ensure};
use crate::machines::cluster::{Cluster, Layout, Verdict, name};
use crate::machines::faults::{Fault, Faults, cuts_off, set_cut};
use crate::machines::operator::heal;

const JOINER: usize = 4;

fn four_nodes() -> Layout {
    Layout { nodes: 4, ..Layout::default() }
}

/// Lets a fault retire the node that joins, if that is possible. The node must be gone exactly if the fault says so.
fn retire_the_joiner(cluster: &Cluster, fault: Fault) -> Verdict<bool> {
    let has_happened = Faults::default().inject(cluster, None, fault, JOINER)?;
    heal(cluster)?;
    ensure(cluster.state(0, JOINER).is_none() == has_happened, "a node that was taken for gone has stayed")?;
    Ok(has_happened)
}

#[test]
fn a_node_that_has_not_been_admitted_is_not_taken_for_gone() {
    let leave = |cluster: &Rc<Cluster>| {
        cluster.start(JOINER);
        retire_the_joiner(cluster, Fault::Leave).map(drop)
    };
    Scenario(four_nodes(), leave).holds();
}

/// A member is cut off while the node joins, so it does not list that node, and still knows a leader.
fn retire_behind_a_cut(cluster: &Rc<Cluster>, fault: Fault) -> Verdict {
    let leader = cluster.describe(0).and_then(|it| it.leader);
    let behind = (0..4).rfind(|node| Some(name(*node)) != leader).ok_or("all nodes lead")?;
    set_cut(cluster, true, cuts_off(behind));
    cluster.start(JOINER);
    cluster.wait_until("the node is admitted", || cluster.directory(JOINER).join("metadata").exists())?;
    ensure(cluster.state(behind, JOINER).is_none(), "the node that is cut off has heard of the join")?;
    let verdicts = cluster.at_once(2, move |cluster, place| {
        if place == 0 {
            return ensure(retire_the_joiner(cluster, fault)?, "the fault has not happened");
        }
        cluster.sleep_ms(2_000);
        set_cut(cluster, false, cuts_off(behind));
        Ok(())
    });
    verdicts.into_iter().collect()
}

#[test]
fn a_node_is_not_taken_for_gone_because_another_has_not_heard_of_its_join() {
    Scenario(four_nodes(), |cluster| retire_behind_a_cut(cluster, Fault::Removal)).holds();
    Scenario(four_nodes(), |cluster| retire_behind_a_cut(cluster, Fault::Leave)).holds();
}
