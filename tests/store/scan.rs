//! Scans are complete, in token order and bounded, also while the store changes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use crate::{Writer, store};
use annulus_core::space::Space;
use annulus_core::types::WallTime;
use annulus_store::{Around, Store};

const NOW: WallTime = WallTime(1);
const CURSOR_MAX: u64 = (1 << 53) - 1;

fn key(kind: &str, number: u64) -> Vec<u8> {
    format!("{kind} {number}").into_bytes()
}

/// Scans the whole ring in pages of `count`; returns the keys of each page and the number of pages.
fn walk(store: &Store, mut count: impl FnMut() -> usize, pages_max: usize) -> (Vec<Vec<u8>>, usize) {
    let mut found = Vec::new();
    let mut cursor = 0;
    let mut pages = 0;
    loop {
        let page = store.scan(cursor, count(), NOW, |view| {
            found.push(view.key().to_vec());
            true
        });
        pages += 1;
        assert!(pages <= pages_max, "a scan ends");
        assert!(page.next <= CURSOR_MAX, "a double holds every cursor");
        if page.next == 0 {
            return (found, pages);
        }
        assert!(page.next > cursor, "a scan goes on");
        cursor = page.next;
    }
}

#[test]
fn a_scan_at_rest_returns_each_key_once() {
    let keys = if cfg!(miri) { 50 } else { 5_000 };
    for shards in [2, 16, if cfg!(miri) { 64 } else { 4096 }] {
        let store = store(shards);
        let mut writer = Writer::new(&store, 0);
        let expected: BTreeSet<_> = (0..keys).map(|number| key("key", number)).collect();
        for key in &expected {
            writer.put(key, b"");
        }
        for count in [1, 10, usize::MAX] {
            let (found, _) = walk(&store, || count, keys as usize + shards);
            assert_eq!(found.len(), expected.len());
            assert_eq!(found.into_iter().collect::<BTreeSet<_>>(), expected);
        }
    }
}

#[test]
fn pages_are_in_ring_order_and_about_as_long_as_asked() {
    let store = store(8);
    let mut writer = Writer::new(&store, 0);
    for number in 0..if cfg!(miri) { 50 } else { 3_000 } {
        writer.put(&key("key", number), b"");
    }
    let mut cursor = 0;
    let mut reached = 0;
    loop {
        let mut tokens = Vec::new();
        let page = store.scan(cursor, 10, NOW, |view| {
            tokens.push(store.hash(view.key()).token().0);
            true
        });
        assert_eq!(page.visited, tokens.len());
        assert!(page.visited <= 11, "more than asked only for keys that share a cursor");
        assert!(page.visited >= 10 || page.next == 0);
        tokens.sort_unstable();
        for token in tokens {
            assert!(token >= reached, "each page is beyond the one before");
            reached = token;
        }
        cursor = page.next;
        if cursor == 0 {
            return;
        }
    }
}

#[test]
fn an_empty_or_emptied_store_is_walked_in_one_page_and_a_full_one_in_short_ones() {
    let shards = 4096;
    let store = store(shards);
    assert_eq!(walk(&store, || 10, shards), (vec![], 1));
    let mut writer = Writer::new(&store, 0);
    // So many keys reach nearly every shard.
    let keys = if cfg!(miri) { 0 } else { 8 * shards as u64 };
    (0..keys).for_each(|number| writer.put(&key("key", number), b""));
    let (found, pages) = walk(&store, || 1 << 20, shards);
    assert_eq!(found.len() as u64, keys);
    assert!(cfg!(miri) || (8..=64).contains(&pages), "{pages} pages: each reads a bounded number of shards");
    (0..keys).for_each(|number| assert!(writer.remove(&key("key", number))));
    assert_eq!(walk(&store, || 10, shards), (vec![], 1));
    for cursor in [CURSOR_MAX, CURSOR_MAX + 1, u64::MAX] {
        assert_eq!(store.scan(cursor, 10, NOW, |_| true).next, 0);
    }
}

/// Inserts and removes keys until told to stop, so that tables grow and shrink.
fn churn(store: &Store, number: u32, ended: &AtomicBool, rounds: &AtomicU64) {
    // Each page reads a whole shard, so there are few keys to keep short pages fast.
    let keys = if cfg!(miri) { 100 } else { 4_000 };
    let mut writer = Writer::new(store, number);
    let kind = format!("churn of {number}");
    while !ended.load(Ordering::Relaxed) {
        for number in 0..keys {
            writer.put(&key(&kind, number), b"comes and goes");
        }
        for number in 0..keys {
            writer.remove(&key(&kind, number));
        }
        rounds.fetch_add(1, Ordering::Relaxed);
    }
}

