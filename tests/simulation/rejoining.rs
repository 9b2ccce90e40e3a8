//! A node loses power again and again while it joins, and its topology log is due to be compacted.

use annulus::cluster::kept_values::{KeptValues, Owners};
use annulus::cluster::seeded_bug::SeededBug;
use annulus::cluster::topology::{RaftEffect, TopologyLog};
use annulus::config::topology::ENTRIES_MAX;
use annulus::message::consensus::{Change, LogEntry};
use annulus::message::topology::TopologyChange;
use annulus::types::{NodeNumber, Timestamp};

use crate::seeded::with_bug;
use crate::topology::{LogOrders, founded, join_request};
use crate::world::MS;

/// Whether the fourth process of the only voter keeps the values of its first, if the log had so many entries.
fn keeps_values(entries: u64) -> bool {
    let (own, mut disk) = (NodeNumber(1), founded(3, 1, 3, 3, 1000));
    let entry = |index| LogEntry { index: index + 2, term: 1, change: Change::Nothing };
    (disk.entries, disk.commit) = ((0..entries).map(entry).collect(), entries + 1);
    let values = KeptValues::Most(Owners::joined(disk.snapshot.topology.nodes[&own].process_id));
    let mut keeps = false;
    for process in 101..=103 {
        let (mut log, mut orders) = (TopologyLog::new(&disk, own, 1, Timestamp(0)), LogOrders::default());
        let request = join_request(0, process, Some(own));
        for now in (1..20).map(|step| Timestamp(step * 50 * MS)) {
            log.handle_timeout(now, &mut orders);
            log.ask(now, &TopologyChange::Join(request.clone()), &mut orders);
        }
        assert_eq!(log.topology().nodes[&own].process_id, request.process_id, "it has joined");
        keeps = values.outlast(log.predecessors());
        for order in orders.0 {
            if let RaftEffect::Persist(state) = order {
                disk = *state;
            }
        }
    }
    keeps
}

#[test]
fn saved_values_are_kept_wherever_the_log_would_be_compacted() {
    let lengths = || ENTRIES_MAX as u64 - 8..=ENTRIES_MAX as u64;
    assert!(lengths().all(keeps_values));
    assert!(!with_bug(SeededBug::CompactedWhileRecovering, || lengths().all(keeps_values)));
}
