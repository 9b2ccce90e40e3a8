//! Shards are arcs of the ring, of different lengths.

use super::{Writer, store};
use annulus_core::types::Token;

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
            assert!(first < last && last == store.table.last_token(shard));
            assert_eq!((store.table.shard_of(first), store.table.shard_of(last)), (shard, shard));
        }
    }
}

#[test]
fn tables_take_about_as_much_for_each_key_whatever_the_number_of_keys() {
    let store = store(256, None);
    let mut writer = Writer::new(&store, 0);
    for keys in 1..=140_000_u32 {
        writer.put(&keys.to_le_bytes(), b"").unwrap();
        let bytes = (keys >= 60_000 && keys % 1000 == 0)
            .then(|| store.memory().table_bytes() as f64 / f64::from(keys));
        // Equal shards would take up to 19.
        assert!(bytes.is_none_or(|bytes| bytes < 16.5), "{bytes:?} bytes for each of {keys} keys");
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
    assert_eq!(
        [1, kept, kept + 1].map(|cells| store.shard_with_cells(cells)),
        [Some((chosen, kept)), Some((chosen, kept)), None]
    );
}

#[test]
fn what_was_cleared_is_freed_in_steps() {
    const CELLS: usize = 10_000;
    let store = store(1024, None);
    let mut writer = Writer::new(&store, 0);
    (0..CELLS).for_each(|number| _ = writer.put(format!("key {number}").as_bytes(), &[b'v'; 100]).unwrap());
    let mut garbage = store.clear();
    let mut steps = 1;
    let mut left = garbage.cells();
    assert_eq!(left, CELLS);
    let greatest = CELLS / 1024 * 8;
    while garbage.free_some(1000, usize::MAX) {
        let freed = left - garbage.cells();
        assert!((1000..1000 + greatest).contains(&freed), "{freed} cells in one step");
        steps += 1;
        left = garbage.cells();
    }
    assert!(steps >= 9 && store.memory().used_bytes() == 0, "{steps} steps");
}
