//! Patches of a long value at the end of an epoch: no replica may be left in need of the whole value.

use std::sync::Arc;

use annulus::cluster::replica::Cells;
use annulus::cluster::view::RoutingView;
use annulus::config::BUSY_VALUE_BYTES_MIN;
use annulus::types::{Epoch, NodeNumber, Timestamp};
use support::seeded_bug::SeededBug;

use super::{Proposer, outcome};
use crate::MS;
use crate::scripted::stage::{KEY, Stage, changed_cell, differs, replicas, ring, store, view};

/// Three replicas with a long value of dashes, and a fourth node.
fn stage() -> Stage {
    let stage = Stage::new(4);
    stage.put(&replicas(), KEY, changed_cell(400, &vec![b'-'; BUSY_VALUE_BYTES_MIN]));
    stage
}

/// The proposer and the replicas adopt this view as the second epoch.
fn end_epoch(proposer: &mut Proposer<'_>, mut next: RoutingView) {
    next.epoch = Epoch(2);
    proposer.epoch = next.epoch;
    proposer.coordinator.adopt(Arc::new(next), &mut proposer.node);
}

/// Only the last replica has accepted a patch when the epoch ends, and the two others promise first in the next one.
fn interrupt_a_patch(stage: &Stage) -> Proposer<'_> {
    let all = replicas();
    let mut proposer = Proposer::new(stage, &all, 2);
    proposer.propose("SETRANGE key 0 a");
    proposer.deliver(&all);
    end_epoch(&mut proposer, view(all[0], &all));
    proposer.deliver(&all[..2]);
    proposer
}

#[test]
fn a_patch_that_only_one_replica_has_accepted_is_completed_in_the_next_epoch() {
    let complete = || {
        let stage = stage();
        let mut proposer = interrupt_a_patch(&stage);
        proposer.deliver_all(&replicas());
        assert_eq!(proposer.reported(), [format!(":{BUSY_VALUE_BYTES_MIN}")]);
        outcome(&proposer)
    };
    let [right, wrong] = ["0 whole", "1 whole"].map(|sent| ["a---", "a---", "a---", sent]);
    differs(complete, &right, SeededBug::AttemptOnLongValueOverlooked, &wrong);
}

#[test]
fn a_silent_replica_that_may_have_accepted_a_patch_only_delays_the_change() {
    let stage = stage();
    let mut proposer = interrupt_a_patch(&stage);
    for now_ms in (0..=300).step_by(20) {
        proposer.coordinator.handle_timeout(Timestamp(now_ms * MS), &mut proposer.node);
        proposer.deliver_all(&replicas()[..2]);
    }
    assert_eq!(proposer.reported(), [format!(":{BUSY_VALUE_BYTES_MIN}")]);
}

#[test]
fn a_replica_gets_a_patch_that_it_has_refused_for_its_epoch_without_a_further_change() {
    let refuse = || {
        let stage = stage();
        let all = replicas();
        let mut proposer = Proposer::new(&stage, &all, 2);
        proposer.run("SETRANGE key 0 a", &all[..2]);
        // In the next ring, the last replica has another place than the one from which the round awaits an answer.
        let mut rings = (4..9).map(|nodes| ring(nodes, nodes.into()));
        let next = rings.find(|ring| ring.preference_list(store().hash(KEY).token())[2] != all[2]);
        end_epoch(
            &mut proposer,
            RoutingView::new(Epoch(2), next.expect("a node comes before it"), all[0], all),
        );
        proposer.deliver_all(&all);
        outcome(&proposer)
    };
    let [right, wrong] = ["a---", "----"].map(|at_last| ["a---", "a---", at_last, "0 whole"]);
    differs(refuse, &right, SeededBug::PatchesEndWithTheEpoch, &wrong);
    differs(refuse, &right, SeededBug::OwedPatchAwaitsNextChange, &wrong);
}

#[test]
fn the_next_proposer_gets_a_patch_whose_acceptances_arrive_in_the_next_epoch() {
    let hand_over = || {
        let stage = stage();
        let [next, own, other] = replicas();
        let mut proposer = Proposer::new(&stage, &[own, other, next], 2);
        proposer.propose("SETRANGE key 0 a");
        proposer.deliver(&[own, other]);
        let answers = [own, other].map(|node| (node, stage.serve(node, &proposer.take(node)[0])));
        end_epoch(&mut proposer, view(own, &replicas()));
        for (node, answer) in answers {
            proposer.answer(node, &answer);
        }
        assert_eq!(proposer.reported(), [format!(":{BUSY_VALUE_BYTES_MIN}")]);
        proposer.deliver_all(&replicas());
        outcome(&proposer)
    };
    let [right, wrong] = ["a---", "----"].map(|at_next| [at_next, "a---", "a---", "0 whole"]);
    differs(hand_over, &right, SeededBug::FormerPatchNotOwed, &wrong);
}

#[test]
fn a_new_owner_gets_the_patches_that_have_overtaken_its_page_from_the_former_proposer() {
    let receive = || {
        let stage = stage();
        let in_transit = NodeNumber(0);
        let comes = NodeNumber(4);
        let owners = ring(4, 4).preference_list(store().hash(KEY).token()).to_vec();
        let own = *owners.iter().rfind(|node| **node != comes).expect("three stay");
        let mut moving = view(own, &owners);
        moving.next_ring = Some(ring(4, 4));
        let mut proposer = Proposer::with_view(&stage, moving, 2);
        stage.hand_over(own, in_transit);
        for command in ["SETRANGE key 0 a", "SETRANGE key 1 b", "SETRANGE key 2 c"] {
            proposer.run(command, &owners);
        }
        stage.hand_over(in_transit, comes);
        end_epoch(&mut proposer, RoutingView::new(Epoch(2), ring(4, 4), own, owners.iter().copied()));
        proposer.deliver_all(&owners);
        assert_eq!(proposer.wholes, 0);
        Cells::inspect(stage.store(comes), KEY, |cell| {
            cell.iter().map(|cell| cell.value()[..4].escape_ascii().to_string()).collect()
        })
    };
    differs(receive, &["abc-"], SeededBug::LagsEndWithTheEpoch, &["----"]);
}
