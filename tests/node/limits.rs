//! Limits that are reached and left again: connections, buffers, memory, descriptors. Freed memory goes to the system.

mod all_or_none;
mod budget;
mod cache;
mod expired;
mod outside_the_store;
mod resident;

use annulus::client::{Client as NativeClient, Error, Operations};
use annulus::config::{Password, StoreConfig, WorkerCount};
use annulus::message::Refusal;
use rustix::process::Signal;
use support::harness::{Client, Process, Reply, assert_serves, node, request, wait_until};
use support::scratch::Scratch;

#[test]
fn the_last_connection_is_served_and_the_next_is_told_why_not() {
    let node = node(|config| config.limits.connections_max = 10);
    let mut clients: Vec<_> = (0..10).map(|_| Client::connect(node.address())).collect();
    for client in &mut clients {
        assert_eq!(client.call(&["PING"]), Reply::Simple("PONG".into()));
    }
    for _ in 0..20 {
        let mut refused = Client::connect(node.address());
        assert_eq!(refused.reply().error(), "ERR max number of clients reached");
        assert_eq!(refused.next_reply(), None);
    }
    assert_eq!(clients[0].info("connected_clients"), 10);
    assert_eq!(clients[0].info("rejected_connections"), 20);
    clients.truncate(5);
    wait_until("there is room again", || clients[0].info("connected_clients") == 5);
    for _ in 0..5 {
        let mut client = Client::connect(node.address());
        assert_eq!(client.call(&["PING"]), Reply::Simple("PONG".into()));
        clients.push(client);
    }
}

#[test]
fn fifty_connections_spread_evenly_over_two_workers() {
    let node = node(|_| {});
    let mut clients = Vec::new();
    for _ in 0..50 {
        let mut client = Client::connect(node.address());
        assert_eq!(client.call(&["PING"]), Reply::Simple("PONG".into()));
        clients.push(client);
    }
    let loads = [clients[0].info("worker0_clients"), clients[0].info("worker1_clients")];
    assert_eq!(loads, [25, 25]);
    assert_eq!(clients[0].info("connected_clients"), 50);
    // Those who come all at once spread as well, but for those that two workers placed at the same moment.
    let burst: Vec<_> = (0..50).map(|_| Client::connect(node.address())).collect();
    wait_until("the burst is served", || clients[0].info("connected_clients") == 100);
    let loads = [clients[0].info("worker0_clients"), clients[0].info("worker1_clients")];
    assert!(loads[0].abs_diff(loads[1]) <= 4, "{loads:?}");
    drop(burst);
    // Handed over or not, each answers.
    for client in &mut clients {
        assert_eq!(client.call(&["PING"]), Reply::Simple("PONG".into()));
    }
}

#[test]
fn buffers_of_all_together_are_bounded() {
    let node = node(|config| {
        config.workers = WorkerCount::new(1).unwrap();
        config.limits.buffered_bytes_max = 8 << 20;
    });
    let mut healthy = Client::connect(node.address());
    let mut half = b"*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$4000000\r\n".to_vec();
    half.extend(vec![b'v'; 1_000_000]);
    let mut clients: Vec<_> = (0..12).map(|_| Client::connect(node.address())).collect();
    for client in &mut clients {
        client.try_send(&half);
        assert_eq!(healthy.call(&["PING"]), Reply::Simple("PONG".into()));
    }
    wait_until("some were ended", || healthy.info("connected_clients") < 13);
    wait_until("all was read", || {
        let read = healthy.info("total_net_input_bytes");
        read >= 8_000_000
    });
    assert!(healthy.info("buffered_bytes") <= 8 << 20);
    assert!(healthy.info("connected_clients") >= 4, "only as many as need be are ended");
    drop(clients);
    wait_until("all are gone", || healthy.info("connected_clients") == 1);
    assert_eq!(healthy.info("buffered_bytes"), 0);
    assert_serves(node.address());
}

#[test]
fn whoever_is_ended_for_the_buffers_of_all_is_told() {
    let node = node(|config| config.limits.buffered_bytes_max = 1 << 20);
    let mut client = Client::connect(node.address());
    client.send(b"*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$8000000\r\n");
    client.try_send(&vec![b'v'; 8_000_000]);
    let error = client.reply().error();
    assert!(error.starts_with("OVERLOADED"), "{error}");
    assert_eq!(client.next_reply(), None);
}

