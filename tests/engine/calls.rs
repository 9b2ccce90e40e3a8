//! The calls of an engine in memory.

use std::panic::catch_unwind;
use std::thread;
use std::time::Duration;

use annulus_core::config::{Durability, Eviction};
use annulus_core::space::Space;
use annulus_engine::{Change, Engine, EngineError, WriteBatch};
use support::engine::{HOUR, in_memory};
use support::waiting::wait_until;

use crate::number_in;

#[test]
fn it_returns_what_was_stored_at_any_length() {
    let engine = in_memory();
    for key in [Vec::new(), vec![1; 255], vec![2; 256], vec![3; 64 << 10]] {
        for length in [0, 1, 64, 1024, 1025, 100_000, 3 << 20, 5] {
            let value = vec![length as u8; length];
            engine.put(&key, &value).unwrap();
            assert!(engine.get(&key).unwrap() == Some(value.clone()));
            assert!(
                engine.get_many(&[&key[..], b"absent", &key]).unwrap()
                    == [Some(value.clone()), None, Some(value)]
            );
        }
        for value in [vec![1; 5], vec![2; 5000], vec![3; 100_000]] {
            engine.put("taken", &value).unwrap();
            assert!(engine.contains_key("taken").unwrap());
            assert!([(); 2].map(|()| engine.take("taken").unwrap()) == [Some(value), None]);
        }
        assert_eq!([(); 2].map(|()| engine.remove(&key).unwrap()), [true, false]);
    }
    assert!(engine.is_empty() && engine.get_many::<&str>(&[]).unwrap().is_empty());
}

/// A later call would run under a pin or under the locks of shards, where a key's code must not wait or write.
#[test]
fn get_many_asks_each_key_for_its_bytes_once() {
    struct Counted(std::cell::Cell<u32>);
    impl AsRef<[u8]> for Counted {
        fn as_ref(&self) -> &[u8] {
            self.0.update(|calls| calls + 1);
            b"k"
        }
    }
    let keys = [Counted(0.into()), Counted(0.into())];
    assert_eq!(in_memory().get_many(&keys).unwrap(), [None, None]);
    assert_eq!(keys.map(|key| key.0.get()), [1, 1]);
}

#[test]
fn what_is_invalid_is_refused_and_changes_nothing() {
    let (engine, reserved) = (in_memory(), Space::database(1).unwrap().key(b"k"));
    assert!(matches!(engine.put(vec![0; 65_537], "v"), Err(EngineError::KeyTooLong(65_537))));
    assert!(matches!(engine.put("k", vec![0; (512 << 20) + 1]), Err(EngineError::ValueTooLong(_))));
    assert!(matches!(engine.get(&reserved), Err(EngineError::ReservedKey)));
    assert!(matches!(
        engine.apply(WriteBatch::new().put("k", "v").remove(&reserved)),
        Err(EngineError::ReservedKey)
    ));
    assert!(engine.is_empty());
    for builder in [
        Engine::builder().memory_limit(64),
        Engine::builder().eviction(Eviction::All),
        Engine::builder().directory("", Durability::Always),
        Engine::builder().directory("unused", Durability::None),
    ] {
        assert!(matches!(builder.open(), Err(EngineError::Setting(_))));
    }
}

#[test]
fn a_key_expires_for_every_call_and_its_memory_is_freed_without_one() {
    let (engine, moment) = (in_memory(), Duration::from_millis(2));
    let expire = || {
        engine.put_for("k", "v", moment).unwrap();
        thread::sleep(2 * moment); // The engine's own thread does not notice so soon.
        "k"
    };
    assert_eq!(engine.get(expire()).unwrap(), None);
    assert_eq!(engine.get_many(&[expire()]).unwrap(), [None]);
    assert_eq!(engine.time_to_live(expire()).unwrap(), None);
    assert!(!engine.remove(expire()).unwrap());
    assert!(!engine.contains_key(expire()).unwrap() && engine.take(expire()).unwrap().is_none());
    engine.apply(WriteBatch::new().require(expire(), None)).unwrap();
    assert_eq!((expire(), engine.scan().count()), ("k", 0));
    assert!(engine.compare_and_set(expire(), None, Some(b"new")).unwrap());
    assert_eq!(engine.time_to_live("k").unwrap(), Some(Duration::MAX));
    engine.put_for("k", "v", HOUR).unwrap();
    engine.update("k", |_| Change::Set(b"w".into())).unwrap();
    assert!(engine.time_to_live("k").unwrap().is_some_and(|left| left <= HOUR && left > HOUR / 2));
    engine.put_for("k", "v", Duration::MAX).unwrap();
    (0..10_000_u32).for_each(|number| engine.put_for(number.to_le_bytes(), [0; 1000], 50 * moment).unwrap());
    wait_until("they are gone", || engine.len() == 1 && engine.used_bytes() < 1 << 20);
}

