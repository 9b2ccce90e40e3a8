//! The segments that a snapshot has replaced are overwritten by the next ones.

use std::fs;
use std::os::unix::fs::MetadataExt;

use rustix::process::Signal;
use support::harness::{Client, Reply, wait_until};

use super::{Directory, end};

#[test]
fn a_node_overwrites_old_segments_and_has_its_values_after_a_kill() {
    let directory = Directory::new();
    let inodes = |prefix: &str| -> Vec<u64> {
        let files = fs::read_dir(directory.path().join("values")).unwrap().flatten();
        let named = files.filter(|file| file.file_name().to_string_lossy().starts_with(prefix));
        named.filter_map(|file| Some(file.metadata().ok()?.ino())).collect()
    };
    let process = directory.start("always");
    let (mut client, long) = (Client::connect(process.address), "v".repeat(8 << 20));
    let mut write = |count| {
        for _ in 0..count {
            assert_eq!(client.call(&["SET", "long", &long]), Reply::ok());
            assert!(matches!(client.call(&["INCR", "count"]), Reply::Integer(_)));
        }
    };
    write(33);
    wait_until("a snapshot has replaced the first four segments", || inodes("spare-").len() == 4);
    let spares = inodes("spare-");
    write(9);
    assert_eq!(inodes("spare-").len(), 3);
    assert!(inodes("log-").iter().any(|segment| spares.contains(segment)));
    end(process, Signal::KILL);
    let process = directory.start("always");
    assert_eq!(Client::connect(process.address).call(&["GET", "count"]), Reply::bulk("42"));
    assert!(inodes("spare-").is_empty());
}