#[test]
fn the_connection_that_holds_most_is_cut_and_not_the_newest() {
    let node = node(|config| {
        config.workers = WorkerCount::new(1).unwrap();
        config.limits.buffered_bytes_max = 8 << 20;
    });
    let mut observer = Client::connect(node.address());
    let half = |bytes: usize| {
        let mut half = b"*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$8000000\r\n".to_vec();
        half.extend(vec![b'v'; bytes]);
        half
    };
    let mut greedy = Client::connect(node.address());
    greedy.send(&half(3_000_000));
    let mut modest: Vec<_> = (0..60).map(|_| Client::connect(node.address())).collect();
    for client in &mut modest {
        client.send(&half(100_000));
    }
    let error = greedy.reply().error();
    assert!(error.starts_with("OVERLOADED") && error.contains("most of them"), "{error}");
    wait_until("all is read", || observer.info("total_net_input_bytes") >= 9_000_000);
    assert_eq!(observer.info("cut_connections"), 1);
    assert_eq!(greedy.next_reply(), None);
    drop(greedy);
    wait_until("it alone has gone", || observer.info("connected_clients") == 1 + 60);
    // Small requests have room all the while.
    assert_serves(node.address());
}

#[test]
fn of_several_that_hold_most_the_oldest_is_cut() {
    const HALF: usize = 3_000_000;
    let node = node(|config| {
        config.workers = WorkerCount::new(1).unwrap();
        config.limits.buffered_bytes_max = 3 * HALF - 1;
    });
    let mut observer = Client::connect(node.address());
    let head = b"*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$8000000\r\n";
    let half = [&head[..], &vec![b'v'; HALF - head.len()]].concat();
    let mut clients = Vec::new();
    for count in 1..=3 {
        let mut client = Client::connect(node.address());
        client.send(&half);
        clients.push(client);
        let all = count * HALF as u64;
        wait_until("all is read", || observer.info("buffered_bytes") >= all || count == 3);
    }
    assert!(clients[0].reply().error().starts_with("OVERLOADED"));
    assert_eq!(clients[0].next_reply(), None);
    wait_until("the others hold what they sent", || observer.info("buffered_bytes") >= 2 * HALF as u64);
    assert_eq!(observer.info("cut_connections"), 1);
}

/// The rule that keeps room for small requests: what holds most gives way first, and they hold least.
#[test]
fn small_requests_are_served_while_half_requests_hold_all_that_there_is() {
    const LIMIT: u64 = 1 << 20;
    let node = node(|config| config.limits.buffered_bytes_max = LIMIT as usize);
    let mut observer = Client::connect(node.address());
    let half = [&b"*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$8000\r\n"[..], &[b'v'; 4096]].concat();
    let mut hogs: Vec<_> = (0..300).map(|_| Client::connect(node.address())).collect();
    hogs.iter_mut().for_each(|hog| _ = hog.try_send(&half));
    wait_until("they hold all that they may", || observer.info("cut_connections") > 0);
    for number in 0..100 {
        let mut client = Client::connect(node.address());
        assert_eq!(client.call(&["SET", &format!("small:{number}"), "value"]), Reply::ok());
        assert!(observer.info("buffered_bytes") >= LIMIT / 2, "they hold what they did");
    }
    assert_eq!(observer.call(&["DBSIZE"]), Reply::Integer(100));
}

#[test]
fn what_clients_do_wrong_is_logged_with_its_reason() {
    let directory = Scratch::new();
    let (password, log) = (directory.join("password"), directory.join("log"));
    std::fs::write(&password, "secret").unwrap();
    let process = Process::start_logging(
        &["--password-file", password.to_str().unwrap(), "--value-max", "64KiB", "--workers", "1"],
        std::fs::File::create(&log).unwrap().into(),
    );
    let logged = |words: &str| std::fs::read_to_string(&log).unwrap().contains(words);
    let mut client = Client::narrow(process.address);
    assert!(client.call(&["AUTH", "wrong"]).error().starts_with("WRONGPASS"));
    wait_until("it is logged", || logged("wrong password"));
    assert_eq!(client.call(&["AUTH", "secret"]), Reply::ok());
    assert_eq!(client.call(&["SET", "k", &"v".repeat(1000)]), Reply::ok());
    // Half a million answers are more than it may leave unread.
    client.send(&request(&["GET", "k"]).repeat(500_000));
    wait_until("it is logged", || logged("it sends without reading"));
}

