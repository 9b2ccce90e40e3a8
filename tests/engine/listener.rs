//! The listener for evicted and expired keys.

use std::collections::BTreeSet;
use std::panic::{RefUnwindSafe, UnwindSafe};
use std::sync::mpsc::{Receiver, RecvTimeoutError, channel};
use std::sync::{Arc, Barrier, OnceLock, Weak};
use std::time::Duration;
use std::{fs, thread};

use annulus_core::config::{Durability, Eviction};
use annulus_engine::{Engine, EngineBuilder, EngineEvent, WriteBatch};
use support::engine::alone;
use support::forks::ForkedChild;
use support::scratch::Scratch;
use support::waiting::{DEADLINE, wait_until};

const MOMENT: Duration = Duration::from_millis(1);

/// An engine whose listener runs `before` for each event, and then passes it on.
fn listened(
    builder: EngineBuilder,
    before: impl Fn(&EngineEvent) + Send + Sync + 'static,
) -> (Engine, Receiver<EngineEvent>) {
    let (sender, events) = channel();
    let listen = move |event| {
        before(&event);
        let _ = sender.send(event);
    };
    (builder.listener(listen).open().unwrap(), events)
}

/// The events until the listener is dropped.
fn rest(events: &Receiver<EngineEvent>) -> Vec<EngineEvent> {
    let next = || match events.recv_timeout(DEADLINE) {
        Err(RecvTimeoutError::Timeout) => panic!("the listener's thread does not end"),
        event => event.ok(),
    };
    std::iter::from_fn(next).collect()
}

fn cache() -> EngineBuilder {
    Engine::builder().memory_limit(1 << 20).eviction(Eviction::All)
}

fn expired(key: &str) -> EngineEvent {
    EngineEvent::Expired(key.into())
}

#[test]
fn it_hears_of_each_evicted_key_once_and_of_no_other() {
    let directory = Scratch::unused();
    for builder in [cache(), cache().directory(&*directory, Durability::Interval)] {
        let (cache, events) = listened(builder, |_| ());
        let keys = Vec::from_iter((0..4000_u32).map(|key| key.to_le_bytes().to_vec()));
        keys[..2000].iter().for_each(|key| cache.put(key, [7; 1000]).unwrap());
        keys[2000..].iter().for_each(|key| cache.apply(WriteBatch::new().put(key, [7; 1000])).unwrap());
        let mut seen = Vec::new();
        let remove = |key: &[u8], _: &[u8]| {
            seen.push(key.to_vec());
            false
        };
        cache.retain(remove).unwrap();
        drop(cache);
        for event in rest(&events) {
            let EngineEvent::Evicted(key) = event else { panic!("{event:?}") };
            seen.push(key);
        }
        assert!(seen.len() == keys.len() && BTreeSet::from_iter(seen) == BTreeSet::from_iter(keys));
    }
}

#[test]
fn it_hears_of_keys_that_are_swept_or_replaced_or_have_expired_at_the_close() {
    let directory = Scratch::unused();
    let (engine, events) = listened(Engine::builder().directory(&*directory, Durability::Interval), |_| ());
    let expire = |key| {
        engine.put_for(key, "v", MOMENT).unwrap();
        thread::sleep(3 * MOMENT); // The engine's own thread does not notice so soon.
    };
    expire("swept");
    assert_eq!(events.recv_timeout(DEADLINE).unwrap(), expired("swept"));
    expire("replaced");
    engine.put("replaced", "new").unwrap();
    expire("last");
    engine.close().unwrap();
    assert_eq!(rest(&events), [expired("replaced"), expired("last")]);
}

#[test]
fn one_that_blocks_delays_nothing_and_learns_how_many_events_it_has_missed() {
    let directory = Scratch::unused();
    let gate = Arc::new(Barrier::new(2));
    let listener_s_gate = Arc::clone(&gate);
    let block = move |event: &EngineEvent| {
        if *event == expired("first") {
            (0..2).for_each(|_| _ = listener_s_gate.wait());
        }
    };
    let builder = Engine::builder().directory(&*directory, Durability::Interval).statistics();
    let (engine, events) = listened(builder, block);
    engine.put_for("first", "v", MOMENT).unwrap();
    gate.wait();
    (0..200_u8).for_each(|key| engine.put_for(vec![key; 60_000], "v", MOMENT).unwrap());
    wait_until("they are swept", || engine.is_empty());
    let dropped = engine.statistics().unwrap().dropped_events;
    engine.sync().unwrap();
    engine.close().unwrap();
    gate.wait();
    let mut heard = rest(&events);
    assert!(heard.pop() == Some(EngineEvent::Dropped(dropped)));
    assert_eq!((heard.len(), dropped), (71, 130));
}

