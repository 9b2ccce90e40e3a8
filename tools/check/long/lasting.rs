//! What a cluster keeps for years: nothing of keys that are gone, and the same cells on all replicas.
//!
//! Invariant: a key counts as gone only if its write and its removal or expiry were acknowledged.

use std::collections::HashSet;
use std::fs;
use std::ops::Range;
use std::thread;
use std::time::Instant;

use annulus_core::types::Durability;
use annulus_tools::load::Background;
use annulus_tools::resp::Reply;
use annulus_tools::servers::{Probe, Servers, Setup};
use clap::ValueEnum;
use rustix::process::Signal;

use super::cluster::{ALL, Client, View, measured, most_grown, with_cluster};
use super::{Fallible, pause, poll, require, wait};

#[derive(Clone, Copy, Debug, ValueEnum)]
pub(crate) enum Lasting {
    /// COUNT keys (1M) are set and removed, and as many expire: their tombstones and their memory must go.
    Churn,
    /// A node stands still during COUNT writes (100k): it must have them soon, although nothing is read.
    Pause,
    /// A node is away while COUNT keys (2M, at least 60k) are removed: the others must do without it, and
    /// none may return.
    Absence,
    /// COUNT runs (50) in which 200 keys come and go while nodes are paused and killed: none may return.
    Revival,
    /// The cost of comparing COUNT equal cells (10M).
    Digests,
    /// COUNT operations (10M) under `--durability always`: memory and files must stay bounded, and all survive kill -9.
    Saved,
}

pub(crate) fn run(scenario: Lasting, setup: Setup, count: Option<u64>) -> Fallible<()> {
    match scenario {
        Lasting::Churn => with_cluster(setup, |_, view| churn(view, count.unwrap_or(1_000_000))),
        Lasting::Pause => {
            with_cluster(setup, |servers, view| stand_still(servers, view, count.unwrap_or(100_000)))
        }
        Lasting::Absence => absence(setup, count.unwrap_or(2_000_000)),
        Lasting::Revival => revival(&setup, count.unwrap_or(50)),
        Lasting::Digests => {
            let setup = setup.with(&["--anti-entropy-interval", "86400"]);
            with_cluster(setup, |servers, view| digests(servers, view, count.unwrap_or(10_000_000)))
        }
        Lasting::Saved => {
            let setup = Setup { durability: Some(Durability::Always), workers: 2, ..setup };
            let setup = setup.with(&["--anti-entropy-interval", "10"]);
            with_cluster(setup, |servers, view| saved(servers, view, count.unwrap_or(10_000_000)))
        }
    }
}

/// The numbers of `count` keys, in portions.
fn portions(count: u64) -> impl Iterator<Item = Range<u64>> {
    (0..count).step_by(20_000).map(move |first| first..count.min(first + 20_000))
}

/// Runs each command for all keys; `#` stands for the number of a key.
fn for_keys(client: &mut Client, count: u64, commands: &[&str]) -> Fallible<()> {
    for keys in portions(count) {
        for command in commands {
            client.done(keys.clone().map(|key| command.replace('#', &key.to_string())))?;
        }
    }
    Ok(())
}

fn churn(view: &View, count: u64) -> Fallible<()> {
    const FIELDS: [&str; 2] = ["used_memory", "used_memory_rss"];
    let mut client = view.client(0)?;
    let kept = count / 2;
    let value = "v".repeat(40);
    for_keys(&mut client, kept, &[&format!("SET kept:# {value}")])?;
    let mut come_and_go = |name: &str, count| {
        for_keys(&mut client, count, &[&format!("SET {name}:# {value}"), &format!("DEL {name}:#")])?;
        for_keys(&mut client, count, &[&format!("SET {name}:brief:# {value} PX 1000")])?;
        wait(90, "tombstones are dropped", || view.have_cells(kept, &ALL))
    };
    // A node needs some memory for its work, whatever the keys.
    come_and_go("first", count / 4)?;
    let before = [view.numbers(FIELDS[0], &ALL)?, view.numbers(FIELDS[1], &ALL)?];
    let took = come_and_go("then", count)?;
    pause(90.0 - took)?;
    println!("{count} keys removed and {count} expired beside {kept}: no tombstone after {took:.1} s");
    for (field, sizes) in FIELDS.iter().zip(before) {
        let (now, then) = most_grown(&view.numbers(field, &ALL)?, &sizes);
        println!("{field} after 90 s {:.2} of before ({then:.0} to {now:.0} MiB)", now / then);
    }
    Ok(())
}

