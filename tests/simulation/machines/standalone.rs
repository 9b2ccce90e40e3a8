//! A standalone node with four workers is one server: the history of [`Workload`] is strictly serializable as a whole.
//!
//! Invariant: the node's threads lose their cores in the middle of turns. Under every other seed they find shards
//! taken, and under every third one connections move between them. A crash ends a history, whose last read goes to the
//! next process, and loses nothing that a client was told.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use annulus::config::Durability;
use annulus::server::simulated::Kernel;
use fastrand::Rng;
use support::harness::Reply;
use support::seeded_bug::{SeededBug, with_bug};
use support::workload::{Fault, Mix, Tally, Workload};

use super::cluster::{Cluster, Layout, Verdict};
use super::connection::Connection;
use super::simulate;
use super::system::OUTSIDE;
use crate::panics::unless_asserted;
use crate::seeds::{Total, fixed_and_fresh, hold, many, number_in_environment};

const CLIENTS: usize = 6;
const SUBSCRIBERS: usize = 2;

/// The pipelines of each client in a history, and the histories of a run.
const PIPELINES: usize = 12;
const HISTORIES: usize = 3;

/// The most seeds that it may take to find a seeded bug.
const SEEDS_FOR_A_BUG: u64 = 300;

impl Total for Tally {
    fn add(&mut self, other: &Self) {
        Self::add(self, other);
    }
}

fn random_layout() -> Layout {
    let durability = [Durability::None, Durability::None, Durability::Interval, Durability::Always];
    let durability = durability[fastrand::usize(..durability.len())];
    Layout { is_standalone: true, nodes: 1, workers: 4, durability, ..Layout::default() }
}

fn connect(cluster: &Cluster) -> Verdict<Connection> {
    Connection::resp(&cluster.system, 0).map_err(|error| format!("the node does not accept: {error}"))
}

/// Ends the process in a way that its durability covers, and starts it again.
fn crash(cluster: &Cluster) {
    if cluster.layout.durability == Durability::Always && fastrand::bool() {
        cluster.cut_power(0);
    } else {
        cluster.kill(0);
    }
    cluster.start(0);
}

/// Lets the clients work. If the node `crashes`, it does so when the first of them has a random part left.
fn work(cluster: &Rc<Cluster>, workload: &Rc<Workload>, crashes: bool) -> Verdict {
    let connections: Vec<Connection> = (0..CLIENTS).map(|_| connect(cluster)).collect::<Verdict<_>>()?;
    let (connections, workload, own) = (RefCell::new(connections), Rc::clone(workload), Rc::clone(cluster));
    let (crashes_at, crashing) = (fastrand::usize(1..PIPELINES), Rc::new(RefCell::new(None)));
    let thread = Rc::clone(&crashing);
    let are_served = cluster.at_once(CLIENTS, move |cluster, client| {
        let mut open = connections.borrow_mut().pop().expect("each client has one");
        let random = &mut Rng::with_seed(fastrand::u64(..));
        (0..PIPELINES).all(|pipeline| {
            if crashes && pipeline == crashes_at && thread.borrow().is_none() {
                let own = Rc::clone(&own);
                thread.replace(Some(cluster.system.start(OUTSIDE, move || {
                    own.system.sleep(Duration::from_micros(fastrand::u64(..4_000)));
                    crash(&own);
                })));
            }
            workload.send_any(client as u32, &mut open, random)
        })
    });
    match crashing.take() {
        Some(thread) => cluster.system.join(thread),
        None if are_served.contains(&false) => return Err("a healthy node has failed a request".into()),
        None => {}
    }
    cluster.wait_until_healthy()
}

