//! Shards are arcs of the ring, and those that DashMap itself would choose.

use dashmap::DashMap;

use super::{Writer, store};
use crate::types::{KeyHash, Token};

#[test]
fn shards_are_arcs_of_the_ring_in_order() {
    for shards in if cfg!(miri) { [2, 4, 16, 64] } else { [2, 64, 4096, 1 << 16] } {
        let store = store(shards, None);
        assert_eq!(store.table.shards(), shards);
        for shard in 0..shards {
            let first = store.table.first_token(shard);
            let last = match shard + 1 {
                next if next == shards => Token(u64::MAX),
                next => Token(store.table.first_token(next).0 - 1),
            };
            assert!(first < last);
            assert_eq!((store.table.shard_of(first), store.table.shard_of(last)), (shard, shard));
        }
    }
}

#[test]
fn dashmap_would_choose_the_same_shard() {
    let seed = 11;
    println!("seed {seed}");
    let mut random = fastrand::Rng::with_seed(seed);
    for shards in [2, 64, 4096, 1 << 16] {
        let store = store(shards, None);
        let map = DashMap::<u8, u8>::with_shard_amount(shards);
        let edges = [0, 1, u64::MAX, 1 << 56, 1 << 57, 1 << 63];
        for hash in edges.into_iter().chain(std::iter::repeat_with(|| random.u64(..)).take(1_000)) {
            let token = KeyHash(hash).token();
            assert_eq!(store.table.shard_of(token), map.determine_shard(hash as usize), "{hash:#x}");
            assert_eq!(token.hash(), KeyHash(hash));
        }
    }
}

#[test]
fn the_shard_that_holds_most_is_named() {
    const SHARDS: usize = 16;
    let store = store(SHARDS, None);
    let mut writer = Writer::new(&store, 0);
    let names = (0..10_000_u32).map(|number| format!("key {number}").into_bytes());
    let chosen = 11;
    let mut kept = 0;
    for name in names {
        let shard = store.table.shard_of(store.hash(&name).token());
        if shard == chosen || shard == 3 && kept == 0 {
            writer.put(&name, b"v").unwrap();
            kept += usize::from(shard == chosen);
        }
    }
    assert!(kept > 100);
    assert_eq!(store.greatest_shard(), (chosen, kept, SHARDS));
}

#[test]
fn what_was_cleared_is_freed_in_steps() {
    const CELLS: usize = 10_000;
    let store = store(1024, None);
    let mut writer = Writer::new(&store, 0);
    (0..CELLS).for_each(|number| _ = writer.put(format!("key {number}").as_bytes(), &[b'v'; 100]).unwrap());
    let mut garbage = store.clear();
    let (mut steps, mut left) = (1, garbage.cells());
    assert_eq!(left, CELLS);
    let greatest = CELLS / 1024 * 8;
    while garbage.free_some(1000, usize::MAX) {
        let freed = left - garbage.cells();
        assert!((1000..1000 + greatest).contains(&freed), "{freed} cells in one step");
        (steps, left) = (steps + 1, garbage.cells());
    }
    assert!(steps >= 9 && store.used_bytes() == 0, "{steps} steps");
}
