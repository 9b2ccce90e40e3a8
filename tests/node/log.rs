//! A node whose output nobody reads goes on serving, counts the lines that it drops, and loses no audit line.

use std::io::{BufRead, BufReader, PipeReader, PipeWriter, Write, pipe};
use std::os::unix::net::UnixDatagram;
use std::thread::{self, JoinHandle};

use rustix::fs::{OFlags, fcntl_setfl};
use rustix::process::Signal;
use support::harness::{Client, Process, Reply, assert_serves, call, request, wait_until};
use support::scratch::Scratch;

/// A pipe that takes no further byte.
fn full_pipe(flags: OFlags) -> (PipeReader, PipeWriter) {
    let (reader, mut writer) = pipe().unwrap();
    fcntl_setfl(&writer, OFlags::NONBLOCK).unwrap();
    while writer.write(b"\n").is_ok() {}
    fcntl_setfl(&writer, flags).unwrap();
    (reader, writer)
}

/// Reads the lines of a log until its node ends.
fn read(log: PipeReader) -> JoinHandle<Vec<String>> {
    thread::spawn(|| BufReader::new(log).lines().map(Result::unwrap).filter(|it| !it.is_empty()).collect())
}

#[test]
fn lines_without_room_are_counted_and_the_others_keep_their_order() {
    let (log, writer) = full_pipe(OFlags::empty());
    let mut node = Process::start_logging(&["--workers", "1"], writer.into());
    let mut client = Client::connect(node.address);
    // The log shows each of these characters in six bytes.
    let text = "\u{1}".repeat(1000);
    let mut sent = 0;
    wait_until("lines are dropped", || {
        for _ in 0..50 {
            let line = format!("number {sent} {text}");
            assert_eq!(
                client.call(&["EVAL", "redis.log(redis.LOG_WARNING, ARGV[1])", "0", &line]),
                Reply::Null
            );
            sent += 1;
        }
        client.info("log_lines_dropped") > 0
    });
    assert_eq!(call(&mut client, "CONFIG SET maxclients 77"), Reply::ok());
    let dropped = client.info("log_lines_dropped");

    let mut lines = BufReader::new(log).lines().map(Result::unwrap);
    let (mut numbers, mut is_audited) = (Vec::<u64>::new(), false);
    let gap = lines.find(|line| {
        numbers.extend(line.split("number ").nth(1).and_then(|it| it.split(' ').next()?.parse::<u64>().ok()));
        is_audited |= line.contains("maxclients 77");
        line.contains("lines of the log were dropped")
    });
    assert!(gap.as_ref().unwrap().ends_with(&format!("dropped={dropped}")), "{gap:?}");
    assert!(is_audited && numbers.len() > 100 && numbers.is_sorted(), "{is_audited}, {numbers:?}");
    assert_eq!(node.end(Signal::TERM), Some(0));
    assert!(lines.any(|line| line.contains("then stopping")));
}

#[test]
fn changes_wait_for_room_and_other_requests_do_not() {
    // Some supervisors hand on a pipe that does not block.
    let (log, writer) = full_pipe(OFlags::NONBLOCK);
    let mut node = Process::start_logging(&["--workers", "1"], writer.into());
    let mut bystander = Client::connect(node.address);
    let mut changer = Client::connect(node.address);
    // The name of a user is a part of each line.
    let name = "u".repeat(60);
    assert_eq!(call(&mut changer, &format!("ACL SETUSER {name} on nopass ~* +@all")), Reply::ok());
    assert_eq!(call(&mut changer, &format!("AUTH {name} any")), Reply::ok());
    let mut changes = 0;
    wait_until("a change waits", || {
        changer.send(&request(&["CONFIG", "SET", "maxclients", "500"]).repeat(1000));
        changes += 1000;
        bystander.info("blocked_clients") == 1
    });

    assert_eq!(call(&mut bystander, "SET k v"), Reply::ok());
    let lines =
        ["FLUSHALL", "FLUSHDB", "SWAPDB 2 3", "SCRIPT FLUSH", "ACL SETUSER a", "ACL DELUSER b", "EXEC"];
    let waiting = lines.map(|line| {
        let mut client = Client::connect(node.address);
        if line == "EXEC" {
            assert_eq!(call(&mut client, "MULTI"), Reply::ok());
            assert_eq!(call(&mut client, "FLUSHALL"), Reply::Simple("QUEUED".into()));
        }
        client.send(&request(&line.split(' ').collect::<Vec<_>>()));
        client
    });
    wait_until("all of them wait", || bystander.info("blocked_clients") == 1 + lines.len() as u64);
    assert_eq!(call(&mut bystander, "EVAL return(redis.call('GET','k')) 0"), Reply::bulk("v"));
    assert_eq!(call(&mut bystander, "CONFIG GET maxclients").items()[1], Reply::bulk("500"));

    let log = read(log);
    (0..changes).for_each(|_| assert_eq!(changer.reply(), Reply::ok()));
    for mut client in waiting {
        assert!(!matches!(client.reply(), Reply::Error(_)));
    }
    assert_eq!(bystander.info("log_lines_dropped"), 0);
    assert_eq!(node.end(Signal::TERM), Some(0));
    let log = log.join().unwrap();
    let count = |words: &str| log.iter().filter(|line| line.contains(words)).count();
    assert_eq!(
        [count("maxclients 500"), count("audit: cluster done"), count("deluser done")],
        [changes, 5, 1]
    );
}

#[test]
fn every_change_of_users_is_audited_however_fast_they_come() {
    let (log, writer) = pipe().unwrap();
    let log = read(log);
    let mut node = Process::start_logging(&[], writer.into());
    let mut client = Client::connect(node.address);
    (0..200).for_each(|_| assert_eq!(call(&mut client, "ACL SETUSER a on"), Reply::ok()));
    assert_eq!(node.end(Signal::TERM), Some(0));
    assert_eq!(log.join().unwrap().iter().filter(|line| line.contains("setuser requested")).count(), 200);
}

#[test]
fn a_node_serves_and_stops_although_none_of_its_outputs_is_read() {
    let path = Scratch::unused();
    let _manager = UnixDatagram::bind(&path).unwrap();
    // Each sender has a limit of its own, so the socket is full when a new one can send nothing.
    let fills = || {
        let filler = UnixDatagram::unbound().unwrap();
        filler.set_nonblocking(true).unwrap();
        filler.send_to(b"X=1", &*path).is_ok()
    };
    while fills() {}
    let (_output, writer) = full_pipe(OFlags::empty());
    let address = std::net::SocketAddr::from(([127, 0, 0, 1], crate::cli::free_port()));
    let mut command = Process::command(&["--listen", &address.to_string()]);
    command.env("NOTIFY_SOCKET", &*path).stdout(writer.try_clone().unwrap()).stderr(writer);
    let mut node = Process::launch(&mut command);
    wait_until("it serves", || {
        Client::try_connect(address).is_some_and(|mut it| it.info_text("workers").is_some())
    });
    assert_serves(address);
    assert_eq!(node.end(Signal::TERM), Some(0));
}

#[test]
fn a_closed_log_holds_no_change_back() {
    let (_, writer) = pipe().unwrap();
    let node = Process::start_logging(&[], writer.into());
    let mut client = Client::connect(node.address);
    let before = client.info("log_lines_dropped");
    assert_eq!(call(&mut client, "FLUSHALL"), Reply::ok());
    wait_until("its line is counted", || client.info("log_lines_dropped") > before);
}
