//! The CPU time of a node and of a mirror for the shapes of requests that programs send.
//!
//! Invariant: each server has one thread for its clients, and the time is that of all its processes. A mirror stands
//! beside a primary with two asynchronous replicas.

use std::fs;

use annulus_tools::servers::Software;

use crate::Fallible;
use crate::scenarios::findings::Heading;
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

/// The goal, and what is wanted.
type Goals = Option<[f64; 2]>;

/// The name and the options of each load, and its goals for a node and for a mirror. The words in
/// capitals stand for the scripts, for the login of a restricted user, and for the second server as the target.
#[rustfmt::skip]
const SHAPES: [(&str, &str, [Goals; 2]); 18] = [
    ("GET", "--mix get=1", [None, Some([1.0, 0.8])]),
    ("SET", "--mix set=1", [None, Some([1.0, 0.8])]),
    ("GET, pipeline 16", "-P 16 --mix get=1", [None, Some([0.75, 0.6])]),
    ("SET, pipeline 16", "-P 16 --mix set=1", [None, Some([0.6, 0.4])]),
    ("GET, one pipeline of 500", "-P 500 --connections 1 --mix get=1", [None, None]),
    ("the same, restricted user", "-P 500 --connections 1 --mix get=1 RESTRICTED", [None, None]),
    ("SET, pipeline 16, restricted, database 3", "-P 16 --mix set=1 --database 3 RESTRICTED", [None, None]),
    ("SET through a follower", "--mix set=1 FOLLOWER", [None, None]),
    ("SET of 64 KiB", "--command 'SET key:large:{number:1..500} {value}' --value-bytes 65536", [None, None]),
    ("MGET of 4", "-P 16 --command 'MGET {key} {key} {key} {key}'", [None, None]),
    ("INCR, pipeline 16", "-P 16 --command 'INCR {key}:count'", [Some([0.7, 0.5]), Some([0.75, 0.5])]),
    ("a lock: SET NX PX, DEL", "-P 16 --command 'SET {key}:lock 1 NX PX 9000 ; DEL {same-key}:lock'", [None, None]),
    ("HSET in small hashes", "-P 16 --command 'HSET {key}:hash f{number:1..2} {value}'",
        [Some([0.75, 0.5]), Some([0.9, 0.6])]),
    ("ZADD in one set", "-P 16 --command 'ZADD key:scores {number} {number:1..10000}'", [None, None]),
    ("one queue: LPUSH, RPOP", "-P 16 --command 'LPUSH key:queue {value} ; RPOP key:queue'", [None, None]),
    ("a transaction", "--command 'MULTI ; INCR {key}:count ; EXPIRE {same-key}:count 900 ; EXEC'", [None, None]),
    ("a script on two keys", "-P 16 --command 'EVALSHA TRANSFER 2 {key}:count {key}:count'",
        [Some([0.8, 0.5]), Some([0.75, 0.5])]),
    ("a job queue's script, restricted", "--command 'EVALSHA JOB 2 key:last key:jobs {value}' RESTRICTED",
        [None, None]),
];

/// Gives a server the scripts, the user and the keys of database 3; returns what stands for the words in capitals.
fn prepare(run: &Run<'_>, subject: &Started) -> Fallible<[(&'static str, String); 4]> {
    let (servers, password) = (&subject.servers, subject.servers.directory().join("password"));
    let load = |script| servers.ask(0, &["SCRIPT", "LOAD", script]);
    fs::write(&password, "secret")?;
    servers.ask(0, &RULES)?;
    subject.measure(0, &format!("--preload-only -P 64 --database 3 --keys {}", run.scaled(KEYS)))?;
    let login = format!("--user app --password-file '{}'", password.display());
    Ok([
        ("TRANSFER", load(TRANSFER)?),
        ("JOB", load(JOB)?),
        ("FOLLOWER", String::new()),
        ("RESTRICTED", login),
    ])
}

pub(in crate::scenarios) fn costs(run: &mut Run<'_>, is_mirror: bool) -> Fallible<()> {
    let started = run.start_with_keys(is_mirror, 1)?;
    // Other servers may lack users, databases and scripts.
    let is_like_redis = |it: &Started| matches!(it.peer.software, Software::Annulus | Software::Redis);
    let words =
        started.iter().filter(|it| is_like_redis(it)).map(|it| Ok((&it.peer.name, prepare(run, it)?)));
    let words: Vec<_> = words.collect::<Fallible<_>>()?;
    for (name, options, goals) in SHAPES {
        let (is_plain, is_passed) = (
            !options.contains(|it: char| it.is_ascii_uppercase() && it != 'P'),
            options.contains("FOLLOWER"),
        );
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
        let heading =
            goals[usize::from(is_mirror)].into_iter().fold(Heading::new(name, CPU), Heading::judged);
        run.record_phases(heading, &phases, |phase| phase.server_cpu_us_per_operation, &|_| None);
    }
    let heading = Heading { goal: Some(1.0), ..Heading::new("one connection's SET, beside WAIT 1", "us") };
    if is_mirror && run.wants(&heading.name) {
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
