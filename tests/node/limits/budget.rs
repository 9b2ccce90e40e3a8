//! The default limits together fit the memory of a node, and all its programs share one bound.

use std::thread;

use annulus::config::VALUE_BYTES_MAX_DEFAULT;
use annulus::config::budget::{MemoryBudget, default_limits, default_memory_bytes_max};
use support::harness::{Client, Process, Reply, call, node, request, wait_until};

use crate::node::programs::transaction;

const MIB: u64 = 1 << 20;

/// Holds `ARGV[1]` times 64 KiB while it counts to `ARGV[2]`.
const HOLDING: &str = "local parts, text = {}, string.rep('x', 65536) \
    for i = 1, 0 + ARGV[1] do parts[i] = text .. i end for i = 1, 0 + ARGV[2] do end return #parts";

#[test]
fn the_default_limits_fit_every_container_from_256_mib() {
    for allowed in (256..4096).step_by(32).chain((12..=20).map(|shift| 1 << shift)).map(|mib| mib * MIB) {
        let limits = &default_limits(allowed, VALUE_BYTES_MAX_DEFAULT);
        assert!(limits.buffered_bytes_max >= limits.request_bytes_max);
        for is_in_cluster in [false, true] {
            let keys = default_memory_bytes_max(allowed, is_in_cluster);
            let budget = MemoryBudget { memory_bytes_max: keys, dead_bytes_max: None, limits, is_in_cluster };
            assert!(budget.bytes() <= allowed, "{} MiB: {:?}", allowed / MIB, budget.parts());
            // The limits that users can read add up too.
            let of_cluster = if is_in_cluster { keys / 4 + limits.peer_buffered_bytes_max as u64 } else { 0 };
            let others =
                limits.buffered_bytes_max + limits.program_bytes_max + limits.auxiliary.tracking_bytes();
            assert!(keys + of_cluster + (others as u64) < allowed);
            let is_ample = allowed >= if is_in_cluster { 16384 * MIB } else { 1024 * MIB };
            assert!(!is_ample || keys + MIB > allowed / 100 * 60, "{} of {} MiB", keys / MIB, allowed / MIB);
        }
    }
}

#[test]
fn a_small_node_keeps_tracked_keys_and_subscriptions_to_their_shares() {
    let node = node(|config| config.limits = default_limits(256 * MIB, VALUE_BYTES_MAX_DEFAULT));
    let [mut client, mut observer] = [(); 2].map(|()| Client::connect(node.address()));
    let names = |command: &str, first: usize| -> Vec<String> {
        [command.to_owned()].into_iter().chain((first..first + 10_000).map(|it| it.to_string())).collect()
    };
    let error = client.call(&names("SUBSCRIBE", 0)).error();
    assert!(error.contains("this node would take more than 4194304 bytes"), "{error}");
    assert_eq!(call(&mut client, "CLIENT TRACKING ON"), Reply::ok());
    for first in [0, 10_000, 20_000] {
        assert_eq!(client.call(&names("EXISTS", first)), Reply::Integer(0));
    }
    // A key takes at least 176 bytes.
    assert!((1..4 * MIB / 176).contains(&observer.info("tracking_total_keys")));
}

#[test]
fn scripts_and_transactions_that_fit_alone_all_end_within_one_bound() {
    const LIMIT: usize = 48 << 20;
    let process = Process::start(&["--workers", "4", "--program-memory-max", &LIMIT.to_string()]);
    let before = process.peak_resident_bytes();
    let writes = (0..36).map(|key| format!("SETRANGE {{}}{key} 1000000 x"));
    let writes: Vec<String> = writes.chain((0..36).map(|key| format!("DEL {{}}{key}"))).collect();
    thread::scope(|scope| {
        for number in 0..8 {
            let (mut client, writes) = (Client::connect(process.address), &writes);
            scope.spawn(move || {
                if number < 6 {
                    assert_eq!(client.call(&["EVAL", HOLDING, "0", "600", "3000000"]), Reply::Integer(600));
                } else {
                    let own: Vec<String> =
                        writes.iter().map(|it| it.replace("{}", &format!("{number}:"))).collect();
                    let lines: Vec<&str> = own.iter().map(String::as_str).collect();
                    assert_eq!(transaction(&mut client, &lines).items().len(), lines.len());
                }
            });
        }
    });
    let grown = process.peak_resident_bytes() - before;
    assert!(grown < 3 * LIMIT, "the node grew by {} MiB", grown >> 20);
}

#[test]
fn a_script_that_waits_for_memory_holds_up_no_small_one_and_can_be_killed() {
    let process =
        Process::start(&["--workers", "1", "--program-memory-max", "16MiB", "--program-time-max", "0"]);
    let mut other = Client::connect(process.address);
    let mut endless = [(); 2].map(|()| Client::connect(process.address));
    endless.iter_mut().for_each(|client| client.send(&request(&["EVAL", HOLDING, "0", "160", "1e18"])));
    wait_until("both have begun", || other.info("unfinished_commands") == 2);
    assert_eq!(other.call(&["EVAL", HOLDING, "0", "1", "1000000"]), Reply::Integer(1));
    wait_until("both are killed", || {
        call(&mut other, "SCRIPT KILL");
        other.info("unfinished_commands") == 0
    });
    endless.iter_mut().for_each(|client| assert!(client.reply().error().starts_with("ERR Script killed")));
}

#[test]
fn a_script_and_its_writes_have_one_limit() {
    let process = Process::start(&["--program-memory-max", "16MiB"]);
    let mut client = Client::connect(process.address);
    let script = "local parts, text = {}, string.rep('x', 65536) for i = 1, 0 + ARGV[1] do parts[i] = text .. i end \
        for i = 1, 160 do redis.call('SET', i, text) end return 1";
    let error = client.call(&["EVAL", script, "0", "160"]).error();
    assert!(error.contains("needs more than 16777216 bytes"), "{error}");
    assert_eq!(client.call(&["EVAL", script, "0", "0"]), Reply::Integer(1));
}
