//! Resident memory follows the data, however the sizes of values change.

use support::harness::{Client, Process, Reply, wait_until};

const MIB: u64 = 1 << 20;

#[test]
fn a_list_grows_to_nine_tenths_of_the_limit_without_a_copy_and_its_memory_returns() {
    const LIMIT: u64 = 128 * MIB;
    let node = Process::start(&["--workers", "1", "--memory-max", "128MiB"]);
    let mut client = Client::connect(node.address);
    let (empty, element) = (client.info("used_memory_rss"), "e".repeat(50_000));
    let push = [&["RPUSH", "queue"][..], &[&*element; 10]].concat();
    while client.info("used_memory") < LIMIT / 10 * 9 {
        let reply = client.call(&push);
        assert!(matches!(reply, Reply::Integer(_)), "{reply:?}");
    }
    let grown = node.peak_resident_bytes() as u64 - empty;
    assert!(grown < LIMIT / 4 * 5, "{grown} bytes were resident at once");
    assert_eq!(client.call(&["DEL", "queue"]), Reply::Integer(1));
    wait_until("it has gone back", || client.info("used_memory_rss") < empty + 16 * MIB);
    wait_until("no mapping is kept", || client.info("unused_memory_mappings") == 0);
}

#[test]
fn memory_returns_after_most_values_of_each_size_were_removed_and_no_client_notices() {
    let node = Process::start(&["--workers", "2"]);
    let (mut client, mut watcher) = (Client::connect(node.address), Client::connect(node.address));
    let empty = client.info("used_memory_rss");
    let sizes = [1100, 2600, 7000, 20_000, 50_000];
    let keys = |bytes: usize| (0..24_000_000 / bytes).map(move |key| format!("{bytes}:{key}"));
    let kept = |bytes: usize| keys(bytes).step_by(5);
    for bytes in sizes {
        client.set_all(keys(bytes), &[&"v".repeat(bytes)], 50);
    }
    assert_eq!((client.info("active_defrag_running"), client.info("active_defrag_hits")), (0, 0));
    let watch: Vec<String> = ["WATCH".to_owned()].into_iter().chain(kept(7000)).collect();
    assert_eq!(watcher.call(&watch), Reply::ok());
    for bytes in sizes {
        let removed = keys(bytes).enumerate().filter(|(number, _)| number % 5 > 0).map(|(_, key)| key);
        let reply = client.call(&["DEL".to_owned()].into_iter().chain(removed).collect::<Vec<_>>());
        assert!(matches!(reply, Reply::Integer(1..)), "{reply:?}");
    }
    let used = client.info("used_memory");
    wait_until("it has gone back", || {
        client.info("used_memory_rss") < empty + used / 10 * 13 + 16 * MIB
            && client.info("unused_memory_slabs") < used / 5
            && client.info("active_defrag_running") == 0
    });
    assert!(client.info("active_defrag_hits") > 0 && client.info("used_memory") == used);
    for bytes in sizes {
        let value = "v".repeat(bytes);
        kept(bytes).for_each(|key| assert!(client.call(&["GET", &key]).text() == value, "{key}"));
    }
    assert_eq!(watcher.call(&["MULTI"]), Reply::ok());
    assert_eq!(watcher.call(&["EXEC"]), Reply::List(Vec::new()));
}

#[test]
fn hash_tables_leave_sparse_slabs_too_and_keep_their_keys() {
    // A table shrinks when a sixteenth of it is used. About half of them get there, and leave holes among the others.
    let node = Process::start(&["--workers", "1", "--shards", "2048"]);
    let mut client = Client::connect(node.address);
    let count = 60_000;
    let keys = || (0..count).map(|key| format!("{key:08}"));
    let others = || (0..11 * count).map(|key| format!("{key}:removed"));
    client.set_all(keys().chain(others()), &["v"], 5000);
    let removal: Vec<String> = ["DEL".to_owned()].into_iter().chain(others()).collect();
    assert_eq!(client.call(&removal), Reply::Integer(11 * count));
    wait_until("the holes are closed", || {
        client.info("active_defrag_hits") > 0 && client.info("unused_memory_slabs") < 2 * MIB
    });
    let exists: Vec<String> = ["EXISTS".to_owned()].into_iter().chain(keys()).collect();
    assert_eq!(client.call(&exists), Reply::Integer(count));
}
