//! How long no client is served when a node dies or stands still, or when two nodes lose each other, and how long the
//! cluster is without a leader then.
//!
//! Invariant: every other node that is lost is the leader; the next one is lost when the cluster is whole again. A gap
//! is the longest time in which none of the clients, who are spread over all nodes, had an operation done.

use std::error::Error;
use std::sync::atomic::AtomicBool;
use std::thread;
use std::time::{Duration, Instant};

use annulus_core::types::Level;
use annulus_protocol::message::description::Cluster;
use annulus_testbed::{Passage, Passages, ask};
use annulus_tools::servers::Servers;
use annulus_tools::statistics::Spread;
use rustix::process::Signal;
use serde::Serialize;
use serde_json::json;

use crate::fault_injection::WHOLE_WITHIN;
use crate::faults::{scratch, setup};
use crate::judge::{Judgement, judge};
use crate::load::{Load, Told};
use crate::options::{FailoverOptions, LoadOptions};

/// How long clients work before a node is lost.
const BEFORE: Duration = Duration::from_millis(700);

/// How long a node stands still: longer than a link may be silent and a node unheard.
const STANDS_STILL: Duration = Duration::from_secs(4);

/// How long two nodes do not reach each other.
const APART: Duration = Duration::from_secs(10);

/// What the loss of one node came to.
struct Loss {
    was_leader: bool,
    /// Until the others agreed on another leader, if it was the leader.
    leaderless: Option<Duration>,
    told: Told,
    failures: Failures,
}

/// Operations that were refused or unknown.
#[derive(Clone, Copy, Default, Serialize)]
struct Failures {
    /// On connections to the node that was lost.
    there: usize,
    /// At quorum, on connections to the others.
    elsewhere_at_quorum: usize,
    /// At linearizable, on connections to the others: changes that the lost node was proposing have no known outcome.
    elsewhere_at_linearizable: usize,
}

impl Failures {
    fn of(told: &Told, victim: usize) -> Self {
        let count = |wanted: fn(&Level) -> bool| {
            told.failures.iter().filter(|(target, level)| *target != victim && wanted(level)).count()
        };
        Self {
            there: told.failures.iter().filter(|(target, _)| *target == victim).count(),
            elsewhere_at_quorum: count(|level| *level == Level::Quorum),
            elsewhere_at_linearizable: count(|level| *level == Level::Linearizable),
        }
    }
}

pub(crate) fn check(options: &FailoverOptions) -> Result<Judgement, Box<dyn Error>> {
    let directory = scratch(None, 0);
    let setup = setup(options.program.as_deref(), 3, options.workers.into(), &directory);
    let mut nodes = setup.start()?;
    let passages = nodes.passages();
    let mut judgement = Judgement::Kept;
    let mut gaps = Vec::new();
    let mut leaderless = Vec::new();
    let mut failures = Failures::default();
    let mut agreed = 0;
    let mut unknown = 0;
    for round in 0..options.losses {
        let loss = lose(&mut nodes, &passages, options, round)?;
        let judged = judge(&loss.told);
        judgement = judgement.max(judged.judgement);
        let gap_ms = loss.told.longest_gap.as_millis();
        let leaderless_ms = loss.leaderless.map(|time| time.as_millis());
        println!(
            "{}",
            json!({
                "round": round, "was_leader": loss.was_leader, "gap_ms": gap_ms, "leaderless_ms": leaderless_ms,
                "done": loss.told.done, "done_at_linearizable": loss.told.agreed,
                "refused": loss.told.refused, "unknown": loss.told.unknown,
                "failures": loss.failures,
                "judgement": judged.judgement, "violations": judged.violations,
            })
        );
        failures.there += loss.failures.there;
        failures.elsewhere_at_quorum += loss.failures.elsewhere_at_quorum;
        failures.elsewhere_at_linearizable += loss.failures.elsewhere_at_linearizable;
        agreed += loss.told.agreed;
        unknown += loss.told.unknown;
        gaps.push(gap_ms);
        leaderless.extend(leaderless_ms);
    }
    nodes.stop();
    std::fs::remove_dir_all(&directory)?;
    println!("longest time without an operation done: {}", spread(&gaps));
    println!("time without a leader: {}", spread(&leaderless));
    println!("done at linearizable: {agreed}; of all operations {unknown} ended as unknown");
    println!(
        "not done: {} on connections to the lost node; on others {} at quorum, {} at linearizable",
        failures.there, failures.elsewhere_at_quorum, failures.elsewhere_at_linearizable
    );
    Ok(judgement)
}

