//! Rules that guard a moment between two threads, or between memory and disk. A whole node in the simulator passes such
//! a moment without interruption, so these scenarios put the state machine there and ask it.

use annulus::cluster::coordinator::Action;
use annulus::cluster::forwarding::Forwarding;
use annulus::cluster::view::RoutingView;
use annulus::types::{Epoch, Level, NodeNumber, WallTime};
use support::seeded_bug::{SeededBug, with_bug};

use crate::scripted::stage::{
    FAR, KEY, Stage, WALL, active_replica, begin, cell, coordinator, decode_request, moving_key, put,
    replicas, ring, view,
};

#[test]
fn no_version_is_issued_beyond_the_clock_bound_on_disk() {
    // After a restart the node would issue the same version for another value.
    let is_sent = || {
        let (mut writer, mut written) = coordinator(view(FAR, &replicas()), 2, 0);
        writer.set_clock_bound(WallTime(WALL.0 - 1));
        begin((&mut writer, &mut written), KEY, Level::Quorum, put(b"1"));
        !written.sent.is_empty()
    };
    assert!(!is_sent());
    assert!(with_bug(SeededBug::ClockBoundIgnored, is_sent));
}

#[test]
fn a_worker_lists_no_keys_in_an_epoch_that_another_worker_has_left() {
    // The keys may have other owners by now, whose writes the scan would miss.
    let lists = || active_replica(Epoch(1)).refuses_list(Epoch(1), Epoch(2)).is_none();
    assert!(!lists());
    assert!(with_bug(SeededBug::OldEpochListed, lists));
}

#[test]
fn a_node_that_receives_keys_shows_no_cell_from_an_earlier_time_as_their_owner() {
    // The owners may have collected the removal of the key since.
    let shows = |cleaned| {
        let (stage, comes) = (Stage::new(4), NodeNumber(4));
        let (key, mut view) =
            (moving_key(&ring(4, 3), comes), RoutingView::new(Epoch(1), ring(3, 3), comes, replicas()));
        (view.next_ring, view.receiving) = (Some(ring(4, 3)), Some(Epoch(1)));
        stage.put(&[comes], key.as_bytes(), cell(400, b"left over"));
        let (mut reader, mut read) = coordinator(view.clone(), 2, 0);
        begin((&mut reader, &mut read), key.as_bytes(), Level::All, Action::Get);
        let (_, bytes) = read.sent.iter().find(|(to, _)| *to == comes).expect("all owners are asked");
        let request = decode_request(bytes);
        !view.may_show_leftover(&request, cleaned, stage.store(comes))
    };
    assert!(!shows(Epoch(0)) && shows(Epoch(1)));
    assert!(with_bug(SeededBug::LeftoversShown, || shows(Epoch(0))));
}

#[test]
fn an_outcome_waits_until_the_mailbox_of_its_worker_has_room() {
    let arrivals = || {
        let (mut forwarding, mut arrivals) = (Forwarding::<()>::new(0), 0);
        forwarding.send_answer(1, 0, [1].into(), Default::default());
        forwarding.send(|_, message| Err(message));
        forwarding.send(|_, _| {
            arrivals += 1;
            Ok(())
        });
        arrivals
    };
    assert_eq!(arrivals(), 1);
    assert_eq!(with_bug(SeededBug::FullMailboxForgets, arrivals), 0);
}
