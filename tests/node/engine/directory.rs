//! The directory of an engine: what a node makes of it, and what is refused.

use std::fs;
use std::os::unix::fs::FileExt;
use std::time::Duration;

use annulus::space::IMPORT_KEY;
use annulus::{Durability, Engine, EngineError, Eviction, WallTime, WriteBatch};
use rustix::process::Signal;
use support::harness::{Client, Process, Reply, call, wait_until};
use support::needs::small_disk;
use support::scratch::Scratch;

use super::{HOUR, files, open};

#[test]
fn a_node_and_an_engine_take_turns_with_a_directory() {
    let directory = Scratch::unused();
    let arguments = ["--data-dir", directory.to_str().unwrap(), "--durability", "interval"];
    let engine = open(&directory).unwrap();
    engine.put_for("of-engine", "1", HOUR).unwrap();
    let refused = Process::command(&arguments).output().unwrap();
    assert!(String::from_utf8_lossy(&refused.stderr).contains("is in use"));
    drop(engine);

    let mut node = Process::start(&arguments);
    let mut client = Client::connect(node.address);
    assert!(call(&mut client, "TTL of-engine").number() > 3000);
    let lines =
        ["INCR of-engine", "HSET hash f v", "RPUSH list a", "SETBIT bits 99999 1", "SETBIT bits 0 1", "SAVE"];
    for line in lines.into_iter().chain(["SELECT 1", "SET other v"]) {
        assert!(!matches!(call(&mut client, line), Reply::Error(_)), "{line}");
    }
    assert!(matches!(open(&directory), Err(EngineError::InUse(_))));
    node.end(Signal::KILL);

    let engine = open(&directory).unwrap();
    assert_eq!(engine.get_many(&["of-engine", "other"]).unwrap(), [Some(b"2".into()), None]);
    assert_eq!(
        engine.read("bits", |bits| bits.map(|bits| (bits[0], bits.len()))).unwrap(),
        Some((128, 12_500))
    );
    assert!(matches!(engine.get("hash"), Err(EngineError::WrongType)));
    assert!(matches!(engine.compare_and_set("hash", None, Some(b"v")), Err(EngineError::WrongType)));
    assert_eq!((engine.len(), engine.scan().count(), engine.remove("list").unwrap()), (4, 2, true));
    // A snapshot replaces this log without any call, and has what the engine cannot read.
    let of_node = files(&directory, "snapshot-");
    (0..270).for_each(|_| engine.put("long", vec![7; 1 << 20]).unwrap());
    wait_until("a snapshot is written", || files(&directory, "log-").len() <= 2 && !of_node[0].exists());
    engine.close().unwrap();

    let node = Process::start(&arguments);
    let mut client = Client::connect(node.address);
    let replies = ["HGET hash f", "EXISTS list", "STRLEN long", "SELECT 1", "GET other"]
        .map(|it| call(&mut client, it));
    assert_eq!(
        replies,
        [Reply::bulk("v"), Reply::Integer(0), Reply::Integer(1 << 20), Reply::ok(), Reply::bulk("v")]
    );
}

#[test]
fn a_cache_evicts_only_its_own_strings_and_shows_the_true_times_of_an_import() {
    let directory = Scratch::unused();
    let arguments = ["--data-dir", directory.to_str().unwrap(), "--durability", "interval"];
    let mut node = Process::start(&arguments);
    let mut client = Client::connect(node.address);
    let now_ms = call(&mut client, "TIME").items().remove(0).text().parse::<u64>().unwrap() * 1000;
    let position = str::from_utf8(IMPORT_KEY).unwrap();
    client.call(&["SET", position, "2 position"]);
    for (key, at) in [("imported", now_ms + 3_600_000), ("overdue", now_ms - 1000)] {
        assert_eq!(call(&mut client, &format!("SET {key} v PXAT {}", at + WallTime::HELD_MS)), Reply::ok());
    }
    let value = "v".repeat(10_000);
    let names = Vec::from_iter((0..100).map(|number| format!("order:{number}")));
    names.iter().for_each(|name| _ = client.call(&["HSET", name, "state", &value]));
    call(&mut client, "SELECT 3");
    names.iter().for_each(|name| _ = client.call(&["SET", name, &value, "EX", "3600"]));
    node.end(Signal::TERM);

    let cache = |limit, eviction| {
        let builder = Engine::builder().memory_limit(limit).eviction(eviction);
        builder.directory(&*directory, Durability::Interval).open().unwrap()
    };
    let engine = cache(4 << 20, Eviction::Volatile);
    let left = engine.time_to_live("imported").unwrap().unwrap();
    assert!(left <= HOUR && left > HOUR / 2, "{left:?}");
    assert_eq!(engine.time_to_live("overdue").unwrap(), Some(Duration::ZERO));
    (0..2000).for_each(|key| engine.put_for(format!("page:{key}"), &value, HOUR).unwrap());
    drop(engine);
    let engine = cache(4 << 20, Eviction::All);
    (0..2000).for_each(|key| engine.put(format!("page:{key}"), &value).unwrap());
    drop(engine);
    // The node's keys alone exceed this limit.
    let engine = cache(1 << 20, Eviction::All);
    wait_until("its own keys are evicted", || engine.len() <= 101);
    assert!(matches!(engine.put("page", &value), Err(EngineError::MemoryFull)));
    drop(engine);

    let node = Process::start(&arguments);
    let mut client = Client::connect(node.address);
    let replies =
        ["DBSIZE", &format!("EXISTS {position}"), "SELECT 3", "DBSIZE"].map(|it| call(&mut client, it));
    assert_eq!(replies, [Reply::Integer(101), Reply::Integer(1), Reply::ok(), Reply::Integer(100)]);
}

