//! Mirrors of random layouts under random faults are one server: the history of their clients is strictly serializable.
//!
//! Invariant: only one member at a time loses data, so a mirror must heal without a counted loss, and all its stores
//! must then be equal. `clients` send the requests of `histories`, `ledger` and `scripts`, `hits` has the faults, and
//! `stores` compares. `clocks`, `round_trips` and `stops` are tests of their own.

mod clients;
mod clocks;
mod histories;
mod hits;
mod ledger;
mod round_trips;
mod scripts;
mod stops;
mod stores;

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

use annulus::config::{Durability, Eviction, MEMBERS_MAX};
use annulus::message::description::Cluster as Description;
use support::harness::Reply;
use support::workload::{Mix, Tally};

use super::cluster::{Cluster, Layout, Verdict};
use super::system::OUTSIDE;
use super::{operator, simulate};
use crate::seeds::{Total, cpu_seconds, fixed_and_fresh, hold, many, number_in_environment};
use clients::Clients;
use hits::{Hit, Hits};

/// The number of faults in a run, and the time in which they begin.
const FAULTS: usize = 6;
const FAULTS_MS: u64 = 6_000;

/// What has happened in some runs.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
struct Count {
    requests: Tally,
    /// How often each fault has hit, and other events by their names.
    events: BTreeMap<String, u64>,
    digest: u64,
}

impl Count {
    fn record(&mut self, what: &str, count: u64) {
        *self.events.entry(what.to_owned()).or_default() += count;
    }

    fn of(&self, what: &str) -> u64 {
        self.events.get(what).copied().unwrap_or(0)
    }
}

impl Total for Count {
    fn add(&mut self, other: &Self) {
        self.requests.add(&other.requests);
        other.events.iter().for_each(|(what, count)| self.record(what, *count));
    }
}

fn random_layout() -> Layout {
    let (zones, is_small) = ([1, 1, 3][fastrand::usize(..3)], fastrand::u8(..3) == 0);
    Layout {
        is_mirror: true,
        zones: std::array::from_fn(|node| node as u8 % zones),
        nodes: [1, 3, 3, 3, 3, 3, 5, 5][fastrand::usize(..8)],
        workers: [1, 2][fastrand::usize(..2)],
        durability: [Durability::Always, Durability::Interval, Durability::None][fastrand::usize(..3)],
        // The backlog of a small node is short, so its followers need its log, or copies.
        has_backlog_on_disk: fastrand::u8(..3) > 0,
        memory_bytes_max: is_small.then_some(512 << 10),
        eviction: if is_small && fastrand::bool() { Eviction::Volatile } else { Eviction::Never },
        ..Layout::default()
    }
}

/// In half of the runs each, the rates of clocks differ by up to a tenth, and threads lose their cores within turns.
/// Connections then also move between workers.
fn vary_machines(cluster: &Cluster) {
    let (drifts, preempts, now) = (fastrand::bool(), fastrand::bool(), cluster.system.elapsed());
    for node in 0..OUTSIDE {
        cluster.machine(node, |machine| {
            machine.drift = (now, if drifts { [-47, 0, 47][fastrand::usize(..3)] } else { 0 });
            machine.preemption_odds = if preempts { [4, 16, 64][fastrand::usize(..3)] } else { 0 };
            machine.moves_percent = if preempts && cluster.layout.workers > 1 { 5 } else { 0 };
        });
    }
}

/// In half of the runs the faults come close together, so that one hits in the middle of what another has begun.
fn inject_faults(cluster: &Rc<Cluster>, count: &Rc<RefCell<Count>>) -> Verdict {
    let (hits, count) = (Hits::default(), Rc::clone(count));
    let (from_ms, within_ms) =
        if fastrand::bool() { (0, FAULTS_MS) } else { (1_000, 1 << fastrand::u32(6..12)) };
    let verdicts = cluster.at_once(FAULTS, move |cluster, _| {
        cluster.sleep_ms(from_ms + fastrand::u64(..within_ms));
        for _ in 0..4 {
            let hit = fastrand::choice(Hit::all()).expect("there are some");
            if hits.inject(cluster, hit)? {
                count.borrow_mut().record(&hit.to_string(), 1);
                break;
            }
        }
        Ok(())
    });
    verdicts.into_iter().collect()
}

/// Whether a node is ready, knows that so many nodes are alive, and has carried out what operators have asked for.
fn is_at_rest(described: &Description, nodes: usize) -> bool {
    let Some(mirror) = &described.mirror else { return false };
    let is_complete = mirror.members.len() == nodes.min(MEMBERS_MAX) && described.nodes.len() == nodes;
    let is_led = mirror.primary.is_some() && described.leader.is_some() && !mirror.switches_over;
    is_complete && is_led && mirror.own.is_ready && described.nodes.iter().all(annulus::ClusterNode::is_alive)
}