#[test]
fn a_value_that_many_wait_for_is_charged_once() {
    let node = node(|config| {
        config.workers = WorkerCount::new(1).unwrap();
        config.limits.buffered_bytes_max = 24 << 20;
    });
    let mut observer = Client::connect(node.address());
    let value = "v".repeat(8 << 20);
    assert_eq!(observer.call(&["SET", "k", &value]), Reply::ok());
    let bulk = format!("${}\r\n{value}\r\n", value.len());
    let expected = format!("*2\r\n{bulk}{bulk}").into_bytes();
    let mut readers: Vec<_> = (0..8).map(|_| Client::narrow(node.address())).collect();
    for reader in &mut readers {
        reader.send(&request(&["MGET", "k", "k"]));
    }
    wait_until("all are being answered", || observer.info("keyspace_hits") >= 16);
    assert_eq!(observer.call(&["SET", "k", "other"]), Reply::ok());
    assert!(observer.info("buffered_bytes") <= 24 << 20);
    for reader in &mut readers {
        assert!(reader.bytes(expected.len()) == expected);
    }
    assert_eq!(observer.info("cut_connections"), 0);
}

#[test]
fn connections_that_say_nothing_keep_no_client_out() {
    for password in [None, Password::new(b"secret")] {
        let node = node(|config| {
            // A worker makes room among its own connections.
            config.workers = WorkerCount::new(1).unwrap();
            config.limits.connections_max = 20;
            config.password = password.clone();
        });
        let silent: Vec<_> = (0..40).map(|_| Client::connect(node.address())).collect();
        for _ in 0..10 {
            let mut client = Client::connect(node.address());
            if password.is_some() {
                assert_eq!(client.call(&["AUTH", "secret"]), Reply::ok());
            }
            assert_eq!(client.call(&["PING"]), Reply::Simple("PONG".into()));
            drop(client);
        }
        drop(silent);
    }
}

#[test]
fn at_the_memory_limit_writes_are_refused_and_reads_and_removes_go_on() {
    let limit = 8 << 20;
    let node = node(|config| {
        config.store = StoreConfig { memory_bytes_max: Some(limit), ..StoreConfig::default() };
    });
    let mut client = Client::connect(node.address());
    let mut native = NativeClient::connect(node.address()).unwrap();
    let value = "v".repeat(10_000);
    let mut stored = 0;
    let error = loop {
        match client.call(&["SET", &format!("key:{stored}"), &value]) {
            Reply::Error(text) => break text,
            _ => stored += 1,
        }
    };
    assert!(error.starts_with("OOM command not allowed"), "{error}");
    assert!((500..840).contains(&stored), "{stored} values of 10 kB in 8 MiB");
    assert!(client.info("used_memory") <= limit);
    for command in [&["SETNX", "new", &value][..], &["APPEND", "key:1", &value], &["MSET", "new", &value]] {
        assert!(client.call(command).error().starts_with("OOM "), "{command:?}");
    }
    for refused in [native.put(b"new", value.as_bytes()), native.put(b"key:0", &[b'v'; 20_000])] {
        assert!(matches!(refused, Err(Error::Refused { reason: Refusal::OutOfMemory, .. })), "{refused:?}");
    }
    assert!(matches!(native.append(b"key:0", value.as_bytes()), Err(Error::Refused { .. })));
    // What was there is there, unharmed, and can be read, shortened and removed.
    assert_eq!(client.call(&["STRLEN", "key:1"]), Reply::Integer(10_000));
    assert_eq!(native.get(b"key:0").unwrap().unwrap().value, value.as_bytes());
    assert_eq!(client.call(&["SET", "key:0", "short"]), Reply::ok());
    assert_eq!(client.call(&["DEL", "key:1", "key:2"]), Reply::Integer(2));
    assert_eq!(client.call(&["SET", "new", &value]), Reply::ok());
    assert!(native.remove(b"key:3").unwrap());
    native.put(b"new:2", value.as_bytes()).unwrap();
    assert_eq!(client.call(&["FLUSHALL"]), Reply::ok());
    assert_eq!(client.call(&["SET", "new", &value]), Reply::ok());
}

