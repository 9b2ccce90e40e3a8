//! What a backup has beside its keys, how it gets to and from its file, and what the commands say about it.

use std::fs;
use std::io::Write;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::{Command, Output, Stdio};

use rustix::process::Signal;
use serde_json::{Value, json};
use support::harness::{Client, Process, Reply, kill, wait_until};
use support::programs::{annulus_command, spawn_piped};

use crate::cli::annulus;
use crate::cli::targets::{Scratch, assert_says, at};

fn json_of(output: &Output) -> Value {
    serde_json::from_slice(&output.stdout).unwrap_or_else(|error| panic!("{error}: {output:?}"))
}

fn fill(node: &Process, keys: usize, value: &str) {
    Client::connect(node.address).set_all((0..keys).map(|key| format!("key:{key}")), &[value], 100);
}

#[track_caller]
fn call(node: &Process, line: &str) -> Reply {
    Client::connect(node.address).call(&line.split(' ').collect::<Vec<_>>())
}

fn names_in(directory: &Path) -> Vec<String> {
    let entries = directory.read_dir().expect("it is there");
    entries.map(|entry| entry.expect("it is there").path().display().to_string()).collect()
}

#[test]
fn much_smaller_backups_replace_good_ones_only_on_request() {
    for kind in [&[][..], &["--incremental"]] {
        let (node, scratch) = (Process::start(&[]), Scratch::new());
        let back_up =
            |more: &[&str]| at(&node, &[&["backup", &scratch.path(""), "--keep", "1"], kind, more].concat());
        let keys = || {
            let keys = |path: &String| json_of(&annulus(&["inspect", path, "--json"]))["keys"].as_u64();
            let mut keys: Vec<_> = names_in(&scratch.0).iter().filter_map(keys).collect();
            keys.sort_unstable();
            keys
        };
        fill(&node, 100, &"v".repeat(100));
        assert_says(&back_up(&[]), 0, "100 keys");
        // No keys, few keys, and all keys without their values.
        for (count, value) in [(0, ""), (49, &*"v".repeat(1000)), (100, "")] {
            assert_eq!(call(&node, "FLUSHALL"), Reply::ok());
            fill(&node, count, value);
            assert_says(&back_up(&[]), 5, "--allow-smaller");
            assert_eq!(keys().last(), Some(&100));
        }
        assert_eq!(keys(), [49, 100, 100]);
        assert_says(&back_up(&["--allow-smaller"]), 0, "100 keys");
        assert_eq!(keys(), [100]);
    }
}

#[test]
fn a_backup_has_the_users_and_restore_brings_them_back_on_request() {
    let (source, scratch) = (Process::start(&[]), Scratch::new());
    let password = scratch.file("password", "secret");
    for line in
        ["admin on >secret ~* +@all", "reader on >secret ~* +@read +cluster (~w* +set)", "default -flushall"]
    {
        assert_eq!(call(&source, &format!("ACL SETUSER {line}")), Reply::ok());
    }
    let by_reader = ["backup", &scratch.path("by-reader"), "--user", "reader", "--password-file", &password];
    assert_says(&at(&source, &by_reader), 5, "users were not saved");
    assert_says(&at(&source, &["restore", &scratch.path("by-reader"), "--users"]), 1, "has no users");
    for kind in [&[][..], &["--incremental"]] {
        let made = json_of(&at(&source, &[&["backup", &scratch.path(""), "--json"], kind].concat()));
        let file = made["file"].as_str().expect("a path");
        let inspected = json_of(&annulus(&["inspect", file, "--json"]));
        assert_eq!(inspected["users"], json!(["admin", "default", "reader"]));
        assert!(inspected["made_at"] == made["made_at"] && made["made_at"].is_string());
        let target = Process::start(&[]);
        assert_eq!(call(&target, "ACL SETUSER reader on nopass ~mine +get"), Reply::ok());
        assert_says(&at(&target, &["restore", file]), 0, "--users");
        assert_eq!(call(&target, "ACL GETUSER admin"), Reply::Null);
        assert_says(&at(&target, &["restore", file, "--users"]), 0, "2 users restored, 1 exist");
        assert_eq!(
            (call(&target, "AUTH admin secret"), call(&target, "AUTH reader any")),
            (Reply::ok(), Reply::ok())
        );
        assert!(call(&target, "FLUSHALL").error().starts_with("NOPERM"));
        assert_says(&at(&target, &["restore", file, "--users", "--replace"]), 0, "1 users restored");
        assert_eq!(call(&target, "ACL LIST"), call(&source, "ACL LIST"));
    }
}

