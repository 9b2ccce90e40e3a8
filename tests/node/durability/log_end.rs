//! A standalone node notices that the end of its log is gone, although no later block tells of it.

use std::fs;
use std::path::Path;
use std::process::Stdio;

use rustix::process::Signal;
use support::harness::{Client, Process, Reply, wait_until};

use crate::node::durability::{Directory, end, inspect};

fn set_and_end(directory: &Directory, durability: &str, key: &str, signal: Signal) {
    let process = directory.start(durability);
    assert_eq!(Client::connect(process.address).call(&["SET", key, "value"]), Reply::ok());
    end(process, signal);
}

/// Asserts that the node and `inspect` name this finding, and that so many keys are left if the loss is accepted.
fn assert_refused(directory: &Directory, finding: &str, left: i64) {
    let inspected = String::from_utf8(inspect(directory, &[]).stderr).unwrap();
    assert!(inspected.contains(finding), "{inspected}");
    let options = ["--data-dir", directory.path().to_str().unwrap(), "--durability", "always"];
    // A refusal does not make the next start forget the loss.
    for _ in 0..2 {
        let mut node = Process::command(&options).stderr(Stdio::piped()).spawn().unwrap();
        wait_until("it ends", || node.try_wait().unwrap().is_some());
        let said = String::from_utf8(node.wait_with_output().unwrap().stderr).unwrap();
        assert!(said.contains(finding) && said.contains("--accept-loss"), "{said}");
    }
    let accepting = Process::start(&[&options[..], &["--accept-loss"]].concat());
    assert_eq!(Client::connect(accepting.address).call(&["DBSIZE"]), Reply::Integer(left));
    end(accepting, Signal::KILL);
    let process = directory.start("always");
    assert_eq!(Client::connect(process.address).call(&["DBSIZE"]), Reply::Integer(left));
}

fn damage_last_block(log: &Path) {
    let mut bytes = fs::read(log).unwrap();
    *bytes.iter_mut().rfind(|byte| **byte != 0).unwrap() ^= 1;
    fs::write(log, bytes).unwrap();
}

#[test]
fn a_node_whose_only_log_file_was_removed_does_not_start_empty() {
    let directory = Directory::new();
    set_and_end(&directory, "interval", "key", Signal::TERM);
    fs::remove_file(directory.path().join("values/log-00000001")).unwrap();
    assert_refused(&directory, "log-00000001 is missing", 0);
}

#[test]
fn a_node_whose_last_log_file_was_removed_does_not_start_with_older_values() {
    let directory = Directory::new();
    ["first", "second"].iter().for_each(|key| set_and_end(&directory, "always", key, Signal::KILL));
    fs::remove_file(directory.path().join("values/log-00000002")).unwrap();
    assert_refused(&directory, "log-00000002 is missing", 1);
}

#[test]
fn damage_to_the_last_block_of_a_killed_node_is_not_taken_for_a_torn_write() {
    let directory = Directory::new();
    set_and_end(&directory, "always", "key", Signal::KILL);
    damage_last_block(&directory.path().join("values/log-00000001"));
    assert_refused(&directory, "log-00000001 is damaged at byte 512", 0);
}

#[test]
fn a_copy_whose_log_was_taken_before_the_other_files_starts_if_the_loss_is_accepted() {
    let (directory, copy) = (Directory::new(), Directory::new());
    let process = directory.start("always");
    let mut client = Client::connect(process.address);
    fs::create_dir_all(copy.path().join("values")).unwrap();
    for name in ["log-00000001", "lock", "acknowledged"] {
        assert_eq!(client.call(&["SET", name, "value"]), Reply::ok());
        fs::copy(directory.path().join("values").join(name), copy.path().join("values").join(name)).unwrap();
    }
    let options = ["--data-dir", copy.path().to_str().unwrap(), "--durability", "always"];
    let mut refused = Process::command(&options).spawn().unwrap();
    wait_until("it ends", || refused.try_wait().unwrap().is_some());
    assert_eq!(refused.wait().unwrap().code(), Some(2));
    let process = Process::start(&[&options[..], &["--accept-loss"]].concat());
    assert_eq!(Client::connect(process.address).call(&["DBSIZE"]), Reply::Integer(1));
}
