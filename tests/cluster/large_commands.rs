//! Commands on many elements through a cluster: at the proposer of their key, and as transactions.

use crate::cluster::nodes::Cluster;
use crate::node::blocking::Site;
use crate::node::large_commands::{
    assert_a_key_that_never_rests_loses_nothing, assert_others_go_on, assert_replies_keep_their_order,
};

fn through_three_nodes(workers: u64, check: fn(Site<'_>)) {
    let cluster = Cluster::start_patient(3, workers);
    check(Site(&|node| cluster.resp(node)));
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn other_clients_are_answered_during_a_large_command() {
    through_three_nodes(1, assert_others_go_on);
}

#[test]
fn large_pops_end_and_lose_nothing_although_their_key_never_rests() {
    through_three_nodes(2, assert_a_key_that_never_rests_loses_nothing);
}

#[test]
fn the_reply_to_a_large_command_keeps_its_place() {
    through_three_nodes(2, assert_replies_keep_their_order);
}
