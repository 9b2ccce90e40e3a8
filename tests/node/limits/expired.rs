//! Expired keys on a standalone node: at the memory limit, and beside clients that keep adding them.

use std::thread;
use std::time::{Duration, Instant};

use annulus::Eviction;
use annulus::config::WorkerCount;
use support::harness::{Client, Reply, call, node, request, wait_until};

#[test]
fn expired_keys_go_before_any_kind_of_write_is_refused_or_evicts() {
    let value = "v".repeat(30_000);
    let writes: [&[&str]; 5] = [
        &["SET", "new", &value],
        &["APPEND", "new", &value],
        &["MSET", "new", &value, "other", "v"],
        &["RPUSH", "new", &value],
        &["EVAL", "return redis.call('SET', 'new', ARGV[1])", "0", &value],
    ];
    let expire = "for key = 1, ARGV[1] do redis.call('PEXPIRE', 'short:' .. key, 1) end";
    for eviction in [Eviction::Never, Eviction::All] {
        let node = node(|config| {
            config.store.memory_bytes_max = Some(2 << 20);
            config.store.eviction = eviction;
        });
        let mut client = Client::connect(node.address());
        client.set_all((0..100).map(|key| format!("lasting:{key}")), &[&value[..10_000]], 10);
        let mut expired = 0;
        for write in writes {
            let mut count = 0;
            while client.info("used_memory") < (2 << 20) - 25_000 {
                count += 1;
                let key = format!("short:{count}");
                assert_eq!(client.call(&["SET", &key, &value[..20_000], "EX", "1000"]), Reply::ok());
            }
            assert_eq!(client.call(&["EVAL", expire, "0", &count.to_string()]), Reply::Null);
            thread::sleep(Duration::from_millis(3)); // The sweep does not notice so soon.
            assert!(!matches!(client.call(write), Reply::Error(_)), "{eviction:?} {}", write[0]);
            expired += count;
            wait_until("each is counted", || client.info("expired_keys") == expired);
            call(&mut client, "DEL new other");
            assert_eq!(call(&mut client, "DBSIZE"), Reply::Integer(100));
        }
    }
}

#[test]
#[ignore = "slow"] // It takes all cores for seconds, so tests/slow runs it, also in the gate.
fn clients_do_not_outrun_the_sweep() {
    let node = node(|config| config.workers = WorkerCount::new(1).unwrap());
    let begun = Instant::now();
    let write = |writer: u32| {
        let mut client = Client::connect(node.address());
        let mut keys = (0_u64..).map(|key| format!("{writer}:{key}"));
        let mut written = 0;
        while begun.elapsed() < Duration::from_secs(6) {
            let sets = keys.by_ref().take(500).map(|key| request(&["SET", &key, "v", "PX", "10"]));
            client.send(&Vec::from_iter(sets.flatten()));
            assert!(client.bytes(500 * 5) == b"+OK\r\n".repeat(500));
            written += 500;
        }
        written
    };
    let written: i64 = thread::scope(|scope| {
        let writers = Vec::from_iter((0..4).map(|writer| scope.spawn(move || write(writer))));
        writers.into_iter().map(|writer| writer.join().unwrap()).sum()
    });
    let held = call(&mut Client::connect(node.address()), "DBSIZE").number();
    assert!(held < written / 4, "it holds {held} of {written} keys");
}