fn stand_still(servers: &Servers, view: &View, count: u64) -> Fallible<()> {
    let mut client = view.client(0)?;
    let mut behind = 0;
    for_keys(&mut client, count, &["SET key:# old"])?;
    servers.signal(2, Signal::STOP)?;
    let begun = Instant::now();
    wait(30, "it is dead", || view.is_dead(2, 0))?;
    for_keys(&mut client, count, &["SET key:# new", "SET more:# new"])?;
    pause(45.0 - begun.elapsed().as_secs_f64())?;
    servers.signal(2, Signal::CONT)?;
    let took = poll(0.1, 30, "the replicas are equal", || {
        let rounds = view.status(0)?.rounds;
        behind = behind.max(rounds.behind.get("n3").copied().unwrap_or(0));
        Ok(rounds.sets.first().and_then(|set| set.agreed_seconds_ago).is_some_and(|seconds| seconds < 30))
    })?;
    for node in [2, 1, 0] {
        let reads = (0..count).flat_map(|key| ["key", "more"].map(|name| format!("AT one GET {name}:{key}")));
        let stale = view.client(node)?.send(reads)?.iter().filter(|reply| reply.text() != "new").count();
        require(stale == 0, || format!("n{} has old values of {stale} keys", node + 1))?;
    }
    println!("a node missed {count} new keys and {count} changes in 45 s, and had them after {took:.1} s");
    println!("it was shown as {behind} cells behind");
    Ok(())
}

fn absence(setup: Setup, count: u64) -> Fallible<()> {
    let limit = (count * 20).max(1 << 20);
    with_cluster(setup.with(&["--dead-max", &limit.to_string()]), |servers, view| {
        let mut client = view.client(0)?;
        let mut most = 0.0;
        for_keys(&mut client, count, &["SET key:# value"])?;
        servers.signal(2, Signal::STOP)?;
        wait(30, "it is dead", || view.is_dead(2, 0))?;
        for keys in portions(count) {
            client.done(keys.map(|key| format!("DEL key:{key}")))?;
            most = view.most("used_memory_dead", &[0, 1])?.max(most);
        }
        require(most <= limit as f64, || format!("{most} bytes of tombstones, {limit} at most"))?;
        wait(120, "the others drop them", || view.have_cells(0, &[0, 1]))?;
        servers.signal(2, Signal::CONT)?;
        let took = wait(60, "it is back", || Ok(view.is_settled(0)? && view.have_cells(0, &ALL)?))?;
        let share = 100.0 * most / limit as f64;
        println!(
            "{count} keys removed while a node was dead: {share:.0}% of the limit, 0 came back after {took:.1} s"
        );
        Ok(())
    })
}

/// Pauses or kills one node at a time for a minute; returns how often.
fn inject_faults(servers: &mut Servers, view: &View, mut random: fastrand::Rng) -> Fallible<u64> {
    let begun = Instant::now();
    let mut faults = 0;
    while begun.elapsed().as_secs() < 60 {
        let node = random.usize(..ALL.len());
        if random.bool() {
            servers.signal(node, Signal::STOP)?;
            pause(0.5 + 2.5 * random.f64())?;
            servers.signal(node, Signal::CONT)?;
        } else {
            servers.kill(node)?;
            pause(2.0 * random.f64())?;
            servers.start(node)?;
        }
        view.settle(60)?;
        faults += 1;
        pause(2.0 + 2.0 * random.f64())?;
    }
    Ok(faults)
}

