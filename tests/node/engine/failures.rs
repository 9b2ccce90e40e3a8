//! Errors of an engine's files: those that pass, and those that are final.

use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::Path;

use annulus::{Durability, Engine, EngineError};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use support::harness::wait_until;
use support::needs::Need;
use support::scratch::Scratch;

use super::process::failing;
use super::{alone, alone_under, every_write, files, open};

/// Checks that every write is refused, and leaves a key with the value `saved` as it is.
fn assert_stopped(engine: &Engine, key: &str) {
    for written in every_write(engine, key) {
        assert!(matches!(written, Err(EngineError::Stopped(_))), "{written:?}");
    }
    assert_eq!(engine.get(key).unwrap().unwrap(), b"saved");
    assert!(matches!(engine.sync(), Err(EngineError::Unsaved(_))));
}

#[test]
fn files_that_are_gone_are_noticed_by_sync_and_close_and_without_either() {
    let losses: [fn(&Path); 5] = [
        |data| fs::remove_dir_all(data).unwrap(),
        |data| fs::rename(data, data.with_file_name("moved")).unwrap(),
        |data| fs::remove_file(data.join("values/log-00000001")).unwrap(),
        |data| fs::remove_file(data.join("values/log-00000002")).unwrap(),
        |data| {
            let other = data.with_file_name("other");
            (0..2).for_each(|_| open(&other).unwrap().close().unwrap());
            fs::remove_dir_all(data).unwrap();
            fs::rename(other, data).unwrap();
        },
    ];
    let checks: [fn(Engine); 3] = [
        |engine| {
            assert!(engine.sync().unwrap_err().to_string().contains("was removed"));
            assert_stopped(&engine, "k");
        },
        |engine| assert!(matches!(engine.close(), Err(EngineError::Unsaved(_)))),
        |engine| {
            wait_until("it is noticed", || engine.remove("absent").is_err());
            assert_stopped(&engine, "k");
        },
    ];
    for lose in losses {
        for check in checks {
            let directory = Scratch::new();
            let data = directory.join("data");
            open(&data).unwrap().put("k", "saved").unwrap();
            let engine = open(&data).unwrap();
            lose(&data);
            check(engine);
        }
    }
}

/// Runs `work` while the process can open no file.
fn without_descriptors(work: impl FnOnce()) {
    let limit = getrlimit(Resource::Nofile);
    setrlimit(Resource::Nofile, Rlimit { current: Some(4), ..limit }).unwrap();
    File::open("/dev/null").unwrap_err();
    work();
    setrlimit(Resource::Nofile, limit).unwrap();
}

#[test]
fn without_file_descriptors_it_goes_on_writing_and_syncing() {
    alone(|directory| {
        let engine = open(directory).unwrap();
        let note = File::open(directory.join("values/acknowledged")).unwrap();
        let noted = || {
            let mut bytes = [0; 32];
            note.read_exact_at(&mut bytes, 0).unwrap();
            bytes
        };
        without_descriptors(|| {
            let before = noted();
            engine.put("first", "v").unwrap();
            wait_until("its thread has synced", || noted() != before);
            // That is more than a segment.
            (0..66_u8).for_each(|key| engine.put([key], vec![key; 1 << 20]).unwrap());
            engine.sync().unwrap();
        });
        engine.put("last", "v").unwrap();
        wait_until("its thread has begun the next segment", || files(directory, "log-").len() == 2);
        without_descriptors(|| engine.close().unwrap());
        assert_eq!(open(directory).unwrap().len(), 68);
    });
}

#[test]
fn a_write_for_which_the_system_lacks_memory_is_repeated() {
    let prefix = |_: &Path| Need::Strace.is_met().then(|| failing("pwritev", "ENOMEM", "20"));
    alone_under(prefix, |directory| {
        let engine = open(directory).unwrap();
        let put = |key: u8| engine.put([key], "v");
        let (failed, error) = (0..30).find_map(|key| Some((key, put(key).err()?))).unwrap();
        assert!(matches!(error, EngineError::Unsaved(_)), "{error}");
        wait_until("it takes writes again", || match put(100) {
            Ok(()) => true,
            Err(EngineError::Directory { source, .. }) => {
                assert!(source.to_string().contains("try again") && engine.get([100]).unwrap().is_none());
                false
            }
            Err(error) => panic!("{error}"),
        });
        engine.close().unwrap();
        assert_eq!(open(directory).unwrap().len(), usize::from(failed) + 2);
    });
}

#[test]
fn a_failed_sync_is_final_whatever_its_error_and_later_writes_change_nothing() {
    let prefix = |_: &Path| Need::Strace.is_met().then(|| failing("fdatasync", "ENOMEM", "10"));
    alone_under(prefix, |directory| {
        let engine = Engine::builder().directory(directory, Durability::Always).open().unwrap();
        let put = |key: usize| engine.put(key.to_string(), "saved");
        let (failed, error) = (0..30).find_map(|key| Some((key, put(key).err()?))).unwrap();
        assert!(matches!(error, EngineError::Unsaved(_)), "{error}");
        assert_stopped(&engine, "0");
        assert!(matches!(engine.close(), Err(EngineError::Unsaved(_))));
        assert!((failed..=failed + 1).contains(&open(directory).unwrap().len()));
    });
}

#[test]
#[ignore = "slow"] // It takes seconds, so tests/slow runs it, also in the gate.
fn large_writes_of_some_threads_make_no_write_of_another_one_fail() {
    let directory = Scratch::new();
    let engine = open(&*directory).unwrap();
    let value = vec![7; 70 << 20];
    std::thread::scope(|scope| {
        let (engine, value) = (&engine, &value);
        let put = |key| scope.spawn(move || (0..4).for_each(|_| engine.put(key, value).unwrap()));
        let large = ["first", "second"].map(put);
        while !large.iter().all(std::thread::ScopedJoinHandle::is_finished) {
            scope.spawn(move || engine.increment("visits", 1).unwrap());
            // Each new thread finds the log at another moment, whereas one that stays would mostly wait for it.
            std::thread::sleep(std::time::Duration::from_millis(5));
        }
    });
}