#[test]
fn a_directory_that_is_damaged_or_of_a_cluster_is_refused_and_stays_as_it_is() {
    let directory = Scratch::unused();
    let engine = open(&directory).unwrap();
    (0..100_u8).for_each(|number| engine.put([number], [number; 100]).unwrap());
    engine.close().unwrap();
    assert!(open(directory.join("values")).unwrap_err().to_string().contains("the directory above it"));
    let [log] = files(&directory, "log-").try_into().unwrap();
    let whole = fs::read(&log).unwrap();
    let value = whole.windows(100).position(|bytes| bytes == [99; 100]).unwrap();
    fs::File::options().write(true).open(&log).unwrap().write_all_at(b"x", value as u64).unwrap();
    let error = open(&directory).unwrap_err();
    assert!(matches!(error, EngineError::Damaged { .. }) && error.to_string().contains("is damaged at byte"));
    fs::remove_file(&log).unwrap();
    assert!(open(&directory).unwrap_err().to_string().contains("is missing"));
    fs::write(&log, whole).unwrap();
    assert_eq!(open(&directory).unwrap().len(), 100);
    assert!(matches!(open(&log), Err(EngineError::Directory { .. })));

    let member = Scratch::unused();
    let of_cluster =
        ["--id", "n1", "--peer-listen", "127.0.0.1:0", "--replication-factor", "1", "--data-dir"];
    Process::start(&[&of_cluster[..], &[member.to_str().unwrap()]].concat()).end(Signal::TERM);
    assert!(matches!(open(&member), Err(EngineError::OfCluster(_))) && !member.join("values/lock").exists());
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn on_a_full_disk_it_refuses_values_until_keys_are_removed_and_loses_nothing() {
    let Some(disk) = small_disk(200) else { return };
    let (engine, value) = (open(disk.path.join("data")).unwrap(), vec![7; 100_000]);
    let put = |number: u32| engine.put(number.to_le_bytes(), &value);
    let stored = (0..).find(|number| put(*number).is_err()).unwrap();
    assert!(
        matches!(put(stored), Err(EngineError::DiskFull)) && stored > 300 && engine.len() == stored as usize
    );
    (10..stored).for_each(|number| assert!(engine.remove(number.to_le_bytes()).unwrap()));
    wait_until("a snapshot has freed their space", || put(10).is_ok());

    // Another program takes the last byte.
    disk.fill().unwrap();
    let unsaved = (0..1000)
        .find_map(|_| engine.apply(WriteBatch::new().remove(vec![1; 60_000]).put("k", &value)).err());
    assert!(matches!(unsaved, Some(EngineError::Unsaved(_) | EngineError::DiskFull)), "{unsaved:?}");
    fs::remove_file(disk.path.join("filler")).unwrap();
    wait_until("there is space", || put(11).is_ok());
    engine.close().unwrap();
    let engine = open(disk.path.join("data")).unwrap();
    assert!((0..12_u32).all(|number| engine.get(number.to_le_bytes()).unwrap().as_ref() == Some(&value)));
    assert!(engine.len() <= 13);
}

#[test]
fn collections_other_databases_and_the_keys_of_an_import_stay_as_they_are() {
    let directory = Scratch::unused();
    let arguments = ["--data-dir", directory.to_str().unwrap(), "--durability", "interval"];
    let mut node = Process::start(&arguments);
    let mut client = Client::connect(node.address);
    let position = str::from_utf8(IMPORT_KEY).unwrap();
    client.call(&["SET", position, "2 position"]);
    let imported = format!("SET imported 1 PXAT {}", WallTime::HELD_MS + 1000);
    for line in [&imported, "SET a 1", "SET b 1", "HSET hash f v", "SELECT 1", "SET other v"] {
        assert!(!matches!(call(&mut client, line), Reply::Error(_)), "{line}");
    }
    node.end(Signal::TERM);

    let engine = open(&directory).unwrap();
    let errors = |key| [engine.increment(key, 1).unwrap_err(), engine.set_lifetime(key, None).unwrap_err()];
    assert!(matches!(errors("hash"), [EngineError::WrongType, EngineError::WrongType]));
    let required = engine.apply(WriteBatch::new().require("hash", None).remove("a"));
    assert!(matches!(
        (engine.take("hash"), required),
        (Err(EngineError::WrongType), Err(EngineError::WrongType))
    ));
    assert!(engine.contains_key("hash").unwrap());
    for key in ["imported", position] {
        assert!(matches!(errors(key), [EngineError::OfImport, EngineError::OfImport]));
    }
    assert_eq!(engine.retain(|key, _| key == b"a").unwrap(), 1);
    assert_eq!(engine.clear().unwrap(), 1);
    drop(engine);
    let idle = Engine::builder()
        .directory(&*directory, Durability::Interval)
        .time_to_idle(Duration::from_millis(10));
    let engine = idle.open().unwrap();
    engine.put("idle", "v").unwrap();
    wait_until("it is removed", || !engine.contains_key("idle").unwrap());
    drop(engine);

    let node = Process::start(&arguments);
    let mut client = Client::connect(node.address);
    let replies = ["DBSIZE", "SELECT 1", "DBSIZE"].map(|line| call(&mut client, line));
    assert_eq!(replies, [Reply::Integer(3), Reply::ok(), Reply::Integer(1)]);
}