/// Lets keys come and go until `is_over`. Returns the numbers of collected cells, and of reads that found nothing.
fn come_and_go(view: &View, seed: u64, is_over: impl Fn() -> bool) -> Fallible<(usize, usize)> {
    const KEYS: usize = 200;
    let mut random = fastrand::Rng::with_seed(seed);
    let mut gone = HashSet::new();
    let mut collected = 0;
    let mut reads = 0;
    let mut places = random.fork();
    let mut send = |command: &mut dyn FnMut(usize) -> String| {
        let replies =
            view.client(places.usize(..ALL.len())).and_then(|mut client| client.send((0..KEYS).map(command)));
        replies.unwrap_or_else(|_| vec![Reply::Error("unknown".to_owned()); KEYS])
    };
    for round in (0_u64..).take_while(|_| !is_over()) {
        let written = send(&mut |key| format!("SET key:{key} {key}@{round}"));
        pause(random.f64())?;
        let ended = send(&mut |key| {
            if random.bool() { format!("DEL key:{key}") } else { format!("PEXPIRE key:{key} 50") }
        });
        pause(0.6)?;
        let dead: Vec<usize> =
            (0..KEYS).filter(|&key| (written[key].text(), ended[key].text()) == ("OK", "1")).collect();
        gone.extend(dead.iter().map(|key| format!("{key}@{round}")));
        // A read could repair what a round has missed, so most follow the collection.
        if !dead.is_empty() && random.f64() < 0.9 {
            wait(60, "they are collected", || Ok(view.most("cells", &ALL)? <= (KEYS - dead.len()) as f64))?;
            collected += dead.len();
        }
        for found in send(&mut |key| format!("AT all GET key:{key}")) {
            require(!gone.contains(found.text()), || format!("seed {seed}: {} came back", found.text()))?;
            reads += usize::from(found == Reply::Nil);
        }
    }
    Ok((collected, reads))
}

fn revival(setup: &Setup, count: u64) -> Fallible<()> {
    const AT_ONCE: u64 = 10;
    let one = |seed: u64| {
        let durability = Some(if seed.is_multiple_of(2) { Durability::None } else { Durability::Interval });
        with_cluster(
            Setup { durability, ..setup.clone() }.with(&["--anti-entropy-interval", "1"]),
            |servers, view| {
                thread::scope(|scope| {
                    let faults =
                        scope.spawn(|| inject_faults(servers, view, fastrand::Rng::with_seed(!seed)));
                    let (collected, reads) = come_and_go(view, seed, || faults.is_finished())?;
                    Ok((collected, faults.join().expect("faults do not panic")?, reads))
                })
            },
        )
    };
    let mut least = usize::MAX;
    let mut most = 0;
    let mut faults = 0;
    let mut reads = 0;
    for first in (0..count).step_by(AT_ONCE as usize) {
        let outcomes: Vec<_> = thread::scope(|scope| {
            let runs: Vec<_> =
                (first..count.min(first + AT_ONCE)).map(|seed| scope.spawn(move || one(seed))).collect();
            runs.into_iter().map(|run| run.join().expect("a run does not panic")).collect()
        });
        for outcome in outcomes {
            let (collected, more_faults, more_reads) = outcome?;
            least = least.min(collected);
            most = most.max(collected);
            faults += more_faults;
            reads += more_reads;
        }
    }
    println!("{count} runs of 60 s, {faults} faults: {least} to {most} dead keys collected in each");
    println!("{reads} reads of all replicas found nothing, 0 keys came back");
    Ok(())
}

