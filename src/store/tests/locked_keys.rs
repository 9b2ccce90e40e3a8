//! The writes of a single command to its one or two keys: all or none, wherever the keys lie.

use std::collections::BTreeMap;

use super::spaces::replay;
use super::{Writer, get, store};
use crate::access::accessor::Precedence;
use crate::access::locked_keys::Write;
use crate::{Access, LockMode, OutOfMemory};
use annulus_core::types::WallTime;
use annulus_value::demand::Portion;
use annulus_value::mutation::Edited;

const NOW: WallTime = WallTime(1);

/// Gives each key its value, or removes it. Returns the values that they had.
fn write(
    writer: &mut Writer<'_>,
    pairs: [(&[u8], Option<&[u8]>); 2],
) -> Result<[Option<Vec<u8>>; 2], OutOfMemory> {
    let keys = pairs.map(|(key, _)| (writer.store.hash(key), key));
    let edited = pairs.map(|(_, value)| {
        let mut edited = Edited::default();
        edited.edits.replace().extend_from_slice(value?);
        Some(edited)
    });
    let writes = edited.each_ref().map(|new| new.as_ref().map_or(Write::Remove, Write::Store));
    let accessor = writer.store.accessor(LockMode::Sleeps, Precedence::Normal);
    let written = accessor.with_locked(&keys, Access::Exclusive, |locked| {
        let before = [0, 1].map(|number| locked.cell(number, NOW).map(|cell| cell.value().to_vec()));
        locked.write(writes, Portion::Nothing, &mut writer.clock, &mut Vec::new()).map(|()| before)
    });
    written.expect("it sleeps, and no key is locked")
}

/// With two shards the keys often share one, whose table then grows or shrinks between their writes.
#[test]
fn two_keys_of_one_shard_are_written_and_charged_as_if_one_by_one() {
    let store = store(2, None);
    let mut writer = Writer::new(&store, 1);
    let mut random = fastrand::Rng::with_seed(7);
    let mut model = BTreeMap::new();
    for step in 0..if cfg!(miri) { 100 } else { 20_000 } {
        let first = random.u8(..200);
        let keys = [[first], [(first + random.u8(1..50)) % 200]];
        // Phases in which the store fills and empties.
        let stores = if step / 1000 % 2 == 0 { 0.9 } else { 0.02 };
        let values = keys.map(|_| (random.f64() < stores).then(|| vec![random.u8(..); random.usize(..2000)]));
        let before = write(&mut writer, [0, 1].map(|it| (&keys[it][..], values[it].as_deref()))).unwrap();
        for ((key, value), before) in keys.into_iter().zip(values).zip(before) {
            assert_eq!(get(&store, &key, NOW).map(|entry| entry.value), value, "step {step}");
            assert_eq!(model.insert(key, value).flatten(), before, "step {step}");
        }
    }
    assert_eq!(store.len(), model.values().flatten().count());
    model.keys().for_each(|key| _ = writer.remove(key));
    assert_eq!(store.memory().used_bytes(), store.table.bytes() as u64, "only tables are left");
}

#[test]
fn two_writes_that_fit_only_one_by_one_change_nothing() {
    let store = store(2, Some(100_000));
    let mut writer = Writer::new(&store, 1);
    let long = &[7; 60_000][..];
    writer.put(b"a", b"old").unwrap();
    assert_eq!(write(&mut writer, [(b"a", Some(long)), (b"b", Some(long))]), Err(OutOfMemory::Values));
    assert_eq!((get(&store, b"a", NOW).unwrap().value, store.len()), (b"old".to_vec(), 1));
    write(&mut writer, [(b"a", Some(long)), (b"b", None)]).unwrap();
    // What a move frees pays for what it stores.
    write(&mut writer, [(b"b", Some(long)), (b"a", None)]).unwrap();
    assert_eq!((get(&store, b"b", NOW).unwrap().value, store.len()), (long.to_vec(), 1));
}

#[test]
fn two_writes_are_in_one_group_of_the_log() {
    let (store, loaded) = (store(16, None), store(2, None));
    store.journal().begin(0);
    std::thread::scope(|scope| {
        let writing = scope.spawn(|| {
            let mut writer = Writer::new(&store, 1);
            for number in 0..if cfg!(miri) { 50_u32 } else { 100_000 } {
                let value = &number.to_le_bytes()[..];
                write(&mut writer, [(b"a", Some(value)), (b"b", Some(value))]).unwrap();
            }
        });
        let value = |key| get(&loaded, key, NOW).map(|entry| entry.value);
        while !writing.is_finished() {
            replay(&store, &loaded);
            assert_eq!(value(b"a"), value(b"b"));
        }
    });
}
