//! Today's program opens the stored files of the format `ANNULUS4`, in the folder `extended`, which never changes.
//!
//! A standalone node wrote them. Its snapshot has `plain` in the databases 0 and 1, and `removed` in database 1. Its
//! log removes that key, and sets `later` in database 15, with an expiry.

use std::fs;
use std::path::Path;

use support::harness::{Client, Process, Reply};

#[test]
fn the_files_with_keys_of_several_databases_open() {
    let sample = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/stored/extended/values");
    let copy = Path::new(env!("CARGO_TARGET_TMPDIR")).join("stored-extended");
    let _ = fs::remove_dir_all(&copy);
    fs::create_dir_all(copy.join("values")).unwrap();
    for file in fs::read_dir(&sample).unwrap().map(Result::unwrap) {
        fs::copy(file.path(), copy.join("values").join(file.file_name())).unwrap();
    }
    for name in ["part-00000002-0001", "log-00000003"] {
        assert!(fs::read(sample.join(name)).unwrap()[40..].starts_with(b"ANNULUS4"), "{name}");
    }
    let node = Process::start(&["--data-dir", copy.to_str().unwrap(), "--durability", "always"]);
    let mut client = Client::connect(node.address);
    let databases = [
        ("0", [Some("zero"), None, None]),
        ("1", [Some("one"), None, None]),
        ("15", [None, None, Some("value")]),
    ];
    for (database, values) in databases {
        assert_eq!(client.call(&["SELECT", database]), Reply::ok());
        let values = Reply::List(values.map(|value| value.map_or(Reply::Null, Reply::bulk)).into());
        assert_eq!(client.call(&["MGET", "plain", "removed", "later"]), values, "database {database}");
    }
    assert_eq!(client.call(&["PEXPIRETIME", "later"]), Reply::Integer(4_102_444_800_000));
}
