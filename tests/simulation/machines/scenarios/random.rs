//! Clusters of random layouts under random faults, with clients whose histories are judged.

use std::cell::RefCell;
use std::rc::Rc;

use annulus::config::{Durability, Eviction};
use support::harness::Reply;
use support::workload::{Mix, Tally};

use crate::machines::clients::Clients;
use crate::machines::cluster::{Cluster, Layout, Verdict};
use crate::machines::faults::{Fault, Faults};
use crate::machines::transactions::wait_until_resolved;
use crate::machines::{operator, simulate};
use crate::seeds::{Total, cpu_seconds, fixed_and_fresh, hold, many, number_in_environment};

/// The number of faults in a run, and the time in which they begin.
const FAULTS: usize = 6;
const FAULTS_MS: u64 = 8_000;

/// What has happened in some runs.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
struct Count {
    /// Operations that were done, refused, and of unknown outcome.
    outcomes: [u64; 3],
    /// The same for the clients that send transactions, and the attempts that other nodes had to resolve.
    transactions: [u64; 3],
    resolved: u64,
    /// Elements of the queue that were acknowledged and delivered, and pops of unknown outcome.
    queue: [u64; 3],
    /// The commands of hashes, sets, sorted sets and streams.
    collections: Tally,
    faults: [u64; Fault::ALL.len()],
    undecided: u64,
    /// Writes that a loss of power has undone, values that were evicted, and values that did not fit.
    lost_writes: u64,
    evicted: u64,
    too_large: u64,
    /// Runs in which a replica was revoked for the room of dead cells.
    revoked: u64,
    /// Runs that went on until all dead cells were dropped.
    collected: u64,
    scans: u64,
    simulated_s: u64,
    digest: u64,
}

impl Total for Count {
    fn add(&mut self, other: &Self) {
        let pairs =
            self.outcomes.iter_mut().zip(other.outcomes).chain(self.faults.iter_mut().zip(other.faults));
        let pairs = pairs.chain(self.transactions.iter_mut().zip(other.transactions));
        let pairs = pairs.chain(self.queue.iter_mut().zip(other.queue));
        pairs.for_each(|(sum, more)| *sum += more);
        self.collections.add(&other.collections);
        self.resolved += other.resolved;
        self.undecided += other.undecided;
        self.lost_writes += other.lost_writes;
        self.evicted += other.evicted;
        self.too_large += other.too_large;
        self.revoked += other.revoked;
        self.collected += other.collected;
        self.scans += other.scans;
        self.simulated_s += other.simulated_s;
    }
}

fn random_layout() -> Layout {
    let zones = [1, 1, 3][fastrand::usize(..3)];
    let (is_small, is_crowded) =
        [(true, false), (false, true), (false, false), (false, false)][fastrand::usize(..4)];
    Layout {
        zones: std::array::from_fn(|node| node as u8 % zones),
        nodes: [3, 3, 3, 4, 4, 5][fastrand::usize(..6)],
        workers: [1, 1, 2][fastrand::usize(..3)],
        durability: [Durability::Always, Durability::Interval, Durability::None]
            [fastrand::usize(..if is_crowded { 1 } else { 3 })],
        memory_bytes_max: is_small.then_some(256 << 10),
        dead_bytes_max: is_crowded.then_some(64 << 10),
        eviction: if is_small && fastrand::bool() { Eviction::Volatile } else { Eviction::Never },
        ..Layout::default()
    }
}

/// Writes more than small nodes hold. The values expire, so that a cache evicts these and no keys that are judged.
fn overfill(cluster: &Cluster, count: &RefCell<Count>) {
    let value = "v".repeat(6_000);
    for key in 0..80 {
        let node = cluster.any_member();
        let reply = cluster.call(node, &["SET", &format!("filler:{key}"), &value, "PX", "3000"]);
        count.borrow_mut().too_large +=
            u64::from(matches!(reply, Some(Reply::Error(text)) if text.starts_with("OOM")));
        cluster.sleep_ms(20);
    }
    let evicted = (0..cluster.len()).filter_map(|node| cluster.info(node, "evicted_keys")).sum();
    count.borrow_mut().evicted = evicted;
}

