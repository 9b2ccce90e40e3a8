//! A restart needs no more memory than the running node did, whatever has passed through its log.

use rustix::process::Signal;
use support::harness::{Client, Process, Reply, call, request, wait_until};

use super::{Directory, end};

/// What the threads that load may need beyond that. Each log here has more than twice as many bytes.
const LOADING_BYTES: usize = 20 << 20;

#[track_caller]
pub(crate) fn assert_peak_within(process: &Process, before: usize) {
    let peak = process.peak_resident_bytes();
    assert!(peak < before + LOADING_BYTES, "{} MiB, and {} MiB before", peak >> 20, before >> 20);
}

/// Writes 60 MB of values that expire at once, 6 MB at a time.
pub(crate) fn write_passing(client: &mut Client, value_bytes: usize) {
    let (value, used_bytes) = ("v".repeat(value_bytes), client.info("used_memory"));
    for round in 0..10 {
        let keys = (0..6_000_000 / value_bytes).map(|key| format!("{round}:{key}"));
        client.set_all(keys, &[&value, "PX", "20"], 100);
        wait_until("they are freed", || client.info("used_memory") < used_bytes + (2 << 20));
    }
}

fn start(directory: &Directory, policy: &str) -> Process {
    let path = directory.path().to_str().unwrap();
    let memory = ["--memory-max", "16MiB", "--memory-policy", policy];
    Process::start(&[&["--data-dir", path, "--durability", "interval"], &memory[..]].concat())
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn expired_keys_take_no_memory_refuse_no_write_and_evict_no_key() {
    let (directory, value) = (Directory::new(), "v".repeat(1000));
    let process = start(&directory, "noeviction");
    let mut client = Client::connect(process.address);
    client.set_all((0..2000).map(|key| format!("lasting:{key}")), &[&value], 100);
    // The first expiry time of this key has passed at the restart, and its later ones are in patches.
    let script = "redis.call('SET', KEYS[1], string.rep('v', 5000), 'PX', ARGV[1])";
    for lifetime_ms in (1..).map(|times| (times * 200).to_string()) {
        client.send(
            &[request(&["EVAL", script, "1", "kept", &lifetime_ms]), request(&["PERSIST", "kept"])].concat(),
        );
        if (client.reply(), client.reply()).1 == Reply::Integer(1) {
            break;
        }
    }
    write_passing(&mut client, 1000);
    let before = process.peak_resident_bytes();
    end(process, Signal::TERM);
    for policy in ["noeviction", "allkeys"] {
        let process = start(&directory, policy);
        let mut client = Client::connect(process.address);
        assert_eq!(client.call(&["SET", "lasting:0", &value.repeat(2)]), Reply::ok());
        assert_eq!(call(&mut client, "DBSIZE"), Reply::Integer(2001));
        assert_eq!(call(&mut client, "STRLEN kept"), Reply::Integer(5000));
        assert_eq!(client.info("evicted_keys"), 0);
        assert_peak_within(&process, before);
        end(process, Signal::KILL);
    }
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn the_versions_of_a_long_value_are_not_in_memory_together() {
    let directory = Directory::new();
    let process = directory.start("interval");
    let mut client = Client::connect(process.address);
    // Short values take longer to apply than to read, so the long ones behind them wait.
    let pairs = (0..150_000).flat_map(|key| [key.to_string(), String::new()]);
    assert_eq!(client.call(&Vec::from_iter(["MSET".to_owned()].into_iter().chain(pairs))), Reply::ok());
    for version in 10..22 {
        assert_eq!(client.call(&["SET", "long", &version.to_string().repeat(7 << 20)]), Reply::ok());
    }
    let before = process.peak_resident_bytes();
    end(process, Signal::TERM);
    let process = directory.start("interval");
    assert_eq!(call(&mut Client::connect(process.address), "GETRANGE long 0 1"), Reply::bulk("21"));
    assert_peak_within(&process, before + (14 << 20));
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn the_holes_that_removed_keys_leave_between_others_do_not_add_up() {
    let directory = Directory::new();
    let process = start(&directory, "noeviction");
    let (mut client, idle_bytes) = (Client::connect(process.address), process.resident_bytes());
    // Each round has a size class of its own, and leaves about one value in each slab.
    for round in 0..16 {
        let (value, key) = ("v".repeat(1500 + 400 * round), |key| format!("{round}:{key}"));
        let count = 5_000_000 / value.len();
        for name in (0..count).map(key) {
            // The node lowers its limit while the allocator holds much unused memory.
            wait_until("the value is stored", || match client.call(&["SET", &name, &value]) {
                Reply::Error(error) if error.starts_with("OOM") => false,
                reply => reply == Reply::ok(),
            });
        }
        let removed = (0..count).filter(|key| key % (60_000 / value.len()) != 0).map(key);
        client.call(&Vec::from_iter(["DEL".to_owned()].into_iter().chain(removed))).number();
        wait_until("the slabs are emptied", || {
            client.info("unused_memory_slabs") < 4 << 20 && process.resident_bytes() < idle_bytes + (32 << 20)
        });
    }
    let (before, keys) = (process.peak_resident_bytes(), call(&mut client, "DBSIZE"));
    end(process, Signal::TERM);
    let process = start(&directory, "noeviction");
    assert_eq!(call(&mut Client::connect(process.address), "DBSIZE"), keys);
    assert_peak_within(&process, before);
}
