//! Causes of slow requests that are planted on a node, at a primary and behind a follower, and what is named for them.
//!
//! The gate asks only that some request names the cause. `.ci/deep explain` asks that of nine tenths of the slowest
//! requests, and that none names a wrong one. The variable `PLANTED` selects its trials by a part of their names.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use annulus_core::types::Durability;
use annulus_protocol::message::topology::ClusterLayout;
use annulus_testbed::Proxy;
use annulus_tools::report::{HeldBy, SlowRequest};
use annulus_tools::servers::{Scratch, Servers, Setup};
use support::harness::{Client, Reply, call, program, request, wait_until};
use support::power::strace;

use super::blind::{Blind, SLOW_US};
use super::causes::{GATE, SETS, Trial, explained_between, stop};
use crate::load::processes::load_command;

/// The servers, and the one that gets the load. The first one is the primary.
#[derive(Clone, Copy)]
struct Place {
    name: &'static str,
    servers: usize,
    target: usize,
}

const PLACES: [Place; 3] = [
    Place { name: "on a node", servers: 1, target: 0 },
    Place { name: "at a primary", servers: 3, target: 0 },
    Place { name: "through a follower", servers: 3, target: 1 },
];
const MANY_WRITES: &str = "for i = 1, 200000 do redis.call('SET', i, 'v') end return 1";
const HOLDS_KEY: &str = "redis.call('SET', KEYS[1], 'v') for i = 1, 4e7 do end return 1";
const HARMLESS: &str = "for i = 1, 2e7 do end";
/// The time that a slow proxy or link adds to a round trip.
const DELAY: Duration = Duration::from_millis(100);

#[derive(Clone, Copy, PartialEq, Debug)]
enum Cause {
    StoppedGenerator,
    StoppedNode,
    SlowSync,
    ManyWrites,
    HeldKey,
    Pause,
    PoolOfLargeReads,
    PoolOfShortReads,
    Channel,
    SlowProxy,
    OwnBlockingCommand,
    OwnScript,
    StoppedFollower,
    SlowLink,
    Blind(Blind),
}

/// What a request says about its cause.
#[derive(Clone, Copy, PartialEq, Debug)]
enum Verdict {
    True,
    Unknown,
    /// A worker has waited for a core, which happens on a small machine whatever was planted.
    Preempted,
    Wrong,
}

/// A client with a name.
fn client_named(name: &str, address: SocketAddr) -> Client {
    let mut client = Client::connect(address);
    assert_eq!(client.call(&["CLIENT", "SETNAME", name]), Reply::ok());
    client
}

fn send(address: SocketAddr, words: &[&str]) {
    assert!(!matches!(client_named("hog", address).call(words), Reply::Error(_)));
}

/// Runs a second load for a moment.
fn run_pool(address: SocketAddr, command: &str, options: &str) {
    let mut pool =
        load_command(&address.to_string(), &format!("{options} --duration 1s --reply-timeout 30s"));
    assert!(pool.args(["--command", command]).output().unwrap().status.success());
}

/// A client that gets each message of the channel `news` many times.
fn subscriber(address: SocketAddr) -> Client {
    let patterns: Vec<_> = (0..1000).map(|number| format!("[n{number}]ews")).collect();
    let mut client = Client::connect(address);
    client.send(&request(&[&["PSUBSCRIBE".to_owned()], &patterns[..]].concat()));
    patterns.iter().for_each(|_| _ = client.reply().items());
    client
}

impl Cause {
    const ON_ANY_NODE: [Self; 12] = [
        Self::StoppedGenerator,
        Self::StoppedNode,
        Self::SlowSync,
        Self::ManyWrites,
        Self::HeldKey,
        Self::Pause,
        Self::PoolOfLargeReads,
        Self::PoolOfShortReads,
        Self::Channel,
        Self::SlowProxy,
        Self::OwnBlockingCommand,
        Self::OwnScript,
    ];
    const IN_A_MIRROR: [Self; 2] = [Self::StoppedFollower, Self::SlowLink];

    /// `None` without strace.
    fn start_servers(self, place: Place, directory: &Scratch, fault: Duration) -> Option<Servers> {
        let mut setup =
            Setup { layout: ClusterLayout::Mirror, ..Setup::annulus(program("annulus"), place.servers) };
        if self == Self::SlowSync {
            // All further syncs are late too, because a majority hides one member's delay.
            let inject = format!("inject=fdatasync:delay_enter={}:when=100+", fault.as_micros());
            setup.program = strace(directory, &["--seccomp-bpf", "-e", "trace=fdatasync", "-e", &inject])?;
            setup.durability = Some(Durability::Always);
        } else if self == Self::SlowLink {
            setup.delay = DELAY;
        } else if self == Self::Blind(Blind::Snapshot) {
            setup.durability = Some(Durability::Interval);
        } else if self == Self::Blind(Blind::LongValues) {
            setup.options.extend(["--value-max", "64MiB"].map(String::from));
        }
        Some(setup.start().unwrap())
    }