#[test]
fn a_stored_backup_of_the_format_with_a_description_is_read() {
    let file = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/cli/backups/format-3.backup");
    assert!(fs::read(file).expect("it is there")[40..].starts_with(b"ANNULUS3"));
    assert_says(&annulus(&["inspect", file]), 0, "the backup was made at 2026-12-26T");
    let node = Process::start(&[]);
    assert_says(&at(&node, &["restore", file, "--users"]), 0, "2 keys restored");
    assert_eq!(call(&node, "GET plain"), Reply::bulk("value"));
    assert_eq!(call(&node, "PEXPIRETIME expiring"), Reply::Integer(9_000_000_000_000));
    assert_eq!(call(&node, "AUTH app secret"), Reply::ok());
}

#[test]
fn an_interrupted_backup_leaves_no_file() {
    let (node, scratch) = (Process::start(&[]), Scratch::new());
    fill(&node, 20_000, "value");
    let (file, directory) = (scratch.path("file"), scratch.path(""));
    for (words, signal) in [
        (&[&*file][..], Signal::KILL),
        (&[&file], Signal::INT),
        (&[&directory], Signal::TERM),
        (&[&directory, "--incremental"], Signal::KILL),
    ] {
        // A backup that has ended before its signal shows nothing, and is made again.
        wait_until("a backup is interrupted", || {
            let mut command = annulus_command("backup");
            command.args(words).args(["--target", &node.address.to_string()]);
            let mut backup = command.stdout(Stdio::null()).stderr(Stdio::null()).spawn().expect("it starts");
            let open_files = format!("/proc/{}/fd", backup.id());
            let is_writing = || {
                let mut open = fs::read_dir(&open_files).into_iter().flatten().flatten();
                open.any(|file| fs::read_link(file.path()).is_ok_and(|path| path.starts_with(&scratch.0)))
            };
            wait_until("it writes", || is_writing() || !names_in(&scratch.0).is_empty());
            kill(backup.id(), signal);
            backup.wait().expect("it ends");
            let left = names_in(&scratch.0);
            for path in &left {
                assert_says(&annulus(&["inspect", path]), 0, "20000 keys");
                annulus::backup::remove_backup(Path::new(path)).expect("it is there");
            }
            left.is_empty()
        });
    }
    let abandoned = scratch.file("annulus-backup-1.unfinished", "what a killed process has left on NFS");
    assert_says(&at(&node, &["backup", &directory]), 0, "20000 keys");
    assert!(!Path::new(&abandoned).exists());
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn a_backup_with_a_long_value_goes_through_pipes() {
    let [source, target] = [(); 2].map(|()| Process::start(&["--value-max", "128MiB"]));
    assert_eq!(call(&source, "SETRANGE long 68000000 end"), Reply::Integer(68_000_003));
    assert_eq!(at(&source, &["get", "long"]).stdout.len(), 68_000_004);
    for (output, input) in [("-", "/dev/stdin"), ("/dev/stdout", "-")] {
        let backup = at(&source, &["backup", output]);
        assert!(backup.status.success() && String::from_utf8_lossy(&backup.stderr).contains("1 keys"));
        let mut restore =
            spawn_piped(&mut annulus_command(&format!("restore {input} --target {}", target.address)));
        restore.stdin.take().expect("it was piped").write_all(&backup.stdout).expect("it reads");
        assert_says(&restore.wait_with_output().expect("it ends"), 0, "1 keys restored");
        assert_eq!(call(&target, "GETRANGE long 68000000 -1"), Reply::bulk("end"));
        assert_eq!(call(&target, "DEL long"), Reply::Integer(1));
    }
    let scratch = Scratch::new();
    assert_says(&at(&source, &["backup", &scratch.path("missing/")]), 1, "the directory does not exist");
    assert!(names_in(&scratch.0).is_empty());
}

#[test]
fn a_slow_backup_shows_its_progress() {
    let node = Process::start(&[]);
    fill(&node, 1000, &"v".repeat(1000));
    let slowly = "\"$0\" backup - --target \"$1\" | (head -c 1; sleep 2.1; cat) > /dev/null";
    let words = ["-c", slowly, env!("CARGO_BIN_EXE_annulus"), &node.address.to_string()];
    assert_says(&Command::new("sh").args(words).output().expect("it runs"), 0, "keys saved so far");
}

#[test]
fn keys_that_a_cache_has_evicted_do_not_count_as_restored() {
    let (source, scratch) = (Process::start(&[]), Scratch::new());
    fill(&source, 400, &"v".repeat(100_000));
    assert_says(&at(&source, &["backup", &scratch.path("file")]), 0, "400 keys");
    let cache = Process::start(&["--memory-max", "16MiB"]);
    assert_eq!(call(&cache, "CONFIG SET maxmemory-policy allkeys-random"), Reply::ok());
    let output = at(&cache, &["restore", &scratch.path("file"), "--json"]);
    assert_says(&output, 5, "evicted");
    assert_eq!(
        call(&cache, "DBSIZE"),
        Reply::Integer(json_of(&output)["restored"].as_i64().expect("a number"))
    );
}

#[test]
fn read_only_directories_of_standalone_nodes_are_merged_with_their_removals() {
    let scratch = Scratch::new();
    let [old, new] = ["old", "new"].map(|name| scratch.path(name));
    let live = |lines: &[&str]| {
        let mut node = Process::start(&["--data-dir", &new, "--durability", "always"]);
        lines.iter().for_each(|line| assert!(!matches!(call(&node, line), Reply::Error(_)), "{line}"));
        assert_says(&annulus(&["inspect", &new]), 1, "in use");
        node.end(Signal::TERM);
    };
    live(&["MSET flushed 1 removed 1 changed 1"]);
    assert!(Command::new("cp").args(["-R", &new, &old]).status().expect("it runs").success());
    live(&["FLUSHALL", "MSET removed 2 changed 2", "DEL removed", "ACL SETUSER app on nopass"]);
    // A reader that needed the lock file could not create it, or would leave it behind.
    let (values, lock) = (format!("{old}/values"), format!("{old}/values/lock"));
    fs::remove_file(&lock).expect("it is there");
    fs::set_permissions(&values, fs::Permissions::from_mode(0o555)).expect("it is ours");
    assert_says(&annulus(&["inspect", &old]), 0, "3 keys");
    for directories in [[&old, &new], [&new, &old]] {
        let target = Process::start(&[]);
        assert_says(
            &at(&target, &["restore", directories[0], directories[1], "--users"]),
            0,
            "1 keys restored",
        );
        assert_eq!(
            (call(&target, "GET changed"), call(&target, "AUTH app any")),
            (Reply::bulk("2"), Reply::ok())
        );
    }
    assert!(!Path::new(&lock).exists());
    fs::set_permissions(&values, fs::Permissions::from_mode(0o700)).expect("it is ours");
}

#[test]
fn append_only_files_are_refused_and_what_later_servers_add_is_passed_over() {
    let (node, scratch) = (Process::start(&[]), Scratch::new());
    let snapshot = |magic: &[u8], middle: &[u8], rest: &[u8]| {
        [magic, middle, b"\0\x01k\x01v\xFF\0\0\0\0\0\0\0\0", rest].concat()
    };
    let redis = |middle: &[u8], rest: &[u8]| snapshot(b"REDIS0014", middle, rest);
    scratch.file("appendonly.aof.manifest", "file appendonly.aof.1.base.rdb seq 1 type b\n");
    for path in [
        scratch.file("base", redis(b"\xFA\x08aof-base\xC0\x01", b"")),
        scratch.file("preamble", redis(b"\xFA\x0Caof-preamble\xC0\x01", b"")),
        scratch.file("commands-follow", redis(b"", b"*2\r\n$3\r\nDEL\r\n$1\r\nk\r\n")),
        scratch.file("commands", b"*2\r\n$6\r\nSELECT\r\n$1\r\n0\r\n"),
        scratch.file("appendonly.aof.1.base.rdb", redis(b"", b"")),
        scratch.path("appendonly.aof.manifest"),
        scratch.path(""),
    ] {
        assert_says(&at(&node, &["import", &path]), 1, "append-only");
    }
    assert_says(&at(&node, &["import", &scratch.file("longer", redis(b"", b"more"))]), 1, "other bytes");
    assert_eq!(call(&node, "DBSIZE"), Reply::Integer(0));
    for (file, left_out) in [
        (redis(b"\xFA\x08aof-base\xC0\0", &[b'e'; 40]), json!({})),
        (redis(b"\x1C\x01a\x02\x01\x07\0\x03\x01x\x01\x0112345678", b""), json!({ "array": 1 })),
        (redis(b"\xF3\x01name\x02\x05\0", b""), json!({})),
        (snapshot(b"VALKEY080", b"\xF3\x03job\x01\0\x4F\xA0", b""), json!({})),
    ] {
        let imported =
            json_of(&at(&node, &["import", &scratch.file("dump.rdb", file), "--replace", "--json"]));
        assert_eq!((&imported["restored"], &imported["left_out"]), (&json!(1), &left_out));
    }
}
