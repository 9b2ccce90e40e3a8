//! Backups and RDB files: what is restored, and what is refused.

use serde_json::Value;

use crate::{Local, annulus};

#[test]
fn files_with_keys_are_restored_whole_or_not_at_all() {
    let local = Local::start();
    let directory = std::env::temp_dir().join(format!("annulus-restore-{}", std::process::id()));
    std::fs::create_dir_all(&directory).expect("there is space");
    let path = |name: &str| directory.join(name).to_str().expect("text").to_owned();
    let (backup, damaged) = (path("backup"), path("damaged"));
    let rdb = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/decoders/rdb/redis-7.rdb");
    // Other types than strings are left out, which the exit code tells.
    let (code, told) = local.run(&["import", rdb]);
    assert!(code == 5 && told.contains("8 keys restored") && told.contains("list: 2"), "{code}: {told}");
    assert_eq!(local.run(&["get", "int32"]), (0, "-70000\n".into()));
    assert_eq!(local.run(&["put", "int8", "mine"]).0, 0);
    let restored = local.json(&["restore", rdb, "--skip-other"]);
    assert_eq!((&restored["restored"], &restored["kept"]), (&0.into(), &8.into()));
    assert_eq!(local.run(&["get", "int8"]), (0, "mine\n".into()));
    assert_eq!(local.json(&["backup", &backup])["keys"], 8);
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
    assert_eq!(serde_json::from_slice::<Value>(&inspected.stdout).expect("JSON")["keys"], 8);
    // What is no backup is refused in words.
    let other = path("other");
    std::fs::write(&other, "nothing of that kind").expect("there is space");
    for (path, why) in
        [(&other, "neither a backup"), (&path("none"), "No such file"), (&path(""), "no regular file")]
    {
        let (code, told) = local.run(&["restore", path]);
        assert!(code == 1 && told.contains(why), "{code}: {told}");
    }
    std::fs::remove_dir_all(directory).expect("it is there");
}

#[test]
fn a_directory_keeps_its_last_backups_and_all_other_files() {
    let local = Local::start();
    let directory = std::env::temp_dir().join(format!("annulus-kept-{}", std::process::id()));
    std::fs::create_dir_all(&directory).expect("there is space");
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
    std::fs::remove_dir_all(directory).expect("it is there");
}
