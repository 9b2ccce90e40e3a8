//! Backups and RDB files: what is restored, and what is refused.

mod collections;
mod cut_copies;
mod files;
mod imports;
mod selections;

use serde_json::Value;
use support::scratch::Scratch;

use crate::cli::{Local, annulus};

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn files_with_keys_are_restored_whole_or_not_at_all() {
    let local = Local::start();
    let directory = Scratch::new();
    let path = |name: &str| directory.join(name).to_str().expect("text").to_owned();
    let (backup, damaged) = (path("backup"), path("damaged"));
    let rdb = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/decoders/rdb/redis-7.rdb");
    let (code, told) = local.run(&["import", rdb]);
    assert!(code == 0 && told.contains("22 keys restored") && told.contains("list: 2"), "{code}: {told}");
    assert_eq!(local.run(&["get", "int32"]), (0, "-70000\n".into()));
    assert_eq!(local.run(&["get", "other", "-n", "3"]), (0, "x\n".into()));
    assert_eq!(local.run(&["put", "int8", "mine"]).0, 0);
    let restored = local.json(&["restore", rdb, "--skip-other"]);
    assert_eq!((&restored["restored"], &restored["kept"]), (&0.into(), &22.into()));
    assert_eq!(local.run(&["get", "int8"]), (0, "mine\n".into()));
    assert_eq!(local.json(&["backup", &backup])["keys"], 22);
    let (code, told) = local.run(&["backup", &backup]);
    assert!(code == 1 && told.contains("exists"), "{code}: {told}");
    assert_eq!(local.run(&["restore", rdb, "--replace", "--skip-other"]).0, 0);
    assert_eq!(local.run(&["get", "int8"]), (0, "-5\n".into()));
    // A damaged file changes nothing, wherever the damage is.
    let whole = std::fs::read(&backup).expect("it is there");
    for at in (0..whole.len()).step_by(whole.len() / 7) {
        let mut bytes = whole.clone();
        bytes[at] ^= 1;
        std::fs::write(&damaged, bytes).expect("there is space");
        let (code, told) = local.run(&["restore", &damaged, "--replace"]);
        let is_padding = code == 0;
        assert!(is_padding || code == 1 && told.contains("cannot read"), "byte {at}: {code}: {told}");
        assert_eq!(local.run(&["get", "int8"]), (0, if is_padding { "mine\n" } else { "-5\n" }.into()));
        assert_eq!(local.run(&["restore", rdb, "--replace", "--skip-other"]).0, 0);
    }
    assert_eq!(local.run(&["restore", &backup, "--replace"]).0, 0);
    assert_eq!(local.run(&["get", "int8"]), (0, "mine\n".into()));
    let inspected = annulus(&["inspect", &backup, "--json"]);
    assert_eq!(serde_json::from_slice::<Value>(&inspected.stdout).expect("JSON")["keys"], 22);
    // What is no backup is refused in words.
    let other = path("other");
    std::fs::write(&other, "nothing of that kind").expect("there is space");
    for (path, why) in
        [(&other, "neither a backup"), (&path("none"), "No such file"), (&path(""), "has no values")]
    {
        let (code, told) = local.run(&["restore", path]);
        assert!(code == 1 && told.contains(why), "{code}: {told}");
    }
}

#[test]
fn a_directory_keeps_its_last_backups_and_all_other_files() {
    let local = Local::start();
    let directory = Scratch::new();
    std::fs::write(directory.join("annulus-backup-notes"), "").expect("there is space");
    let files = ["1", "2", "3"].map(|value| {
        assert_eq!(local.run(&["put", "key", value]).0, 0);
        let made = local.json(&["backup", directory.to_str().expect("text"), "--keep", "2"]);
        made["file"].as_str().expect("a path").to_owned()
    });
    let dumped = files
        .map(|file| serde_json::from_slice::<Value>(&annulus(&["inspect", &file, "--dump"]).stdout).ok());
    let line = |value| Some(serde_json::json!({ "key": "key", "value": value, "expires_ms": null }));
    assert_eq!(dumped, [None, line("2"), line("3")]);
    assert_eq!(directory.read_dir().expect("it is there").count(), 3);
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn an_incremental_backup_writes_what_has_changed_and_is_complete_by_itself() {
    let local = Local::start();
    let directory = Scratch::new();
    let back_up = |more: &[&str]| {
        let made = local.json(&[&["backup", directory.to_str().expect("text")], more].concat());
        (made["file"].as_str().expect("a path").to_owned(), made["written_bytes"].as_u64().expect("a number"))
    };
    let dump = |path: &str| {
        let dumped = String::from_utf8(annulus(&["inspect", path, "--dump"]).stdout).expect("text");
        let mut lines: Vec<String> = dumped.lines().map(Into::into).collect();
        lines.sort();
        lines
    };
    let run = |arguments: &[&str]| assert_eq!(local.run(arguments).0, 0, "{arguments:?}");
    let long = "v".repeat(100_000);
    for (key, value) in [("long", &*long), ("changes", "1"), ("goes", "1"), ("returns", "1")] {
        run(&["put", key, value]);
    }
    let (first, all_bytes) = back_up(&["--incremental"]);
    assert_eq!(back_up(&["--incremental"]).1, 0, "nothing has changed");
    let changes: [&[&[&str]]; 3] = [
        &[&["put", "changes", "2"], &["remove", "goes"], &["remove", "returns"]],
        &[&["put", "returns", "3"], &["put", "new", "3"]],
        &[&["remove", "changes"], &["put", "new", "4"]],
    ];
    let mut last = String::new();
    for changes in changes {
        changes.iter().for_each(|change| run(change));
        let (whole, _) = back_up(&[]);
        let expected = dump(&whole);
        let (path, written_bytes) = back_up(&["--incremental", "--keep", "1"]);
        assert!(written_bytes < all_bytes / 20, "{written_bytes} of {all_bytes}");
        assert!(dump(&path) == expected, "{changes:?}");
        last = path;
    }
    assert!(!std::path::Path::new(&first).exists());
    // Only the end of a long value changes.
    run(&["put", "long", &format!("{}w", &long[1..])]);
    let (last_but_one, (last, written_bytes)) = (last, back_up(&["--incremental"]));
    assert!(written_bytes > 100_000);
    run(&["remove", "new"]);
    assert_eq!(local.json(&["restore", &last])["restored"], 1);
    assert_eq!(local.run(&["get", "new"]), (0, "4\n".into()));
    let (code, told) = local.run(&["restore", directory.to_str().expect("text")]);
    assert!(code == 1 && told.contains(&last), "{code}: {told}");
    let part = format!("{last_but_one}/part-00000002-0001");
    for file in [&part, &format!("{last}/list"), &format!("{last}/description")] {
        let (code, told) = local.run(&["restore", file]);
        assert!(code == 1 && told.contains("one of several files"), "{code}: {told}");
    }
    // Damage shows in all that share the file, and the next backup does without it.
    std::fs::write(part, "rotten").expect("there is space");
    let (code, told) = local.run(&["restore", &last]);
    assert!(code == 1 && told.contains("part-00000002-0001: damaged"), "{code}: {told}");
    assert_eq!(dump(&back_up(&["--incremental"]).0).len(), 3);
}
