//! Long values beside their readers: a write copies only what it touches, and what the readers hold is bounded.

use super::*;
use crate::config::{ALLOCATED_BYTES_LEAST, SAVED_PAGE_BYTES, VALUE_SEGMENT_BYTES};
use crate::{CaptureKind, CellPage, Overrun, Records};
use annulus_core::encoding::record::Record;
use annulus_core::space::Spaces;
use annulus_core::types::{Token, ValueType};
use annulus_value::mutation::NewValue;

const KEY: &[u8] = b"long";
const LONG_BYTES: usize = 50 * VALUE_SEGMENT_BYTES + 123;

/// Returns the number of copied bytes.
fn write(store: &Store, key: &[u8], value: NewValue<'_>, expires_at: Option<WallTime>) -> usize {
    let mutation = Mutation::Store { value, value_type: ValueType::String, expires_at };
    Writer::new(store, 1).update(key, |_, _| (mutation, ())).unwrap().copied_bytes
}

/// A store with one long value, and the record of that.
fn store_with_long_value() -> (Store, Records) {
    let store = store(4, None);
    let mut value = vec![0; LONG_BYTES];
    let mut records = Records::default();
    fastrand::Rng::with_seed(1).fill(&mut value);
    write(&store, KEY, NewValue::Bytes(&value), None);
    store.replica().inspect(store.hash(KEY), KEY, |cell| {
        records.push(&Record::Stored { key: KEY, cell: cell.unwrap() });
    });
    (store, records)
}

/// Changes that value in several ways, each of which may copy two segments for each reader.
fn change_a_little(store: &Store, readers: usize) {
    let spliced = |offset| NewValue::Spliced { offset, part: b"changed" };
    let changes = [
        (spliced(40 * VALUE_SEGMENT_BYTES - 3), None),
        (NewValue::Unchanged, Some(WallTime(u64::MAX / 2))),
        (NewValue::Appended(b"appended"), None),
        (spliced(LONG_BYTES - 2), None),
        (spliced(2 * LONG_BYTES), None),
        (spliced(0), None),
    ];
    for (value, expires_at) in changes {
        let copied_bytes = write(store, KEY, value, expires_at);
        assert!(copied_bytes < 2 * readers * VALUE_SEGMENT_BYTES + 100, "{copied_bytes}");
    }
}

#[test]
#[cfg_attr(miri, ignore = "it writes 10 MB")]
fn a_small_write_beside_a_capture_and_a_copy_saves_only_its_segments() {
    let (store, records) = store_with_long_value();
    let capture = store.captures().add(CaptureKind::Once).unwrap();
    store.captures().begin_pass(&capture, true, || ());
    let (mut copied, _) = store.bulk().record_shards(Token(0), usize::MAX);
    let first_piece = copied.take_piece(100_000).concat();
    assert_eq!(first_piece.len(), 100_000);
    change_a_little(&store, 2);
    // Three whole segments for the capture, and two for the copy, which has read the first one.
    assert_eq!(store.captures().background_bytes() as usize / VALUE_SEGMENT_BYTES, 5);
    let (captured, is_last) = store.captures().next_page(&capture, usize::MAX / 2).unwrap();
    let expected = records.into_parts().collect::<Vec<_>>().concat();
    assert!(is_last && captured.into_vec() == expected);
    assert!([first_piece, copied.into_vec()].concat() == expected);
    drop(capture);
    store.captures().end_dropped();
    assert_eq!(store.captures().background_bytes(), 0);
}

#[test]
#[cfg_attr(miri, ignore = "it writes 10 MB")]
fn a_long_value_that_only_a_reader_keeps_is_counted() {
    let ends: [fn(&Store); 4] = [
        |store| _ = write(store, KEY, NewValue::Bytes(b"short"), None),
        |store| _ = Writer::new(store, 1).remove(KEY),
        |store| drop(store.flush(Spaces::ALL)),
        |store| {
            let reply = store.get(store.hash(KEY), KEY, WallTime(0), |cell| cell.unwrap().share_whole());
            assert!(write(store, KEY, NewValue::Appended(b"more"), None) > reply.len());
        },
    ];
    for end in ends {
        let (store, records) = store_with_long_value();
        let (page, _) = store.bulk().record_shards(Token(0), usize::MAX);
        end(&store);
        free_retired(&store);
        assert!(
            (LONG_BYTES..LONG_BYTES + VALUE_SEGMENT_BYTES)
                .contains(&(store.captures().background_bytes() as usize))
        );
        assert!(page.into_vec() == records.into_parts().collect::<Vec<_>>().concat());
        assert_eq!(store.captures().background_bytes(), 0);
    }
}