/// Makes and removes keys while the faults last, so that the tombstones cannot wait for a replica.
fn churn(cluster: &Cluster, count: &RefCell<Count>) {
    for number in 0..FAULTS_MS / 100 {
        let (node, key) = (cluster.any_member(), format!("{number:<2000}"));
        cluster.call(node, &["SET", &key, "v"]);
        cluster.call(node, &["DEL", &key]);
        cluster.sleep_ms(100);
    }
    let has_revoked = (0..cluster.len()).any(|node| cluster.info(node, "nodes_revoked") > Some(0));
    count.borrow_mut().revoked = has_revoked.into();
}

/// Injects faults while clients work. In half of the runs they come close together, so that one hits in the middle of
/// what another has begun.
fn inject_faults(cluster: &Rc<Cluster>, clients: &Rc<Clients>, count: &Rc<RefCell<Count>>) -> Verdict {
    let (clients, faults, count) = (Rc::clone(clients), Faults::default(), Rc::clone(count));
    let (from_ms, within_ms) =
        if fastrand::bool() { (0, FAULTS_MS) } else { (2_000, 1 << fastrand::u32(6..12)) };
    let verdicts = cluster.at_once(FAULTS + 1, move |cluster, place| {
        if place == FAULTS && cluster.layout.dead_bytes_max.is_some() {
            churn(cluster, &count);
            return Ok(());
        }
        cluster.sleep_ms(from_ms + fastrand::u64(..within_ms));
        if place == FAULTS {
            cluster.layout.memory_bytes_max.iter().for_each(|_| overfill(cluster, &count));
            return Ok(());
        }
        // Otherwise few faults would begin in the middle of a transaction.
        if fastrand::bool() {
            clients.sleep_into_work(4_000);
        }
        // Every run has a node that is killed or loses power.
        let mut kinds = if place == 0 { &[Fault::Kill, Fault::PowerLoss] } else { Fault::ALL };
        for _ in 0..3 {
            let fault = *fastrand::choice(kinds).expect("there are some");
            if faults.inject(cluster, Some(&clients), fault, cluster.any_member())? {
                count.borrow_mut().faults[fault as usize] += 1;
                break;
            }
            kinds = Fault::ALL;
        }
        Ok(())
    });
    verdicts.into_iter().collect()
}

fn suffer(cluster: &Rc<Cluster>) -> Verdict<Count> {
    let are_durable = cluster.layout.durability == Durability::Interval && fastrand::bool();
    let (clients, count) = (Clients::start(cluster, are_durable), Rc::new(RefCell::new(Count::default())));
    inject_faults(cluster, &clients, &count)?;
    tracing::info!("all faults have ended");
    operator::heal(cluster)?;
    cluster.sleep_ms(5_000_u64.saturating_sub(cluster.system.elapsed().as_millis() as u64));
    clients.stop();
    let mut count = count.take();
    // Nodes that have lost power together cannot know that every request was durable.
    let may_doubt = are_durable && count.faults[Fault::Blackout as usize] > 0;
    if !may_doubt
        && cluster.members().into_iter().filter_map(|node| cluster.describe(node)).any(|it| it.losses > 0)
    {
        return Err("a loss of data was declared although only one node at a time has lost its own".into());
    }
    for node in cluster.members() {
        let is_taken = || match cluster.call(node, &["AT", "ALL", "SET", "written", "v"]) {
            Some(Reply::Error(text)) => text.starts_with("OOM"),
            reply => reply.is_some(),
        };
        if (0..20).take_while(|_| !is_taken()).inspect(|_| cluster.sleep_ms(500)).count() == 20 {
            return Err(format!("a healthy cluster takes no write at `all` through n{node} for ten seconds"));
        }
    }
    wait_until_resolved(cluster)?;
    count.resolved =
        cluster.members().into_iter().filter_map(|node| cluster.info(node, "transactions_resolved")).sum();
    if fastrand::u8(..8) == 0 {
        let is_collected = |node| cluster.info(node, "dead_cells") == Some(0);
        cluster.wait_until("replicas agree, and have dropped their dead cells", || {
            cluster.members().into_iter().all(is_collected)
        })?;
        count.collected = 1;
    }
    let undecided = clients.judge()?;
    let state = cluster.system.state.borrow();
    Ok(Count {
        outcomes: clients.outcomes.get(),
        transactions: clients.transactions.outcomes(),
        queue: clients.queue.counts(),
        collections: clients.collections.tally.take(),
        scans: clients.scans.borrow().len() as u64,
        undecided,
        lost_writes: state.machines.iter().map(|machine| machine.disk.lost_writes).sum(),
        simulated_s: cluster.system.elapsed().as_secs(),
        digest: state.network.digest,
        ..count
    })
}

