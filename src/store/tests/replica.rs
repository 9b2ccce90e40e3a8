//! Merging: the order and number of arrivals of cells make no difference.

use super::{Writer, get, store};
use crate::{OutOfMemory, Store, Sweeper};
use annulus_core::cells::cell::{Cell, Content, Supersession};
use annulus_core::cells::{Accepted, Cells, Merged, Source, Superseded};
use annulus_core::config::PROMISE_HOLDS_OFF_MS;
use annulus_core::types::{Stamp, Version, WallTime, WriterId};

const NOW: WallTime = WallTime(50);

fn version(stamp: u64, writer: u32) -> Version {
    Version { stamp: Stamp(stamp), writer: WriterId(writer) }
}

fn value(stamp: u64, value: &[u8]) -> Cell<'_> {
    Cell { version: version(stamp, 1), content: Content::string(value, None) }
}

fn tombstone(stamp: u64) -> Cell<'static> {
    Cell { version: version(stamp, 1), content: Content::Tombstone }
}

fn merge(store: &Store, cell: Cell<'_>) -> Merged {
    store.replica().merge(store.hash(b"k"), b"k", cell, Source::Repair, NOW).unwrap()
}

/// The result of a client's write.
fn write(store: &Store, cell: Cell<'_>) -> Merged {
    store.replica().merge(store.hash(b"k"), b"k", cell, Source::Client, NOW).unwrap()
}

fn by(stamp: u64, what: Supersession) -> Superseded {
    Superseded { by: version(stamp, 1), what }
}

#[test]
fn the_higher_rank_stays_and_says_what_it_replaced() {
    let store = store(2, None);
    let mark = Cell { version: version(5, 1), content: Content::Expired };
    assert_eq!(merge(&store, value(5, b"five")), Merged::Stored { existed: false });
    assert_eq!(merge(&store, value(5, b"five")), Merged::Stored { existed: false });
    assert_eq!(merge(&store, value(4, b"four")), Merged::Newer(by(5, Supersession::Plain)));
    assert_eq!(merge(&store, mark), Merged::Stored { existed: true });
    assert_eq!(merge(&store, value(5, b"five")), Merged::Newer(by(5, Supersession::Plain)));
    assert_eq!(merge(&store, tombstone(6)), Merged::Stored { existed: false });
    assert_eq!(merge(&store, value(7, b"seven")), Merged::Stored { existed: false });
    assert_eq!(merge(&store, tombstone(8)), Merged::Stored { existed: true });
    assert_eq!(get(&store, b"k", NOW), None);
    assert_eq!(store.scan(0, 10, NOW, |_| true).visited, 0, "what holds no value is not shown");
    store.replica().inspect(store.hash(b"k"), b"k", |cell| assert_eq!(cell, Some(tombstone(8))));
}

#[test]
fn a_value_that_had_expired_did_not_exist() {
    let store = store(2, None);
    let brief = Content::string(b"brief", Some(NOW));
    merge(&store, Cell { version: version(5, 1), content: brief });
    assert_eq!(merge(&store, tombstone(6)), Merged::Stored { existed: false });
}

fn expiring(stamp: u64, value: &[u8], at: WallTime) -> Cell<'_> {
    Cell { version: version(stamp, 1), content: Content::string(value, Some(at)) }
}

fn hollow(stamp: u64, at: WallTime) -> Cell<'static> {
    Cell { version: version(stamp, 1), content: Content::Hollow { expires_at: at } }
}

fn free_expired(store: &Store, before: WallTime) -> u64 {
    store.expiry().free_expired(&mut Sweeper::new(0, 1), before, usize::MAX)
}

#[test]
fn a_value_that_expired_goes_free_and_leaves_a_hollow_cell_of_its_rank() {
    let store = store(2, None);
    let at = WallTime(40);
    merge(&store, expiring(5, &[b'v'; 500], at));
    let before = store.memory().used_bytes();
    assert_eq!(free_expired(&store, WallTime(39)), 0);
    assert_eq!((store.len(), store.live_len()), (1, 1));
    assert_eq!(free_expired(&store, at), 1);
    assert_eq!(free_expired(&store, NOW), 0, "there is nothing left to free");
    assert_eq!((store.len(), store.live_len()), (1, 0));
    assert!(store.memory().used_bytes() + 400 < before);
    store.replica().inspect(store.hash(b"k"), b"k", |cell| {
        assert_eq!(cell, Some(hollow(5, at)));
        assert_eq!(cell.unwrap().rank(), value(5, b"").rank(), "it is not the mark");
    });
    assert_eq!(get(&store, b"k", WallTime(0)), None, "by no clock");
    assert_eq!(store.scan(0, 10, WallTime(0), |_| true).visited, 0);
    assert_eq!(merge(&store, value(4, b"older")), Merged::Newer(by(5, Supersession::Plain)));
    assert_eq!(merge(&store, tombstone(6)), Merged::Stored { existed: false });
}

