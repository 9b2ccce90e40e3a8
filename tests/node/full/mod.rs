//! A full node, standalone or in a cluster: no command adds data beyond the limit, and it can always be drained.

mod samples;

use std::collections::BTreeSet;

use annulus_testbed::SmallDisk;
use support::harness::{Client, Process, Reply, request, wait_until};
use support::needs::small_disk;

use samples::{ADDING, DRAINING, FLUSHING, ONLY_ALONE, RESIZING_NOTHING, SWAPPING, fixtures};

/// The least limit that a node takes, and its reserve.
const LIMIT: u64 = 16 << 20;
const RESERVE: u64 = LIMIT / 16;
const LONG_BYTES: usize = 8000;

/// The ways in which a command can reach the store.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Path {
    Alone,
    Transaction,
    Script,
    /// In a script that reads so much that a helper evaluates it.
    Large,
}

const PATHS: [Path; 4] = [Path::Alone, Path::Transaction, Path::Script, Path::Large];

/// A client of each node. Commands go to the first one.
pub(crate) struct Nodes {
    clients: Vec<Client>,
    payload: Vec<u8>,
    /// The long names that were used since they were last removed, and how many there have been.
    names: Vec<Vec<u8>>,
    named: usize,
}

fn is_refused(reply: &Reply) -> bool {
    matches!(reply, Reply::Error(text) if text.starts_with("OOM "))
}

fn name_of(sample: &str) -> &str {
    sample.split(' ').next().unwrap()
}

impl Nodes {
    pub(crate) fn new(mut clients: Vec<Client>) -> Self {
        clients[0].call(&["SET", "payload", "v"]);
        let Reply::Bulk(payload) = clients[0].call(&["DUMP", "payload"]) else { panic!("no payload") };
        Self { clients, payload, names: Vec::new(), named: 0 }
    }

    fn words(&mut self, line: &str, repetition: usize) -> Vec<Vec<u8>> {
        let word = |word: &str| match word {
            "@" => {
                self.named += 1;
                self.names.push(format!("{:<LONG_BYTES$}", self.named).into_bytes());
                self.names.last().unwrap().clone()
            }
            "$" => vec![b'v'; LONG_BYTES],
            "#" => repetition.to_string().into_bytes(),
            "%" => self.payload.clone(),
            word => word.into(),
        };
        line.split(' ').map(word).collect()
    }

    fn call(&mut self, line: &str) -> Reply {
        let words = self.words(line, 0);
        self.clients[0].call(&words)
    }

    #[track_caller]
    fn must(&mut self, line: &str) -> Reply {
        let reply = self.call(line);
        assert!(!matches!(reply, Reply::Error(_)), "{}: {reply:?}", name_of(line));
        reply
    }

    fn eval(&mut self, script: &str, rest: &str) -> Reply {
        let words = [vec!["EVAL".into(), script.into()], self.words(rest, 0)].concat();
        self.clients[0].call(&words)
    }

    fn run(&mut self, path: Path, words: Vec<Vec<u8>>) -> Reply {
        let client = &mut self.clients[0];
        let script = match path {
            Path::Alone => return client.call(&words),
            Path::Transaction => {
                client.send(&[request(&["MULTI"]), request(&words), request(&["EXEC"])].concat());
                let [.., executed] = [(); 3].map(|()| client.reply());
                return if let Reply::List(mut replies) = executed { replies.remove(0) } else { executed };
            }
            Path::Script => "return redis.call(unpack(ARGV))",
            Path::Large => "redis.call('LPOS', 'many', 'absent') return redis.call(unpack(ARGV))",
        };
        client.call(&[vec!["EVAL".into(), script.into(), "0".into()], words].concat())
    }

    /// The most that any node has in use.
    fn used(&mut self) -> u64 {
        self.clients.iter_mut().map(|client| client.info("used_memory")).max().unwrap()
    }