fn run(seed: u64, is_shown: bool) -> Verdict<Count> {
    simulate(seed, is_shown, random_layout, suffer)
}

/// Runs seeds, prints what has happened, and fails if something never has.
fn run_and_tell(seeds: impl Iterator<Item = u64> + Send) {
    let started = cpu_seconds();
    let (seeds, count) = hold("MACHINES", seeds, |seed| run(seed, false));
    let Count {
        outcomes: [done, refused, unknown],
        transactions,
        resolved,
        queue,
        ref collections,
        faults,
        undecided,
        lost_writes,
        evicted,
        too_large,
        revoked,
        collected,
        scans,
        simulated_s,
        ..
    } = count;
    println!(
        "{seeds} seeds of whole nodes, {simulated_s} simulated seconds: {done} operations done, {refused} refused, \
         {unknown} unknown, {scans} scans; {undecided} histories too long to judge; \
         {lost_writes} writes lost with the power, {collected} runs until no dead cell was left, \
         {evicted} values evicted, {too_large} refused for memory, {revoked} runs with a revocation: \
         {:.1} seeds a core-second",
        seeds as f64 / (cpu_seconds() - started)
    );
    println!("transactions done, refused and unknown: {transactions:?}; {resolved} attempts resolved");
    println!("elements pushed and delivered, and pops of unknown outcome: {queue:?}");
    let of_collections = ["done", "refused", "unknown"].map(|what| collections.of(what));
    println!(
        "requests on hashes, sets, sorted sets and streams done, refused and unknown: {of_collections:?}"
    );
    println!("faults: {:?}", Fault::ALL.iter().zip(faults).collect::<Vec<_>>());
    assert!(
        faults
            .iter()
            .chain(&[refused, unknown, evicted, too_large, revoked, collected, scans, resolved])
            .chain(&transactions)
            .chain(&queue)
            .all(|count| *count > 0),
        "{count:?}"
    );
    assert!(
        done > 3 * (refused + unknown) && done > 300 * seeds && undecided <= 1 + seeds / 100,
        "{count:?}"
    );
    assert!(
        transactions[0] > 2 * (transactions[1] + transactions[2]) && transactions[0] > 80 * seeds,
        "{count:?}"
    );
    assert!(queue[1] > queue[0] / 2 && queue[1] > 10 * queue[2], "{count:?}");
    assert!(of_collections[0] > 50 * seeds && collections.lacks(Mix::Collections).is_empty(), "{count:?}");
}

#[test]
fn whole_nodes_keep_their_promises_under_random_faults() {
    match number_in_environment("MACHINES_SEED") {
        Some(seed) => println!("{:?}", run(seed, true).unwrap_or_else(|why| panic!("{why}"))),
        None => match many("MACHINES") {
            Some(seeds) => run_and_tell(seeds),
            None => _ = hold("MACHINES", fixed_and_fresh(4), |seed| run(seed, false)),
        },
    }
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn seeds_with_every_kind_of_fault_hold() {
    // The first three seeds remove a node, which is rare; the fourth has a node leave while dead cells need room; in
    // the fifth, a former proposer keeps a request that waits for a lock; in the sixth, a WATCH shares a round with a
    // script whose value has expired already; in the seventh, all clocks are set back while four nodes start; in the
    // eighth, a write loses its round to a second proposer. The last has failed once, and `retiring` tests its likely
    // cause: the operator took a node for gone of whose join another node had not heard.
    let chosen = [77, 83, 86, 14_000_832, 15_014_536, 30_009_566, 35_001_296, 40_025_170, 42_080_659];
    run_and_tell(fixed_and_fresh(60).chain(chosen));
}

#[test]
fn a_seed_of_whole_nodes_is_the_same_run_each_time() {
    let runs = |seeds: std::ops::Range<u64>| seeds.map(|seed| run(seed, false)).collect::<Vec<_>>();
    let first = runs(0..4);
    assert_eq!(std::thread::spawn(move || runs(0..4)).join().expect("it does not panic"), first);
    assert_ne!(first[0], first[1]);
}