#[test]
fn a_hollow_cell_does_not_bring_the_value_back_nor_take_it_away() {
    let at = WallTime(40);
    let [here, there] = [expiring(5, b"value", at), hollow(5, at)];
    for (first, second) in [(here, there), (there, here)] {
        let store = store(2, None);
        merge(&store, first);
        assert_eq!(merge(&store, second), Merged::Stored { existed: false });
        store.replica().inspect(store.hash(b"k"), b"k", |cell| assert_eq!(cell, Some(first)));
        let hash = store.hash(b"k");
        store.replica().merge_streamed(hash, b"k", second, NOW).unwrap();
        store.replica().inspect(hash, b"k", |cell| assert_eq!(cell, Some(first)));
        let mark = Cell { version: version(5, 1), content: Content::Expired };
        merge(&store, mark);
        assert_eq!(merge(&store, second), Merged::Newer(by(5, Supersession::Plain)));
    }
}

#[test]
fn values_are_freed_in_bounded_steps() {
    let store = store(2, None);
    let keys = if cfg!(miri) { 40 } else { 5000 };
    for key in 0..keys {
        let key = format!("key {key}").into_bytes();
        store
            .replica()
            .merge(store.hash(&key), &key, expiring(5, b"value", NOW), Source::Client, NOW)
            .unwrap();
    }
    let mut sweeper = Sweeper::new(0, 1);
    let mut freed = 0;
    let mut steps = 0;
    while freed < keys {
        let now_freed = store.expiry().free_expired(&mut sweeper, NOW, 1);
        assert!(now_freed <= 1024, "{now_freed} under one lock");
        freed += now_freed;
        steps += 1;
        assert!(steps < 20, "a step that stopped within a shard goes on there");
    }
    assert_eq!((store.len() as u64, store.live_len()), (keys, 0));
}

#[test]
fn what_is_written_after_a_tombstone_is_above_it() {
    let store = store(2, None);
    merge(&store, tombstone(1 << 40));
    let mut writer = Writer::new(&store, 1);
    assert!(!writer.remove(b"k"));
    assert_eq!(writer.append(b"k", b"new"), Ok(3));
    assert!(get(&store, b"k", NOW).unwrap().version > version(1 << 40, u32::MAX));
}

#[test]
fn order_and_repetition_make_no_difference() {
    for seed in 0..if cfg!(miri) { 5 } else { 500 } {
        let mut random = fastrand::Rng::with_seed(seed);
        let mut cells: Vec<Cell<'_>> = (0..8)
            .map(|_| {
                let version = version(random.u64(..6), random.u32(..2));
                // Each version has one value; an expiry mark may follow it, and a tombstone has its own version.
                let content = match (version.stamp.0 % 3, random.bool()) {
                    (0, _) => Content::Tombstone,
                    (_, true) => Content::Expired,
                    _ if version.writer.0 == 0 => Content::string(b"short", None),
                    _ => Content::Value {
                        value_type: Default::default(),
                        value: b"long enough for a class of its own, if you please",
                        expires_at: Some(WallTime(90)),
                    },
                };
                Cell { version, content }
            })
            .collect();
        let highest = *cells.iter().max_by_key(|cell| cell.rank()).unwrap();
        for _ in 0..4 {
            let store = store(2, None);
            random.shuffle(&mut cells);
            for cell in cells.iter().chain(&cells[..3]) {
                merge(&store, *cell);
            }
            store
                .replica()
                .inspect(store.hash(b"k"), b"k", |cell| assert_eq!(cell, Some(highest), "seed {seed}"));
        }
    }
}

#[test]
fn beyond_the_limit_nothing_changes() {
    let store = store(2, Some(1000));
    merge(&store, value(1, b"small"));
    let used = store.memory().used_bytes();
    let large = vec![b'x'; 5000];
    let hash = store.hash(b"k");
    assert_eq!(
        store.replica().merge(hash, b"k", value(2, &large), Source::Client, NOW),
        Err(OutOfMemory::Values)
    );
    assert_eq!(
        (store.memory().used_bytes(), get(&store, b"k", NOW).unwrap().value),
        (used, b"small".to_vec())
    );
    assert_eq!(
        store.replica().merge(hash, b"k", tombstone(3), Source::Client, NOW),
        Ok(Merged::Stored { existed: true })
    );
    assert!(store.memory().used_bytes() <= used);
}

