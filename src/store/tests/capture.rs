//! Captures: each pass gives the keys of its moment, whatever is changed while it is read.

use std::collections::BTreeMap;

use super::*;
use crate::config::ALLOCATED_BYTES_LEAST;
use crate::observe::flags::Observers;
use crate::{Capture, CaptureKind, Overrun};
use annulus_core::config::CAPTURES_MAX;
use annulus_core::encoding::record::Record;
use annulus_core::space::{Space, Spaces};
use annulus_core::types::ValueType;
use annulus_value::mutation::NewValue;

type Keys = BTreeMap<Vec<u8>, Vec<u8>>;

fn write(store: &Store, key: &[u8], value: Option<&[u8]>) {
    let store_it = |value| Mutation::Store {
        value: NewValue::Bytes(value),
        value_type: ValueType::String,
        expires_at: None,
    };
    let mutation = value.map_or(Mutation::Remove, store_it);
    store.update(store.hash(key), key, &mut HybridClock::new(WriterId(1)), |_| (mutation, ())).unwrap();
}

/// Changes the store and its model alike.
fn change(store: &Store, model: &mut Keys, random: &mut fastrand::Rng) {
    let database = Space::database(random.i64(0..3)).unwrap();
    let key = database.key(&[random.u8(..60)]);
    let value = vec![random.u8(..); random.usize(1..40)];
    match random.u8(..100) {
        0 => {
            drop(store.flush(database.into()));
            model.retain(|key, _| Space::of(key).0 != database);
        }
        1..30 => {
            write(store, &key, None);
            model.remove(&key);
        }
        _ => {
            write(store, &key, Some(&value));
            model.insert(key, value);
        }
    }
}

/// Applies a page to a copy, and returns whether it was the last one.
fn read_page(store: &Store, capture: &Capture, copy: &mut Keys, given: &mut Vec<Vec<u8>>) -> bool {
    let (page, is_last) = store.captures().next_page(capture, 200).unwrap();
    for record in Record::all(&page.into_vec()) {
        match record.unwrap() {
            Record::Stored { key, cell } => {
                assert!(!given.contains(&key.to_vec()), "a pass gives a key once");
                given.push(key.into());
                copy.insert(key.into(), cell.value().into());
            }
            Record::Dropped { key, .. } => _ = copy.remove(key),
            Record::Cleared { spaces, .. } => copy.retain(|key, _| !spaces.contains(Space::of(key).0)),
            other => panic!("{other:?}"),
        }
    }
    is_last
}

#[test]
fn each_pass_gives_the_keys_of_its_moment() {
    for seed in 0..if cfg!(miri) { 1 } else { 50 } {
        let store = store(16, None);
        let random = &mut fastrand::Rng::with_seed(seed);
        let mut model = Keys::new();
        let mut copy = Keys::new();
        write(&store, &Space::SCRIPTS.key(b"no key of a database"), Some(b""));
        (0..200).for_each(|_| change(&store, &mut model, random));
        let capture = store.captures().add(CaptureKind::Following).unwrap();
        for pass in 0..if cfg!(miri) { 2 } else { 8 } {
            let expected = store.captures().begin_pass(&capture, pass == 0, || model.clone());
            let mut given = Vec::new();
            loop {
                (0..random.u8(..20)).for_each(|_| change(&store, &mut model, random));
                if read_page(&store, &capture, &mut copy, &mut given) {
                    break;
                }
            }
            assert_eq!(copy, expected, "seed {seed}, pass {pass}");
        }
    }
}

#[test]
#[cfg_attr(miri, ignore = "it writes 20 MB")]
fn a_capture_that_is_not_read_is_given_up_and_makes_room_for_another() {
    let store = store(16, Some(2 * ALLOCATED_BYTES_LEAST as u64));
    let value = [7; 1000];
    let write_all = || (0..20_000_u32).for_each(|key| write(&store, &key.to_le_bytes(), Some(&value)));
    write_all();
    let mut all: Vec<_> = std::iter::from_fn(|| store.captures().add(CaptureKind::Once)).collect();
    assert_eq!(all.len(), CAPTURES_MAX);
    store.captures().begin_pass(&all[0], true, || ());
    write_all();
    assert_eq!(store.captures().next_page(&all[0], 1).err(), Some(Overrun));
    all.extend(store.captures().add(CaptureKind::Once));
    assert_eq!(all.len(), CAPTURES_MAX + 1);
    drop((all, store.flush(Spaces::ALL)));
    store.captures().end_dropped();
    assert!(!store.table.has(Observers::CAPTURES), "writes are cheap again");
}
