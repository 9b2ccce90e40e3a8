//! What the clients of a ring's node get while other nodes stand still or are gone.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread;
use std::time::Duration;

use annulus::message::{Condition, Outcome, Request};
use annulus::types::Level;
use rustix::process::Signal;
use support::harness::{Reply, call, wait_until};

use crate::cluster::nodes::Cluster;

/// Longer than the timeout of an operation, and shorter than a link may be silent.
const PAUSE: Duration = Duration::from_millis(1_400);

/// A way to take jobs from the queue `#`: the command that counts those which are left, and the pop. A tilde is a blank
/// within a word.
struct Pop {
    /// The Lua that adds the job `i`.
    add: &'static str,
    count: &'static str,
    take: &'static str,
}

const JOBS: i64 = 2_000;

const fn of_list(take: &'static str) -> Pop {
    Pop { add: "redis.call('RPUSH',KEYS[1],i)", count: "LLEN #", take }
}

const POPS: [Pop; 8] = [
    of_list("LPOP #"),
    of_list("BLPOP # 1"),
    of_list("BLMOVE # #:taken LEFT RIGHT 1"),
    of_list("EVAL return~redis.call('LPOP',KEYS[1]) 1 #"),
    of_list("EVAL redis.call('INCR',KEYS[2])~return~redis.call('LPOP',KEYS[1]) 2 # #:count"),
    Pop { add: "redis.call('ZADD',KEYS[1],i,i)", count: "ZCARD #", take: "ZPOPMIN #" },
    Pop { add: "redis.call('SADD',KEYS[1],i)", count: "SCARD #", take: "SPOP #" },
    Pop {
        add: "redis.call('XADD',KEYS[1],i..'-0','f',1)~redis.pcall('XGROUP','CREATE',KEYS[1],'g',0)",
        count: "EVAL return~redis.call('XLEN',KEYS[1])-redis.call('XPENDING',KEYS[1],'g')[1] 1 #",
        take: "XREADGROUP GROUP g c COUNT 1 STREAMS # >",
    },
];

fn words(line: &str, queue: &str) -> Vec<String> {
    line.split(' ').map(|word| word.replace('~', " ").replace('#', queue)).collect()
}

/// Repeats a command until its reply is no error.
fn served(cluster: &Cluster, command: &[String]) -> Reply {
    let mut reply = Reply::Null;
    wait_until("it is served", || {
        reply = cluster.resp(0).call(command);
        !matches!(reply, Reply::Error(_))
    });
    reply
}

/// Pops through the first node while the `paused` ones stand still. Returns the queues that have lost a job, or `None`
/// if the machine was so busy that a link broke.
fn pop_beside_a_pause(cluster: &Cluster, paused: &[usize]) -> Option<Vec<String>> {
    let links_lost = || (0..3).map(|node| cluster.resp(node).info("links_lost")).sum::<u64>();
    let queues: Vec<(String, &Pop)> =
        (0..4).flat_map(|_| &POPS).enumerate().map(|(number, pop)| (format!("jobs:{number}"), pop)).collect();
    for (queue, Pop { add, .. }) in &queues {
        let fill = format!("EVAL redis.call('DEL',KEYS[1])~for~i=1,{JOBS}~do~{add}~end 1 #");
        served(cluster, &words(&fill, queue));
    }
    let before = links_lost();
    let (stops, at_work) = (AtomicBool::new(false), AtomicU64::new(0));
    let work = |(queue, pop): &(String, &Pop)| {
        let (mut client, take, mut taken) = (cluster.resp(0), words(pop.take, queue), 0);
        while !stops.load(Ordering::Relaxed) && taken < JOBS {
            if matches!(client.call(&take), Reply::Bulk(_) | Reply::List(_)) {
                taken += 1;
                at_work.fetch_add(u64::from(taken == 1), Ordering::Relaxed);
            }
        }
        taken
    };
    let taken: Vec<i64> = thread::scope(|scope| {
        let workers: Vec<_> = queues.iter().map(|queue| scope.spawn(|| work(queue))).collect();
        wait_until("all have a job", || at_work.load(Ordering::Relaxed) == queues.len() as u64);
        paused.iter().for_each(|node| cluster.nodes[*node].signal(Signal::STOP));
        // This is the length of the fault.
        thread::sleep(PAUSE);
        paused.iter().for_each(|node| cluster.nodes[*node].signal(Signal::CONT));
        stops.store(true, Ordering::Relaxed);
        workers.into_iter().map(|worker| worker.join().unwrap()).collect()
    });
    let lost = queues.iter().zip(taken).filter_map(|((queue, pop), taken)| {
        let left = served(cluster, &words(pop.count, queue)).number();
        (taken + left != JOBS).then(|| format!("{}: {taken} were taken, and {left} are left", pop.take))
    });
    let lost = lost.collect();
    (links_lost() == before).then_some(lost)
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn no_pop_loses_its_element_while_other_nodes_stand_still() {
    for level in ["quorum", "linearizable"] {
        let options = ["--layout", "ring", "--durability", "interval", "--default-level", level];
        let cluster = Cluster::start_with_options(3, &options);
        for paused in [&[1][..], &[1, 2]] {
            let lost = (0..5).find_map(|_| pop_beside_a_pause(&cluster, paused));
            assert_eq!(lost, Some(Vec::new()), "at {level}, while {paused:?} stood still");
        }
    }
}

#[test]
fn a_request_of_many_keys_is_refused_without_a_majority() {
    // A change waits a second for a majority. With a second for each window of keys, the client would give up.
    const KEYS: usize = 10_000;
    let mut cluster = Cluster::start_with_options(3, &["--layout", "ring", "--durability", "none"]);
    cluster.end(Signal::KILL, 1..3);
    wait_until("the links are closed", || cluster.links(0) == 0);
    let keys: Vec<String> = (0..KEYS).map(|key| format!("key:{key}")).collect();
    for level in [Level::Quorum, Level::All, Level::Linearizable] {
        for name in ["MGET", "EXISTS", "TOUCH", "MSET", "DEL", "UNLINK"] {
            let mut client = cluster.resp(0);
            assert_eq!(call(&mut client, &format!("CONSISTENCY {level:?}")), Reply::ok());
            let error = call(&mut client, &format!("{name} {}", keys.join(" "))).error();
            assert!(error.starts_with("UNAVAILABLE "), "{name} at {level:?}: {error}");
        }
        let requests: [fn(&[u8]) -> Request<'_>; 2] =
            [|key| Request::Get { key }, |key| Request::Remove { key, condition: Condition::Present }];
        for request in requests {
            let mut client = cluster.native(0, level);
            let mut batch = client.batch();
            keys[..1_000].iter().for_each(|key| _ = batch.push(request(key.as_bytes())).unwrap());
            let answers = batch.run().unwrap();
            assert_eq!(answers.iter().filter(|it| matches!(it, Outcome::Refused { .. })).count(), 1_000);
        }
    }
}
