//! Consensus on one key: the cost of an uncontended change, and progress of sixteen proposers that do not know each
//! other.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::num::NonZeroUsize;
use std::sync::Arc;

use annulus::cluster::coordinator::{
    CellAction, ChangeInput, ClientTag, Coordinator, Effect, Effects, Evaluated,
};
use annulus::cluster::replica::Replica;
use annulus::cluster::ring::{Member, Ring};
use annulus::cluster::view::RoutingView;
use annulus::config::CoordinatorConfig;
use annulus::hybrid_clock::HybridClock;
use annulus::message::failure::Failure;
use annulus::message::peer::{Proposal, Proposed, ReplicaRequest, ReplicaTask};
use annulus::protocol::peer::{PeerMessage, encode_answer, encode_replica_request};
use annulus::store::Store;
use annulus::types::{Epoch, NodeNumber, Timestamp, WallTime, WriterId, Zone};

use crate::scripted::stage::{self, DRIFT_MAX, KEY, WALL, active_replica, next_message, proposal_of, store};

const REPLICAS: u16 = 3;

/// Effects of a coordinator.
#[derive(Default)]
struct Sink {
    sent: Vec<(NodeNumber, Vec<u8>)>,
    promises_asked: u64,
    /// How many of the prepare requests asked for the value.
    whole_promises_asked: u64,
    acceptances_asked: u64,
    /// Results for clients; `None` if the outcome is unknown.
    reported: Vec<Option<u64>>,
}

impl Effects for Sink {
    fn emit(&mut self, effect: Effect<'_>) {
        match effect {
            Effect::Send { to, request, .. } => {
                let ReplicaRequest { task, .. } = request;
                self.promises_asked += u64::from(matches!(task, ReplicaTask::Prepare { .. }));
                self.whole_promises_asked +=
                    u64::from(matches!(task, ReplicaTask::Prepare { whole: true, .. }));
                self.acceptances_asked += u64::from(matches!(task, ReplicaTask::Accept { .. }));
                let mut bytes = Vec::new();
                encode_replica_request(&request, &mut bytes);
                self.sent.push((to, bytes));
            }
            Effect::ChangeDone { reply, .. } => {
                self.reported.push(Some(String::from_utf8_lossy(reply).parse().expect("a number")));
            }
            Effect::Reply { outcome: Err(Failure::Unknown(_)), .. } => self.reported.push(None),
            Effect::Reply { outcome, .. } => panic!("{outcome:?}"),
            Effect::Propose { .. }
            | Effect::Respond { .. }
            | Effect::Leave { .. }
            | Effect::Forget { .. } => {
                unreachable!("everybody proposes")
            }
        }
    }

    fn decide(&mut self, input: &ChangeInput<'_>, decision: &mut Evaluated) -> CellAction {
        stage::Sink::default().decide(input, decision)
    }
}

/// Three replicas and several proposers.
struct Table {
    stores: Vec<Store>,
    proposers: Vec<(Coordinator, Sink)>,
    /// Arrival times of messages at replicas and proposers.
    planned: BinaryHeap<Reverse<(u64, u64)>>,
    packets: std::collections::BTreeMap<u64, (bool, usize, usize, Vec<u8>)>,
    random: fastrand::Rng,
    sequence: u64,
    now_ns: u64,
}

impl Table {
    fn new(proposers: u16, seed: u64) -> Self {
        let numbers = || (0..REPLICAS).map(NodeNumber);
        let member = |node| Member { node, token_owner: node, zone: Zone(0), virtual_nodes: 4 };
        let members: Vec<Member> = numbers().map(member).collect();
        let ring = Arc::new(Ring::new(&members, NonZeroUsize::new(3).expect("not zero"), 7));
        let proposer = |number: u16| {
            let view = RoutingView::new(Epoch(1), Arc::clone(&ring), NodeNumber(100 + number), numbers());
            let writer = WriterId::new(u32::from(number) + 1, 0).expect("few");
            let config = CoordinatorConfig::default();
            let seed = seed * 100 + u64::from(number);
            let coordinator = Coordinator::new(Arc::new(view), HybridClock::new(writer), config, seed);
            (coordinator, Sink::default())
        };
        Self {
            stores: (0..REPLICAS).map(|_| store()).collect(),
            proposers: (0..proposers).map(proposer).collect(),
            planned: BinaryHeap::new(),
            packets: std::collections::BTreeMap::new(),
            random: fastrand::Rng::with_seed(seed),
            sequence: 0,
            now_ns: 0,
        }
    }

    fn wall(&self) -> WallTime {
        WallTime(WALL.0 + self.now_ns / 1_000_000)
    }

    fn increment(&mut self, proposer: usize) {
        let proposal = Proposal { remaining_ms: 60_000, ..proposal_of(KEY, Proposed::Change(b"+")) };
        let (wall, hash) = (self.wall(), self.stores[0].hash(KEY));
        let (coordinator, sink) = &mut self.proposers[proposer];
        coordinator.observe(Timestamp(self.now_ns), wall);
        coordinator.propose(ClientTag(0), None, hash, &proposal, sink);
        self.carry_out(proposer);
    }