    fn set_limit(&mut self, bytes: u64) {
        for client in &mut self.clients {
            assert_eq!(client.call(&["CONFIG", "SET", "maxmemory", &bytes.to_string()]), Reply::ok());
        }
    }

    /// Stores more than the least limit allows.
    fn add_ballast(&mut self) {
        self.set_limit(4 * LIMIT);
        (0..17).for_each(|number| _ = self.must(&format!("AT all SETRANGE ballast{number} 1000000 v")));
        self.must("AT all SETRANGE ballast 1000000 v");
        wait_until("all have it", || self.clients.iter_mut().all(|it| it.info("used_memory") > LIMIT));
    }

    /// Stores what the samples need.
    pub(crate) fn prepare(&mut self) {
        fixtures().iter().for_each(|line| _ = self.must(line));
        if self.must("EXISTS many") == Reply::Integer(0) {
            self.must(&format!("RPUSH many{}", " e".repeat(25_000)));
        }
    }

    fn remove_long_names(&mut self) {
        let words = [vec!["DEL".into(), "growing".into()], std::mem::take(&mut self.names)].concat();
        assert!(matches!(self.clients[0].call(&words), Reply::Integer(_)));
    }

    /// Repeats a command until it is refused for memory, and returns how often it was not.
    #[track_caller]
    fn repeat_until_refused(
        &mut self,
        what: &str,
        most: usize,
        mut act: impl FnMut(&mut Self, usize) -> Reply,
    ) -> usize {
        for repetition in 0..most {
            match act(self, repetition) {
                reply if is_refused(&reply) => return repetition,
                // A write that was sent twice to a late replica ends as unknown, even if both copies are refused.
                Reply::Error(text) if text.contains("TIMEOUT too few replicas confirmed the write") => {}
                Reply::Error(text) => panic!("{what}: {text}"),
                _ => {}
            }
        }
        panic!("{what} is never refused: {} bytes are in use", self.used());
    }

    /// Runs each sample that drains a node. It is refused neither for memory nor for the disk.
    pub(crate) fn drain_on(&mut self, path: usize) {
        let path = PATHS[path];
        let added = self.call("SETNX @ v");
        assert!(is_refused(&added), "it is not full: {added:?}");
        for sample in DRAINING.iter().filter(|it| path == Path::Alone || !ONLY_ALONE.contains(&name_of(it))) {
            let mut words = self.words(sample, 0);
            if name_of(sample) == "DELV" {
                let Reply::List(found) = self.must("GETV s3") else { panic!("s3 has a version") };
                let Reply::Bulk(version) = found[1].clone() else { panic!("{found:?}") };
                words[2] = version;
            }
            let reply = self.run(path, words);
            assert!(
                !matches!(reply, Reply::Error(_) | Reply::Null | Reply::Integer(0)),
                "{sample}, {path:?}: {reply:?}"
            );
        }
    }
}

#[test]
fn every_command_that_writes_has_a_sample() {
    let process = Process::start(&[]);
    let Reply::List(rows) = Client::connect(process.address).call(&["COMMAND"]) else { panic!("no table") };
    let writing = rows.iter().filter_map(|row| {
        let Reply::List(row) = row else { panic!("{row:?}") };
        let (Reply::Bulk(name), Reply::List(flags)) = (&row[0], &row[2]) else { panic!("{row:?}") };
        flags.contains(&Reply::Simple("write".into())).then(|| String::from_utf8_lossy(name).to_uppercase())
    });
    let samples = [ADDING, DRAINING, FLUSHING, &[RESIZING_NOTHING, SWAPPING]].concat();
    let sampled: BTreeSet<_> = samples.into_iter().map(|sample| name_of(sample).to_owned()).collect();
    assert_eq!(writing.collect::<BTreeSet<_>>(), sampled);
}