fn spread(values_ms: &[u128]) -> String {
    let spread = Spread::of(values_ms.iter().map(|&ms| ms as f64));
    let shown = |value: Option<f64>| value.map_or("none".to_owned(), |ms| format!("{ms:.0} ms"));
    let median = shown(spread.map(|it| it.median));
    let worst = shown(spread.map(|it| it.max));
    format!("median {median}, worst {worst} of {}", values_ms.len())
}

/// Loses a node under load, and waits until all is as before.
fn lose(
    nodes: &mut Servers,
    passages: &Passages,
    options: &FailoverOptions,
    round: u64,
) -> Result<Loss, Box<dyn Error>> {
    let before = ask(WHOLE_WITHIN, || nodes.whole()).ok_or("the cluster is not whole")?;
    let leader = before.leader.clone().ok_or("no leader is known")?;
    let is_leader = |node: &usize| nodes.name(*node) == leader;
    let was_leader = round.is_multiple_of(2);
    let others: Vec<usize> = (0..nodes.count()).filter(|node| is_leader(node) == was_leader).collect();
    let victim = others[round as usize / 2 % others.len()];
    let work = LoadOptions::light(3600, options.clients, options.rate);
    let load = Load::on(nodes, &format!("failover:{round}:"), work);
    let stop = AtomicBool::new(false);
    let (told, leaderless) = thread::scope(|scope| {
        let told = scope.spawn(|| load.run(&stop));
        thread::sleep(BEFORE); // The load is under way.
        let result = if options.apart {
            part(passages, victim, (victim + 1) % nodes.count());
            Ok(None)
        } else {
            lose_one(nodes, options.stop, victim, was_leader.then_some(&before))
        };
        thread::sleep(BEFORE); // What follows is looked at as well.
        stop.store(true, std::sync::atomic::Ordering::Relaxed);
        (told.join().expect("clients do not panic"), result)
    });
    if options.stop {
        nodes.signal(victim, Signal::CONT)?;
    } else if !options.apart {
        nodes.start(victim)?;
    }
    ask(WHOLE_WITHIN, || nodes.whole()).ok_or("the cluster is not whole again")?;
    let failures = Failures::of(&told, victim);
    Ok(Loss { was_leader, leaderless: leaderless?, told, failures })
}

/// Disconnects two nodes from each other for a while.
fn part(passages: &Passages, one: usize, other: usize) {
    passages.set(one, other, Passage::Stalled);
    passages.set(other, one, Passage::Stalled);
    thread::sleep(APART); // They are apart on purpose.
    passages.open();
}

fn lose_one(
    nodes: &mut Servers,
    stands_still: bool,
    victim: usize,
    led_before: Option<&Cluster>,
) -> Result<Option<Duration>, Box<dyn Error>> {
    let lost = Instant::now();
    if stands_still {
        nodes.signal(victim, Signal::STOP)?;
    } else {
        nodes.kill(victim)?;
    }
    let mut leaderless = None;
    if let Some(before) = led_before {
        let another =
            |cluster: Cluster| (cluster.term > before.term && cluster.leader.is_some()).then_some(());
        let rest: Vec<usize> = (0..nodes.count()).filter(|node| *node != victim).collect();
        let all_say =
            || rest.iter().all(|&node| nodes.describe(node).and_then(another).is_some()).then_some(());
        ask(WHOLE_WITHIN, all_say).ok_or("no leader was elected")?;
        leaderless = Some(lost.elapsed());
    }
    if stands_still {
        thread::sleep(STANDS_STILL.saturating_sub(lost.elapsed())); // It stands still on purpose.
    }
    Ok(leaderless)
}