#[test]
fn updates_and_comparisons_of_several_threads_lose_nothing() {
    let engine = in_memory();
    let add = |value: Option<&[u8]>| (number_in(value) + 1).to_le_bytes().to_vec();
    let count = || {
        for _ in 0..2000 {
            engine.update("n", |value| Change::Set(add(value))).unwrap();
            let try_once = || {
                let seen = engine.get("n").unwrap();
                engine.compare_and_set("n", seen.as_deref(), Some(&add(seen.as_deref()))).unwrap()
            };
            while !try_once() {}
        }
    };
    thread::scope(|scope| (0..4).for_each(|_| _ = scope.spawn(count)));
    assert_eq!(engine.read("n", number_in).unwrap(), 16_000);
    assert!(!engine.compare_and_set("n", Some(b"other"), None).unwrap());
    assert_eq!(engine.update("n", |_| Change::Remove).unwrap(), Change::Remove);
    assert!(engine.is_empty());
}

#[test]
fn a_closure_may_panic_or_call_the_engine() {
    let engine = in_memory();
    engine.put("k", [1; 5000]).unwrap();
    assert!(catch_unwind(|| engine.update("k", |_| panic!("in an update"))).is_err());
    assert!(catch_unwind(|| engine.read("k", |_| panic!("in a read"))).is_err());
    let replace = |value: Option<&[u8]>| {
        // That is more than may wait to be freed.
        (0..20_000).for_each(|_| engine.put("k", [2; 5000]).unwrap());
        assert!(value == Some(&[1; 5000]) && engine.remove("k").unwrap());
    };
    engine.read("k", replace).unwrap();
    let write_other =
        |_: Option<&[u8]>| Change::Set(engine.increment("tries", 1).unwrap().to_string().into());
    assert_eq!(engine.update("k", write_other).unwrap(), Change::Set(b"1".into()));
    let write_own = |_: Option<&[u8]>| {
        engine.put("k", "own").unwrap();
        Change::Remove
    };
    assert!(matches!(engine.update("k", write_own), Err(EngineError::NestedWrite)));
    let outdate = |_: Option<&[u8]>| {
        thread::scope(|scope| _ = scope.spawn(|| engine.put("k", "other").unwrap()));
        Change::Remove
    };
    assert!(matches!(engine.update("k", outdate), Err(EngineError::Contended)));
}

#[test]
fn no_read_sees_a_part_of_a_batch() {
    let engine = in_memory();
    thread::scope(|scope| {
        let writer = scope.spawn(|| {
            for number in 0..20_000_u64 {
                let ([here, there], value) =
                    (if number % 2 == 0 { ["a", "b"] } else { ["b", "a"] }, number.to_le_bytes());
                engine
                    .apply(
                        WriteBatch::new().put(there, "lost").put(here, value).remove(there).put("c", value),
                    )
                    .unwrap();
            }
        });
        while !writer.is_finished() {
            let [a, b, c] = engine.get_many(&["a", "b", "c"]).unwrap().try_into().unwrap();
            assert!(matches!(engine.len(), 0 | 2));
            assert_eq!(a.xor(b), c);
        }
    });
}

#[test]
fn a_scan_returns_each_key_once_while_its_caller_writes() {
    let engine = in_memory();
    (0..5000_u64).for_each(|number| engine.put(number.to_le_bytes(), vec![1; number as usize]).unwrap());
    let visit = |entry: Result<(Vec<u8>, Vec<u8>), _>| {
        let (key, value) = entry.unwrap();
        assert_eq!(number_in(Some(&key)), value.len() as u64);
        engine.put(key, "seen").unwrap();
        value.len()
    };
    let mut lengths: Vec<usize> = engine.scan().map(visit).collect();
    lengths.sort_unstable();
    assert!(lengths.into_iter().eq(0..5000));
}

#[test]
fn many_keys_are_read_and_written_in_their_order_at_any_number() {
    for count in [0, 1, 31, 32, 33, 1000_u32] {
        let engine = in_memory();
        let value = |number: u32| vec![number as u8; if number == 20 { 100_000 } else { number as usize }];
        let mut pairs = vec![(0_u32.to_le_bytes(), b"replaced".to_vec()); count.min(1) as usize];
        pairs.extend((0..count).map(|number| (number.to_le_bytes(), value(number))));
        engine.put_each(&pairs).unwrap();
        let mut found = Vec::new();
        let keys = Vec::from_iter((0..=count).map(u32::to_le_bytes));
        engine.read_each(&keys, |value| found.push(value.map(<[u8]>::to_vec))).unwrap();
        assert!(found.into_iter().eq((0..count).map(|number| Some(value(number))).chain([None])), "{count}");
    }
}

