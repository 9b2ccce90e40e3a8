//! Counters, changes of lifetimes, and the removal of many keys.

use std::panic::catch_unwind;
use std::time::Duration;
use std::{fs, thread};

use annulus_core::config::Eviction;
use annulus_engine::{Engine, EngineError};
use support::engine::{HOUR, in_memory, open};
use support::scratch::Scratch;
use support::waiting::wait_until;

#[test]
fn increments_of_several_threads_add_up_and_keep_the_lifetime() {
    let engine = in_memory();
    assert_eq!(engine.increment("new", -3).unwrap(), -3);
    engine.put_for("n", "10", HOUR).unwrap();
    let count = || (0..2000).for_each(|_| _ = engine.increment("n", 2).unwrap());
    thread::scope(|scope| (0..4).for_each(|_| _ = scope.spawn(count)));
    assert!(matches!(engine.increment("n", i64::MAX), Err(EngineError::Overflow)));
    assert_eq!(engine.get("n").unwrap().unwrap(), b"16010");
    assert!(engine.time_to_live("n").unwrap().unwrap() <= HOUR);
    for text in ["", "1.5", " 1", "9223372036854775808"] {
        engine.put("text", text).unwrap();
        assert!(matches!(engine.increment("text", 1), Err(EngineError::NotAnInteger)), "{text}");
    }
    engine.put_for("n", "10", Duration::ZERO).unwrap();
    assert_eq!(engine.increment("n", 1).unwrap(), 1);
    assert_eq!(engine.time_to_live("n").unwrap(), Some(Duration::MAX));
}

#[test]
fn a_changed_lifetime_keeps_the_value_and_is_saved() {
    for value in [vec![7; 5], vec![7; 300_000]] {
        let directory = Scratch::unused();
        let engine = open(&directory).unwrap();
        engine.put_each(&[("limited", &value), ("ended", &value)]).unwrap();
        engine.put_for("lasting", &value, HOUR).unwrap();
        for (key, lifetime) in
            [("limited", Some(HOUR)), ("lasting", None), ("ended", Some(Duration::from_millis(1)))]
        {
            assert!(engine.set_lifetime(key, lifetime).unwrap());
        }
        wait_until("it has expired", || engine.get("ended").unwrap().is_none());
        assert!(!engine.set_lifetime("ended", None).unwrap());
        drop(engine);
        let engine = open(&directory).unwrap();
        let left = |key| engine.time_to_live(key).unwrap().unwrap();
        assert!(left("limited") <= HOUR && left("limited") > HOUR / 2 && left("lasting") == Duration::MAX);
        let values = engine.get_many(&["limited", "lasting", "ended"]).unwrap();
        assert!(values == [Some(value.clone()), Some(value), None]);
    }
}

#[test]
fn a_full_cache_makes_room_for_lifetimes_and_counters() {
    let cache = Engine::builder().memory_limit(1 << 20).eviction(Eviction::All).open().unwrap();
    (0..40_000_u32).for_each(|key| cache.put(key.to_le_bytes(), "12345678").unwrap());
    let limited = (0..40_000_u32).filter(|key| cache.set_lifetime(key.to_le_bytes(), Some(HOUR)).unwrap());
    assert!(limited.count() > 5000);
    assert!((0..5000).all(|key| cache.increment(format!("n:{key}"), 1).unwrap() == 1));
}

#[test]
fn retain_removes_what_its_closure_has_seen_and_rejected_and_clear_removes_the_rest() {
    let directory = Scratch::unused();
    let engine = open(&directory).unwrap();
    engine.put_each(&Vec::from_iter((0..5000_u32).map(|key| (key.to_le_bytes(), [key as u8 % 2])))).unwrap();
    assert!(catch_unwind(|| engine.retain(|_, _| panic!("in retain"))).is_err());
    let is_even = |key: &[u8], value: &[u8]| {
        match key {
            [1, 0, 0, 0] => engine.put(key, "newer").unwrap(),
            [3, 0, 0, 0] => assert!(engine.set_lifetime(key, Some(HOUR)).unwrap()),
            _ => {}
        }
        value == [0]
    };
    assert_eq!(engine.retain(is_even).unwrap(), 2499);
    drop(engine);
    let engine = open(&directory).unwrap();
    assert!(engine.scan().map(Result::unwrap).all(|(_, value)| value == [0] || value == b"newer"));
    assert_eq!(engine.clear().unwrap(), 2501);
    drop(engine);
    assert!(open(&directory).unwrap().is_empty());
}

#[test]
fn a_failure_in_the_middle_of_retain_does_not_claim_that_nothing_has_changed() {
    let directory = Scratch::new();
    let engine = open(directory.join("data")).unwrap();
    engine.put_each(&Vec::from_iter((0..5000_u32).map(|key| (key.to_le_bytes(), "v")))).unwrap();
    let mut left = None;
    let failed = engine.retain(|_, _| {
        if left.is_none() && engine.len() < 5000 {
            fs::remove_dir_all(directory.join("data")).unwrap();
            engine.sync().unwrap_err();
            left = Some(engine.len());
        }
        false
    });
    assert!(matches!(failed, Err(EngineError::Unsaved(_))), "{failed:?}");
    assert_eq!(Some(engine.len()), left);
}

#[test]
fn only_a_new_counter_gets_the_lifetime_of_its_increment() {
    let engine = in_memory();
    engine.put("lasting", "1").unwrap();
    engine.put_for("ended", "7", Duration::ZERO).unwrap();
    for lifetime in [HOUR, 9 * HOUR] {
        ["new", "lasting", "ended"]
            .iter()
            .for_each(|key| _ = engine.increment_for(key, 1, lifetime).unwrap());
    }
    let left = |key| engine.time_to_live(key).unwrap().unwrap();
    assert!(["new", "ended"].map(left).iter().all(|left| (HOUR / 2..=HOUR).contains(left)));
    assert!(left("lasting") == Duration::MAX && engine.get("ended").unwrap().unwrap() == b"2");
}
