//! Today's program opens the stored log of the format `ANNULUSB`, in the folder `packed`, which never changes.
//!
//! A standalone node wrote it under `interval`, began the second segment while it ran, and was killed. Each segment has
//! ten increments of `count`. The first one sets `gone` and `hash`, and the second one removes `gone` and makes `list`.

use std::fs;
use std::path::Path;

use support::harness::{Client, Process, Reply, call};
use support::scratch::Scratch;

#[test]
fn a_log_with_packed_groups_and_a_prepared_segment_opens() {
    let sample = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/stored/packed/values");
    let copy = Scratch::new();
    fs::create_dir(copy.join("values")).unwrap();
    for name in ["log-00000001", "log-00000002"] {
        let bytes = fs::read(sample.join(name)).unwrap();
        assert!(bytes[40..].starts_with(b"ANNULUSB"), "{name}");
        fs::write(copy.join("values").join(name), bytes).unwrap();
    }
    let node = Process::start(&["--data-dir", copy.to_str().unwrap(), "--durability", "always"]);
    let mut client = Client::connect(node.address);
    assert_eq!(call(&mut client, "MGET count gone").items(), [Reply::bulk("20"), Reply::Null]);
    assert_eq!(call(&mut client, "HGET hash field"), Reply::bulk("value"));
    assert_eq!(call(&mut client, "SELECT 1"), Reply::ok());
    assert_eq!(call(&mut client, "LRANGE list 0 -1").items(), ["a", "b"].map(Reply::bulk));
}