#[test]
fn a_full_disk_refuses_values_of_clients_and_nothing_else() {
    let store = store(2, None);
    merge(&store, value(1, b"small"));
    let hash = store.hash(b"k");
    store.journal().set_full(true);
    assert_eq!(
        store.replica().merge(hash, b"k", value(2, b"other"), Source::Client, NOW),
        Err(OutOfMemory::Disk)
    );
    assert_eq!(get(&store, b"k", NOW).unwrap().value, b"small");
    let stored = Ok(Merged::Stored { existed: true });
    assert_eq!(store.replica().merge(hash, b"k", value(3, b"repaired"), Source::Repair, NOW), stored);
    assert_eq!(store.replica().merge(hash, b"k", tombstone(4), Source::Client, NOW), stored);
    store.journal().set_full(false);
    assert_eq!(
        store.replica().merge(hash, b"k", value(5, b"again"), Source::Client, NOW),
        Ok(Merged::Stored { existed: false })
    );
}

/// Prepares a ballot; returns the present cell, or the reason for a refusal.
fn prepare(store: &Store, stamp: u64) -> Result<Option<Version>, Superseded> {
    store.prepare(b"k", version(stamp, 1), |found| found.map(|(cell, _)| cell.map(|cell| cell.version)))
}

fn accept(store: &Store, cell: Cell<'_>, next: Option<u64>) -> Accepted {
    store.accept(b"k", cell, next.map(|stamp| version(stamp, 1)), NOW).unwrap()
}

#[test]
fn a_promise_binds_every_path_and_is_accepted_once() {
    use Supersession::{Held, Plain, Promise};
    let store = store(2, None);
    merge(&store, value(5, b"five"));
    assert_eq!(prepare(&store, 5), Err(by(5, Plain)), "what is there is not below it");
    assert_eq!(prepare(&store, 9), Ok(Some(version(5, 1))));
    assert_eq!(prepare(&store, 9), Ok(Some(version(5, 1))), "the same again is promised again");
    assert_eq!(prepare(&store, 8), Err(by(9, Promise)));
    assert_eq!(merge(&store, value(7, b"seven")), Merged::Bound(by(9, Promise)));
    assert_eq!(accept(&store, value(8, b"eight"), None), Accepted::Superseded(by(9, Promise)));
    assert_eq!(accept(&store, value(10, b"ten"), None), Accepted::NotPromised);
    assert_eq!(accept(&store, value(9, b"nine"), Some(12)), Accepted::Stored { promises_next: true });
    assert_eq!(
        accept(&store, value(9, b"nine"), Some(12)),
        Accepted::Stored { promises_next: true },
        "but for its rider"
    );
    assert_eq!(accept(&store, value(9, b"nine"), None), Accepted::Superseded(by(12, Held)));
    assert_eq!(merge(&store, value(11, b"eleven")), Merged::Bound(by(12, Promise)));
    assert_eq!(merge(&store, value(13, b"newer")), Merged::Stored { existed: true }, "above it, all is free");
    assert_eq!(accept(&store, value(12, b"twelve"), None), Accepted::Superseded(by(13, Plain)));
    assert_eq!(prepare(&store, 14), Ok(Some(version(13, 1))));
    assert_eq!(accept(&store, tombstone(14), None), Accepted::Stored { promises_next: false });
    assert_eq!(merge(&store, value(15, b"later")), Merged::Stored { existed: false });
}

#[test]
fn the_same_version_again_is_acknowledged_only_where_nothing_above_it_binds() {
    use Supersession::Held;
    let store = store(2, None);
    // The cells are streamed after the promise was made.
    prepare(&store, 9).expect("nothing is there");
    store.replica().merge_streamed(store.hash(b"k"), b"k", value(5, b"five"), NOW).expect("there is room");
    assert_eq!(write(&store, value(5, b"five")), Merged::Bound(by(9, Held)));
    assert_eq!(merge(&store, value(5, b"five")), Merged::Bound(by(9, Held)));
    assert_eq!(accept(&store, value(5, b"five"), None), Accepted::Superseded(by(9, Held)));
    assert_eq!(accept(&store, value(5, b"five"), Some(7)), Accepted::Superseded(by(9, Held)));
    assert_eq!(accept(&store, value(9, b"nine"), None), Accepted::Stored { promises_next: false });
    assert_eq!(
        merge(&store, value(9, b"nine")),
        Merged::Stored { existed: false },
        "its own promise is no more"
    );
    store.replica().raise_fence(Stamp(20));
    assert!(matches!(merge(&store, value(9, b"nine")), Merged::Bound(Superseded { what: Held, .. })));
}