/// Waits until all nodes are at rest and serve, and returns what they say.
fn heal(cluster: &Cluster) -> Verdict<Vec<Description>> {
    let mut described = Vec::new();
    let healed = cluster.wait_until("the mirror is healthy", || {
        operator::follow_advice(cluster);
        let nodes = cluster.members();
        let serves = |node| cluster.call(node, &["AT", "ALL", "EXISTS", "probe"]) == Some(Reply::Integer(0));
        described = nodes.iter().filter_map(|node| cluster.describe(*node)).collect();
        described.iter().filter(|it| is_at_rest(it, nodes.len())).count() == nodes.len()
            && nodes.into_iter().all(serves)
    });
    let states = || described.iter().map(|it| format!("\n{}: {:?}", it.reported_by, it.mirror));
    healed.map_err(|why| states().fold(why, |why, state| why + &state))?;
    Ok(described)
}

fn suffer(cluster: &Rc<Cluster>) -> Verdict<Count> {
    vary_machines(cluster);
    let (clients, count) = (Clients::start(cluster), Rc::new(RefCell::new(Count::default())));
    inject_faults(cluster, &count)?;
    tracing::info!("all faults have ended");
    heal(cluster)?;
    cluster.sleep_ms(500);
    clients.stop();
    let (described, mut count) = (heal(cluster)?, count.take());
    if described.iter().any(|it| it.losses > 0) {
        return Err("a loss of data was counted although only one node at a time has lost its own".into());
    }
    clients.judge(&mut count)?;
    count.record("keys compared", stores::compare(cluster)?);
    count.record("terms", described[0].mirror.as_ref().map_or(0, |mirror| mirror.term));
    count.record("seconds", cluster.system.elapsed().as_secs());
    Ok(Count { digest: cluster.system.state.borrow().network.digest, ..count })
}

fn run(seed: u64, is_shown: bool) -> Verdict<Count> {
    simulate(seed, is_shown, random_layout, suffer)
}

/// Runs seeds, and prints what has happened. Many seeds fail if something never has.
fn run_and_tell(seeds: impl Iterator<Item = u64> + Send) {
    let started = cpu_seconds();
    let (seeds, count) = hold("MIRROR", seeds, |seed| run(seed, false));
    let [done, refused, unknown, messages, undecided] =
        ["done", "refused", "unknown", "message", "undecided"].map(|what| count.requests.of(what));
    let [seconds, terms, copies, rewinds, entries] =
        ["seconds", "terms", "copies", "rewinds", "entries"].map(|what| count.of(what));
    println!(
        "{seeds} seeds of mirrors, {seconds} simulated seconds: {done} requests done, {refused} refused, \
         {unknown} unknown, {messages} messages, {entries} entries of the ledger; {terms} terms, {copies} copies, \
         {rewinds} rewinds; {undecided} histories undecided: {:.1} seeds a core-second",
        seeds as f64 / (cpu_seconds() - started)
    );
    println!("{:?}", count.events);
    assert!(undecided <= 2 + seeds / 50, "the checker gives up too often");
    assert!(done > 100 * seeds && unknown > 0 && messages > 0 && entries > 20 * seeds, "{count:?}");
    if seeds >= 500 {
        let names = Hit::all().into_iter().map(|hit| hit.to_string());
        let mut events = names.chain(["copies", "rewinds", "evicted", "scripts found"].map(String::from));
        assert_eq!(events.find(|what| count.of(what) == 0), None);
        assert_eq!(count.requests.lacks(Mix::ExpiringField), [""; 0]);
    }
}

/// A seed in which the connection of a subscriber is reset between two messages of one transaction.
const SUBSCRIBER_CUT_OFF: u64 = 82_017_390;

#[test]
fn mirrors_are_one_server_under_random_faults() {
    match number_in_environment("MIRROR_SEED") {
        Some(seed) => println!("{:?}", run(seed, true).unwrap_or_else(|why| panic!("{why}"))),
        None => many("MIRROR")
            .map_or_else(|| run_and_tell(fixed_and_fresh(15).chain([SUBSCRIBER_CUT_OFF])), run_and_tell),
    }
}

#[test]
fn a_seed_of_a_mirror_is_the_same_run_each_time() {
    let runs = || (0..4).map(|seed| run(seed, false)).collect::<Vec<_>>();
    assert_eq!(std::thread::spawn(runs).join().expect("it does not panic"), runs());
}
