//! Wrong bytes: they never cause a panic, and those that pass the check behave as a collection.

use fastrand::Rng;

use super::model::{Model, seeds};
use super::*;

/// Changes a few bytes, preferably where the structure is.
fn damage(random: &mut Rng, bytes: &mut Vec<u8>) {
    let [offset, other] = [(); 2].map(|()| match random.u8(..4) {
        0 => random.usize(..bytes.len().min(270)),
        1 => (252 + 1024 * random.usize(..8) + random.usize(..24)) % bytes.len(),
        _ => random.usize(..bytes.len()),
    });
    let count = random.usize(1..=8).min(bytes.len() - offset.max(other));
    match random.u8(..16) {
        0 => bytes.truncate(offset + 1),
        1..5 => bytes.copy_within(other..other + count, offset),
        5..8 => bytes[offset..offset + count].fill([0, 255][random.usize(..2)]),
        8..12 => bytes[offset] ^= 1 << random.u8(..8),
        _ => bytes[offset] = random.u8(..),
    }
}

fn read_everything(collection: Collection<'_>, orders: [Order; SEQUENCES]) -> CollectionResult<()> {
    for sequence in [sequence(0, orders[0]), sequence(1, orders[1])] {
        for (entry, position) in collection.all(sequence).zip(0..) {
            let entry = entry?;
            if position % 16 == 0 && sequence.order != Order::Position {
                collection.rank(sequence, &entry.key)?;
                collection.get(sequence, &entry.key)?.filter(|value| *value == entry.value).ok_or(Damaged)?;
            }
        }
        collection.all(sequence).rev().take(50).try_for_each(|entry| entry.map(drop))?;
        if sequence.order == Order::Any {
            collection.scan(sequence, collection.scan(sequence, 0, 20)?.1, 20)?;
        }
    }
    Ok(())
}

#[test]
fn wrong_bytes_are_refused_or_harmless() {
    let mut refused = 0;
    let mut accepted = 0;
    for seed in seeds(40) {
        println!("seed {seed}");
        let mut model = Model::new(seed);
        let mut valid = Stored::default();
        for (additions, changes) in [(95, 4 << (seed % 8)), (50, 2 << (seed % 8)), (100, 1)] {
            model.additions = additions;
            valid.change(|editor| (0..changes).try_for_each(|_| model.change(editor).map(drop)));
        }
        for attempt in 0..100 {
            let mut stored = valid.clone();
            let mut model = model.clone();
            model.random = Rng::with_seed(seed ^ attempt << 32);
            model.additions = [0, 50, 100][attempt as usize % 3];
            (0..model.random.usize(1..4)).for_each(|_| damage(&mut model.random, &mut stored.0));
            let Ok(collection) = Collection::new(View::from(&stored.0[..])) else { continue };
            let checked = collection.check(model.orders);
            let read = read_everything(collection, model.orders);
            let changed =
                stored.try_change(|editor| (0..40).try_for_each(|_| model.change(editor).map(drop)));
            if checked.is_ok() {
                assert!(
                    read.is_ok() && changed.is_ok() && stored.read().check(model.orders).is_ok(),
                    "{attempt}"
                );
            }
            *if checked.is_ok() { &mut accepted } else { &mut refused } += 1;
        }
    }
    assert!(refused > 1000 && accepted > 100, "{refused} refused, {accepted} accepted");
}

#[test]
fn an_unknown_form_or_another_order_is_refused() {
    for entries in [3, 3000] {
        let mut stored = Stored::default();
        stored.change(|editor| (0..entries).try_for_each(|it| editor.put(KEY, &member(it), &[]).map(drop)));
        assert_eq!(stored.read().check([Order::Any; SEQUENCES]), Err(Damaged));
        assert_eq!(stored.read().get(ANY, &member(0)), Err(CollectionError::Damaged));
        assert_eq!(stored.read().all(LIST).collect::<Vec<_>>(), [Err(CollectionError::Damaged)]);
        stored.0[0] = 3;
        assert!(Collection::new(View::from(&stored.0[..])).is_err());
    }
}

#[test]
fn a_spent_meter_is_not_damage() {
    let mut stored = Stored::default();
    let meter = Meter::new(Some(0));
    stored.change(|editor| editor.insert_at(LIST, 0, b"intact"));
    assert_eq!(stored.read().metered(&meter).all(LIST).next(), Some(Err(CollectionError::MeterSpent)));
}
