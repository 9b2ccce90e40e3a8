//! Today's program opens the stored files with fields that expire, in the folder `expiring`, which never changes.
//!
//! A standalone node wrote its log, a backup and the payload of `partly`. That hash has the field `stays`, the field
//! `later`, which expires in 2100, and the field `7`, which has expired since, as has all of the hash `wholly`.

use std::fs;
use std::path::{Path, PathBuf};

use rustix::process::Signal;
use support::harness::{Client, Process, Reply};

use crate::cli::targets::{Scratch, assert_says, at};
use crate::node::collections::derived::{
    assert_what_has_not_expired, fill_with_expiring_fields, wait_for_their_memory,
};

fn sample(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/stored/expiring").join(name)
}

fn has_format(path: impl AsRef<Path>, format: &[u8]) -> bool {
    fs::read(path).unwrap()[40..].starts_with(format)
}

fn start_in(scratch: &Scratch) -> Process {
    Process::start(&["--data-dir", &scratch.path("node"), "--durability", "always"])
}

#[test]
fn a_log_with_fields_that_expire_opens() {
    let scratch = Scratch::new();
    let values = scratch.0.join("node/values");
    fs::create_dir_all(&values).unwrap();
    let files: Vec<_> = fs::read_dir(sample("values")).unwrap().map(Result::unwrap).collect();
    assert!(files.iter().any(|file| has_format(file.path(), b"ANNULUS9")));
    for file in files {
        fs::copy(file.path(), values.join(file.file_name())).unwrap();
    }
    let node = start_in(&scratch);
    assert_what_has_not_expired(&mut Client::connect(node.address));
}

#[test]
fn a_backup_and_a_payload_with_fields_that_expire_are_restored() {
    let node = Process::start(&[]);
    let client = &mut Client::connect(node.address);
    assert!(has_format(sample("backup"), b"ANNULUSA"));
    assert_says(&at(&node, &["restore", sample("backup").to_str().unwrap()]), 0, "restored");
    assert_what_has_not_expired(client);
    let payload = fs::read(sample("payload")).unwrap();
    assert!(payload[..payload.len() - 8].ends_with(&0xA002_u16.to_le_bytes()));
    let restore = [&b"RESTORE"[..], b"partly", b"9000000000000", &payload, b"ABSTTL", b"REPLACE"];
    assert_eq!(client.call(&restore), Reply::ok());
    assert_what_has_not_expired(client);
}

#[test]
fn fields_expire_after_a_crash_and_after_a_restore() {
    let scratch = Scratch::new();
    let mut node = start_in(&scratch);
    fill_with_expiring_fields(&mut Client::connect(node.address));
    assert_says(&at(&node, &["backup", &scratch.path("backup")]), 0, "keys");
    assert!(has_format(scratch.path("backup"), b"ANNULUSA"));
    node.end(Signal::KILL);
    let (restarted, restored) = (start_in(&scratch), Process::start(&[]));
    assert_says(&at(&restored, &["restore", &scratch.path("backup")]), 0, "restored");
    for node in [restarted, restored] {
        let client = &mut Client::connect(node.address);
        wait_for_their_memory(client);
        assert_what_has_not_expired(client);
    }
}