#[test]
fn what_is_there_throughout_is_returned_while_the_store_changes() {
    let (stay, walks) = if cfg!(miri) { (20, 2) } else { (1_000, 20) };
    let seed = 7;
    println!("seed {seed}");
    let mut random = fastrand::Rng::with_seed(seed);
    let store = store(4);
    let mut writer = Writer::new(&store, 0);
    let expected: BTreeSet<_> = (0..stay).map(|number| key("stays", number)).collect();
    for key in &expected {
        writer.put(key, b"");
    }
    let ended = AtomicBool::new(false);
    let rounds = AtomicU64::new(0);
    std::thread::scope(|scope| {
        for number in [1, 2] {
            let store = &store;
            let ended = &ended;
            let rounds = &rounds;
            scope.spawn(move || churn(store, number, ended, rounds));
        }
        let check = || {
            let mut walked = 0;
            // At least `walks` scans, during which tables have grown and shrunk.
            while walked < walks || rounds.load(Ordering::Relaxed) < 4 {
                let count = 10 + random.usize(..500);
                let (found, _) = walk(&store, || count, 200_000);
                let found: BTreeSet<_> = found.into_iter().collect();
                let missed: Vec<_> = expected.difference(&found).collect();
                assert!(missed.is_empty(), "{} keys missed with pages of {count}", missed.len());
                walked += 1;
            }
        };
        let checked = std::panic::catch_unwind(std::panic::AssertUnwindSafe(check));
        // Also when the check has failed, or the scope would never end.
        ended.store(true, Ordering::Relaxed);
        if let Err(panic) = checked {
            std::panic::resume_unwind(panic);
        }
    });
}

#[test]
fn a_page_ends_when_its_reader_has_enough_and_the_next_goes_on_there() {
    let store = store(16);
    let mut writer = Writer::new(&store, 0);
    for number in 0..500 {
        writer.put(&key("key", number), b"");
    }
    let mut found = Vec::new();
    let mut cursor = 0;
    loop {
        let mut of_page = 0;
        let page = store.scan(cursor, 100, NOW, |view| {
            found.push(view.key().to_vec());
            of_page += 1;
            of_page < 7
        });
        assert!(page.visited <= 7, "seven were enough");
        cursor = page.next;
        if cursor == 0 {
            break;
        }
    }
    found.sort();
    let before = found.len();
    found.dedup();
    assert_eq!((before, found.len()), (500, 500));
}

#[test]
fn a_scan_around_the_ring_takes_what_comes_next_and_each_key_once() {
    let (many, keys_max) = if cfg!(miri) { (64, 40) } else { (4096, 500) };
    for (shards, keys) in [(2, 0), (many, 1), (many, 7), (16, 31), (16, keys_max)] {
        let store = store(shards);
        let mut writer = Writer::new(&store, 0);
        for number in 0..keys {
            writer.put(&key("key", number), b"");
        }
        let mut tokens: Vec<u64> =
            (0..keys).map(|number| store.hash(&key("key", number)).token().0).collect();
        tokens.sort_unstable();
        let edges = [0, 1, u64::MAX, 1 << 63];
        let places =
            edges.into_iter().chain(tokens.iter().flat_map(|&token| [token, token.wrapping_add(1 << 11)]));
        for place in places {
            // A position has the resolution of a cursor: 53 bits.
            let next = tokens.partition_point(|&token| token >> 11 < place >> 11);
            let around = tokens[next..].iter().chain(&tokens[..next]);
            let mut expected: Vec<u64> = around.copied().take(32).collect();
            let mut found = Vec::new();
            let mut around = Around::from(place);
            while found.len() < 32 {
                let wanted = 32 - found.len();
                let page = store.scanner().scan_around(&mut around, wanted, NOW, |view| {
                    found.push(store.hash(view.key()).token().0);
                });
                if page.next == 0 {
                    break;
                }
            }
            expected.sort_unstable();
            found.sort_unstable();
            assert_eq!(found, expected, "from {place:#x} with {keys} keys in {shards} shards");
        }
    }
}

#[test]
fn each_key_is_drawn_about_as_often_in_a_dense_a_tiny_and_a_sparse_database() {
    let spaces = [Space::DEFAULT, Space::database(1).unwrap()];
    let sizes = [(64, [500, 500]), (4096, [1, 0]), (4096, [7, 50]), (1024, [5, 5000]), (2, [5000, 5])];
    for (shards, counts) in if cfg!(miri) { &[(64, [40, 3])][..] } else { &sizes } {
        let store = store(*shards);
        let mut writer = Writer::new(&store, 0);
        for (space, count) in spaces.into_iter().zip(counts) {
            (0..*count).for_each(|number| writer.put(&space.key(&key("key", number)), b""));
        }
        fastrand::seed(1);
        for (space, &count) in spaces.into_iter().zip(counts).filter(|(_, count)| **count <= 500) {
            let mut drawn = BTreeMap::new();
            for _ in 0..100 * count {
                let passed_over = store.draw(space, NOW, |cell| {
                    assert_eq!(Space::of(cell.key()).0, space);
                    *drawn.entry(cell.key().to_vec()).or_insert(0) += 1;
                    true
                });
                assert!(passed_over.is_some(), "no scan is needed");
            }
            assert_eq!(drawn.len(), count as usize);
            assert!(drawn.values().all(|count| (50..150).contains(count)), "{drawn:?}");
            assert_eq!(store.draw(space, NOW, |_| false), None);
        }
    }
}