/// Values of other lengths than before need other memory of the allocator, so the process could grow.
#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn a_cache_takes_every_write_and_its_process_stays_small() {
    const LIMIT_BYTES: u64 = 16 << 20;
    let limit = LIMIT_BYTES.to_string();
    let options = ["--memory-max", &limit, "--memory-policy", "allkeys"];
    let process = Process::start(&[&["--listen", "127.0.0.1:0", "--workers", "2"], &options[..]].concat());
    let mut client = Client::connect(process.address);
    for (round, bytes) in [100, 3000, 500, 20_000].into_iter().enumerate() {
        let (value, count) = ("v".repeat(bytes), 2 * LIMIT_BYTES as usize / (bytes + 100));
        for first in (0..count).step_by(100) {
            for key in first..first + 100 {
                client.send(&request(&["SET", &format!("key:{round}:{key}"), &value]));
            }
            (0..100).for_each(|_| assert_eq!(client.reply(), Reply::ok()));
        }
        assert!(client.info("used_memory") <= LIMIT_BYTES);
    }
    assert!(client.info("evicted_keys") > 50_000);
    let resident_bytes = client.info("used_memory_rss");
    assert!(resident_bytes < 2 * LIMIT_BYTES + (64 << 20), "{resident_bytes}");
    assert_eq!(client.call(&["CONFIG", "SET", "maxmemory-policy", "allkeys-lru"]), Reply::ok());
    let policy = client.call(&["CONFIG", "GET", "maxmemory-policy"]);
    assert_eq!(policy, Reply::List(vec![Reply::bulk("maxmemory-policy"), Reply::bulk("allkeys-lru")]));
}

/// At the limit of open files connections wait; the log is not flooded, and they are served when others leave.
#[test]
fn out_of_descriptors_is_survived() {
    let folder = Scratch::unused();
    let log = std::fs::File::create(&folder).unwrap();
    let process = Process::start_logging(&[], log.into());
    process.limit_open_files(60);
    let mut first = Client::connect(process.address);
    assert_eq!(first.call(&["PING"]), Reply::Simple("PONG".into()));
    let mut clients: Vec<_> = (0..100).map(|_| Client::connect(process.address)).collect();
    let started = std::time::Instant::now();
    while started.elapsed().as_millis() < 300 {
        assert_eq!(first.call(&["PING"]), Reply::Simple("PONG".into()));
    }
    // One for each that came, and a few for each time that house was kept.
    let refused = std::fs::read_to_string(&folder).unwrap().matches("cannot accept").count();
    assert!((1..200).contains(&refused), "{refused} complaints in 300 ms");
    // Half of them leave; the others get their turn.
    let mut waiting = clients.split_off(50);
    drop(clients);
    waiting.truncate(20);
    for client in &mut waiting {
        client.send(&request(&["PING"]));
        assert_eq!(client.reply(), Reply::Simple("PONG".into()));
    }
}

#[test]
fn a_connection_takes_over_nothing_but_the_slot_of_one_that_was_closed_for_it() {
    let password = Scratch::unused();
    std::fs::write(&password, "secret").unwrap();
    let process = Process::start(&["--password-file", password.to_str().unwrap(), "--workers", "1"]);
    let mut observer = Client::connect(process.address);
    assert_eq!(observer.call(&["AUTH", "secret"]), Reply::ok());
    assert_eq!(observer.call(&["CONFIG", "SET", "maxclients", "2"]), Reply::ok());
    let mut closed = Client::connect(process.address);
    assert!(matches!(closed.call(&["PING"]), Reply::Error(_)));
    // All that follows is found in one turn: the first has more requests than that runs, and is closed for the second.
    process.signal(Signal::STOP);
    closed.send(&request(&["PING"]).repeat(4_000));
    let mut next = Client::connect(process.address);
    next.send(&request(&["PING"]));
    next.finish();
    process.signal(Signal::CONT);
    assert!(matches!(next.reply(), Reply::Error(text) if text.starts_with("NOAUTH")));
    assert_eq!(observer.call(&["PING"]), Reply::Simple("PONG".into()));
}