    /// The command of the load that is explained, and its options.
    const fn load(self) -> (&'static str, &'static [&'static str]) {
        match self {
            Self::HeldKey => ("set", &["--command", "SET hot v"]),
            Self::OwnBlockingCommand => ("blpop", &["--command", "BLPOP absent 0.1"]),
            Self::OwnScript => (
                "set",
                &["--command", "8: SET {key} v", "--command", "1: EVAL_RO 'for i=1,3e6 do end' 1 own"],
            ),
            Self::StoppedFollower => ("set", &["--read-ratio", "0", "--level", "all"]),
            _ => ("set", &SETS),
        }
    }

    fn plant(self, servers: &Servers, directory: &Scratch, generator: u32, trial: Trial) {
        let first = servers.address(0);
        let is_late = |process| {
            let calls = std::fs::read_to_string(directory.join(format!("calls-{process}")));
            calls.is_ok_and(|calls| calls.contains("(DELAYED)"))
        };
        match self {
            Self::StoppedGenerator => stop(generator, trial),
            Self::StoppedNode => stop(servers.process(0).unwrap(), trial),
            Self::StoppedFollower => stop(servers.process(2).unwrap(), trial),
            Self::SlowSync => wait_until("the syncs are slow", || servers.pids().into_iter().all(is_late)),
            Self::ManyWrites => send(first, &["EVAL", MANY_WRITES, "0"]),
            Self::HeldKey => send(first, &["EVAL", HOLDS_KEY, "1", "hot"]),
            Self::Pause => {
                send(first, &["CLIENT", "PAUSE", &trial.fault.as_millis().to_string()]);
                send(first, &["SET", "k", "v"]);
            }
            Self::PoolOfLargeReads => run_pool(first, "HGETALL report", "--connections 200 -P 4"),
            Self::PoolOfShortReads => run_pool(first, "STRLEN {key}", "--connections 400 -P 128"),
            Self::Channel => (0..10).for_each(|_| send(first, &["PUBLISH", "news", "x"])),
            Self::Blind(cause) => cause.plant(&mut client_named("hog", first), first),
            // These last for the whole run.
            Self::SlowProxy | Self::SlowLink | Self::OwnBlockingCommand | Self::OwnScript => {}
        }
    }

    fn is_named_by(self, it: &HeldBy, place: Place, servers: &Servers) -> bool {
        let sent = (it.command.as_deref(), it.key.as_deref(), it.client_name.as_deref());
        let is_where_planted = it.on_primary == (place.target > 0);
        match self {
            Self::StoppedGenerator | Self::SlowProxy => false,
            Self::StoppedNode => it.kind == "not-running" && is_where_planted,
            // The disks of all members are slow.
            Self::SlowSync => is_where_planted && (it.kind == "log-sync" || it.member.is_some()),
            Self::ManyWrites => sent == (Some("eval"), None, Some("hog")),
            Self::HeldKey => sent == (Some("eval"), Some("hot"), Some("hog")),
            Self::Pause => sent == (Some("client pause"), None, Some("hog")),
            Self::PoolOfLargeReads => sent == (Some("hgetall"), Some("report"), None) && it.pool.is_some(),
            Self::PoolOfShortReads => sent == (Some("strlen"), None, None) && it.pool.is_some(),
            Self::Channel => it.channel.as_deref() == Some("news"),
            Self::OwnBlockingCommand => it.kind == "blocked",
            Self::OwnScript => sent == (Some("eval_ro"), Some("own"), None),
            Self::StoppedFollower => it.member == Some(servers.name(2)),
            Self::SlowLink => it.member.is_some(),
            Self::Blind(cause) => cause.is_named_by(it),
        }
    }

    fn judge(self, request: &SlowRequest, place: Place, servers: &Servers) -> Verdict {
        // No node can record these causes, so their stages name them.
        let is_outside = matches!(
            (self, &*request.blamed),
            (Self::StoppedGenerator, "generator") | (Self::SlowProxy, "socket")
        );
        match &request.held_by {
            None if is_outside => Verdict::True,
            None => Verdict::Unknown,
            Some(it) if self.is_named_by(it, place, servers) => Verdict::True,
            Some(it) if it.kind == "not-running" && self != Self::StoppedNode => Verdict::Preempted,
            Some(_) => Verdict::Wrong,
        }
    }
}

/// How often a node has run a command.
fn calls(client: &mut Client, command: &str) -> u64 {
    let statistics = call(client, "INFO commandstats").text();
    let rest = statistics.split_once(&format!("cmdstat_{command}:calls=")).map_or("0,", |(_, rest)| rest);
    rest.split(',').next().unwrap().parse().unwrap()
}

/// Ends a loop on another thread, also if the test fails.
struct Ending<'e>(&'e AtomicBool);