fn digests(servers: &Servers, view: &View, count: u64) -> Fallible<()> {
    wait(30, "the first round", || Ok(view.sum("anti_entropy_rounds", &ALL)? > 0.0))?;
    view.fill(&format!("--keys {count}"))?;
    require(view.have_cells(count, &ALL)?, || format!("not every node has {count} cells"))?;
    // The newest cells are not compared.
    pause(5.0)?;
    let before = servers.moment()?;
    let rounds = view.sum("anti_entropy_rounds", &ALL)?;
    for node in ALL {
        servers.ask(node, &["CONFIG", "SET", "anti-entropy-interval", "1"])?;
    }
    let took = wait(60, "a round", || Ok(view.sum("anti_entropy_rounds", &ALL)? > rounds))?;
    let spent = servers.moment()?.each_since(&before).max().unwrap_or(0) as f64 / 1e9;
    let kib = view.status(0)?.rounds.sets.first().ok_or("no replicas were compared")?.compared_bytes >> 10;
    println!(
        "{count} equal cells compared in {took:.1} s: {spent:.2} CPU seconds a node, {kib} KiB of digests"
    );
    Ok(())
}

fn saved(servers: &mut Servers, view: &View, count: u64) -> Fallible<()> {
    const LENGTHS: [usize; 5] = [0, 1, 70_000, 1 << 20, 16 << 20];
    let keys = (count / 10).clamp(1000, 1_000_000);
    let work = format!("--keys {keys} --value-bytes 0:1,300:998,4096:1");
    view.fill(&work)?;
    view.client(0)?.done(LENGTHS.map(|length| format!("SET long:{length} {}", "v".repeat(length))))?;
    let before = view.numbers("used_memory_rss", &ALL)?;
    let data = view.sum("used_memory", &[0])?;
    let brief = format!("--target {} {work} -P 4 --requests {}", view.addresses[1], count.div_ceil(20));
    let brief = brief.split(' ').chain(["--command=SET brief:{key} {value} PX 500"]).map(str::to_owned);
    let mixed = view.load(0, &format!("{work} --mix get=40,set=57,del=3 -P 64 --requests {count}"));
    let loads = [mixed, Background::start(brief.collect())];
    let mut most = 0;
    while most == 0 || !loads.iter().all(Background::has_ended) {
        let files = fs::read_dir(servers.data_directory(0).join("values"))?;
        // A file may be removed meanwhile.
        most = files.filter_map(|file| Some(file.ok()?.metadata().ok()?.len())).sum::<u64>().max(most);
        pause(0.2)?;
    }
    let [mixed, brief] = loads.map(|load| measured(load.report()));
    let mixed = mixed?;
    let brief = brief?;
    let done = mixed.operations + brief.operations;
    let errors = mixed.errors + brief.errors;
    wait(180, "tombstones are dropped", || Ok(view.most("used_memory_dead", &ALL)? == 0.0))?;
    pause(20.0)?;
    let (now, then) = most_grown(&view.numbers("used_memory_rss", &ALL)?, &before);
    println!("{done} operations, {errors} errors; resident memory {then:.0} to {now:.0} MiB");
    let times = most as f64 / data;
    let mib = data / f64::from(1 << 20);
    let snapshots = view.sum("snapshots", &[0])?;
    println!("files {times:.1} times the {mib:.0} MiB of data at most, {snapshots:.0} snapshots");

    let values = || {
        let short = (0..keys).step_by(10).map(|key| format!("GET key:{key:012}"));
        view.client(2)?.send(LENGTHS.map(|length| format!("GET long:{length}")).into_iter().chain(short))
    };
    let expected = values()?;
    let present = expected.iter().filter(|reply| !reply.text().is_empty()).count() as u64;
    require(expected.contains(&Reply::Nil) && present > keys / 20, || {
        "too few keys were kept or removed".to_owned()
    })?;
    ALL.into_iter().try_for_each(|node| servers.kill(node))?;
    ALL.into_iter().try_for_each(|node| servers.start(node))?;
    let took = view.settle(120)?;
    wait(10, "the same values and removals", || Ok(values()? == expected))?;
    println!(
        "{} keys were the same after kill -9 of all nodes, which served after {took:.1} s",
        expected.len()
    );
    Ok(())
}