/// Values that are set, of 500 bytes: some 60 MB.
const KEYS: usize = 100_000;

/// Resident bytes that may stay beside those of an empty node when everything was cleared.
const STAYS_BYTES: u64 = 16 << 20;

/// The same when everything has expired: some of it lies among what is still in use, and stays for later values.
const STAYS_AFTER_EXPIRY_BYTES: u64 = 32 << 20;

fn fill(client: &mut Client, more: &[&str]) {
    let keys = (0..KEYS).map(|key| format!("key:{key:07}"));
    client.set_all(keys, &[&[&*"v".repeat(500)], more].concat(), 500);
}

#[test]
fn what_is_flushed_goes_back_to_the_system() {
    let node = Process::start(&["--workers", "2"]);
    let mut client = Client::connect(node.address);
    let empty = client.info("used_memory_rss");
    fill(&mut client, &[]);
    assert!(client.info("used_memory_rss") > empty + 2 * STAYS_BYTES);
    assert_eq!(client.call(&["FLUSHALL"]), Reply::ok());
    wait_until("it has gone back", || client.info("used_memory_rss") < empty + STAYS_BYTES);
    // The last cells may be freed a moment later.
    wait_until("nothing is charged", || client.info("used_memory_values") == 0);
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn what_expires_goes_back_to_the_system_though_no_key_is_read() {
    let node = Process::start(&["--workers", "2"]);
    let mut client = Client::connect(node.address);
    let empty = client.info("used_memory_rss");
    // None expires while the last ones are set.
    fill(&mut client, &["PX", "3600000"]);
    assert!(client.info("used_memory_rss") > empty + STAYS_AFTER_EXPIRY_BYTES);
    for first in (0..KEYS).step_by(500) {
        let expire = |key| request(&["PEXPIRE", &format!("key:{key:07}"), "100"]);
        client.send(&(first..first + 500).flat_map(expire).collect::<Vec<u8>>());
        (0..500).for_each(|_| assert_eq!(client.reply(), Reply::Integer(1)));
    }
    wait_until("it has gone back", || {
        client.info("cells") == 0 && client.info("used_memory_rss") < empty + STAYS_AFTER_EXPIRY_BYTES
    });
}

/// Sets keys of these numbers to values of so many bytes until one is refused; returns how many were set.
fn fill_until_refused(client: &mut Client, keys: impl Iterator<Item = usize>, value_bytes: usize) -> usize {
    let (value, mut keys, mut set) = ("v".repeat(value_bytes), keys, 0);
    loop {
        let names: Vec<String> = keys.by_ref().take(500).map(|key| format!("key:{key:07}")).collect();
        client.send(&names.iter().flat_map(|name| request(&["SET", name, &value])).collect::<Vec<u8>>());
        let done = names.iter().filter(|_| client.reply() == Reply::ok()).count();
        set += done;
        if done < 500 {
            return set;
        }
    }
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn resident_memory_keeps_to_the_limit_whatever_is_overwritten_or_removed() {
    const LIMIT: u64 = 256 << 20;
    const BYTES: usize = 500;
    let node = Process::start(&["--workers", "2", "--memory-max", "256MiB"]);
    let mut client = Client::connect(node.address);
    let empty = client.info("used_memory_rss");
    let filled = fill_until_refused(&mut client, 0.., BYTES);
    assert!(filled > 300_000, "{filled} values");
    // Through the other worker: what it frees is the first one's.
    let (mut other, there) = (Client::connect(node.address), filled / 500 * 500);
    assert_eq!(fill_until_refused(&mut other, 0..there, BYTES), there);
    let within = |client: &mut Client, percent: u64| {
        let grown = client.info("used_memory_rss") - empty;
        println!("{} MiB of {} MiB", grown >> 20, LIMIT >> 20);
        grown <= LIMIT / 100 * percent
    };
    assert!(within(&mut client, 115));
    for first in (0..filled).step_by(1000) {
        let names = (first..first + 1000).step_by(2).map(|key| format!("key:{key:07}"));
        client.call(&std::iter::once("DEL".to_owned()).chain(names).collect::<Vec<_>>());
    }
    let longer = fill_until_refused(&mut client, 1_000_000.., 3 * BYTES);
    assert!(longer > 10_000, "{longer} longer values");
    assert!(within(&mut client, 135));
}
