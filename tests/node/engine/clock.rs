//! The lifetimes in an engine's directory, when the machine's clock was wrong.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use annulus::{Change, Engine, WriteBatch};
use support::harness::wait_until;

use super::process::{own_clock, set_clock};
use super::{HOUR, alone_under, files, open};

const DAY_S: i64 = 86_400;
const MOMENT: Duration = Duration::from_millis(1);

fn left(engine: &Engine, key: &str) -> Option<Duration> {
    engine.time_to_live(key).unwrap()
}

/// A new directory with the files that a kill would leave.
fn as_if_killed(directory: &Path, name: &str) -> PathBuf {
    let copy = directory.join(name);
    fs::create_dir_all(copy.join("values")).unwrap();
    for file in ["log-", "snapshot-", "part-"].into_iter().flat_map(|prefix| files(directory, prefix)) {
        fs::copy(&file, copy.join("values").join(file.file_name().unwrap())).unwrap();
    }
    copy
}

#[test]
fn a_lifetime_that_begins_after_the_clock_was_corrected_is_right_after_a_kill() {
    alone_under(own_clock, |directory| {
        let engine = open(directory).unwrap();
        set_clock(directory, DAY_S);
        assert_eq!(left(&engine, "absent"), None);
        set_clock(directory, 0);
        engine.put_for("put", "v", HOUR).unwrap();
        engine.apply(WriteBatch::new().put_for("applied", vec![7; 100_000], HOUR)).unwrap();
        engine.update("updated", |_| Change::SetFor(b"v".into(), HOUR)).unwrap();
        engine.update("updated", |_| Change::Set(b"w".into())).unwrap();
        let from_log = as_if_killed(directory, "from log");
        (0..260).for_each(|_| engine.put("long", vec![7; 1 << 20]).unwrap());
        let is_replaced = || !files(directory, "snapshot-").is_empty() && files(directory, "log-").len() == 1;
        wait_until("a snapshot has replaced the log", is_replaced);
        for killed in [from_log, as_if_killed(directory, "from snapshot")] {
            let engine = open(killed).unwrap();
            for left in ["put", "applied", "updated"].map(|key| left(&engine, key).unwrap()) {
                assert!(left <= HOUR && left > HOUR / 2, "{left:?}");
            }
        }
    });
}

#[test]
fn lifetimes_go_on_in_the_next_run_after_the_clock_was_ahead() {
    alone_under(own_clock, |directory| {
        let engine = open(directory).unwrap();
        set_clock(directory, DAY_S);
        engine.put_for("during", "v", HOUR).unwrap();
        set_clock(directory, 0);
        engine.put_for("after", vec![7; 100_000], HOUR).unwrap();
        engine.put_for("expired", "v", MOMENT).unwrap();
        engine.put("lasting", "v").unwrap();
        wait_until("it has expired", || left(&engine, "expired").is_none());
        engine.close().unwrap();
        let engine = open(directory).unwrap();
        assert_eq!([left(&engine, "expired"), left(&engine, "lasting")], [None, Some(Duration::MAX)]);
        for left in ["during", "after"].map(|key| left(&engine, key).unwrap()) {
            assert!(left <= HOUR && left > HOUR / 2, "{left:?}");
        }
        assert!(engine.get("after").unwrap() == Some(vec![7; 100_000]));
    });
}

#[test]
fn no_expired_key_returns_when_the_clock_is_set_back_between_two_runs() {
    alone_under(own_clock, |directory| {
        set_clock(directory, -DAY_S);
        open(directory).unwrap().put_for("while closed", "v", HOUR).unwrap();
        set_clock(directory, 0);
        let engine = open(directory).unwrap();
        engine.put_for("while open", "v", MOMENT).unwrap();
        wait_until("both are removed", || engine.is_empty());
        let killed = as_if_killed(directory, "killed");
        engine.put_for("at the end", "v", MOMENT).unwrap();
        wait_until("it has expired", || left(&engine, "at the end").is_none());
        engine.close().unwrap();
        set_clock(directory, -DAY_S);
        assert_eq!([directory, &killed].map(|path| open(path).unwrap().len()), [0, 0]);
    });
}

#[test]
fn a_key_that_is_removed_just_after_its_expiry_stays_removed_after_a_kill() {
    alone_under(own_clock, |directory| {
        let engine = open(directory).unwrap();
        engine.put_for("key", "v", HOUR).unwrap();
        set_clock(directory, DAY_S);
        assert!(!engine.remove("key").unwrap());
        let killed = as_if_killed(directory, "killed");
        set_clock(directory, 0);
        assert_eq!(open(killed).unwrap().len(), 0);
    });
}

#[test]
fn a_lifetime_that_is_changed_after_the_clock_was_corrected_is_right_after_a_kill() {
    alone_under(own_clock, |directory| {
        let engine = open(directory).unwrap();
        set_clock(directory, DAY_S);
        assert_eq!(left(&engine, "absent"), None);
        set_clock(directory, 0);
        for (key, bytes) in [("short", 1), ("long", 100_000)] {
            engine.put(key, vec![7; bytes]).unwrap();
            assert!(engine.set_lifetime(key, Some(HOUR)).unwrap());
        }
        let engine = open(as_if_killed(directory, "killed")).unwrap();
        for left in ["short", "long"].map(|key| left(&engine, key).unwrap()) {
            assert!(left <= HOUR && left > HOUR / 2, "{left:?}");
        }
    });
}