#[test]
fn a_write_of_many_keys_says_how_far_it_has_come() {
    let engine = Engine::builder().memory_limit(1 << 20).open().unwrap();
    let mut pairs = Vec::from_iter((0..2000_u32).map(|number| (number.to_le_bytes().to_vec(), [0; 1000])));
    pairs.push((vec![0; 70_000], [0; 1000]));
    assert!(matches!(engine.put_each(&pairs), Err(EngineError::KeyTooLong(_))) && engine.is_empty());
    let Err(EngineError::Incomplete { stored, reason }) = engine.put_each(&pairs[..2000]) else { panic!() };
    assert!(matches!(*reason, EngineError::MemoryFull) && stored > 500 && engine.len() == stored);
    assert!(
        engine.get(&pairs[stored - 1].0).unwrap().is_some()
            && engine.get(&pairs[stored].0).unwrap().is_none()
    );
    assert!(matches!(engine.put_each(&pairs[stored..2000]), Err(EngineError::MemoryFull)));
}

#[test]
fn at_its_limit_it_refuses_writes_or_evicts_what_is_not_read() {
    let (limit, value) = (4 << 20, [0; 1000]);
    let engine = Engine::builder().memory_limit(limit).open().unwrap();
    let stored = (0_u32..).take_while(|number| engine.put(number.to_le_bytes(), value).is_ok()).count();
    let mut batch = WriteBatch::new();
    batch.put(0_u32.to_le_bytes(), "short").put("long", [0; 300_000]);
    assert!(matches!(engine.apply(&batch), Err(EngineError::MemoryFull)));
    assert!(stored > 3500 && engine.len() == stored && engine.get([0; 4]).unwrap() == Some(value.into()));

    let cache = Engine::builder().memory_limit(limit).eviction(Eviction::All).open().unwrap();
    cache.put("hot", value).unwrap();
    for number in 0..20_000_u32 {
        cache.put(number.to_le_bytes(), value).unwrap();
        assert!(cache.get("hot").unwrap().is_some() && cache.used_bytes() <= limit + 10_000);
    }
    cache.apply(&batch).unwrap();
    assert!(cache.get("long").unwrap().is_some());
}

#[test]
fn a_batch_may_take_the_room_that_it_frees() {
    for eviction in [Eviction::Never, Eviction::All] {
        let engine = Engine::builder().memory_limit(4 << 20).eviction(eviction).open().unwrap();
        let value = vec![7; 3 << 19];
        engine.apply(WriteBatch::new().put("a", &value).put("b", &value)).unwrap();
        engine.apply(WriteBatch::new().put("a", &value).remove("b").put("c", &value)).unwrap();
        let refused = engine.apply(WriteBatch::new().put("a", &value).put("b", &value));
        assert!(matches!(refused, Err(EngineError::MemoryFull)) && engine.len() == 2);
    }
}

#[test]
fn transfers_by_batches_with_conditions_keep_the_sum() {
    let engine = in_memory();
    let accounts = ["a", "b", "c"];
    engine.put("a", 1000_u64.to_le_bytes()).unwrap();
    let transfer = |from: &str, to: &str| {
        let [source, target] = [from, to].map(|key| engine.get(key).unwrap());
        let [source, target] = [source.as_deref(), target.as_deref()];
        let amount = number_in(source) / 2;
        thread::yield_now();
        let mut batch = WriteBatch::new();
        batch.require(from, source).put(from, (number_in(source) - amount).to_le_bytes());
        batch.require(to, target).put(to, (number_in(target) + amount).to_le_bytes());
        let applied = engine.apply(&batch);
        assert!(matches!(applied, Ok(()) | Err(EngineError::Conflict)));
        let balances = engine.get_many(&accounts).unwrap();
        assert_eq!(balances.iter().map(|it| number_in(it.as_deref())).sum::<u64>(), 1000);
    };
    let transfers =
        |first: usize| (first..5000).for_each(|n| transfer(accounts[n % 3], accounts[(n + 1) % 3]));
    thread::scope(|scope| (0..4).for_each(|first| _ = scope.spawn(move || transfers(first))));
    assert_eq!(engine.len(), 3);
    for (key, value) in [("a", None), ("a", Some(&b"other"[..])), ("absent", Some(b""))] {
        let refused =
            engine.apply(WriteBatch::new().require("new", None).require(key, value).put("new", "v"));
        assert!(matches!(refused, Err(EngineError::Conflict)) && engine.len() == 3);
    }
}
