//! The CPU time of each layout for the shapes of requests that programs send.
//!
//! Invariant: each server has one thread for its clients, and the time is that of all its processes.

use std::fs;

use annulus_protocol::message::topology::ClusterLayout;
use annulus_tools::servers::Software;

use super::{Deployment, MIRROR, NODE};
use crate::Fallible;
use crate::scenarios::findings::Heading;
use crate::scenarios::load::fill_queue;
use crate::scenarios::rows::CPU;
use crate::scenarios::tables::KEYS;
use crate::scenarios::{Run, Started};

const TRANSFER: &str = "redis.call('DECR', KEYS[1]) return redis.call('INCR', KEYS[2])";
/// As in real queues, a job is a hash whose name only the script knows.
const JOB: &str = "local id = redis.call('INCR', KEYS[1]) \
    redis.call('HSET', 'key:job:' .. id, 'data', ARGV[1], 'tries', 3) redis.call('LPUSH', KEYS[2], id) \
    local job = 'key:job:' .. redis.call('RPOP', KEYS[2]) local data = redis.call('HGETALL', job) \
    redis.call('DEL', job) return data";
const RULES: [&str; 8] = ["ACL", "SETUSER", "app", "on", ">secret", "~key:*", "+@all", "-@dangerous"];

/// The name and the options of each load. The words in capitals stand for the scripts, for the login of a restricted
/// user, and for the second server as the target.
const SHAPES: [(&str, &str); 19] = [
    ("GET", "--mix get=1"),
    ("SET", "--mix set=1"),
    ("GET, pipeline 16", "-P 16 --mix get=1"),
    ("SET, pipeline 16", "-P 16 --mix set=1"),
    ("GET of one hot key", "-P 16 --command 'GET key:000000000000'"),
    ("GET, one pipeline of 500", "-P 500 --connections 1 --mix get=1"),
    ("GET, one pipeline of 500, restricted user", "-P 500 --connections 1 --mix get=1 RESTRICTED"),
    ("SET, pipeline 16, restricted user, database 3", "-P 16 --mix set=1 --database 3 RESTRICTED"),
    ("SET through a follower", "--mix set=1 FOLLOWER"),
    ("SET of 64 KiB", "--command 'SET key:large:{number:1..500} {value}' --value-bytes 65536"),
    ("MGET of 4 keys", "-P 16 --command 'MGET {key} {key} {key} {key}'"),
    ("INCR, pipeline 16", "-P 16 --command 'INCR {key}:count'"),
    ("a lock: SET NX PX, DEL", "-P 16 --command 'SET {key}:lock 1 NX PX 9000 ; DEL {same-key}:lock'"),
    ("HSET in small hashes", "-P 16 --command 'HSET {key}:hash f{number:1..2} {value}'"),
    ("ZADD in one set", "-P 16 --command 'ZADD key:scores {number} {number:1..10000}'"),
    ("one queue: LPUSH, RPOP", "-P 16 --command 'LPUSH key:queue {value} ; RPOP key:queue'"),
    (
        "a transaction: INCR, EXPIRE",
        "--command 'MULTI ; INCR {key}:count ; EXPIRE {same-key}:count 900 ; EXEC'",
    ),
    ("a script on two keys", "-P 16 --command 'EVALSHA TRANSFER 2 {key}:count {key}:count'"),
    (
        "a job queue's script, restricted user",
        "--command 'EVALSHA JOB 2 key:last key:jobs {value}' RESTRICTED",
    ),
];

/// The goals of loads, and what is wanted: for a node, a mirror, and a ring of three.
const GOALS: [(&str, [Option<[f64; 2]>; 3]); 8] = [
    ("GET", [None, Some([1.0, 0.8]), Some([1.15, 0.9])]),
    ("SET", [None, Some([1.0, 0.8]), Some([0.75, 0.6])]),
    ("GET, pipeline 16", [None, Some([0.75, 0.6]), Some([1.1, 0.6])]),
    ("SET, pipeline 16", [None, Some([0.6, 0.4]), Some([0.42, 0.3])]),
    ("GET of one hot key", [None, None, Some([1.0, 1.0])]),
    ("INCR, pipeline 16", [Some([0.7, 0.5]), Some([0.75, 0.5]), Some([1.2, 0.8])]),
    ("HSET in small hashes", [Some([0.75, 0.5]), Some([0.9, 0.6]), Some([2.5, 2.5])]),
    ("a script on two keys", [Some([0.8, 0.5]), Some([0.75, 0.5]), Some([3.3, 2.5])]),
];

