//! Snapshots that other servers have written, with a key of each type in each encoding.
//!
//! They are of Redis 7.0 and 8.8 and of Valkey 9.1, with `set-max-intset-entries 2`, and with the limits of listpacks
//! at 1 for the second half of the keys.

use std::collections::BTreeMap;

use annulus::backup::{Found, LeftOut, RdbReader, SavedKey};
use annulus::types::{ValueType, WallTime};

pub(crate) const FILES: [&[u8]; 3] = [
    include_bytes!("rdb/redis-7.rdb"),
    include_bytes!("rdb/redis-8.rdb"),
    include_bytes!("rdb/valkey-9.rdb"),
];

/// The keys of a file, and how many are left out for each reason.
fn read(file: &[u8], database: u64) -> (BTreeMap<String, SavedKey>, BTreeMap<LeftOut, u32>) {
    let mut reader = RdbReader::open(file, database).expect("it begins like an RDB file");
    reader.persist_fields_at(WallTime(1));
    let (mut keys, mut others) = (BTreeMap::new(), BTreeMap::new());
    while let Some(found) = reader.read_next().expect("it is whole") {
        match found {
            Found::Key(key) => drop(keys.insert(String::from_utf8_lossy(&key.key).into_owned(), key)),
            Found::LeftOut(why) => *others.entry(why).or_default() += 1,
        }
    }
    (keys, others)
}

#[test]
fn the_keys_of_other_servers_are_read_and_other_types_are_named() {
    let long = "a".repeat(200) + &(1..=30).map(|number| format!("{number},")).collect::<String>();
    let values = [
        ("text", "value"),
        ("later", "v"),
        ("int8", "-5"),
        ("int16", "300"),
        ("int32", "-70000"),
        ("int64", "3000000000"),
        ("long", &long),
    ];
    for (file, modules) in FILES.into_iter().zip([0, 1, 0]) {
        let (keys, others) = read(file, 0);
        for (key, value) in values {
            assert_eq!(String::from_utf8_lossy(&keys[key].value), value, "{key}");
            assert_eq!(keys[key].expires_at.is_some(), key == "later");
        }
        // Redis stores a HyperLogLog as a string.
        assert!(keys["hll"].value.starts_with(b"HYLL"));
        let counts =
            ValueType::ALL.map(|wanted| keys.values().filter(|key| key.value_type == wanted).count());
        assert_eq!(counts, [values.len() + 1, 4, 4, 2, 2, 1]);
        let mut expected =
            BTreeMap::from_iter((modules > 0).then_some((LeftOut::Type("value of a module"), modules)));
        expected.insert(LeftOut::Database(3), 1);
        assert_eq!(others, expected);
        assert_eq!(read(file, 3).0["other"].value, b"x");
        assert!(RdbReader::open(&file[..file.len() / 2], 0).is_ok_and(|mut half| {
            std::iter::from_fn(|| half.read_next().transpose()).any(|found| found.is_err())
        }));
    }
}

#[test]
fn no_changed_byte_makes_the_reader_panic() {
    for file in FILES {
        for (at, changed) in (0..file.len()).flat_map(|at| [1, 0x80].map(|bit| (at, file[at] ^ bit))) {
            support::decoders::rdb(&[&file[..at], &[changed], &file[at + 1..]].concat());
        }
    }
}
