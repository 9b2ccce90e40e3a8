//! What survives in the directory of an engine.

use std::cell::Cell;
use std::io::{BufRead, BufReader, Write};
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::time::Duration;
use std::{env, fs, thread};

use annulus_core::config::{Durability, Eviction};
use annulus_engine::{Engine, EngineError, WriteBatch};
use support::engine::{CHILD, files, open, this_test};
use support::scratch::Scratch;
use support::waiting::wait_until;

use crate::number_in;

#[test]
fn a_cache_that_is_opened_again_has_no_expired_keys_and_evicts_none_for_them() {
    let (directory, value) = (Scratch::unused(), [7; 1000]);
    let builder = Engine::builder().memory_limit(4 << 20).directory(&*directory, Durability::Interval);
    let engine = builder.clone().open().unwrap();
    (0..500).for_each(|key| engine.put(format!("lasting:{key}"), value).unwrap());
    for round in 0..8 {
        for key in 0..2000 {
            engine.put_for(format!("{round}:{key}"), value, Duration::from_millis(1)).unwrap();
        }
        wait_until("they have expired", || engine.len() == 500);
    }
    engine.close().unwrap();
    let engine = builder.eviction(Eviction::All).open().unwrap();
    assert_eq!(engine.len(), 500);
    (0..500).for_each(|key| engine.put(format!("new:{key}"), value).unwrap());
    assert!((0..500).all(|key| engine.get(format!("lasting:{key}")).unwrap().is_some()));
}

#[test]
fn many_pairs_are_saved_when_their_call_returns_even_if_they_exceed_the_journal() {
    let (directory, copy, value) = (Scratch::unused(), Scratch::unused(), vec![7; 1 << 20]);
    let engine = open(&*directory).unwrap();
    let pairs =
        Vec::from_iter((0..81_u8).map(|number| ([number], &value[..if number < 80 { 1 << 20 } else { 1 }])));
    engine.put_each(&pairs).unwrap();
    // A kill would leave these files.
    fs::create_dir_all(copy.join("values")).unwrap();
    for file in files(&directory, "log-").into_iter().rev() {
        fs::copy(&file, copy.join("values").join(file.file_name().unwrap())).unwrap();
    }
    assert_eq!(open(&*copy).unwrap().len(), pairs.len());
}

#[test]
fn every_write_that_has_returned_survives_a_kill() {
    let keys = |writer: usize| [format!("{writer}:a"), format!("{writer}:b")];
    if let Some(directory) = env::var_os(CHILD) {
        let durability = [Durability::Interval, Durability::Always][fastrand::usize(..2)];
        let engine = Engine::builder().directory(directory, durability).open().unwrap();
        let write = |writer| {
            let [a, b] = keys(writer);
            for number in engine.read(&a, number_in).unwrap() + 1..u64::MAX {
                engine
                    .apply(WriteBatch::new().put(&a, number.to_le_bytes()).put(&b, number.to_le_bytes()))
                    .unwrap();
                // It ends when its parent has.
                writeln!(std::io::stdout(), "\nsaved {writer} {number}").unwrap();
            }
        };
        return thread::scope(|scope| (0..3).for_each(|writer| _ = scope.spawn(move || write(writer))));
    }
    let (directory, [program, arguments @ ..], mut told) = (Scratch::unused(), this_test(), [0; 3]);
    for _ in 0..6 {
        let mut child = Command::new(&program);
        let mut child =
            child.args(&arguments).env(CHILD, &*directory).stdout(Stdio::piped()).spawn().unwrap();
        let (lines, kills_at) =
            (BufReader::new(child.stdout.take().unwrap()).lines(), fastrand::usize(20..400));
        for (count, line) in lines.map(Result::unwrap).enumerate() {
            if count == kills_at {
                assert!(matches!(open(&directory), Err(EngineError::InUse(_))));
                child.kill().unwrap();
            }
            if let ["saved", writer, number] = line.split(' ').collect::<Vec<_>>()[..] {
                told[writer.parse::<usize>().unwrap()] = number.parse().unwrap();
            }
        }
        child.wait().unwrap();
        let engine = open(&directory).unwrap();
        for (writer, told) in told.into_iter().enumerate() {
            let [a, b] = keys(writer).map(|key| engine.read(key, number_in).unwrap());
            assert!(a == b && a >= told, "{a} {b} {told}");
        }
    }
    assert!(told.iter().sum::<u64>() > 20);
}

#[test]
fn a_thread_may_write_while_it_ends() {
    struct Last(Arc<Engine>);
    impl Drop for Last {
        fn drop(&mut self) {
            self.0.apply(WriteBatch::new().put("a", "last").put("b", "last")).unwrap();
        }
    }
    thread_local!(static LAST: Cell<Option<Last>> = const { Cell::new(None) });
    let directory = Scratch::unused();
    let engine = Arc::new(open(&directory).unwrap());
    let write = move || {
        // It is destroyed after the thread-local values that the engine uses later.
        LAST.set(Some(Last(Arc::clone(&engine))));
        engine.apply(WriteBatch::new().put("a", "first").put("b", "first")).unwrap();
        engine.get("a").unwrap();
    };
    thread::spawn(write).join().unwrap();
    assert_eq!(
        open(&directory).unwrap().get_many(&["a", "b"]).unwrap(),
        [Some(b"last".into()), Some(b"last".into())]
    );
}

#[test]
fn short_runs_leave_few_files() {
    let directory = Scratch::unused();
    for run in 0..80_u8 {
        let engine = open(&directory).unwrap();
        assert_eq!(engine.len(), usize::from(run));
        engine.put([run], "v").unwrap();
        assert!(files(&directory, "").len() < 40, "{run}");
    }
}
