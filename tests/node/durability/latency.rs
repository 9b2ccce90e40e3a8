//! The wait for a slow disk is part of the latency that a node reports.

use std::io::Read;

use support::harness::{Client, Process, Reply, wait_until};
use support::http::{get, logged_address};
use support::power::strace;

use crate::cluster::metrics::assert_stages_add_up;
use crate::node::durability::Directory;
use crate::node::waits::stalls;

/// How long each sync takes at least.
const SYNC_US: f64 = 50_000.0;

#[test]
fn a_slow_sync_is_shown_in_the_latency_the_disk_stage_and_the_slow_log() {
    let directory = Directory::new();
    let calls = ["--seccomp-bpf", "-e", "trace=fdatasync", "-e", "inject=fdatasync:delay_enter=50000"];
    let Some(traced) = strace(directory.path(), &calls) else { return };
    let data = directory.path().join("data");
    let options =
        ["--data-dir", data.to_str().unwrap(), "--durability", "always", "--http-listen", "127.0.0.1:0"];
    let log = directory.path().join("log");
    let stderr = std::fs::File::create(&log).unwrap();
    let process = Process::spawn(Process::command_of(&traced, &options).stderr(stderr));
    let mut client = Client::connect(process.address);
    for key in ["a", "b", "c"] {
        assert_eq!(client.call(&["SET", key, "1"]), Reply::ok());
        assert_eq!(client.call(&["GET", key]), Reply::bulk("1"));
    }
    for (line, field) in [("latency_percentiles_usec_set", "p50="), ("levelstat_set_none", "disk_p50_usec=")]
    {
        let text = client.info_text(line).unwrap();
        let us: f64 = text.split(',').find_map(|it| it.strip_prefix(field)).unwrap().parse().unwrap();
        assert!(us > SYNC_US / 2.0, "{line}: {text}");
    }
    assert_eq!(client.info_text("levelstat_get_none"), None, "these values were saved");
    assert!(client.info_text("cmdstat_set").unwrap().starts_with("calls=3,"));
    let slow = format!("{:?}", client.call(&["SLOWLOG", "GET"]));
    assert!(slow.contains(r#"["set", "b", "... (disk: "#), "{slow}");

    // A command that is logged anyway gets no second entry.
    assert_eq!(client.call(&["CONFIG", "SET", "slowlog-log-slower-than", "0"]), Reply::ok());
    assert_eq!(client.call(&["SET", "once", "1"]), Reply::ok());
    let slow = format!("{:?}", client.call(&["SLOWLOG", "GET"]));
    assert!(slow.contains(r#""once", "1", "... (disk: "#) && slow.matches("once").count() == 1, "{slow}");

    let log = std::fs::read_to_string(log).unwrap();
    let metrics = get(logged_address(&log), "/metrics").body;
    assert_stages_add_up(&metrics, "disk");
    assert!(metrics.contains(r#"annulus_wait_duration_seconds_count{reason="log"}"#));
    let is_listed = |line: &String| line.contains("log-sync: a sync of the commit log; 1 request waited");
    wait_until("a wait for the log is among the stalls", || {
        client.call(&["LATENCY", "RESET"]);
        assert_eq!(client.call(&["SET", "again", "1"]), Reply::ok());
        stalls(&mut client).iter().any(is_listed)
    });
    assert!(client.info_text("levelstat_set_none").unwrap().contains(",execution_p50_usec="));
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn a_connection_goes_on_while_its_replies_wait_and_each_leaves_with_its_own_sync() {
    let directory = Directory::new();
    let calls = ["--seccomp-bpf", "-e", "trace=fdatasync", "-e", "inject=fdatasync:delay_enter=1500000"];
    let Some(traced) = strace(directory.path(), &calls) else { return };
    let data = directory.path().join("data");
    let options = ["--data-dir", data.to_str().unwrap(), "--durability", "always"];
    let process = Process::spawn(&mut Process::command_of(&traced, &options));
    let [mut writer, mut observer, mut subscriber] = [(); 3].map(|()| Client::connect(process.address));
    subscriber.call(&["SUBSCRIBE", "news"]);
    let has_nothing = |client: &Client| {
        client.stream.set_nonblocking(true).unwrap();
        let is_empty = client.stream.peek(&mut [0]).is_err();
        client.stream.set_nonblocking(false).unwrap();
        is_empty
    };
    for (request, name) in
        [("SET first 1", "set"), ("PUBLISH news first", "publish"), ("INCR second", "incr")]
    {
        writer.send(format!("{request}\r\n").as_bytes());
        (0..50).for_each(|_| drop(observer.call(&["PING"])));
        // The first sync has begun after this time, so the last write belongs to the next group.
        std::thread::sleep(std::time::Duration::from_millis(100));
        wait_until(request, || {
            let Reply::Bulk(list) = observer.call(&["CLIENT", "LIST"]) else { return false };
            String::from_utf8_lossy(&list).contains(&format!("cmd={name} "))
        });
    }
    assert!(has_nothing(&writer), "the later requests have run before the first was saved");
    assert!(has_nothing(&subscriber), "a message follows the changes of its publisher");
    let mut first = [0; 64];
    let bytes = writer.stream.read(&mut first).unwrap();
    assert_eq!(String::from_utf8_lossy(&first[..bytes]), "+OK\r\n:1\r\n");
    assert!(has_nothing(&writer), "the second group needs a sync of its own");
    assert_eq!(writer.reply(), Reply::Integer(1));
}