/// Records a history from an empty database on, and judges it.
fn judge_a_history(cluster: &Rc<Cluster>) -> Verdict<Tally> {
    let workload = Rc::new(Workload::new(if fastrand::bool() { Mix::Lasting } else { Mix::ExpiringField }));
    let crashes = cluster.layout.durability != Durability::None && fastrand::u8(..3) > 0;
    cluster.served(0, &["FLUSHALL"])?;
    let (mut subscribers, complete) = (Vec::new(), Rc::new(RefCell::new(Vec::new())));
    for _ in 0..SUBSCRIBERS {
        let (mut open, workload, complete) = (connect(cluster)?, Rc::clone(&workload), Rc::clone(&complete));
        if !Workload::subscribe(&mut open) {
            return Err("a healthy node refuses a subscriber".into());
        }
        subscribers.push(cluster.system.start(OUTSIDE, move || {
            let is_complete = workload.listen(&mut open);
            complete.borrow_mut().push(is_complete);
        }));
    }
    work(cluster, &workload, crashes)?;
    let is_concluded = workload.conclude(&mut connect(cluster)?);
    subscribers.into_iter().for_each(|thread| cluster.system.join(thread));
    if !is_concluded || !crashes && complete.take().contains(&false) {
        return Err("the last read has failed, or its message has not arrived".into());
    }
    match workload.judge() {
        Ok(tally) => Ok(tally),
        // A crash leaves dozens of unknown outcomes, and the search cannot always try all their combinations.
        Err(Fault::Undecided(_)) if crashes => Ok(Tally::of_undecided()),
        Err(fault) => {
            if number_in_environment("STANDALONE_SEED").is_some() {
                println!("{}", workload.describe().join("\n"));
            }
            Err(fault.to_string())
        }
    }
}

fn run(seed: u64, is_shown: bool) -> Verdict<Tally> {
    simulate(seed, is_shown, random_layout, move |cluster| {
        let mut total = Tally::default();
        cluster.machine(0, |machine| machine.taken_shards_percent = [0, 25, 0, 95][seed as usize % 4]);
        cluster.machine(0, |machine| machine.moves_percent = [0, 0, 20][seed as usize % 3]);
        for _ in 0..HISTORIES {
            cluster.machine(0, |machine| machine.preemption_odds = [2, 4, 16][fastrand::usize(..3)]);
            total.add(&judge_a_history(cluster)?);
        }
        Ok(total)
    })
}

