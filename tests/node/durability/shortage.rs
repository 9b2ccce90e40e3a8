//! A node outlasts a lack of descriptors, threads or the kernel's memory, and knows what an engine knows of its files.

use std::fs;
use std::os::unix::net::UnixDatagram;
use std::process::Stdio;
use std::time::Duration;

use rustix::process::Signal;
use support::harness::{Client, Process, Reply, call, request, wait_until};
use support::scratch::Scratch;
use support::shortage::{FailingCalls, FewDescriptors};

use super::{Directory, end};

fn start(directory: &Directory, durability: &str) -> (Process, Client) {
    let node = directory.start(durability);
    let mut client = Client::connect(node.address);
    wait_until("the space was measured", || client.info("disk_free_bytes") > 0);
    (node, client)
}

/// Increments the key `count`, and waits until the log was synced, so many times. The node must have `interval`.
fn count_and_sync(directory: &Directory, client: &mut Client, times: usize) {
    let noted = || fs::read(directory.path().join("values/acknowledged")).unwrap();
    for _ in 0..times {
        let before = noted();
        call(client, "INCR count").number();
        wait_until("the log was synced", || noted() != before);
    }
}

fn after_a_kill(directory: &Directory, node: Process, command: &str) -> Reply {
    end(node, Signal::KILL);
    let (_node, mut client) = start(directory, "interval");
    call(&mut client, command)
}

#[test]
fn without_descriptors_it_writes_and_syncs_and_what_needs_a_file_fails() {
    let directory = Directory::new();
    let (node, mut client) = start(&directory, "interval");
    let shortage = FewDescriptors::none(&node);
    count_and_sync(&directory, &mut client, 3);
    call(&mut client, "SAVE").error();
    assert_eq!(call(&mut client, "HSET hash field value"), Reply::Integer(1));
    drop(shortage);
    assert_eq!(call(&mut client, "SAVE"), Reply::ok());
    assert_eq!(call(&mut client, "INCR count"), Reply::Integer(4));
    assert_eq!(after_a_kill(&directory, node, "EXISTS hash count"), Reply::Integer(2));
}

#[test]
fn without_descriptors_it_stops_cleanly() {
    let directory = Directory::new();
    let (mut node, mut client) = start(&directory, "interval");
    let _shortage = FewDescriptors::none(&node);
    assert_eq!(call(&mut client, "SET key value"), Reply::ok());
    assert_eq!(node.end(Signal::TERM), Some(0));
    let (_node, mut client) = start(&directory, "interval");
    assert_eq!(call(&mut client, "GET key"), Reply::bulk("value"));
}

#[test]
fn a_check_of_the_files_that_lacks_descriptors_finds_no_damage() {
    let directory = Directory::new();
    let (node, mut client) = start(&directory, "interval");
    let segment = |number: u32| directory.path().join(format!("values/log-{number:08}")).exists();
    // The fourth call of each thread fails. In the first check, that one is for the names of the files.
    let Some(shortage) = FailingCalls::begin(&node, "openat", "error=EMFILE:when=4") else { return };
    assert_eq!(call(&mut client, "CONFIG SET scrub-interval 1"), Reply::ok());
    wait_until("a check has ended", || segment(3));
    drop(shortage);
    assert_eq!([client.info("scrubs_failed"), client.info("snapshots")], [0, 0]);
}

#[test]
fn a_change_of_users_that_lacks_a_descriptor_is_stored_only_if_it_is_acknowledged() {
    let directory = Directory::new();
    let (node, mut client) = start(&directory, "interval");
    let shortage = FewDescriptors::one(&node);
    let is_stored = call(&mut client, "ACL SETUSER new on nopass") == Reply::ok();
    drop(shortage);
    assert_eq!(after_a_kill(&directory, node, "ACL USERS").items().contains(&Reply::bulk("new")), is_stored);
}

#[test]
fn without_threads_it_syncs_and_runs_large_commands_and_only_a_snapshot_fails() {
    let directory = Directory::new();
    let (node, mut client) = start(&directory, "interval");
    let Some(shortage) = FailingCalls::no_threads(&node) else { return };
    count_and_sync(&directory, &mut client, 3);
    let script = "for key = 1, 20000 do redis.call('SET', key, 1) end return 1";
    assert_eq!(client.call(&["EVAL", script, "0"]), Reply::Integer(1));
    assert_eq!(call(&mut client, "FLUSHALL"), Reply::ok());
    call(&mut client, "SAVE").error();
    assert_eq!(call(&mut client, "INCR count"), Reply::Integer(1));
    assert!(shortage.count() >= 4);
    drop(shortage);
    assert_eq!(call(&mut client, "SAVE"), Reply::ok());
    assert_eq!(after_a_kill(&directory, node, "KEYS *").items(), [Reply::bulk("count")]);
}