/// Writes so many bytes in values of one length.
fn write_all(store: &Store, bytes: usize, value_bytes: usize) {
    let value = vec![7; value_bytes];
    (0..bytes / value_bytes)
        .for_each(|key| _ = write(store, &key.to_le_bytes(), NewValue::Bytes(&value), None));
}

#[test]
#[cfg_attr(miri, ignore = "it writes 100 MB")]
fn a_capture_is_given_up_at_the_bound_whatever_the_length_of_values() {
    for value_bytes in [4000, 100_000, 2_000_000] {
        let store = store(16, Some(2 * ALLOCATED_BYTES_LEAST as u64));
        let data_bytes = ALLOCATED_BYTES_LEAST * 3 / 2;
        write_all(&store, data_bytes, value_bytes);
        let capture = store.captures().add(CaptureKind::Once).unwrap();
        store.captures().begin_pass(&capture, true, || ());
        capture.keep_unsent(store.captures().next_page(&capture, 1).unwrap().0);
        write_all(&store, data_bytes, value_bytes);
        assert!(store.captures().background_bytes() as usize > ALLOCATED_BYTES_LEAST, "{value_bytes}");
        assert_eq!(capture.take_unsent().err(), Some(Overrun));
        store.captures().end_dropped();
        assert_eq!(store.captures().background_bytes(), 0, "although its reader still has it");
    }
}

#[test]
#[cfg_attr(miri, ignore = "it writes 40 MB")]
fn captures_share_one_bound_and_only_the_largest_is_given_up() {
    let store = store(16, Some(2 * ALLOCATED_BYTES_LEAST as u64));
    let data_bytes = ALLOCATED_BYTES_LEAST * 2 / 3;
    write_all(&store, data_bytes, 4000);
    let [older, newer] = [(); 2].map(|()| {
        let capture = store.captures().add(CaptureKind::Once).unwrap();
        store.captures().begin_pass(&capture, true, || ());
        write_all(&store, data_bytes, 4000);
        capture
    });
    assert_eq!(store.captures().next_page(&older, 1).err(), Some(Overrun));
    store.captures().end_dropped();
    assert!((data_bytes..data_bytes / 20 * 21).contains(&(store.captures().background_bytes() as usize)));
    let mut pages: Vec<CellPage> = Vec::new();
    while let (page, false) = store.captures().next_page(&newer, 1).unwrap() {
        pages.push(page);
    }
    assert!(pages.iter().all(|page| page.bytes() <= SAVED_PAGE_BYTES));
    assert!(
        store.captures().background_bytes() as usize > data_bytes - SAVED_PAGE_BYTES,
        "pages count until they are sent"
    );
}

#[test]
#[cfg_attr(miri, ignore = "it writes 200 MB")]
fn resident_memory_above_the_limit_takes_up_to_half_of_the_bound() {
    const MIB: usize = 1 << 20;
    for (resident_mib, bound_mib) in [(80, 40), (90, 30), (500, 20)] {
        let store = store(16, Some(80 * MIB as u64));
        write_all(&store, 42 * MIB, MIB);
        let capture = store.captures().add(CaptureKind::Once).unwrap();
        store.captures().begin_pass(&capture, true, || ());
        store.captures().adapt_background_bound(resident_mib * MIB as u64);
        let is_overrun_by = |key: &usize| {
            Writer::new(&store, 1).remove(&key.to_le_bytes());
            store.captures().end_dropped();
            capture.take_unsent().is_err()
        };
        assert_eq!((0..42).find(is_overrun_by), Some(bound_mib - 1));
    }
}
