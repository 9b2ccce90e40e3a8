//! The memory that collections take, and the lengths of their patches.

use fastrand::Rng;

use super::*;

const INDEX: Sequence = sequence(1, Order::Any);
const ENTRIES: usize = 20_000;

fn random_bytes(random: &mut Rng, bytes: usize) -> Vec<u8> {
    let mut value = vec![0; bytes];
    random.fill(&mut value);
    value
}

/// Adds entries in one command each. Returns the bytes that an entry takes, and those of an average patch.
fn fill(mut add: impl FnMut(&mut Editor<'_>, usize) -> CollectionResult<bool>) -> (f64, usize) {
    let mut stored = Stored::default();
    let patches = (0..ENTRIES).map(|number| stored.change(|editor| add(editor, number).map(drop)));
    let patch_bytes = patches.sum::<usize>() / ENTRIES;
    (stored.0.len() as f64 / ENTRIES as f64, patch_bytes)
}

#[test]
fn each_type_takes_little_memory_and_has_short_patches() {
    let random = &mut Rng::with_seed(1);
    let push = |editor: &mut Editor<'_>, position, value: &[u8]| {
        editor.insert_at(LIST, position, value).map(|()| true)
    };
    let costs = [
        ("hash", 108.0, 500, fill(|editor, it| editor.put(ANY, &member(it), &random_bytes(random, 64)))),
        ("set", 25.0, 400, fill(|editor, it| editor.put(ANY, &member(it), &[]))),
        ("list, front", 18.6, 400, fill(|editor, it| push(editor, 0, &member(it)))),
        ("list, back", 18.6, 400, fill(|editor, it| push(editor, it, &member(it)))),
        ("jobs", 520.0, 900, fill(|editor, _| push(editor, 0, &random_bytes(random, 500)))),
        ("stream", 55.5, 300, fill(|editor, it| editor.put(KEY, &member(it), &random_bytes(random, 32)))),
        (
            "sorted set",
            72.0,
            800,
            fill(|editor, it| {
                let score = random_bytes(random, 8);
                editor.put(KEY, &[&score[..], &member(it)].concat(), &[])?;
                editor.put(INDEX, &member(it), &score)
            }),
        ),
    ];
    for (name, entry_bytes_max, patch_bytes_max, (entry_bytes, patch_bytes)) in costs {
        println!("{name}: {entry_bytes:.1} bytes an entry, {patch_bytes} bytes a patch");
        assert!(entry_bytes <= entry_bytes_max && patch_bytes <= patch_bytes_max, "{name}");
    }
}

#[test]
fn a_queue_that_is_pushed_and_popped_does_not_grow() {
    let random = &mut Rng::with_seed(1);
    let mut stored = Stored::default();
    for step in 0..ENTRIES {
        let bytes = random.usize(200..=2000);
        let job = random_bytes(random, bytes);
        let pushed_bytes = stored.change(|editor| editor.insert_at(LIST, 0, &job));
        let popped_bytes = stored.change(|editor| editor.remove_range(LIST, 1000..1001));
        // No compaction is needed for that.
        assert!(step < 100 || pushed_bytes.max(popped_bytes) < 5000, "{step}");
        assert!(stored.0.len() < 1000 * 1100 * 115 / 100, "{step}");
    }
}

#[test]
fn a_drained_queue_gives_its_memory_back_for_little_work() {
    let random = &mut Rng::with_seed(1);
    let mut stored = Stored::default();
    stored.change(|editor| (0..5000).try_for_each(|_| editor.insert_at(LIST, 0, &random_bytes(random, 500))));
    let full_bytes = stored.0.len();
    let mut patch_bytes = 0;
    for left in (0..5000).rev() {
        patch_bytes += stored.change(|editor| editor.remove_range(LIST, left..left + 1));
        assert!(stored.0.len() < 2 * 520 * left + 24_000, "{left}");
    }
    assert!(stored.0.is_empty() && patch_bytes < 2 * full_bytes, "{patch_bytes}");
}

#[test]
fn a_huge_entry_is_written_once() {
    let huge = random_bytes(&mut Rng::with_seed(1), 1 << 20);
    for (key, value) in [(&huge[..], &b"v"[..]), (b"k", &huge)] {
        let mut stored = Stored::default();
        let touched_bytes =
            |stored: &mut Stored, change: &dyn Fn(&mut Editor<'_>) -> CollectionResult<bool>| {
                let mut allocated_bytes = 0;
                stored.change(|editor| {
                    assert!(change(editor)?);
                    allocated_bytes = editor.read().view.parts().1.map_or(0, Edits::allocated_bytes);
                    Ok(())
                });
                allocated_bytes
            };
        assert!(touched_bytes(&mut stored, &|editor| editor.put(ANY, key, value)) < huge.len() + 2000);
        for number in 0..500 {
            assert!(touched_bytes(&mut stored, &|editor| editor.put(ANY, &member(number), b"v")) < 8000);
        }
        assert!(stored.read().get(ANY, key).unwrap().is_some_and(|found| found == value));
        assert!(touched_bytes(&mut stored, &|editor| editor.remove(ANY, key)) < 8000);
        assert!(stored.0.len() < 20_000);
    }
}

#[test]
fn a_removed_range_costs_a_few_bytes_for_each_leaf() {
    let mut stored = Stored::default();
    stored.change(|editor| (0..100_000).try_for_each(|it| editor.insert_at(LIST, it, &member(it))));
    let patch_bytes = stored.change(|editor| editor.remove_range(LIST, 30_001..70_000));
    assert!(patch_bytes < 40_000 * 18 / 10, "{patch_bytes}");
    assert_eq!(stored.read().check([Order::Position; SEQUENCES]), Ok(()));
    let values = stored.read().all(LIST).map(|entry| entry.unwrap().value.into_owned());
    assert!(values.eq((0..30_001).chain(70_000..100_000).map(member)));
}