    fn carry_out(&mut self, proposer: usize) {
        for (to, bytes) in std::mem::take(&mut self.proposers[proposer].1.sent) {
            self.send(true, usize::from(to.0), proposer, bytes);
        }
    }

    fn send(&mut self, to_replica: bool, to: usize, from: usize, bytes: Vec<u8>) {
        self.sequence += 1;
        let at_ns = self.now_ns + self.random.u64(40_000..160_000);
        self.planned.push(Reverse((at_ns, self.sequence)));
        self.packets.insert(self.sequence, (to_replica, to, from, bytes));
    }

    /// Processes the next message or timeout.
    fn step(&mut self) {
        let due = |(coordinator, _): &(Coordinator, Sink)| coordinator.next_timeout().map(|Timestamp(ns)| ns);
        let timer = (0..self.proposers.len())
            .filter_map(|number| Some((due(&self.proposers[number])?, number)))
            .min();
        let arrival = self.planned.peek().map(|&Reverse((at_ns, _))| at_ns);
        if let Some((at_ns, number)) =
            timer.filter(|(at_ns, _)| arrival.is_none_or(|arrival| *at_ns < arrival))
        {
            self.now_ns = at_ns;
            let wall = self.wall();
            let (coordinator, sink) = &mut self.proposers[number];
            coordinator.observe(Timestamp(at_ns), wall);
            coordinator.handle_timeout(Timestamp(at_ns), sink);
            return self.carry_out(number);
        }
        let Some(Reverse((at_ns, sequence))) = self.planned.pop() else { return };
        self.now_ns = at_ns;
        let (to_replica, to, from, bytes) = self.packets.remove(&sequence).expect("it was sent");
        let wall = self.wall();
        match next_message(&bytes).expect("it was encoded").0 {
            PeerMessage::ReplicaRequest(request) if to_replica => {
                let replica = Replica { drift_max: DRIFT_MAX, ..active_replica(Epoch(1)) };
                let mut answer = Vec::new();
                replica.serve(&request, &self.stores[to], wall, |said| encode_answer(&said, &mut answer));
                self.send(false, from, to, answer);
            }
            PeerMessage::ReplicaResponse(answer) => {
                let (coordinator, sink) = &mut self.proposers[to];
                coordinator.observe(Timestamp(at_ns), wall);
                coordinator.answer(NodeNumber(from as u16), &answer, sink);
                self.carry_out(to);
            }
            other => panic!("{other:?}"),
        }
    }
}

#[test]
fn a_change_that_nobody_disturbs_takes_one_round_trip() {
    const CHANGES: u64 = 1_000;
    let mut table = Table::new(1, 1);
    for number in 1..=CHANGES {
        table.increment(0);
        while table.proposers[0].1.reported.len() < number as usize {
            table.step();
        }
    }
    let sink = &table.proposers[0].1;
    assert_eq!(sink.reported.last(), Some(&Some(CHANGES)));
    println!(
        "{CHANGES} increments: {} promises and {} acceptances asked for",
        sink.promises_asked, sink.acceptances_asked
    );
    // The first change is prepared at all three replicas; each later one needs only accept requests. After the reply, a
    // replica that was overtaken is asked to promise the next ballot.
    assert_eq!(sink.whole_promises_asked, 1, "a round that begins by preparing asks for the value");
}

#[test]
fn sixteen_proposers_of_one_key_all_get_on() {
    const PROPOSERS: u16 = 16;
    const EACH: usize = 50;
    let mut worst_ns = 0;
    for seed in 0..10 {
        let mut table = Table::new(PROPOSERS, seed);
        let mut began_ns = [0; PROPOSERS as usize];
        (0..usize::from(PROPOSERS)).for_each(|number| table.increment(number));
        let mut reported = [0; PROPOSERS as usize];
        while reported.iter().any(|reported| *reported < EACH) {
            table.step();
            for number in 0..usize::from(PROPOSERS) {
                if table.proposers[number].1.reported.len() > reported[number] {
                    worst_ns = worst_ns.max(table.now_ns - began_ns[number]);
                    reported[number] += 1;
                    began_ns[number] = table.now_ns;
                    if reported[number] < EACH {
                        table.increment(number);
                    }
                }
            }
            assert!(table.now_ns < 3_600_000_000_000, "nobody gets on any more: {reported:?}");
        }
        let outcomes = || table.proposers.iter().flat_map(|(_, sink)| &sink.reported);
        let (done, unknown) =
            (outcomes().flatten().count(), outcomes().filter(|reported| reported.is_none()).count());
        let mut seen: Vec<u64> = outcomes().flatten().copied().collect();
        seen.sort_unstable();
        seen.dedup();
        assert_eq!(seen.len(), done, "no two were told the same number");
        let highest = seen.last().copied().unwrap_or(0) as usize;
        assert!((done..=done + unknown).contains(&highest), "{highest} of {done} and {unknown}");
        if seed == 0 {
            println!("{done} done, {unknown} unknown, in {} ms", table.now_ns / 1_000_000);
        }
    }
    println!(
        "the longest wait of {} increments: {} ms",
        usize::from(PROPOSERS) * EACH * 10,
        worst_ns / 1_000_000
    );
    assert!(worst_ns < 30_000_000_000, "{worst_ns}");
}