fn run_and_tell(seeds: impl Iterator<Item = u64> + Send) {
    let (seeds, tally) = hold("STANDALONE", seeds, |seed| run(seed, false));
    let [done, unknown, messages, undecided] =
        ["done", "unknown", "message", "undecided"].map(|what| tally.of(what));
    println!(
        "{seeds} seeds of a standalone node: {done} requests done, {unknown} unknown, {messages} messages, \
         {undecided} histories undecided"
    );
    assert!(undecided <= 1 + seeds / 200, "the checker gives up too often");
    assert!(
        done > 400 * seeds && unknown > 0 && tally.of("aborted") > 0 && tally.of("refused") == 0,
        "{tally:?}"
    );
    assert_eq!(tally.lacks(Mix::ExpiringField), [""; 0]);
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn a_standalone_node_shows_one_order_to_all_its_clients() {
    match number_in_environment("STANDALONE_SEED") {
        Some(seed) => println!("{:?}", run(seed, true).unwrap_or_else(|why| panic!("{why}"))),
        None => many("STANDALONE").map_or_else(|| run_and_tell(fixed_and_fresh(40)), run_and_tell),
    }
}

/// Asserts that with a bug the history of some seed has an anomaly with these words, and that it has none without.
fn histories_find(bug: SeededBug, words: &str) {
    let is_violated = |&seed: &u64| {
        let judge = move || with_bug(bug, || run(seed, false));
        let verdict = match bug {
            // An assertion may stop the node before a client sees anything. Such a seed has not found the bug.
            SeededBug::ReadSetChangeIgnored => {
                let thread = std::thread::spawn(move || unless_asserted("with their own base", judge));
                thread.join().expect("nothing else panics")
            }
            _ => Some(judge()),
        };
        let why = verdict.and_then(Result::err).inspect(|why| println!("seed {seed} with {bug:?}: {why}"));
        why.is_some_and(|why| why.starts_with("not strictly serializable") && why.contains(words))
    };
    let seed = (0..SEEDS_FOR_A_BUG).find(is_violated);
    let seed = seed.unwrap_or_else(|| panic!("{bug:?} is not found"));
    println!("seed {seed} finds {bug:?}");
    run(seed, false).unwrap_or_else(|why| panic!("{why}\nSTANDALONE_SEED={seed} shows what happened"));
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn histories_show_a_command_that_has_seen_several_moments() {
    histories_find(SeededBug::KeysHandledOneByOne, "a read is torn");
    histories_find(SeededBug::KeysListedShardByShard, "KEYS");
    histories_find(SeededBug::ReadSetChangeIgnored, "is_large: true");
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn histories_show_a_message_that_is_out_of_order() {
    histories_find(SeededBug::MessagesQueuedAfterUnlock, "PUBLISH");
    histories_find(SeededBug::MessageSentBeforeSaved, "PUBLISH");
}

/// One client lets numbered values expire, and then stores each number. The others read that number, and then the key,
/// with `reads` whose replies are these two values or a list of them.
fn read_behind_expiries(cluster: &Rc<Cluster>, reads: &'static [&'static [&'static str]]) -> Verdict {
    const VALUES: u32 = 40;
    cluster.machine(0, |machine| machine.preemption_odds = 2);
    let number = |reply: Reply| {
        if let Reply::Bulk(it) = reply { str::from_utf8(&it).ok()?.parse().ok() } else { None }
    };
    let are_ordered = cluster.at_once(CLIENTS, move |cluster, client| -> std::io::Result<bool> {
        let mut open = Connection::resp(&cluster.system, 0)?;
        for value in (1..=VALUES).map(|value| value.to_string()).filter(|_| client == 0) {
            open.call(&["SET", "expiring", &value, "PX", "1"])?;
            while open.call(&["GET", "expiring"])? != Reply::Null {}
            open.call(&["SET", "expired", &value])?;
        }
        let mut expired: Option<u32> = None;
        while expired != Some(VALUES) {
            open.post(&reads.repeat(8))?;
            for _ in 0..8 {
                let [first, second] = match open.reply()? {
                    Reply::List(both) => both.try_into().expect("a script returns two values"),
                    first => [first, open.reply()?],
                };
                expired = number(first);
                if number(second).is_some_and(|found| Some(found) <= expired) {
                    return Ok(false);
                }
            }
        }
        Ok(true)
    });
    match are_ordered.into_iter().collect::<Result<Vec<bool>, _>>().map_err(|error| error.to_string())? {
        all if all.contains(&false) => Err("a value was found after it had expired".into()),
        _ => Ok(()),
    }
}

/// Asserts that a scenario ends well, and with a seeded bug fails for this reason.
fn holds_and_finds(scenario: fn(&Rc<Cluster>) -> Verdict, bug: SeededBug, reason: &str) {
    let run =
        |seed| simulate(seed, false, || Layout { durability: Durability::None, ..random_layout() }, scenario);
    (0..8).for_each(|seed| assert_eq!(run(seed), Ok(()), "seed {seed}"));
    let why = with_bug(bug, || (0..SEEDS_FOR_A_BUG).find_map(|seed| run(seed).err()));
    assert_eq!(why.as_deref(), Some(reason));
}

/// Half of the clients rename one value back and forth. The others must find it under exactly one name, in the last
/// reply to `reads`.
fn read_beside_renames(cluster: &Rc<Cluster>, reads: &'static [&'static [&'static str]]) -> Verdict {
    cluster.served(0, &["SET", "here", "v"])?;
    cluster.machine(0, |machine| machine.preemption_odds = 2);
    let are_whole = cluster.at_once(CLIENTS, move |cluster, client| -> std::io::Result<bool> {
        let mut open = Connection::resp(&cluster.system, 0)?;
        let renames: [&[&str]; 2] = [&["RENAME", "here", "there"], &["RENAME", "there", "here"]];
        for round in 0..100 {
            let requests = if client % 2 == 0 { &renames[round % 2..][..1] } else { reads };
            open.post(requests)?;
            let last = requests.iter().map(|_| open.reply()).last().expect("there is one")?;
            if matches!(last, Reply::List(both) if (both[0] == Reply::Null) == (both[1] == Reply::Null)) {
                return Ok(false);
            }
        }
        Ok(true)
    });
    match are_whole.into_iter().collect::<Result<Vec<bool>, _>>().map_err(|error| error.to_string())? {
        all if all.contains(&false) => Err("a read has seen two moments".into()),
        _ => Ok(()),
    }
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn keys_that_are_read_without_locks_are_those_of_one_moment() {
    for bug in [SeededBug::KeysReadOnce, SeededBug::AbsenceUncounted] {
        let scenario = |cluster: &_| read_beside_renames(cluster, &[&["MGET", "here", "there"]]);
        holds_and_finds(scenario, bug, "a read has seen two moments");
    }
    holds_and_finds(
        |cluster| read_beside_renames(cluster, &[&["MULTI"], &["GET", "here"], &["GET", "there"], &["EXEC"]]),
        SeededBug::ProgramReadsOnce,
        "a read has seen two moments",
    );
}

#[test]
fn a_key_that_was_found_expired_stays_so() {
    holds_and_finds(
        |cluster| read_behind_expiries(cluster, &[&["GET", "expired"], &["GET", "expiring"]]),
        SeededBug::ExpiryByTimeOfTurn,
        "a value was found after it had expired",
    );
}

#[test]
fn a_key_that_was_found_expired_stays_so_for_a_script_that_has_not_declared_it() {
    const SCRIPT: &str = "return {redis.call('GET', 'expired'), redis.call('GET', 'expiring')}";
    holds_and_finds(
        |cluster| read_behind_expiries(cluster, &[&["EVAL_RO", SCRIPT, "0"]]),
        SeededBug::FurtherKeyOfLaterTime,
        "a value was found after it had expired",
    );
}

/// Scripts follow a chain of keys, each of which names the next, while shards are locked.
fn follow_a_chain(cluster: &Rc<Cluster>) -> Verdict {
    const SCRIPT: &str =
        "local key = KEYS[1] for _ = 1, 3 do key = redis.call('GET', key) or 'none' end return key";
    cluster.served(0, &["MSET", "a", "b", "b", "c", "c", "end"])?;
    let percent = [30, 100][fastrand::usize(..2)];
    cluster.machine(0, |machine| machine.taken_shards_percent = percent);
    let ends = cluster.at_once(CLIENTS, |cluster, _| cluster.served(0, &["EVAL", SCRIPT, "1", "a"]));
    let ends: Vec<Reply> = ends.into_iter().collect::<Verdict<_>>()?;
    if ends.iter().all(|end| *end == Reply::bulk("end")) { Ok(()) } else { Err("a key was missed".into()) }
}

#[test]
fn a_script_finds_its_keys_although_their_shards_are_taken() {
    holds_and_finds(follow_a_chain, SeededBug::LockedShardIgnored, "a key was missed");
}

/// A helper runs a write, because its shard is always taken. The power fails as soon as the client has the reply.
fn cut_power_behind_a_helper(cluster: &Rc<Cluster>) -> Verdict {
    cluster.machine(0, |machine| machine.taken_shards_percent = 100);
    for write in [&["SET", "string", "v"][..], &["HSET", "hash", "f", "v"]] {
        cluster.served(0, write)?;
        cluster.cut_power(0);
        cluster.start(0);
        cluster.wait_until_healthy()?;
        if cluster.served(0, &["EXISTS", write[1]])? != Reply::Integer(1) {
            return Err("an acknowledged write is gone".into());
        }
    }
    Ok(())
}

#[test]
fn the_reply_to_a_write_of_a_helper_waits_for_the_disk() {
    let layout = || Layout { durability: Durability::Always, ..random_layout() };
    let run = |seed| simulate(seed, false, layout, cut_power_behind_a_helper);
    (0..4).for_each(|seed| assert_eq!(run(seed), Ok(()), "seed {seed}"));
    let why =
        with_bug(SeededBug::HelperForgetsGroup, || (0..SEEDS_FOR_A_BUG).find_map(|seed| run(seed).err()));
    assert_eq!(why.as_deref(), Some("an acknowledged write is gone"));
}

/// Scripts publish the time that they were told. Those of one client are large.
fn publish_times(cluster: &Rc<Cluster>) -> Verdict {
    const MESSAGES: usize = 8;
    const SCRIPT: &str = "local time = redis.call('TIME') \
        if ARGV[1] == '0' then redis.pcall('RESTORE', KEYS[1], 0, string.rep('payload!', 16000)) end \
        return redis.call('PUBLISH', 'times', string.format('%d%06d', time[1], time[2]))";
    cluster.machine(0, |machine| machine.preemption_odds = 2);
    let mut subscriber = connect(cluster)?;
    subscriber.call(&["SUBSCRIBE", "times"]).map_err(|error| error.to_string())?;
    let published = cluster.at_once(CLIENTS, |cluster, client| {
        let client = client.to_string();
        (0..MESSAGES).try_for_each(|_| cluster.served(0, &["EVAL", SCRIPT, "1", &client, &client]).map(drop))
    });
    published.into_iter().collect::<Verdict>()?;
    let time = |_| match subscriber.reply() {
        Ok(Reply::List(ref message)) if let [.., Reply::Bulk(time)] = &message[..] => Ok(time.clone()),
        other => Err(format!("{other:?} is no message")),
    };
    let times: Vec<Vec<u8>> = (0..CLIENTS * MESSAGES).map(time).collect::<Verdict<_>>()?;
    if times.is_sorted() { Ok(()) } else { Err("a message has passed one of an earlier time".into()) }
}

#[test]
fn messages_arrive_in_the_order_of_their_times() {
    holds_and_finds(
        publish_times,
        SeededBug::MessageOfEarlierMomentQueued,
        "a message has passed one of an earlier time",
    );
}

/// The microseconds of a reply to TIME.
fn microseconds(time: &Reply) -> Option<u64> {
    let Reply::List(parts) = time else { return None };
    let [Reply::Bulk(seconds), Reply::Bulk(micros)] = &parts[..] else { return None };
    let number = |text| str::from_utf8(text).ok()?.parse::<u64>().ok();
    Some(number(seconds)? * 1_000_000 + number(micros)?)
}

/// Watches a key for a transaction that does not use it. Returns whether that was aborted, and two times: between them
/// the key must have changed if it was, and must not have changed otherwise.
fn watch_for_a_while(cluster: &Cluster, open: &mut Connection) -> Option<(bool, u64, u64)> {
    let time =
        |open: &mut Connection| microseconds(&open.call(&["EVAL", "return redis.call('TIME')", "0"]).ok()?);
    let before = time(open)?;
    open.call(&["WATCH", "key"]).ok()?;
    let watched = time(open)?;
    cluster.system.sleep(Duration::from_micros(fastrand::u64(..2_000)));
    open.post(&[&["MULTI"], &["TIME"], &["EXEC"]]).ok()?;
    match [open.reply().ok()?, open.reply().ok()?, open.reply().ok()?] {
        [.., Reply::List(replies)] => Some((false, watched, microseconds(replies.first()?)?)),
        _ => Some((true, before, time(open)?)),
    }
}

/// Large scripts change a key and return their times, while other clients watch it.
fn watch_beside_large_scripts(cluster: &Rc<Cluster>) -> Verdict {
    const SCRIPT: &str = "local time = redis.call('TIME') \
        redis.pcall('RESTORE', 'never', 0, string.rep('payload!', 16000)) \
        redis.call('INCR', KEYS[1]) \
        return time";
    cluster.machine(0, |machine| machine.preemption_odds = 2);
    let (changes, spans) = (Rc::new(RefCell::new(Vec::new())), Rc::new(RefCell::new(Vec::new())));
    let seen = (Rc::clone(&changes), Rc::clone(&spans));
    let are_served = cluster.at_once(3, move |cluster, client| {
        let mut open = connect(cluster).ok()?;
        for _ in 0..12 {
            if client == 0 {
                let time = microseconds(&open.call(&["EVAL", SCRIPT, "1", "key"]).ok()?)?;
                seen.0.borrow_mut().push(time);
                cluster.system.sleep(Duration::from_micros(fastrand::u64(..8_000)));
            } else {
                let span = watch_for_a_while(cluster, &mut open)?;
                seen.1.borrow_mut().push(span);
            }
        }
        Some(())
    });
    are_served.into_iter().collect::<Option<()>>().ok_or("a healthy node has failed a request")?;
    let is_right = |&(is_aborted, from, to): &(bool, u64, u64)| {
        is_aborted == changes.borrow().iter().any(|time| (from..to).contains(time))
    };
    if spans.take().iter().all(is_right) { Ok(()) } else { Err("a watch contradicts the times".into()) }
}

#[test]
fn a_watch_sees_the_change_of_a_large_script_at_the_time_of_that_script() {
    holds_and_finds(
        watch_beside_large_scripts,
        SeededBug::CheckOfWatchIsNoRead,
        "a watch contradicts the times",
    );
}

/// A client sends the requests `before`, a push and a pop in one pipeline, while another is blocked on the list.
fn pop_behind_a_push(cluster: &Rc<Cluster>, before: &[&[&str]]) -> Verdict {
    let (waiter, mut pusher) = (connect(cluster)?, connect(cluster)?);
    let mut pipeline = || -> std::io::Result<_> {
        waiter.post(&[&["BLPOP", "jobs", "0"]])?;
        let has_one = |info: &[u8]| String::from_utf8_lossy(info).contains("\nblocked_clients:1");
        while !matches!(pusher.call(&["INFO", "clients"])?, Reply::Bulk(info) if has_one(&info)) {}
        pusher.post(&[before, &[&["RPUSH", "jobs", "first"], &["LPOP", "jobs"]]].concat())?;
        before.iter().try_for_each(|_| pusher.reply().map(drop))?;
        Ok([pusher.reply()?, pusher.reply()?])
    };
    match pipeline().map_err(|error| error.to_string())? {
        [Reply::Integer(1), Reply::Null] => Ok(()),
        _ => Err("a pop has passed a blocked client".into()),
    }
}

#[test]
fn a_pipeline_takes_nothing_from_a_blocked_client() {
    let fault = "a pop has passed a blocked client";
    holds_and_finds(|cluster| pop_behind_a_push(cluster, &[]), SeededBug::BatchPassesBlockedClients, fault);
    let behind_a_hash =
        |cluster: &Rc<Cluster>| pop_behind_a_push(cluster, &[&["HSET", "job", "state", "new"]]);
    holds_and_finds(behind_a_hash, SeededBug::BatchPassesBlockedClients, fault);
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn a_seed_of_a_standalone_node_is_the_same_run_each_time() {
    let runs = || (0..4).map(|seed| run(seed, false)).collect::<Vec<_>>();
    assert_eq!(std::thread::spawn(runs).join().expect("it does not panic"), runs());
}
