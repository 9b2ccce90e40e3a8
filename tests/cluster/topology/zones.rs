//! The voters are spread over the zones, so that the loss of one zone leaves a leader.

use rustix::process::Signal;
use support::harness::wait_until;

use crate::cluster::moves::operate;
use crate::cluster::nodes::Cluster;

#[test]
fn voters_follow_joins_changes_of_zones_and_leaves_and_outlast_a_zone() {
    let mut cluster = Cluster::start_with_options(3, &["--virtual-nodes", "16"]);
    let wait_for_voters = |cluster: &Cluster, members: &[usize], expected: &dyn Fn(&[usize]) -> bool| {
        wait_until("the voters are spread", || {
            members.iter().all(|&teller| {
                let votes = |node: &usize| cluster.described(teller, *node).get("votes") == "1";
                let voters: Vec<usize> = members.iter().copied().filter(votes).collect();
                let is_settled = ["voters_changing", "pending_nodes"].map(|it| cluster.resp(teller).info(it));
                expected(&voters) && is_settled == [0, 0] && cluster.state(teller) == "active"
            })
        });
    };
    let done = |cluster: &Cluster, arguments: &[&str]| {
        let (done, said) = operate(cluster, 3, arguments);
        assert!(done, "{said}");
    };
    // Three of five nodes are in one zone, so one node of each zone votes.
    cluster.add(3, &["--zone", "b"]);
    cluster.add(4, &["--zone", "c"]);
    wait_for_voters(&cluster, &[0, 1, 2, 3, 4], &|voters| matches!(voters, [_, 3, 4]));
    done(&cluster, &["zone", "n3", "b"]);
    wait_for_voters(&cluster, &[0, 1, 2, 3, 4], &|voters| voters.len() == 5);
    done(&cluster, &["leave", "n3"]);
    assert_eq!(cluster.nodes[2].exit().0, Some(0));
    wait_for_voters(&cluster, &[0, 1, 3, 4], &|voters| matches!(voters, [_, 3, 4]));
    cluster.nodes[..2].iter().for_each(|node| node.signal(Signal::KILL));
    wait_until("the other zones have a leader", || matches!(cluster.leader(3), Some(3 | 4)));
    done(&cluster, &["settings", "drift-max-ms", "600"]);
}
