//! A full disk can be freed by removing keys, whoever has filled it.

use annulus_testbed::SmallDisk;
use rustix::process::Signal;
use support::harness::{Client, Process, Reply, wait_until};
use support::needs::small_disk;

use crate::node::durability::end;

fn start(disk: &SmallDisk) -> (Process, Client) {
    let data = disk.path.join("data");
    let process = Process::start(&["--data-dir", data.to_str().unwrap(), "--durability", "interval"]);
    let client = Client::connect(process.address);
    (process, client)
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn a_disk_that_the_node_has_filled_is_freed_by_removing_a_part_of_the_keys() {
    let Some(disk) = small_disk(330) else { return };
    let (process, mut client) = start(&disk);
    let (value, mut keys) = ("v".repeat(256 << 10), 0);
    // More than the space that is left at the end, so that no second snapshot fits.
    while keys < 800 {
        wait_until("it is stored", || client.call(&["SET", &keys.to_string(), &value]) == Reply::ok());
        keys += 1;
    }
    std::fs::write(disk.path.join("other"), vec![1; 20 << 20]).unwrap();
    wait_until("it is full", || client.info("disk_full") == 1);
    (0..200).for_each(|key| assert_eq!(client.call(&["DEL", &key.to_string()]), Reply::Integer(1)));
    wait_until("values are stored again", || client.call(&["SET", "new", "1"]) == Reply::ok());
    end(process, Signal::KILL);
    let (_process, mut client) = start(&disk);
    assert_eq!(client.call(&["DBSIZE"]), Reply::Integer(601));
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn removals_a_restart_and_a_flush_work_when_another_program_has_taken_the_last_byte() {
    let Some(disk) = small_disk(400) else { return };
    let (mut process, mut client) = start(&disk);
    let (value, long_key) = ("v".repeat(1 << 20), "k".repeat(20_000));
    for key in 0..130 {
        wait_until("it is stored", || {
            client.call(&["SET", &format!("{key}{long_key}"), &value]) == Reply::ok()
        });
    }
    for (key, signal) in [Signal::KILL, Signal::TERM].into_iter().enumerate() {
        disk.fill().expect("the disk fills");
        assert_eq!(client.call(&["DEL", &format!("{key}{long_key}")]), Reply::Integer(1));
        end(process, signal);
        disk.fill().expect("the disk fills");
        (process, client) = start(&disk);
        assert_eq!(client.call(&["DBSIZE"]), Reply::Integer(129 - key as i64));
    }
    disk.fill().expect("the disk fills");
    wait_until("it is full", || client.info("disk_full") == 1);
    assert_eq!(client.call(&["FLUSHALL"]), Reply::ok());
    wait_until("values are stored again", || client.call(&["SET", "new", "1"]) == Reply::ok());
}

#[test]
fn a_flush_works_when_removals_have_used_up_the_reserve() {
    let Some(disk) = small_disk(440) else { return };
    let (process, mut client) = start(&disk);
    let (value, long_key) = ("v".repeat(1 << 20), "k".repeat(60_000));
    // No snapshot of these fits into the reserve, and the removals of the others are longer than it.
    (0..48).for_each(|key| assert_eq!(client.call(&["SET", &key.to_string(), &value]), Reply::ok()));
    (0..600).for_each(|key| assert_eq!(client.call(&["SET", &format!("{key}{long_key}"), "1"]), Reply::ok()));
    // A node that saw the disk fill would begin a snapshot, whose space the removals would get when it fails.
    process.signal(Signal::STOP);
    disk.fill().expect("the disk fills");
    process.signal(Signal::CONT);
    std::thread::scope(|scope| {
        scope.spawn(|| {
            let mut remover = Client::connect(process.address);
            let removes =
                |key: &u32| remover.call(&["DEL", &format!("{key}{long_key}")]) == Reply::Integer(1);
            assert!((0..600).take_while(removes).count() > 500);
        });
        wait_until("a removal waits", || client.info("disk_free_bytes") == 0);
        assert_eq!(client.call(&["FLUSHALL"]), Reply::ok());
    });
    wait_until("the space is free", || client.info("disk_free_bytes") > 80 << 20);
}

#[test]
fn a_disk_without_a_size_is_not_full() {
    // A tmpfs of this size has no limit, and reports no blocks.
    let Some(disk) = small_disk(0) else { return };
    let (_process, mut client) = start(&disk);
    assert_eq!(client.call(&["SET", "k", "v"]), Reply::ok());
    assert_eq!(client.call(&["SAVE"]), Reply::ok());
    assert_eq!(client.call(&["SET", "k", "w"]), Reply::ok());
    assert_eq!([client.info("disk_full"), client.info("disk_free_bytes")], [0, 0]);
}
