//! A leader gets a flush while its followers are paused, and they continue long after the client has given up.

use annulus::cluster::topology::{RaftEffect, TopologyLog};
use annulus::message::topology::TopologyChange;
use annulus::types::{NodeNumber, Timestamp};
use support::seeded_bug::{SeededBug, with_bug};

use crate::MS;
use crate::scripted::founding::founded;

/// Three voters, and the messages that are on their way.
struct Voters {
    logs: Vec<TopologyLog>,
    sent: Vec<RaftEffect>,
    now: Timestamp,
}

impl Voters {
    /// Delivers all messages, for so many milliseconds.
    fn run(&mut self, ms: u64) {
        for _ in 0..ms / 10 {
            self.now.0 += 10 * MS;
            while !self.sent.is_empty() {
                for order in std::mem::take(&mut self.sent) {
                    let RaftEffect::Send(message) = order else { continue };
                    self.logs[usize::from(message.to.0) - 1].handle(self.now, &message, &mut self.sent);
                }
            }
            self.logs.iter_mut().for_each(|log| log.handle_timeout(self.now, &mut self.sent));
        }
    }
}

/// Whether a flush takes effect if the messages of the leader wait for so many milliseconds.
fn takes_effect(paused_ms: u64) -> bool {
    let disk = founded(3, 3, 3, 3, 1000);
    let log = |node| TopologyLog::new(&disk, NodeNumber(node), node.into(), Timestamp(0));
    let mut voters = Voters { logs: (1..=3).map(log).collect(), sent: Vec::new(), now: Timestamp(0) };
    voters.run(3_000);
    let (node, requested_at) = (NodeNumber(1), voters.now);
    let incarnation = disk.snapshot.topology.nodes[&node].incarnation;
    let flush = TopologyChange::FlushSpaces {
        node,
        incarnation,
        requested_at,
        spaces: annulus::space::Spaces::DATABASES,
    };
    let leader = voters.logs.iter_mut().find(|log| log.leads()).expect("one was elected");
    leader.ask_in_time(requested_at, &flush, &mut voters.sent);
    voters.now.0 += paused_ms * MS;
    voters.run(3_000);
    voters.logs.iter().any(|log| log.topology().has(&flush))
}

#[test]
fn a_flush_that_a_leader_gets_without_its_followers_does_not_take_effect_later() {
    assert!(takes_effect(0));
    assert!(!takes_effect(12_000));
    assert!(with_bug(SeededBug::FlushNotConfirmed, || takes_effect(12_000)));
}
