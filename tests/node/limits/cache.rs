//! A standalone cache: keys are evicted only for writes that are stored, and until a lowered limit holds.

use std::ops::Range;

use support::harness::{Client, Process, Reply, wait_until};
use support::scratch::Scratch;

/// Sets these keys to values of this length, with `more` arguments.
fn fill(client: &mut Client, keys: Range<usize>, value_bytes: usize, more: &[&str]) {
    let value = "v".repeat(value_bytes);
    client.set_all(keys.map(|key| format!("k{key}")), &[&[&*value], more].concat(), 500);
}

fn cache(memory_max: &str, policy: &str, more: &[&str]) -> (Process, Client) {
    let process = Process::start(&[&["--memory-max", memory_max, "--memory-policy", policy], more].concat());
    let client = Client::connect(process.address);
    (process, client)
}

/// MSETNX of so many new keys that it locks every shard.
fn set_many(client: &mut Client, keys: usize, value_bytes: usize) -> Reply {
    let pairs = (0..keys).flat_map(|key| [format!("many{key}"), "v".repeat(value_bytes)]);
    client.call(&["MSETNX".to_owned()].into_iter().chain(pairs).collect::<Vec<_>>())
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn a_long_value_takes_the_place_of_as_many_short_ones_as_it_needs() {
    let (_process, mut client) = cache("16MiB", "allkeys", &["--shards", "64"]);
    fill(&mut client, 0..400_000, 8, &[]);
    assert!(client.info("evicted_keys") > 0, "it is full");
    assert_eq!(client.call(&["SET", "long", &"v".repeat(3 << 20)]), Reply::ok());
    assert!((15 << 20..=16 << 20).contains(&client.info("used_memory")), "{}", client.info("used_memory"));
    assert_eq!(set_many(&mut client, 2000, 1000), Reply::Integer(1));
    let evicted = client.info("evicted_keys");
    assert_eq!(set_many(&mut client, 2000, 1000), Reply::Integer(0));
    assert_eq!(client.info("evicted_keys"), evicted, "nothing was stored");
}

#[test]
fn a_write_for_which_too_few_keys_may_go_evicts_none() {
    let (_process, mut client) = cache("16MiB", "volatile", &[]);
    fill(&mut client, 0..2000, 1000, &["EX", "1000"]);
    let mut next = 2000;
    while client.info("evicted_keys") == 0 {
        fill(&mut client, next..next + 50, 1000, &[]);
        next += 50;
    }
    let keys = client.call(&["DBSIZE"]);
    assert!(client.call(&["SET", "long", &"v".repeat(3 << 20)]).error().starts_with("OOM"));
    assert!(set_many(&mut client, 30, 100_000).error().starts_with("OOM"));
    assert_eq!(client.call(&["DBSIZE"]), keys);
    assert_eq!(client.call(&["SET", "long", &"v".repeat(1536 << 10)]), Reply::ok());
    assert!(client.info("used_memory") <= 16 << 20);
}

#[test]
fn a_cache_shrinks_to_a_lowered_limit_without_any_write() {
    let directory = Scratch::unused();
    let saving = ["--data-dir", directory.to_str().unwrap(), "--durability", "always"];
    let shrinks_to = |client: &mut Client, bytes: u64| {
        wait_until("it is within its limit", || client.info("used_memory") <= bytes);
        assert!(client.info("used_memory") > bytes / 10 * 9, "it keeps what fits");
    };
    let (process, mut client) = cache("64MiB", "allkeys", &saving);
    fill(&mut client, 0..12_000, 4000, &[]);
    assert_eq!(client.call(&["CONFIG", "SET", "maxmemory", "32MiB"]), Reply::ok());
    shrinks_to(&mut client, 32 << 20);
    drop(process);
    let (process, mut client) = cache("24MiB", "allkeys", &saving);
    shrinks_to(&mut client, 24 << 20);
    // The limit is lowered first here, and the node becomes a cache afterwards.
    for (name, value) in
        [("maxmemory-policy", "noeviction"), ("maxmemory", "16MiB"), ("maxmemory-policy", "allkeys")]
    {
        assert!(client.info("used_memory") > 20 << 20);
        assert_eq!(client.call(&["CONFIG", "SET", name, value]), Reply::ok());
    }
    shrinks_to(&mut client, 16 << 20);
    drop(process);
}
