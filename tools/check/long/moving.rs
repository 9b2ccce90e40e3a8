//! What changes of the ring and other background work cost.
//!
//! Invariant: after each change every key is read, and none may be missing.

use std::fs;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Instant;

use annulus_core::types::Durability;
use annulus_tools::resp::Reply;
use annulus_tools::servers::{Servers, Setup};
use clap::ValueEnum;

use super::cluster::{ALL, View, measured, with_cluster};
use super::{Fallible, pause, poll, require, wait};

/// A cell with a key of 16 bytes and a value of 100 in a page.
const CELL_BYTES: f64 = 21.0 + 16.0 + 100.0;
const NODES: usize = 5;

#[derive(Clone, Copy, Debug, ValueEnum)]
pub(crate) enum Moving {
    /// Each change of a ring of five with COUNT keys (200k): idle, under writes, and while the leader is killed.
    Changes,
    /// The latency of clients at 30% of their maximum while COUNT MiB (1024) are recovered, compared and moved.
    Budget,
}

pub(crate) fn run(scenario: Moving, setup: Setup, count: Option<u64>) -> Fallible<()> {
    match scenario {
        Moving::Changes => changes(
            &Setup { count: NODES, durability: Some(Durability::Interval), ..setup },
            count.unwrap_or(200_000),
        ),
        Moving::Budget => {
            let setup = setup.with(&["--anti-entropy-interval", "86400"]);
            with_cluster(setup, |servers, view| budget(servers, view, count.unwrap_or(1024)))
        }
    }
}

/// What happens during a change.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Meanwhile {
    Nothing,
    Writes,
    /// Clients write, and the leader is killed.
    Kill,
}

/// What a change has cost.
struct Cost {
    /// The bytes that moved, as a multiple of the fair share.
    moved: f64,
    failed: usize,
    requests: u64,
}

fn changes(setup: &Setup, count: u64) -> Fallible<()> {
    for change in ["leave", "remove", "replace", "weight", "zone"] {
        let one = |meanwhile| {
            with_cluster(setup.clone(), |servers, view| one_change(servers, view, change, count, meanwhile))
        };
        let idle = one(Meanwhile::Nothing)?;
        let busy = one(Meanwhile::Writes)?;
        let killed = one(Meanwhile::Kill)?;
        println!(
            "{change}: {:.2} of the fair bytes, {:.2} under writes, {} of {} requests failed, {} of {} with the leader \
             killed",
            idle.moved, busy.moved, busy.failed, busy.requests, killed.failed, killed.requests
        );
    }
    Ok(())
}

/// Writes and reads at quorum, and asks the other node once after a failure. Returns the errors and the requests.
fn ask_twice(view: &View, nodes: [usize; 2], stop: &AtomicBool) -> Fallible<(Vec<String>, u64)> {
    let mut first = view.client(nodes[0])?;
    let mut second = view.client(nodes[1])?;
    let mut errors = Vec::new();
    let mut count = 0_u64;
    while !stop.load(Ordering::Relaxed) {
        pause(0.002)?;
        count += 1;
        let key = format!("asked:{}", count % 50);
        for (command, expected) in
            [(format!("SET {key} {count}"), "OK"), (format!("GET {key}"), &count.to_string())]
        {
            let mut reply = first.send([command.clone()])?.remove(0);
            if matches!(reply, Reply::Error(_)) {
                reply = second.send([command.clone()])?.remove(0);
            }
            if let Reply::Error(error) = reply {
                errors.push(error);
                break;
            }
            require(reply.text() == expected, || format!("{command}: {reply:?}"))?;
        }
    }
    Ok((errors, 2 * count))
}

fn running(servers: &Servers) -> Vec<usize> {
    (0..servers.count()).filter(|&node| servers.runs(node)).collect()
}

/// Starts a change. Returns the share of all keys that nodes must receive, if a plan tells it.
fn begin_change(
    servers: &mut Servers,
    view: &View,
    change: &str,
    node: usize,
    asked: usize,
) -> Fallible<Option<f64>> {
    let name = servers.name(node);
    if ["remove", "replace"].contains(&change) {
        servers.kill(node)?;
        for other in running(servers) {
            wait(30, "it is dead", || view.is_dead(node, other))?;
        }
    }
    let line = match change {
        "replace" => {
            fs::remove_dir_all(servers.data_directory(node))?;
            servers.start_with(node, &["--replace", "--confirm-stopped", &name])?;
            return poll(0.01, 30, "it recovers", || Ok(!view.is_dead(node, asked)?)).map(|_| None);
        }
        "weight" => format!("weight {name} 512"),
        "zone" => format!("zone {name} other"),
        _ => format!("{change} {name}"),
    };
    let plan = view.operate(asked, &format!("plan {line}"))?;
    let receives = plan["receives"].as_object().ok_or("the plan does not say who receives keys")?;
    view.operate(asked, &line)?;
    Ok(Some(receives.values().filter_map(serde_json::Value::as_f64).sum()).filter(|&share| share > 0.0))
}