impl Drop for Ending<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// The slowest requests under a cause, each with its verdict; `None` without strace.
fn judged(
    cause: Cause,
    place: Place,
    trial: Trial,
    has_bystander: bool,
) -> Option<Vec<(Verdict, SlowRequest)>> {
    let directory = Scratch::new().unwrap();
    let servers = cause.start_servers(place, &directory, trial.fault)?;
    let first = servers.address(0);
    if cause == Cause::PoolOfLargeReads {
        let fields = (0..3000).map(|number| format!("{number:020}"));
        let words: Vec<_> = ["HSET".into(), "report".into()].into_iter().chain(fields).collect();
        assert_eq!(Client::connect(first).call(&words), Reply::Integer(1500));
    } else if let Cause::Blind(cause) = cause {
        cause.prepare(&mut Client::connect(first));
    }
    let _subscribers: Vec<_> =
        (0..100).filter(|_| cause == Cause::Channel).map(|_| subscriber(first)).collect();
    let target = servers.address(place.target);
    let proxy = (cause == Cause::SlowProxy).then(|| Proxy::delaying(target, DELAY).unwrap());
    let (command, options) = cause.load();
    // The reader of the trace sends commands too, so only those of the load show that it runs.
    let wait_for_requests = || {
        let client = &mut Client::connect(first);
        // The delayed requests alone may reach the first goal, before the generator has read their replies.
        for _ in 0..2 {
            let goal = calls(client, command) + 100;
            wait_until("the load goes on", || calls(client, command) > goal);
        }
    };
    let has_ended = AtomicBool::new(!has_bystander);
    let phase = thread::scope(|scope| {
        let _ending = Ending(&has_ended);
        scope.spawn(|| {
            let mut client = client_named("bystander", first);
            while !has_ended.load(Ordering::Relaxed) {
                client.call(&["EVAL_RO", HARMLESS, "0"]);
            }
        });
        let target = proxy.as_ref().map_or(target, Proxy::address);
        explained_between(target, &[trial.load, options].concat(), wait_for_requests, |generator| {
            cause.plant(&servers, &directory, generator, trial);
        })
    });
    let slowest = phase.explanation.unwrap().slowest;
    Some(slowest.into_iter().map(|request| (cause.judge(&request, place, &servers), request)).collect())
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn the_command_key_and_client_that_have_held_a_request_are_named_in_every_place() {
    for place in PLACES {
        let of_mirror = (place.servers > 1).then_some(Cause::Blind(Blind::LongValues));
        for cause in [Cause::HeldKey, Cause::Pause].into_iter().chain(of_mirror) {
            let slowest = judged(cause, place, GATE, false).unwrap();
            let is_named = slowest.iter().any(|(verdict, _)| *verdict == Verdict::True);
            assert!(is_named, "{cause:?} {}: {slowest:#?}", place.name);
        }
    }
}

#[test]
// Its verdict depends on how busy the machine is. On two cores it misses nine tenths for a storm of connections, and
// for mass expiry in a mirror, whose followers have no part in the trace.
#[ignore = "run it with .ci/deep explain"]
fn nine_of_the_ten_slowest_requests_name_each_culprit_and_none_a_wrong_one() {
    // At this rate the generator sleeps, and leaves the cores to the servers.
    let load = &["--rate", "400", "--connections", "50", "--slowest", "20"];
    let trial = Trial { load, fault: Duration::from_millis(200) };
    let selected = std::env::var("PLANTED").unwrap_or_default();
    let mut missed = Vec::new();
    let mut all = Vec::new();
    for place in PLACES {
        let of_mirror = Cause::IN_A_MIRROR.into_iter().filter(|_| place.servers > 1);
        for cause in Cause::ON_ANY_NODE.into_iter().chain(of_mirror).chain(Blind::ALL.map(Cause::Blind)) {
            for (company, has_bystander) in [("alone", false), ("with a harmless script", true)] {
                let name = format!("{cause:?} {}, {company}", place.name);
                if !selected.split('|').any(|part| name.contains(part)) {
                    continue;
                }
                let mut slowest = judged(cause, place, trial, has_bystander).expect("strace is installed");
                slowest.retain(|(_, it)| !matches!(cause, Cause::Blind(_)) || it.latency_us >= SLOW_US);
                let verdicts: Vec<_> = slowest.iter().map(|(verdict, _)| *verdict).collect();
                if !print_and_pass(&name, &verdicts) {
                    let worst = slowest.iter().max_by_key(|(verdict, _)| *verdict as u8);
                    missed.push(format!("{name}: {worst:?}"));
                }
                all.extend(verdicts);
            }
        }
    }
    print_and_pass("All causes", &all);
    assert!(missed.is_empty() && !all.is_empty(), "{}", missed.join("\n"));
}

/// Prints the counts of these verdicts, and returns whether they meet the goal.
fn print_and_pass(name: &str, verdicts: &[Verdict]) -> bool {
    let [named, unknown, preempted, wrong] =
        [Verdict::True, Verdict::Unknown, Verdict::Preempted, Verdict::Wrong]
            .map(|verdict| verdicts.iter().filter(|it| **it == verdict).count());
    let all = verdicts.len();
    println!("{name}: named for {named} of {all}; unknown {unknown}, preempted {preempted}, wrong {wrong}");
    wrong == 0 && 10 * named >= 9 * all
}
