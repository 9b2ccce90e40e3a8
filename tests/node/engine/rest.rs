//! The thread of an engine that nobody writes to.

use std::time::{Duration, Instant};
use std::{fs, thread};

use annulus::{Engine, EngineError};
use support::waiting::wait_until;

use super::{HOUR, alone, in_memory, open};

/// How often the threads of all engines have gone to sleep.
fn sleeps() -> u64 {
    let tasks = fs::read_dir("/proc/self/task").unwrap().flatten();
    let statuses = tasks.filter_map(|task| fs::read_to_string(task.path().join("status")).ok());
    let count = |status: String| {
        let mut words = status.split_whitespace().skip_while(|word| *word != "voluntary_ctxt_switches:");
        words.nth(1).unwrap().parse::<u64>().unwrap()
    };
    statuses.filter(|status| status.contains("annulus-engine")).map(count).sum()
}

/// Waits until no engine's thread has woken for the time of several rounds.
fn await_rest(mut meanwhile: impl FnMut()) {
    let mut since = (sleeps(), Instant::now());
    wait_until("they rest", || {
        meanwhile();
        if sleeps() != since.0 {
            since = (sleeps(), Instant::now());
        }
        since.1.elapsed() > Duration::from_millis(500)
    });
}

#[test]
fn it_rests_beside_readers_and_long_lifetimes_until_a_write_wakes_it() {
    alone(|directory| {
        let idle = Engine::builder().time_to_idle(HOUR).memory_limit(1 << 30).open().unwrap();
        let engines = [in_memory(), idle, open(directory).unwrap()];
        for engine in &engines {
            (0..5000_u32).for_each(|key| engine.put_for(key.to_le_bytes(), "v", HOUR).unwrap());
        }
        await_rest(|| engines.iter().for_each(|engine| _ = engine.get([0; 4]).unwrap()));
        let before = sleeps();
        engines.iter().for_each(|engine| engine.put_for("short", "v", Duration::from_millis(1)).unwrap());
        wait_until("they are swept", || engines.iter().all(|engine| engine.len() == 5000));
        wait_until("each has made rounds again", || sleeps() >= before + 3 * engines.len() as u64);
    });
}

#[test]
fn the_first_write_after_a_rest_learns_that_the_directory_is_gone() {
    alone(|directory| {
        let engine = open(directory.join("data")).unwrap();
        engine.put("k", "v").unwrap();
        await_rest(thread::yield_now);
        fs::remove_dir_all(directory.join("data")).unwrap();
        thread::sleep(Duration::from_secs(1)); // The reference promises this time.
        assert!(matches!(engine.remove("k"), Err(EngineError::Stopped(_))));
    });
}