#[test]
fn one_thread_makes_all_syncs() {
    let directory = Directory::new();
    let (node, mut client) = start(&directory, "interval");
    count_and_sync(&directory, &mut client, 1);
    let Some(shortage) = FailingCalls::no_threads(&node) else { return };
    count_and_sync(&directory, &mut client, 3);
    assert_eq!(shortage.count(), 0);
}

#[test]
fn the_watchdog_of_systemd_hears_from_a_node_without_descriptors_and_threads() {
    let directory = Scratch::new();
    let path = directory.join("socket");
    let socket = UnixDatagram::bind(&path).unwrap();
    socket.set_read_timeout(Some(Duration::from_secs(30))).unwrap();
    let hear = |times: usize| (0..times).for_each(|_| _ = socket.recv(&mut [0; 256]).unwrap());
    let mut command = Process::command(&["--durability", "none"]);
    let node = Process::spawn(
        command.env("NOTIFY_SOCKET", path).env("WATCHDOG_USEC", "30000").stderr(Stdio::null()),
    );
    hear(2);
    let _descriptors = FewDescriptors::none(&node);
    let _threads = FailingCalls::no_threads(&node);
    socket.set_nonblocking(true).unwrap();
    while socket.recv(&mut [0; 256]).is_ok() {}
    socket.set_nonblocking(false).unwrap();
    // That is more than earlier threads can still send.
    hear(20);
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn a_new_password_is_used_although_a_reading_of_its_file_has_lacked_a_descriptor() {
    let directory = Scratch::new();
    let path = directory.join("password");
    fs::write(&path, "the first long password").unwrap();
    let node = Process::start(&["--durability", "none", "--password-file", path.to_str().unwrap()]);
    // Two readings find the change, and the third one is for its use.
    let Some(_shortage) = FailingCalls::begin(&node, "openat", "error=EMFILE:when=3") else { return };
    fs::write(&path, "the second long password").unwrap();
    wait_until("the password is renewed", || {
        // Many wrong passwords would have the node delay this client.
        std::thread::sleep(Duration::from_millis(500));
        Client::connect(node.address).call(&["AUTH", "the second long password"]) == Reply::ok()
    });
}

#[test]
fn a_write_for_which_the_system_lacks_memory_is_repeated() {
    for durability in ["interval", "always"] {
        // The calls write groups, zeros and notes.
        for when in ["1..4", "2..5", "3..6"] {
            let directory = Directory::new();
            let (node, mut client) = start(&directory, durability);
            let how = format!("error=ENOMEM:when={when}");
            let Some(shortage) = FailingCalls::begin(&node, "pwritev", &how) else { return };
            (1..=8).for_each(|count| assert_eq!(call(&mut client, "INCR count"), Reply::Integer(count)));
            // Each thread that writes has four calls fail.
            wait_until("the shortage has ended", || {
                call(&mut client, "INCR other").number();
                shortage.count() >= 4
            });
            drop(shortage);
            assert_eq!(after_a_kill(&directory, node, "GET count"), Reply::bulk("8"));
        }
    }
}

#[test]
fn a_failed_sync_ends_the_node_even_if_it_has_lacked_memory() {
    for (durability, calls) in [("interval", "fdatasync"), ("always", "fdatasync"), ("always", "fsync")] {
        let directory = Directory::new();
        let (mut node, mut client) = start(&directory, durability);
        let Some(_failing) = FailingCalls::begin(&node, calls, "error=ENOMEM:when=1") else { return };
        // The name of a snapshot's segment is synced with `fsync`.
        client.send(&request(if calls == "fsync" { &["BGSAVE"] } else { &["SET", "key", "value"] }));
        assert_eq!(node.exit().0, Some(1), "{durability}, {calls}");
    }
}

#[test]
fn the_values_are_written_again_if_the_segment_that_is_being_written_is_removed() {
    let directory = Directory::new();
    let (node, mut client) = start(&directory, "interval");
    fs::remove_file(directory.path().join("values/log-00000001")).unwrap();
    assert_eq!(call(&mut client, "SET key value"), Reply::ok());
    wait_until("a snapshot was written", || client.info("snapshots") == 1);
    assert_eq!(after_a_kill(&directory, node, "GET key"), Reply::bulk("value"));
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn a_snapshot_replaces_the_segments_of_many_short_runs() {
    let directory = Directory::new();
    for _ in 0..annulus::durability::config::SHORT_SEGMENTS_MAX {
        let (node, mut client) = start(&directory, "interval");
        call(&mut client, "INCR count").number();
        end(node, Signal::TERM);
    }
    let (node, mut client) = start(&directory, "interval");
    wait_until("a snapshot was written", || client.info("snapshots") == 1);
    assert_eq!(support::engine::files(directory.path(), "log-").len(), 1);
    assert_eq!(after_a_kill(&directory, node, "GET count"), Reply::bulk("32"));
}