/// Each sample that adds data is repeated on each path, with little memory left, until it is refused.
pub(crate) fn assert_no_command_passes_the_limit(mut nodes: Nodes) {
    nodes.add_ballast();
    // The resident memory that a node tolerates beside its values grows with its limit.
    (0..40).for_each(|number| _ = nodes.must(&format!("AT all SETRANGE more{number} 1000000 v")));
    nodes.prepare();
    // Replicas also hold locks and records, and catch up with each other.
    let excess = if nodes.clients.len() > 1 { RESERVE / 4 } else { 0 };
    for (sample, path) in ADDING.iter().flat_map(|sample| PATHS.map(|path| (*sample, path))) {
        if path != Path::Alone && ONLY_ALONE.contains(&name_of(sample)) {
            continue;
        }
        // Unused memory of the allocator can halve the limit, and the values must fit even then.
        nodes.set_limit(8 * LIMIT);
        nodes.must(&format!("RPUSH growing{}", " e".repeat(20)));
        let (what, limit) = (format!("{sample}, {path:?}"), nodes.used() + 5 * LONG_BYTES as u64);
        nodes.set_limit(limit);
        // The limit is lower while the allocator holds much unused memory.
        wait_until(&format!("{what} is stored while it fits"), || {
            let stored = nodes.repeat_until_refused(&what, 20, |nodes, repetition| {
                let words = nodes.words(sample, repetition);
                nodes.run(path, words)
            });
            stored > 0
        });
        assert!(nodes.used() <= limit + excess, "{what}");
        nodes.remove_long_names();
    }
}

/// The limit is far below what is in use, so nothing that a sample frees helps the next one.
pub(crate) fn assert_every_command_that_drains_goes_on(mut nodes: Nodes) {
    for (number, path) in PATHS.into_iter().enumerate() {
        nodes.add_ballast();
        nodes.prepare();
        let used = nodes.used();
        nodes.set_limit(LIMIT);
        nodes.drain_on(number);
        let words = nodes.words(RESIZING_NOTHING, 0);
        assert_eq!(nodes.run(path, words), Reply::ok());
        assert!(nodes.used() <= used + RESERVE);
        nodes.must(FLUSHING[number % 2]);
        wait_until("it takes data again", || nodes.call("SET @ v") == Reply::ok());
    }
}

/// Scripts that hand out jobs get half of the reserve, plain consumers the rest, and producers none of it.
pub(crate) fn assert_the_reserve_is_shared_and_bounded(mut nodes: Nodes) {
    const HAND_OUT: &str = "redis.call('LPOP', KEYS[1]) return redis.call('SET', KEYS[2], 'active')";
    nodes.add_ballast();
    nodes.prepare();
    nodes.must(&format!("RPUSH jobs{}", " e".repeat(300)));
    let limit = nodes.used();
    nodes.set_limit(limit);
    nodes.must("SCRIPT LOAD return(1)");
    assert_eq!(nodes.eval("#!lua flags=allow-oom\nreturn redis.call('SET', KEYS[1], 1)", "1 @"), Reply::ok());
    assert!(is_refused(
        &nodes.eval("redis.call('LPOP', 'absent') return redis.call('SET', KEYS[1], 1)", "1 @")
    ));
    let handed_out = nodes.repeat_until_refused("a script", 100, |nodes, _| nodes.eval(HAND_OUT, "2 jobs @"));
    let moved = nodes.repeat_until_refused("LMOVE", 100, |nodes, _| nodes.call("LMOVE jobs @ LEFT LEFT"));
    assert!(handed_out > 40 && moved > 40, "{handed_out} and {moved}");
    wait_until("no more than the reserve is taken", || {
        nodes.used() <= limit + limit / 16 + 2 * LONG_BYTES as u64
    });
    // What is freed goes back to the reserve.
    for _ in 0..3 {
        let name = nodes.names.remove(5);
        assert_eq!(nodes.clients[0].call(&[&b"DEL"[..], &name]), Reply::Integer(1));
    }
    assert!(is_refused(&nodes.call("SETNX @ v")));
    assert_eq!(nodes.must("LPOP jobs"), Reply::bulk("e"));
}