/// Gives a server the scripts, the user, a queue and the keys of database 3; returns what the capitals stand for.
fn prepare(run: &Run<'_>, subject: &Started) -> Fallible<[(&'static str, String); 4]> {
    let servers = &subject.servers;
    let password = subject.servers.directory().join("password");
    let load = |script| servers.ask(0, &["SCRIPT", "LOAD", script]);
    fs::write(&password, "secret")?;
    servers.ask(0, &RULES)?;
    fill_queue(servers)?;
    subject.measure(0, &format!("--preload-only -P 64 --database 3 --keys {}", run.scaled(KEYS)))?;
    let login = format!("--user app --password-file '{}'", password.display());
    Ok([
        ("TRANSFER", load(TRANSFER)?),
        ("JOB", load(JOB)?),
        ("FOLLOWER", String::new()),
        ("RESTRICTED", login),
    ])
}

/// A ring of three, and one of six, in which the node that is asked is often no replica.
pub(in crate::scenarios) fn rings(run: &mut Run<'_>) -> Fallible<()> {
    [3, 6].into_iter().try_for_each(|nodes| costs(run, (ClusterLayout::Ring, nodes)))
}

pub(in crate::scenarios) fn costs(run: &mut Run<'_>, servers: Deployment) -> Fallible<()> {
    let started = run.start_with_keys(servers, 1)?;
    let is_mirror = servers == MIRROR;
    let column = [NODE, MIRROR, (ClusterLayout::Ring, 3)].iter().position(|it| *it == servers);
    // Other servers may lack users, databases and scripts.
    let is_like_redis = |it: &Started| matches!(it.peer.software, Software::Annulus | Software::Redis);
    let words =
        started.iter().filter(|it| is_like_redis(it)).map(|it| Ok((&it.peer.name, prepare(run, it)?)));
    let words: Vec<_> = words.collect::<Fallible<_>>()?;
    for (name, options) in SHAPES.into_iter().filter(|it| column.is_some() || it.0.ends_with("pipeline 16")) {
        let goals = column.and_then(|column| GOALS.iter().find(|it| it.0 == name)?.1[column]);
        let name = &*column.map_or_else(|| format!("{} nodes, {name}", servers.1), |_| name.to_owned());
        let is_plain = !options.contains(|it: char| it.is_ascii_uppercase() && it != 'P');
        let is_passed = options.contains("FOLLOWER");
        if !run.wants(name) || is_passed && !is_mirror {
            continue;
        }
        let able: Vec<&Started> = started.iter().filter(|it| is_plain || is_like_redis(it)).collect();
        let phases = run.phases(name, &able, |subject| {
            let own =
                words.iter().filter(|(name, _)| **name == subject.peer.name).flat_map(|(_, words)| words);
            let options = own.fold(options.to_owned(), |options, (word, meant)| options.replace(word, meant));
            subject.measure(
                usize::from(is_passed && subject.is_annulus()),
                &format!("{options} {}", run.lasting(250)),
            )
        })?;
        let mut heading = goals.into_iter().fold(Heading::new(name, CPU), Heading::judged);
        if options.contains("-P 16") && !name.contains("pipeline") {
            heading.label = format!("{name}, pipeline 16");
        }
        run.record_phases(heading, &phases, |phase| phase.server_cpu_us_per_operation, &|_| None);
    }
    let heading = Heading {
        goal: is_mirror.then_some(1.0),
        ..Heading::new("one connection's SET, compared with WAIT 1", "us")
    };
    if column > Some(0) && run.wants(&heading.name) {
        let load = |it: &Started| {
            it.measure(0, &format!("--connections 1 {} {}", it.safe_writes(), run.lasting(250)))
        };
        let phases = run.phases(&heading.name, &Vec::from_iter(&started), load)?;
        run.record_phases(heading, &phases, |phase| Some(phase.latency_us.mean), &|_| None);
    }
    Ok(())
}

impl Started {
    /// The options of a load of writes that are answered when a second server has them.
    pub(super) fn safe_writes(&self) -> &'static str {
        if self.is_annulus() { "--read-ratio 0" } else { "--read-ratio 0 --wait 1" }
    }
}