#[test]
fn it_may_panic_and_use_the_engine() {
    let shared = Arc::new(OnceLock::<Weak<Engine>>::new());
    let for_listener = Arc::clone(&shared);
    let (engine, events) = listened(Engine::builder(), move |event| {
        for_listener.wait().upgrade().unwrap().put("k", "written").unwrap();
        assert_ne!(*event, expired("k"), "in a listener");
    });
    let engine = Arc::new(engine);
    shared.set(Arc::downgrade(&engine)).unwrap();
    engine.put_for("k", "v", MOMENT).unwrap();
    wait_until("it has written", || engine.get("k").unwrap().is_some_and(|value| value == b"written"));
    engine.put_for("later", "v", MOMENT).unwrap();
    assert_eq!(events.recv_timeout(DEADLINE).unwrap(), expired("later"));
}

#[test]
fn after_a_final_failure_it_still_gets_the_earlier_events_and_its_thread_ends() {
    let directory = Scratch::new();
    let data = directory.join("data");
    let (engine, events) = listened(Engine::builder().directory(&data, Durability::Interval), |_| ());
    engine.put_for("k", "v", MOMENT).unwrap();
    wait_until("it is swept", || engine.is_empty());
    fs::remove_dir_all(&data).unwrap();
    engine.close().unwrap_err();
    assert_eq!(rest(&events), [expired("k")]);
}

#[test]
fn a_child_of_fork_counts_its_events_as_dropped() {
    alone(|_| {
        let (cache, events) = listened(cache().statistics(), |_| ());
        let mut cache = Some(cache);
        let fill = || {
            let cache = cache.take().unwrap();
            (0..3000_u32).for_each(|key| cache.put(key.to_le_bytes(), [7; 1000]).unwrap());
            let statistics = cache.statistics().unwrap();
            assert!(statistics.evictions > 1000 && statistics.dropped_events == statistics.evictions);
            cache.close().unwrap();
        };
        ForkedChild::start(fill).join();
        drop(cache);
        assert_eq!(rest(&events), []);
    });
}

#[test]
fn the_clones_of_a_builder_share_its_listener_and_keep_their_traits() {
    fn cloned<T: Clone + Send + Sync + Unpin + UnwindSafe + RefUnwindSafe>(builder: &T) -> T {
        builder.clone()
    }
    let (sender, events) = channel();
    let builder = Engine::builder().listener(move |event| sender.send(event).unwrap());
    assert!(format!("{builder:?}").contains("Listener"));
    for key in ["a", "b"] {
        let engine = cloned(&builder).open().unwrap();
        engine.put_for(key, "v", MOMENT).unwrap();
        assert_eq!(events.recv_timeout(DEADLINE).unwrap(), expired(key));
    }
}

#[test]
fn it_gets_the_values_of_evicted_expired_and_idle_keys_if_it_asks_for_them() {
    let value_of = |key: &[u8]| vec![key[0]; [1, 3000, 100_000][usize::from(key[0] % 3)]];
    let open = |builder: EngineBuilder| {
        let (sender, events) = channel();
        let listen = move |event, value| _ = sender.send((event, value));
        (builder.listener_with_values(listen).open().unwrap(), events)
    };
    let (cache, events) = open(cache());
    (0..60).for_each(|key| cache.put([key], value_of(&[key])).unwrap());
    for _ in cache.len()..60 {
        let (EngineEvent::Evicted(key), value) = events.recv_timeout(DEADLINE).unwrap() else { panic!() };
        assert!(value == Some(value_of(&key)));
    }
    let (engine, events) = open(Engine::builder().time_to_idle(50 * MOMENT));
    for key in 0..9 {
        let lifetime = if key < 6 { Duration::ZERO } else { Duration::MAX };
        engine.put_for([key], value_of(&[key]), lifetime).unwrap();
    }
    (0..3).for_each(|key| assert!(!engine.remove([key]).unwrap()));
    for _ in 0..9 {
        let (EngineEvent::Expired(key), value) = events.recv_timeout(DEADLINE).unwrap() else { panic!() };
        assert!(value == Some(value_of(&key)));
    }
}