/// A queue that has filled the node is drained by a third, first by pops and then by a script over two keys.
pub(crate) fn assert_a_collection_gives_its_memory_back(mut nodes: Nodes) {
    nodes.set_limit(LIMIT);
    let push = format!("RPUSH queue{}", " $".repeat(20));
    let pushes = nodes.repeat_until_refused("RPUSH", 200, |nodes, _| nodes.call(&push));
    for (turn, used_percent_max) in [(0, 92), (1, 80)] {
        for _ in 0..pushes / 6 {
            let reply = match turn {
                0 => nodes.call("LPOP queue 20"),
                _ => nodes.eval(
                    "redis.call('LPOP', KEYS[1], 20) return redis.call('INCR', KEYS[2])",
                    "2 queue done",
                ),
            };
            assert!(!matches!(reply, Reply::Error(_)), "{reply:?}");
        }
        wait_until("the memory is free", || nodes.used() <= LIMIT * used_percent_max / 100);
    }
    assert_eq!(nodes.must("LLEN queue"), Reply::Integer(20 * (pushes - pushes / 6 * 2) as i64));
    wait_until("others can use it", || nodes.call("SETRANGE other 3000000 v") == Reply::Integer(3_000_001));
}

/// A full cache takes each kind of growth, and never evicts the collection that grows.
pub(crate) fn assert_a_cache_evicts_for_every_write(mut nodes: Nodes) {
    nodes.set_limit(LIMIT);
    for client in &mut nodes.clients {
        assert_eq!(client.call(&["CONFIG", "SET", "maxmemory-policy", "volatile"]), Reply::ok());
    }
    let value = "v".repeat(60_000);
    (0..300).for_each(|number| _ = nodes.must(&format!("SET k{number} {value} EX 1000")));
    let push = format!("RPUSH queue{}", " $".repeat(20));
    (0..10).for_each(|_| _ = nodes.must(&push));
    nodes.must("COPY queue copy");
    nodes.must("SETRANGE zeros 1500000 v");
    let long = "return redis.call('RPUSH', KEYS[1], string.rep('v', 1500000))";
    assert_eq!(nodes.eval(long, "1 queue"), Reply::Integer(201));
    let everywhere = "for i = 1, 200 do redis.call('HSET', 'h' .. i, 'f', ARGV[1]) end return 1";
    assert_eq!(nodes.eval(everywhere, "0 $"), Reply::Integer(1));
    wait_until("the limit holds", || nodes.used() <= LIMIT);
    assert!(is_refused(&nodes.call("SETRANGE more 12000000 v")), "no room is made for most of the limit");
}

/// The nodes have their files on `disk`.
pub(crate) fn assert_a_full_disk_is_drained(mut nodes: Nodes, disk: &SmallDisk) {
    let are_full =
        |nodes: &mut Nodes, is_full| nodes.clients.iter_mut().all(|it| it.info("disk_full") == is_full);
    for path in 0..PATHS.len() {
        nodes.prepare();
        disk.fill().expect("the disk fills");
        wait_until("it is full", || are_full(&mut nodes, 1));
        nodes.drain_on(path);
        assert!(is_refused(&nodes.call("HSET hash f2 w")));
        assert!(is_refused(&nodes.eval("return redis.call('HSET', KEYS[1], 'f2', 'w')", "1 hash")));
        std::fs::remove_file(disk.path.join("filler")).unwrap();
        wait_until("it has space again", || are_full(&mut nodes, 0));
    }
}

