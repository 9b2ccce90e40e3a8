//! Terms of a mirror that follow each other within one lease, or whose members' clocks differ. Whole nodes seal too
//! slowly for that, and steer their clocks, so these scenarios write the topology log themselves.

use annulus::cluster::mirror::{Grants, Lease, Tally};
use annulus::config::LEASE_WAIT;
use annulus::message::topology::{
    GroupPosition, MemberReport, Mirror, MirrorChange, Standing, Succession, Topology, TopologyChange,
};
use annulus::protocol::mirror::{Beat, FollowerState};
use annulus::types::{ClusterId, NodeNumber, Timestamp, WallTime};
use support::seeded_bug::{SeededBug, with_bug};

use crate::scripted::founding::join_request;

/// The last heartbeat of the first primary. The other members' own clocks are behind its time.
const BEAT: Beat = Beat { sent: Timestamp(1_000_000_000), time: WallTime(5_000) };

/// The topology log of five nodes. The first three are members, and the node 1 has opened the first term.
struct Log(Topology);

impl Log {
    fn new() -> Self {
        let topology = Topology::new(ClusterId(1), 7, annulus::config::settings(3, Some(3)));
        let mut log = Self(Topology { mirror: Some(Box::default()), ..topology });
        for node in 1..=5 {
            log.0.apply(&TopologyChange::Join(join_request(node, node as u64, None))).expect("it may enter");
        }
        log.report(&[1, 2, 3], 1);
        log.apply(MirrorChange::Opened { term: 1 });
        assert_eq!(log.primary(), Some(1));
        log
    }

    fn mirror(&self) -> &Mirror {
        self.0.mirror.as_ref().expect("it is a mirror")
    }

    fn primary(&self) -> Option<u16> {
        self.mirror().primary_node().map(|node| node.0)
    }

    fn apply(&mut self, change: MirrorChange) {
        self.0.apply(&TopologyChange::Mirror(change)).expect("it is allowed");
    }

    fn seal(&mut self, prefers: Option<u16>, toggles: Option<u16>) {
        let succession = Succession { prefers: prefers.map(NodeNumber), avoids: None };
        self.apply(MirrorChange::Seal {
            term: self.mirror().term,
            succession,
            toggles: toggles.map(NodeNumber),
        });
    }

    /// These nodes report that they have the groups of the first term up to `number`.
    fn report(&mut self, nodes: &[u16], number: u64) {
        let position = GroupPosition { term: 1, number };
        let report = MemberReport { position, standing: Standing::InSync, time: BEAT.time };
        for node in nodes {
            let process = self.0.process_of(NodeNumber(*node)).expect("it has joined");
            self.apply(MirrorChange::Report { term: self.mirror().term, process, report });
        }
    }
}

/// The tally of the first primary, when the node 2 holds its second group.
fn first_tally(log: &Log) -> Tally {
    let mut tally = Tally::new(NodeNumber(1), log.mirror().members.clone(), 1);
    let (standing, memory_bytes_max) = (Standing::InSync, None);
    let state =
        FollowerState { standing, held: 2, beat: BEAT, saves: false, is_full: false, memory_bytes_max };
    tally.record(NodeNumber(2), state, 2);
    tally
}

/// The lease of the first primary, when the node 2 has answered its last heartbeat.
fn first_lease(log: &Log) -> Lease {
    let mut grants = Grants::new(NodeNumber(1), log.mirror().members.clone());
    grants.open();
    grants.begin(BEAT, BEAT.sent);
    grants.record_answer(NodeNumber(2), BEAT);
    grants.lease()
}

#[test]
fn a_primary_that_has_not_opened_its_term_releases_no_lease() {
    let writes_during_the_lease = || {
        let mut log = Log::new();
        let lease_until = first_lease(&log).until;
        for heir in [2, 3] {
            log.seal(Some(heir), None);
            log.report(&[2, 3], 2);
            assert_eq!(log.primary(), Some(heir));
        }
        let writes_from = if log.mirror().waits_out_lease { BEAT.sent.after(LEASE_WAIT) } else { BEAT.sent };
        writes_from < lease_until
    };
    assert!(!writes_during_the_lease());
    assert!(with_bug(SeededBug::UnopenedTermReleases, writes_during_the_lease));
}

#[test]
fn a_new_primary_begins_after_every_time_that_the_last_one_may_have_told() {
    let time_goes_back = || {
        let mut log = Log::new();
        let reported = first_lease(&log).time;
        log.seal(None, None);
        log.report(&[2, 3], 2);
        assert_eq!(log.primary(), Some(2));
        log.mirror().earliest_time() < reported
    };
    assert!(!time_goes_back());
    assert!(with_bug(SeededBug::TimeOfLeaseForgotten, time_goes_back));
}

#[test]
fn two_new_members_choose_no_primary_with_one_that_lacks_a_committed_group() {
    let loses_the_group = || {
        let mut log = Log::new();
        assert_eq!(first_tally(&log).commit(2, 2), Some(2));
        [4, 5].into_iter().for_each(|node| log.seal(None, Some(node)));
        log.report(&[3, 4, 5], 1);
        log.report(&[2], 2);
        log.primary().expect("a majority has reported") != 2
    };
    assert!(!loses_the_group());
    assert!(with_bug(SeededBug::MembersChangeAtOnce, loses_the_group));
}
