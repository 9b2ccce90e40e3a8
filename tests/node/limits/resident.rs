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
