//! Copies of a node's directory whose log lacks its end.

use std::fs::{self, File};
use std::process::Command;
use std::time::{Duration, UNIX_EPOCH};

use rustix::process::Signal;
use support::harness::{Client, Process, Reply, wait_until};

use crate::cli::annulus;
use crate::cli::targets::{Scratch, assert_says, at};

const LOG: &str = "values/log-00000001";
const NOTE: &str = "values/acknowledged";

/// The length of the log after five of its ten writes, each of which takes three sectors.
const HALF_BYTES: u64 = 512 + 5 * 1536;

/// Lets a node write ten keys and end. Returns a time after the first write.
fn write_and_end(scratch: &Scratch, signal: Signal) -> String {
    let mut node = Process::start(&["--data-dir", &scratch.path("node"), "--durability", "always"]);
    let mut client = Client::connect(node.address);
    let mut set =
        |key: u8| assert_eq!(client.call(&["SET", &key.to_string(), &"v".repeat(1000)]), Reply::ok());
    set(0);
    let now_ms = || UNIX_EPOCH.elapsed().expect("it is later").as_millis();
    let time = now_ms() + 5;
    wait_until("the time has passed", || now_ms() > time + 5);
    (1..10).for_each(set);
    node.end(signal);
    time.to_string()
}

/// Copies the directory with so many bytes of its log. The file `last` is the one that was copied last.
fn copy(scratch: &Scratch, log_bytes: Option<u64>, last: &str) -> String {
    let copy = scratch.path("copy");
    let _ = fs::remove_dir_all(&copy);
    assert!(
        Command::new("cp").args(["-R", &scratch.path("node"), &copy]).status().expect("it runs").success()
    );
    let open = |name| File::options().write(true).open(format!("{copy}/{name}")).expect("it is there");
    log_bytes.into_iter().for_each(|bytes| open(LOG).set_len(bytes).expect("it is ours"));
    open(last)
        .set_modified(
            fs::metadata(&copy).and_then(|it| it.modified()).expect("it is there") + Duration::from_secs(5),
        )
        .expect("it is ours");
    copy
}

#[track_caller]
fn assert_refused(directory: &str, target: &Process) {
    for more in [&[][..], &["--dump"], &["--adopt"], &["--until", "0s ago"]] {
        assert_says(&annulus(&[&["inspect", directory], more].concat()), 1, "log-00000001");
    }
    assert_says(&at(target, &["restore", directory]), 1, "--accept-loss");
    assert_says(&at(target, &["restore", directory, "--until", "0s ago"]), 1, "log-00000001");
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn a_log_that_is_cut_off_is_refused_except_for_the_times_before_the_cut() {
    for signal in [Signal::TERM, Signal::KILL] {
        let (scratch, target) = (Scratch::new(), Process::start(&[]));
        let early = write_and_end(&scratch, signal);
        assert_says(&annulus(&["inspect", &copy(&scratch, None, LOG)]), 0, "all files are intact");
        for (bytes, last) in [(0, NOTE), (HALF_BYTES + 1, NOTE), (HALF_BYTES + 512, NOTE), (HALF_BYTES, LOG)]
        {
            assert_refused(&copy(&scratch, Some(bytes), last), &target);
        }
        let (original, cut) = (scratch.path("node"), scratch.path("copy"));
        assert_says(&annulus(&["inspect", &cut, "--log"]), 5, "is cut off");
        assert_says(&annulus(&["inspect", &cut, "--until", &early]), 0, "1 keys");
        assert_says(&at(&target, &["restore", &cut, "--accept-loss"]), 0, "5 keys restored");
        fs::rename(format!("{cut}/{LOG}"), format!("{original}/{LOG}")).expect("it is there");
        assert_refused(&original, &target);
        assert_refused(&cut, &target);
    }
}

#[test]
fn the_note_of_a_stopped_node_holds_in_any_copy() {
    let scratch = Scratch::new();
    write_and_end(&scratch, Signal::TERM);
    let cut = copy(&scratch, Some(HALF_BYTES), NOTE);
    fs::remove_file(format!("{cut}/values/lock")).expect("it is there");
    assert_refused(&cut, &Process::start(&[]));
    let mut node =
        Process::command(&["--data-dir", &cut, "--durability", "always"]).spawn().expect("it runs");
    wait_until("it refuses to start", || node.try_wait().expect("it is our child").is_some());
    assert_eq!(node.wait().expect("it has ended").code(), Some(2));
}

#[test]
fn what_may_be_the_copy_of_a_running_node_is_read_but_not_called_intact() {
    let (scratch, target) = (Scratch::new(), Process::start(&[]));
    write_and_end(&scratch, Signal::KILL);
    let behind = copy(&scratch, Some(HALF_BYTES), NOTE);
    assert!(!assert_says(&annulus(&["inspect", &behind]), 5, "lacks 5 groups").contains("intact"));
    assert_says(&annulus(&["inspect", &behind, "--dump"]), 5, "lacks 5 groups");
    assert_says(&annulus(&["export", "-", "--for", "valkey9", "--from", &behind]), 5, "lacks 5 groups");
    assert_says(&at(&target, &["restore", &behind]), 5, "lacks 5 groups");
    assert_says(&at(&target, &["restore", &behind, "--accept-loss"]), 0, "lacks 5 groups");
    assert_says(&at(&target, &["restore", &behind, "--until", "0s ago"]), 1, "give a time before");
    assert_says(&annulus(&["inspect", &behind, "--adopt"]), 1, "stop the node");
    fs::remove_file(format!("{behind}/{NOTE}")).expect("it is there");
    assert!(!assert_says(&annulus(&["inspect", &behind]), 0, "may be cut off").contains("intact"));

    let torn = copy(&scratch, Some(HALF_BYTES + 512), LOG);
    fs::remove_file(format!("{torn}/{NOTE}")).expect("it is there");
    assert_refused(&torn, &target);
}

#[test]
fn a_standalone_node_starts_on_a_copy_that_lacks_writes_only_if_the_loss_is_accepted() {
    let scratch = Scratch::new();
    write_and_end(&scratch, Signal::KILL);
    for (bytes, last) in [(HALF_BYTES, NOTE), (HALF_BYTES, LOG), (HALF_BYTES + 512, LOG)] {
        let short = copy(&scratch, Some(bytes), last);
        let options = ["--data-dir", &short, "--durability", "always"];
        assert_says(&annulus(&[&["config", "check"], &options[..]].concat()), 2, "--accept-loss");
        let mut refused = Process::command(&options).spawn().expect("it runs");
        wait_until("it refuses to start", || refused.try_wait().expect("it is our child").is_some());
        assert_eq!(refused.wait().expect("it has ended").code(), Some(2));
        Process::start(&[&options[..], &["--accept-loss"]].concat()).end(Signal::KILL);
        let node = Process::start(&options);
        assert_eq!(Client::connect(node.address).call(&["DBSIZE"]), Reply::Integer(5));
    }
    let node = Process::start(&["--data-dir", &copy(&scratch, None, LOG), "--durability", "always"]);
    assert_eq!(Client::connect(node.address).call(&["DBSIZE"]), Reply::Integer(10));
}

#[test]
fn a_directory_with_damaged_metadata_is_not_called_intact() {
    let scratch = Scratch::new();
    write_and_end(&scratch, Signal::TERM);
    scratch.file("node/metadata", "cut");
    assert_says(&annulus(&["inspect", &scratch.path("node")]), 1, "metadata");
}
