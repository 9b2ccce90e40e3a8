//! An engine whose host forks, or starts programs.

use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::channel;
use std::time::Duration;
use std::{fs, thread};

use annulus::config::StoreConfig;
use annulus::store::Store;
use annulus::{Durability, EmbeddedNode, Engine, EngineError};
use support::forks::ForkedChild;
use support::harness::{StopOnDrop, wait_until};

use super::{alone, every_write, files, in_memory, open};

#[test]
fn a_child_of_fork_reads_and_leaves_the_directory_to_its_parent() {
    alone(|directory| {
        let builder = Engine::builder().directory(directory, Durability::Always);
        let mut engine = builder.open().ok();
        engine.as_ref().unwrap().put("k", "parent").unwrap();
        let content = || Vec::from_iter(files(directory, "").iter().map(|file| fs::read(file).unwrap()));
        let before = content();
        let use_it = || {
            let engine = engine.take().unwrap();
            for written in every_write(&engine, "k") {
                assert!(matches!(written, Err(EngineError::Forked)), "{written:?}");
            }
            assert_eq!(engine.get("k").unwrap().unwrap(), b"parent");
            assert!(matches!(engine.sync(), Err(EngineError::Forked)));
            assert!(matches!(engine.close(), Err(EngineError::Forked)));
        };
        ForkedChild::start(use_it).join();
        ForkedChild::start(|| drop(engine.take())).join();
        assert!(content() == before && matches!(open(directory), Err(EngineError::InUse(_))));
        let engine = engine.unwrap();
        engine.put("later", "parent").unwrap();
        engine.close().unwrap();
        assert_eq!(open(directory).unwrap().len(), 2);
    });
}

#[test]
fn a_child_of_fork_keeps_no_directory_locked() {
    alone(|directory| {
        let linger = || wait_until("the test ends", || directory.join("end").exists() || !directory.exists());
        let engine = open(directory.join("closed")).unwrap();
        let child = ForkedChild::start(linger);
        engine.close().unwrap();
        open(directory.join("closed")).unwrap();

        let end_like_a_daemon_s_parent = || {
            std::mem::forget(open(directory.join("left")).unwrap());
            let _daemon = ForkedChild::start(|| {
                fs::write(directory.join("running"), "").unwrap();
                linger();
            });
        };
        ForkedChild::start(end_like_a_daemon_s_parent).join();
        wait_until("the daemon runs", || directory.join("running").exists());
        open(directory.join("left")).unwrap();

        let node =
            || EmbeddedNode::builder("127.0.0.1:0").directory(directory.join("node"), Durability::Always);
        let running = node().workers(1).start().unwrap();
        let second_child = ForkedChild::start(linger);
        running.stop().unwrap();
        open(directory.join("node")).unwrap();
        fs::write(directory.join("end"), "").unwrap();
        child.join();
        second_child.join();
    });
}

#[test]
fn a_child_of_fork_uses_an_engine_in_memory_whatever_the_engine_s_thread_was_doing() {
    alone(|_| {
        let mut engine = Some(in_memory());
        for _ in 0..5 {
            let parent_s = engine.as_ref().unwrap();
            let lifetime = Duration::from_millis(300);
            (0..30_000_u32).for_each(|key| parent_s.put_for(key.to_le_bytes(), "v", lifetime).unwrap());
            while !engine.as_ref().unwrap().is_empty() {
                let use_it = || {
                    let engine = engine.take().unwrap();
                    engine.put("own", "v").unwrap();
                    assert!(engine.scan().count() > 0);
                    engine.close().unwrap();
                };
                ForkedChild::start(use_it).join();
            }
        }
    });
}

#[test]
fn a_child_of_fork_frees_memory_although_a_thread_of_its_parent_was_reading() {
    alone(|_| {
        let _inherited = in_memory();
        // This thread stands for one that is in the middle of a read of that engine.
        let (pinned, is_pinned) = channel();
        let (_stays, ends) = channel::<()>();
        thread::spawn(move || {
            let store = Store::new(&StoreConfig::default());
            let _pin = store.pin().unwrap();
            pinned.send(()).unwrap();
            ends.recv().unwrap_err();
        });
        is_pinned.recv().unwrap();
        let replace_much = || {
            let engine = Engine::builder().memory_limit(1 << 20).open().unwrap();
            (0..40_000).for_each(|turn| engine.put("k", vec![7; 500 + turn % 2 * 400]).unwrap());
        };
        ForkedChild::start(replace_much).join();
    });
}

#[test]
fn a_closed_directory_is_free_while_another_thread_starts_programs() {
    alone(|directory| {
        let ends = AtomicBool::new(false);
        thread::scope(|scope| {
            let _stop = StopOnDrop(&ends);
            scope.spawn(|| {
                while !ends.load(Ordering::Relaxed) {
                    Command::new("true").status().unwrap();
                }
            });
            (0..100).for_each(|_| open(directory).unwrap().close().unwrap());
        });
    });
}