fn one_change(
    servers: &mut Servers,
    view: &View,
    change: &str,
    count: u64,
    meanwhile: Meanwhile,
) -> Fallible<Cost> {
    let keys = format!("--keys {count} --value-bytes 100");
    view.fill(&keys)?;
    let leader = view.info(0, "leader")?;
    let all = running(servers);
    let (leader, others): (Vec<usize>, Vec<usize>) =
        all.iter().partition(|&&node| servers.name(node) == leader);
    let (&[leader], &[asked, other, _, node]) = (&leader[..], &others[..]) else {
        return Err("no leader".into());
    };
    // The nodes have joined one after the other, which has moved pages without keys.
    let earlier = view.numbers("recovery_bytes", &all)?;
    let stop = AtomicBool::new(false);
    let writes = meanwhile != Meanwhile::Nothing;
    let (share, asking) = thread::scope(|scope| {
        let _load =
            writes.then(|| view.load(asked, &format!("--read-ratio 0 --rate 5000 --duration 10m {keys}")));
        let client = writes.then(|| scope.spawn(|| ask_twice(view, [asked, other], &stop)));
        let mut make = || -> Fallible<Option<f64>> {
            let share = begin_change(servers, view, change, node, asked)?;
            if meanwhile == Meanwhile::Kill {
                servers.kill(leader)?;
                pause(1.0)?;
                servers.start(leader)?;
            }
            wait(120, &format!("{change} ends"), || view.is_settled(asked)).map(|_| share)
        };
        let share = make();
        stop.store(true, Ordering::Relaxed);
        (share, client.map(|client| client.join().expect("the client does not panic")))
    });
    let share = share?;
    let (errors, requests) = asking.transpose()?.unwrap_or_default();
    if change == "leave" {
        servers.kill(node)?;
    }
    require(view.sum("losses", &[asked])? == 0.0, || format!("{change}: the cluster has counted a loss"))?;
    let read =
        format!("--read-ratio 1 --distribution sequential --requests {count} -P 64 --connections 1 {keys}");
    let read = view.load(asked, &read).report()?.measured.ok_or("nothing was read")?;
    require(read.misses == 0, || format!("{change}: {} keys are missing", read.misses))?;
    // With the leader, two replicas of some keys are dead while another node is removed or replaced.
    let may_fail = meanwhile == Meanwhile::Kill && ["remove", "replace"].contains(&change);
    require(errors.is_empty() || may_fail, || {
        format!("{change}: {} requests failed: {}", errors.len(), errors[0])
    })?;
    let fair = share.map_or_else(|| view.sum("cells", &[node]), |share| Ok(share * count as f64))?;
    let is_new =
        |one: usize| one == node && change == "replace" || one == leader && meanwhile == Meanwhile::Kill;
    let earlier: f64 = running(servers).into_iter().filter(|&one| !is_new(one)).map(|one| earlier[one]).sum();
    let moved = (view.sum("recovery_bytes", &running(servers))? - earlier) / fair / CELL_BYTES;
    Ok(Cost { moved, failed: errors.len(), requests })
}

fn budget(servers: &mut Servers, view: &View, mib: u64) -> Fallible<()> {
    let keys = format!("--keys {} --value-bytes 1000", mib * 1024);
    view.fill(&keys)?;
    let rate = (0.3
        * measured(view.load(0, &format!("--duration 3s {keys}")).report())?.operations_per_second)
        .ceil();
    // Returns the 99th percentile, the seconds of the work, and the errors.
    let beside_clients = |work: &mut dyn FnMut() -> Fallible<()>| -> Fallible<(f64, f64, u64)> {
        let load = view.load(0, &format!("--rate {rate} --duration 20m {keys}"));
        let begun = Instant::now();
        work()?;
        let took = begun.elapsed().as_secs_f64();
        let phase = measured(load.stop())?;
        Ok((phase.latency_us.p99, took, phase.errors))
    };
    let mut recover = || {
        servers.kill(2)?;
        servers.start(2)?;
        poll(1.0, 600, "it has recovered", || Ok(view.info(2, "node_state")? == "active")).map(drop)
    };
    let set_factor = |factor: u8| {
        view.operate(0, &format!("settings replication-factor {factor}"))?;
        poll(1.0, 600, "keys have moved", || Ok(view.status(0)?.replicas == factor)).map(drop)
    };
    let (usual, ..) = beside_clients(&mut || pause(10.0))?;
    println!("{mib} MiB, {rate} requests a second, p99 {usual:.0} us");
    let begun = Instant::now();
    recover()?;
    println!("recovered in {:.0} s without clients", begun.elapsed().as_secs_f64());
    let show = |name: &str, (p99, took, errors): (f64, f64, u64)| {
        println!("{name} in {took:.0} s with {:.1} times the p99 and {errors} errors", p99 / usual);
    };
    show("recovered", beside_clients(&mut recover)?);
    let rounds = view.sum("anti_entropy_rounds", &ALL)?;
    let has_compared = || Ok(view.sum("anti_entropy_rounds", &ALL)? > rounds);
    show("compared", beside_clients(&mut || poll(1.0, 600, "a round", has_compared).map(drop))?);
    set_factor(2)?;
    wait(60, "keys are dropped", || Ok(view.sum("cells", &ALL)? == (2 * mib * 1024) as f64))?;
    show("moved", beside_clients(&mut || set_factor(3))?);
    Ok(())
}
