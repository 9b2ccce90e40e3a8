//! Cache mode keeps the keys that are used, and lets go of those that no longer are.

use std::ops::Range;

use super::{Writer, get, store};
use crate::Store;
use annulus_core::config::Eviction;
use annulus_core::types::WallTime;

const NOW: WallTime = WallTime(1);
/// About so many values fit into a cache of these tests.
const PLACES: u64 = 1000;

/// A cache with its client.
struct Client<'s> {
    writer: Writer<'s>,
    value: Vec<u8>,
}

impl Client<'_> {
    fn put(&mut self, key: u64) {
        self.writer.put(&key.to_be_bytes(), &self.value).unwrap();
    }

    /// Reads a key, and stores it if it is missing; returns whether it was there.
    fn read(&mut self, key: u64) -> bool {
        let is_there = get(self.writer.store, &key.to_be_bytes(), NOW).is_some();
        if !is_there {
            self.put(key);
        }
        is_there
    }

    /// How many of these keys are there. It is no use of them.
    fn kept(&self, keys: Range<u64>) -> usize {
        let store = self.writer.store;
        let keys = keys.map(u64::to_be_bytes);
        keys.filter(|key| store.replica().inspect(store.hash(key), key, |cell| cell.is_some())).count()
    }
}

/// Runs a test with many keys in each shard, and with at most one in most shards.
fn with_caches(test: impl Fn(&mut Client<'_>)) {
    for (shards, value_bytes) in [(8, 100), (2048, 4000)] {
        println!("{shards} shards");
        let store = store(shards, Some(PLACES * (value_bytes + 40) + 64 * shards as u64));
        store.cache().set_eviction(Eviction::All);
        test(&mut Client { writer: Writer::new(&store, 0), value: vec![b'v'; value_bytes as usize] });
        assert!(store.cache().evictor().evicted() > PLACES);
    }
}

#[test]
#[cfg_attr(miri, ignore = "it takes too long")]
fn keys_that_are_used_in_any_way_outlast_a_scan() {
    let uses: [fn(&mut Client<'_>, u64); 4] = [
        |client, key| assert!(client.read(key)),
        |client, key| client.put(key),
        |client, key| _ = client.writer.append(&key.to_be_bytes(), b"more than fits").unwrap(),
        |client, key| {
            let store: &Store = client.writer.store;
            drop(store.lock_shards([store.hash(&key.to_be_bytes())].into_iter()));
        },
    ];
    with_caches(|client| {
        (0..500).for_each(|key| client.put(key));
        for _ in 0..7 {
            (0..400).for_each(|key| uses[key as usize / 100](client, key));
        }
        (1000..1000 + 3 * PLACES).for_each(|key| _ = client.read(key));
        let kept = [0, 100, 200, 300, 400].map(|first| client.kept(first..first + 100));
        assert!(kept[..4].iter().all(|kept| *kept >= 97) && kept[4] <= 3, "{kept:?}");
    });
}

#[test]
#[cfg_attr(miri, ignore = "it takes too long")]
fn keys_that_were_used_often_give_way_to_those_that_are_used_now() {
    with_caches(|client| {
        (0..8 * PLACES).for_each(|read| _ = client.read(read / 8));
        let mut random = fastrand::Rng::with_seed(1);
        let mut hits = |reads: Range<u64>| {
            reads.filter(|read| client.read(PLACES + read / 4 + random.u64(..PLACES / 2))).count()
        };
        hits(0..10_000);
        // Every fourth read is the first of its key.
        let hits = hits(10_000..14_000);
        assert!(hits > 2800, "{hits} of 4000");
    });
}

#[test]
#[cfg_attr(miri, ignore = "it takes too long")]
fn keys_that_are_no_longer_used_go_even_if_no_new_key_stays_until_its_second_use() {
    with_caches(|client| {
        for key in 0..PLACES {
            (0..8).for_each(|_| _ = client.read(key));
            // So few new keys are used that hardly any stay on probation.
            (0..8).for_each(|unused| client.put(10 * PLACES + 8 * key + unused));
        }
        (0..40 * PLACES).for_each(|read| _ = client.read(PLACES + read % 500));
        let kept = client.kept(PLACES..PLACES + 500);
        assert!(kept > 475, "{kept} of 500");
    });
}

#[test]
fn reads_are_counted_only_by_a_cache_and_only_up_to_a_maximum() {
    let store = store(2, None);
    Writer::new(&store, 0).put(b"key", b"value").unwrap();
    let uses_after = |reads| {
        (0..reads).for_each(|_| assert!(get(&store, b"key", NOW).is_some()));
        store.table.read(store.hash(b"key"), b"key", |cell| cell.unwrap().uses())
    };
    assert_eq!(uses_after(3), 0);
    store.cache().set_eviction(Eviction::Volatile);
    assert_eq!([uses_after(3), uses_after(20)], [3, 7]);
}

#[test]
#[cfg_attr(miri, ignore = "it takes too long")]
fn the_threads_of_a_full_cache_rarely_write_its_memory_account() {
    let store = store(64, Some(16 << 20));
    store.cache().set_eviction(Eviction::All);
    let mut client = Client { writer: Writer::new(&store, 0), value: vec![b'v'; 64] };
    (0..200_000).for_each(|key| client.put(key));
    let writes = (200_000..210_000).filter(|key| {
        let before = store.memory.shared_account();
        // Two domains take turns.
        crate::allocation::domain::in_domain(*key as usize % 2, || client.put(*key));
        store.memory.shared_account() != before
    });
    let writes = writes.count();
    assert!(writes < 600 && store.memory().used_bytes() <= 16 << 20, "{writes} of 10,000");
}

#[test]
#[cfg_attr(miri, ignore = "it takes too long")]
fn a_write_takes_what_another_thread_has_evicted_when_no_key_can_go() {
    let store = store(64, Some(16 << 20));
    store.cache().set_eviction(Eviction::Volatile);
    let mut writer = Writer::new(&store, 0);
    let expiry = annulus_core::condition::ExpiryChange::AfterMs(1 << 30);
    writer.put_expiring(b"expiring", &[b'v'; 3000], expiry).unwrap();
    let mut put = |domain, key: u64| {
        crate::allocation::domain::in_domain(domain, || writer.put(&key.to_be_bytes(), &[b'v'; 64]))
    };
    let last = (0..).find(|key| put(0, *key).is_ok() && store.cache().evictor().evicted() > 0).unwrap();
    let stored = (last + 1..last + 11).filter(|key| put(1, *key).is_ok()).count();
    assert!(stored > 0 && store.memory().used_bytes() <= 16 << 20, "{stored}");
}

#[test]
fn a_store_with_other_shards_adopts_the_counts_that_another_shows() {
    let [primary, follower] = [16, 4].map(|shards| store(shards, Some(16 << 20)));
    let keys = || (0..200_u8).map(|number| ([number], number % 8));
    for (store, is_primary) in [(&primary, true), (&follower, false)] {
        assert!(store.cache().shown_uses(&mut 0, 1).is_none(), "it is no cache yet");
        store.cache().set_eviction(Eviction::All);
        for (key, reads) in keys() {
            Writer::new(store, 0).put(&key, b"value").unwrap();
            (0..if is_primary { reads } else { 3 }).for_each(|_| assert!(get(store, &key, NOW).is_some()));
        }
    }
    let mut next_shard = 0;
    let mut bytes = 0;
    while next_shard < 16 {
        let shown = primary.cache().shown_uses(&mut next_shard, 20).unwrap();
        assert!(shown.steps < 60, "{shown:?}");
        follower.cache().adopt_uses(shown.span, &shown.words);
        bytes += shown.words.len();
    }
    assert_eq!(bytes, 4 * 175);
    for (key, reads) in keys() {
        assert_eq!(follower.table.read(follower.hash(&key), &key, |cell| cell.unwrap().uses()), reads);
    }
}

#[test]
#[cfg_attr(miri, ignore = "it takes too long")]
fn keys_that_are_no_longer_used_gather_in_no_part_of_the_table() {
    const PLACES: u64 = 8000;
    let store = store(512, Some(PLACES * 1100));
    store.cache().set_eviction(Eviction::All);
    let mut client = Client { writer: Writer::new(&store, 0), value: vec![b'v'; 1000] };
    let mut random = fastrand::Rng::with_seed(1);
    let mut hits = |reads: Range<u64>| {
        reads.filter(|read| client.read(read / 4 + random.u64(..PLACES / 2))).count() as u64
    };
    hits(0..36 * PLACES);
    // Every fourth read is the first of its key.
    let hits = hits(36 * PLACES..40 * PLACES);
    assert!(hits * 100 > 4 * PLACES * 73, "{hits} of {}", 4 * PLACES);
}
