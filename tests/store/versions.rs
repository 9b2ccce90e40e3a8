//! The versions of a key always rise, on every thread, also if the key was removed in between.

use crate::{Writer, store};
use annulus_core::condition::{Condition, ExpiryChange};
use annulus_core::types::{Version, WallTime};
use annulus_store::{LiveCell, Store, Sweeper};
use annulus_value::string;

const NOW: WallTime = WallTime(1_000);
const LATER: WallTime = WallTime(2_000);

fn put_expiring(
    Writer(store, clock): &mut Writer<'_>,
    key: &[u8],
    value: &[u8],
    expiry: ExpiryChange,
) -> Option<Version> {
    let now = clock.wall();
    let updated = store.update(store.hash(key), key, clock, |cell| {
        (
            string::put(cell.map(LiveCell::current), value, Condition::Always, expiry, now)
                .expect("it has no condition"),
            (),
        )
    });
    updated.expect("there is no limit").version
}

fn put(writer: &mut Writer<'_>, key: &[u8], value: &[u8]) -> Version {
    put_expiring(writer, key, value, ExpiryChange::Clear).expect("what never expires is stored")
}

/// Two writers at the same time; the counter of the first is far ahead.
fn writers(store: &Store) -> (Writer<'_>, Writer<'_>) {
    let mut ahead = Writer::new(store, 0);
    let mut behind = Writer::new(store, 1);
    ahead.1.observe(NOW);
    behind.1.observe(NOW);
    for _ in 0..100 {
        put(&mut ahead, b"other", b"");
    }
    (ahead, behind)
}

#[test]
fn a_key_that_was_removed_returns_above_its_removal() {
    let store = store(16);
    let (mut ahead, mut behind) = writers(&store);
    let before = put(&mut ahead, b"key", b"a");
    assert!(behind.remove(b"key"));
    assert!(put(&mut behind, b"key", b"b") > before);
    let before = put(&mut ahead, b"key", b"c");
    assert!(ahead.remove(b"key"));
    assert!(put(&mut behind, b"key", b"d") > before);
}

#[test]
fn a_key_that_was_swept_returns_above_what_it_was() {
    let store = store(16);
    let (mut ahead, mut behind) = writers(&store);
    ahead.1.observe(LATER);
    let before = put_expiring(&mut ahead, b"key", b"a", ExpiryChange::AfterMs(1));
    let swept = store.expiry().sweep(&mut Sweeper::new(0, 1), WallTime(LATER.0 + 1), usize::MAX);
    assert_eq!(swept, 1);
    assert!(Some(put(&mut behind, b"key", b"b")) > before, "though its clock reads less");
}

#[test]
fn a_key_that_was_cleared_returns_above_what_it_was() {
    let store = store(16);
    let (mut ahead, mut behind) = writers(&store);
    let before = put(&mut ahead, b"key", b"a");
    drop(store.clear());
    assert!(put(&mut behind, b"key", b"b") > before);
}

#[test]
fn a_write_that_expires_at_once_has_a_version_above_what_it_replaced() {
    let store = store(16);
    let (mut ahead, mut behind) = writers(&store);
    let before = put(&mut ahead, b"key", b"a");
    let gone = put_expiring(&mut behind, b"key", b"b", ExpiryChange::At(WallTime(1)));
    assert!(gone > Some(before));
    assert!(Some(put(&mut behind, b"key", b"c")) > gone);
}