#[test]
fn what_is_in_the_way_of_a_write_is_named() {
    use Supersession::{Ballot, Fence, Plain, Promise};
    let ballot = |stamp| Version { stamp: Stamp(stamp), writer: WriterId(1).of_ballots() };
    let by_ballot = |stamp, what| Merged::Newer(Superseded { by: ballot(stamp), what });
    let write_of = |store: &Store, stamp, what: &[u8]| write(store, value(stamp, what));
    let first = store(2, None);
    write_of(&first, 10, b"ten");
    assert_eq!(write_of(&first, 9, b"nine"), Merged::Newer(by(10, Plain)));
    first.prepare(b"k", ballot(20), |found| assert!(found.is_ok()));
    let cell = Cell { version: ballot(20), content: Content::string(b"b", None) };
    first.accept(b"k", cell, None, NOW).expect("there is room");
    assert_eq!(write_of(&first, 15, b"fifteen"), by_ballot(20, Promise), "an acceptance leaves its promise");
    assert_eq!(write_of(&first, 30, b"thirty"), Merged::Stored { existed: true });
    assert_eq!(
        write_of(&first, 15, b"fifteen"),
        Merged::Newer(by(30, Promise)),
        "also below what came later"
    );
    assert_eq!(write_of(&first, 25, b"between"), Merged::Newer(by(30, Plain)));
    first.replica().raise_fence(Stamp(28));
    assert_eq!(write_of(&first, 25, b"between"), Merged::Newer(by(30, Fence)));
    // A streamed ballot leaves no promise.
    let second = store(2, None);
    second.replica().merge_streamed(second.hash(b"k"), b"k", cell, NOW).expect("there is room");
    assert_eq!(write_of(&second, 15, b"fifteen"), by_ballot(20, Ballot));
}

#[test]
fn a_promise_that_is_waited_for_keeps_clients_off_for_a_while() {
    let store = store(2, None);
    let at = |ms: u64| Stamp::at(WallTime(ms)).0;
    merge(&store, value(at(1), b"before"));
    prepare(&store, at(5)).expect("it is above what is there");
    let held_off = Merged::Bound(by(at(5), Supersession::Promise));
    assert_eq!(write(&store, value(at(6), b"soon")), held_off);
    assert_eq!(write(&store, value(at(5 + PROMISE_HOLDS_OFF_MS) - 1, b"still")), held_off);
    assert_eq!(accept(&store, value(at(5), b"agreed"), None), Accepted::Stored { promises_next: false });
    assert_eq!(
        write(&store, value(at(6), b"soon")),
        Merged::Stored { existed: true },
        "nothing is waited for"
    );
    prepare(&store, at(7)).expect("it is above what is there");
    assert_eq!(
        merge(&store, value(at(8), b"repair")),
        Merged::Stored { existed: true },
        "a repair is not held off"
    );
    prepare(&store, at(9)).expect("it is above what is there");
    let late = value(at(9 + PROMISE_HOLDS_OFF_MS), b"late");
    assert_eq!(write(&store, late), Merged::Stored { existed: true }, "its proposer may have gone");
}

#[test]
fn behind_a_fence_nothing_is_taken_that_may_have_been_ruled_out() {
    let store = store(2, None);
    merge(&store, value(5, b"five"));
    store.replica().raise_fence(Stamp(20));
    store.replica().raise_fence(Stamp(10));
    assert!(prepare(&store, 20).is_err(), "up to the fence");
    assert!(matches!(
        merge(&store, value(6, b"six")),
        Merged::Bound(Superseded { what: Supersession::Fence, .. })
    ));
    assert!(matches!(accept(&store, value(19, b"x"), None), Accepted::Superseded(_)));
    assert_eq!(prepare(&store, 21), Ok(Some(version(5, 1))));
    assert_eq!(accept(&store, value(21, b"y"), None), Accepted::Stored { promises_next: false });
}

#[test]
fn what_is_accepted_beyond_the_limit_changes_nothing() {
    let store = store(2, Some(1000));
    merge(&store, value(1, b"small"));
    prepare(&store, 2).unwrap();
    let large = vec![b'x'; 5000];
    assert!(store.accept(b"k", value(2, &large), Some(version(3, 1)), NOW).is_err());
    assert_eq!(
        accept(&store, value(2, b"less"), None),
        Accepted::Stored { promises_next: false },
        "it is still promised"
    );
}
