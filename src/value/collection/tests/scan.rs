//! Scans of collections that change meanwhile.

use std::collections::BTreeSet;

use super::*;

/// Scans with a change after each page. Returns the keys, and the number of pages.
fn scan(stored: &mut Stored, count: usize, mut change: impl FnMut(&mut Editor<'_>)) -> (Vec<Vec<u8>>, usize) {
    let mut cursor = 0;
    let mut keys = Vec::new();
    let mut pages = 0;
    loop {
        let (positions, next) = stored.read().scan(ANY, cursor, count).unwrap();
        keys.extend(stored.read().range(ANY, positions).map(|entry| entry.unwrap().key.into_owned()));
        cursor = next;
        pages += 1;
        assert!(cursor < 1 << 53);
        if cursor == 0 {
            return (keys, pages);
        }
        stored.change(|editor| {
            change(editor);
            Ok(())
        });
    }
}

fn filled(entries: usize) -> Stored {
    let mut stored = Stored::default();
    stored
        .change(|editor| (0..entries).try_for_each(|number| editor.put(ANY, &member(number), &[]).map(drop)));
    stored
}

#[test]
fn a_scan_returns_each_entry_once_in_pages_of_the_wanted_length() {
    for (entries, count, pages) in
        [(0, 10, 1), (100, 10, 1), (3000, 10, 300), (3000, 0, 3000), (3000, usize::MAX, 1)]
    {
        let mut found = scan(&mut filled(entries), count, |_| ());
        found.0.sort();
        assert!(found == ((0..entries).map(member).collect(), pages), "{entries} entries, {count} a page");
    }
    assert_eq!(filled(3000).read().scan(ANY, u64::MAX, 10), Ok((3000..3000, 0)));
}

#[test]
fn a_scan_returns_the_entries_that_stay_while_others_come_or_go() {
    for grows in [false, true] {
        let mut passing = if grows { 3000..20_000 } else { 50..3000 };
        let mut stored = filled(3000);
        let (keys, _) = scan(&mut stored, 20, |editor| {
            for key in passing.by_ref().take(100).map(member) {
                assert_eq!(
                    if grows { editor.put(ANY, &key, &[]) } else { editor.remove(ANY, &key) },
                    Ok(true)
                );
            }
        });
        let keys = BTreeSet::from_iter(keys);
        assert!((0..if grows { 3000 } else { 50 }).all(|number| keys.contains(&member(number))));
        assert_eq!(stored.read().is_packed(), !grows);
    }
}

/// Keys of 32 bytes with one hash. XXH3 multiplies the first two words after it has mixed each with its default secret,
/// so the second word does not matter if the first one equals the secret.
fn colliding(number: u64) -> Vec<u8> {
    [0xbe4b_a423_396c_feb8, number, 0, 0].map(u64::to_le_bytes).concat()
}

#[test]
fn keys_with_one_hash_are_told_apart_and_scanned_together() {
    assert_eq!(xxhash_rust::xxh3::xxh3_64(&colliding(1)), xxhash_rust::xxh3::xxh3_64(&colliding(2)));
    let mut stored = filled(500);
    let numbers = (0..4000).map(|number| number * 7919 % 4000);
    stored.change(|editor| {
        numbers
            .clone()
            .try_for_each(|number| editor.put(ANY, &colliding(number), &number.to_le_bytes()).map(drop))?;
        (0..4000).step_by(4).try_for_each(|number| editor.remove(ANY, &colliding(number)).map(drop))
    });
    assert_eq!(stored.read().check([Order::Any; SEQUENCES]), Ok(()));
    for number in numbers {
        let value = stored.read().get(ANY, &colliding(number)).unwrap();
        assert_eq!(value.as_deref(), (number % 4 != 0).then_some(&number.to_le_bytes()[..]));
    }
    let (keys, pages) = scan(&mut stored, 10, |_| ());
    assert!(keys.len() == 3500 && BTreeSet::from_iter(keys).len() == 3500 && pages <= 51, "{pages}");
}