fn on_a_node(options: &[&str], check: impl FnOnce(Nodes)) {
    let process = Process::start(options);
    check(Nodes::new(vec![Client::connect(process.address)]));
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn no_command_passes_the_limit_on_any_path() {
    on_a_node(&[], assert_no_command_passes_the_limit);
}

#[test]
fn every_command_that_drains_goes_on_above_the_limit() {
    on_a_node(&[], assert_every_command_that_drains_goes_on);
}

#[test]
fn the_reserve_is_shared_and_bounded() {
    on_a_node(&[], assert_the_reserve_is_shared_and_bounded);
}

#[test]
fn a_collection_gives_its_memory_back() {
    on_a_node(&[], assert_a_collection_gives_its_memory_back);
}

#[test]
fn a_cache_evicts_for_every_write() {
    on_a_node(&[], assert_a_cache_evicts_for_every_write);
}

#[test]
fn no_element_is_longer_than_a_value_may_be() {
    on_a_node(&["--value-max", "7999"], |mut nodes| {
        nodes.must("RPUSH list e");
        let samples = [
            "RPUSH list $",
            "LSET list 0 $",
            "HSET k f $",
            "HSET k $ v",
            "SADD k $",
            "ZADD k 1 $",
            "XADD k * f $",
        ];
        for (sample, path) in samples.into_iter().flat_map(|sample| PATHS.map(|path| (sample, path))) {
            let words = nodes.words(sample, 0);
            assert!(
                nodes.run(path, words).error().contains("exceeds maximum allowed size"),
                "{sample}, {path:?}"
            );
        }
        assert_eq!(nodes.must("RPUSH @ e"), Reply::Integer(1), "keys have their own limit");
    });
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn a_full_disk_is_drained() {
    let Some(disk) = small_disk(200) else { return };
    let data = disk.path.join("data");
    let options = ["--data-dir", data.to_str().unwrap(), "--durability", "always"];
    on_a_node(&options, |nodes| assert_a_full_disk_is_drained(nodes, &disk));
}

#[test]
fn a_full_node_takes_writes_right_behind_a_flush() {
    for policy in ["noeviction", "allkeys"] {
        let node = Process::start(&["--memory-max", &LIMIT.to_string(), "--memory-policy", policy]);
        let (mut client, value) = (Client::connect(node.address), "v".repeat(1000));
        let sets =
            |keys: std::ops::Range<u32>| keys.flat_map(|key| request(&["SET", &key.to_string(), &value]));
        for first in (0..20_000).step_by(500) {
            client.send(&sets(first..first + 500).collect::<Vec<u8>>());
            (0..500).for_each(|_| drop(client.reply()));
        }
        client.send(&request(&["FLUSHALL"]).into_iter().chain(sets(0..50)).collect::<Vec<u8>>());
        assert!((0..=50).all(|_| client.reply() == Reply::ok()), "{policy}");
        assert_eq!(client.call(&["DBSIZE"]), Reply::Integer(50), "{policy}");
    }
}

#[test]
fn a_node_above_a_lowered_limit_takes_writes_right_behind_a_flush() {
    // With many keys in another database, only a walk tells how much memory a flush frees.
    for (flush, other_keys) in [("FLUSHALL", 0), ("FLUSHDB", 10), ("FLUSHDB", 6000)] {
        let node = Process::start(&[]);
        let mut client = Client::connect(node.address);
        for (database, keys, value) in [("1", other_keys, "v".into()), ("0", 100_000, "v".repeat(200))] {
            assert_eq!(client.call(&["SELECT", database]), Reply::ok());
            let keys: Vec<String> = (0..keys).map(|key: u32| key.to_string()).collect();
            for keys in keys.chunks(1000) {
                let words =
                    Vec::from_iter(["MSET"].into_iter().chain(keys.iter().flat_map(|key| [&**key, &value])));
                assert_eq!(client.call(&words), Reply::ok());
            }
        }
        // The keys take 24 MB. What the flush frees can halve the limit, and up to 2.5 MB stay charged for a moment.
        assert_eq!(client.call(&["CONFIG", "SET", "maxmemory", "8mb"]), Reply::ok());
        let sets = (0..50).flat_map(|key| request(&["SET", &key.to_string(), "v"]));
        client.send(&request(&[flush]).into_iter().chain(sets).collect::<Vec<u8>>());
        (0..=50).for_each(|_| assert_eq!(client.reply(), Reply::ok(), "{flush} beside {other_keys} keys"));
    }
}
