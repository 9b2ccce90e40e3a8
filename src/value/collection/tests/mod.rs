//! Tests of collections through their interface, with the way of a change through a draft and a patch.

mod compaction;
mod costs;
mod damage;
mod model;
mod samples;
mod scan;

use super::*;
use annulus_core::patch::{Draft, Edits, Patch};

const fn sequence(number: u8, order: Order) -> Sequence {
    Sequence { number, order }
}

const KEY: Sequence = sequence(0, Order::Key);
const ANY: Sequence = sequence(0, Order::Any);
const LIST: Sequence = sequence(0, Order::Position);

/// A value as the store holds it.
#[derive(Clone, Default)]
struct Stored(Vec<u8>);

impl Stored {
    fn read(&self) -> Collection<'_> {
        Collection::new(View::from(&self.0[..])).unwrap()
    }

    /// Runs one command, applies its patch, and returns the length of the patch.
    fn change(&mut self, change: impl FnOnce(&mut Editor<'_>) -> CollectionResult<()>) -> usize {
        self.try_change(change).unwrap()
    }

    fn try_change(
        &mut self,
        change: impl FnOnce(&mut Editor<'_>) -> CollectionResult<()>,
    ) -> CollectionResult<usize> {
        self.change_with(Compaction::USUAL, change).map(|(patch_bytes, _)| patch_bytes)
    }

    /// Also returns whether the value was replaced as a whole.
    fn change_with(
        &mut self,
        compaction: Compaction,
        change: impl FnOnce(&mut Editor<'_>) -> CollectionResult<()>,
    ) -> CollectionResult<(usize, bool)> {
        let mut edits = Edits::default();
        let mut patch = Vec::new();
        edits.reset(self.0.len());
        let mut editor = Editor::new(Draft::new(&self.0, &mut edits))?;
        change(&mut editor)?;
        if editor.finish_with(compaction)? {
            edits.patch(&self.0, &mut patch);
            Patch::decode(&patch).unwrap().apply(&mut self.0);
        }
        Ok((patch.len(), edits.whole().is_some()))
    }
}

/// A key of 16 bytes.
fn member(number: usize) -> Vec<u8> {
    format!("member:{number:09}").into_bytes()
}

#[test]
fn a_small_hash_keeps_the_order_of_insertion() {
    let mut stored = Stored::default();
    let field = |number: usize| member(1000 - number).repeat(4);
    for number in 0..128 {
        stored.change(|editor| editor.put(ANY, &field(number), &[1; 64]).map(drop));
    }
    stored.change(|editor| editor.put(ANY, &field(7), &[2; 64]).map(drop));
    assert!(stored.read().is_packed());
    assert!(stored.read().all(ANY).map(|entry| entry.unwrap().key.into_owned()).eq((0..128).map(field)));
}

#[test]
fn a_collection_at_the_limit_does_not_change_its_form_back_and_forth() {
    for sequence in [ANY, KEY] {
        let mut stored = Stored::default();
        let mut entries = 0;
        while stored.read().is_packed() {
            entries += 1;
            stored.change(|editor| editor.put(sequence, &member(entries), &[]).map(drop));
        }
        while !stored.read().is_packed() {
            stored.change(|editor| editor.remove_range(sequence, 0..1));
        }
        assert!((entries / 5..=entries / 2).contains(&stored.read().len(sequence)), "{entries}");
    }
}

#[test]
fn only_a_change_counts_as_one() {
    for entries in [0, 10, 1000] {
        let mut stored = Stored::default();
        stored.change(|editor| (0..entries).try_for_each(|it| editor.put(ANY, &member(it), b"v").map(drop)));
        let patch_bytes = stored.change(|editor| {
            assert!(!editor.remove(ANY, b"absent")?);
            editor.update(ANY, &member(0), |_| None::<&[u8]>)?;
            editor.set_at(ANY, entries, b"other")?;
            editor.remove_range(ANY, entries..usize::MAX)
        });
        assert_eq!(patch_bytes, 0);
        assert!(stored.change(|editor| editor.put(ANY, &member(0), b"v").map(drop)) > 0);
    }
}

#[test]
fn the_bytes_do_not_depend_on_where_the_edits_lie() {
    for seed in model::seeds(6) {
        let mut applied = model::Model::new(seed);
        let mut edited = model::Model::new(seed);
        let mut stored = Stored::default();
        let mut base = Vec::new();
        let mut edits = Edits::default();
        for command in 0..300 {
            (applied.additions, edited.additions) = if command < 200 { (90, 90) } else { (10, 10) };
            stored.change(|editor| (0..8).try_for_each(|_| applied.change(editor).map(drop)));

            let mut editor = Editor::new(Draft::new(&base, &mut edits)).unwrap();
            (0..8).for_each(|_| assert_eq!(edited.change(&mut editor), Ok(true), "seed {seed}"));
            editor.finish().unwrap();
            assert!(View::new(&base, Some(&edits)).whole() == stored.0, "seed {seed}");
            if command % 20 == 0 {
                // Edits that begin and end anywhere, as those of an applied patch do.
                base.clone_from(&stored.0);
                edits.reset(base.len());
                let mut draft = Draft::new(&base, &mut edits);
                (0..base.len()).step_by(333).for_each(|offset| draft.write(offset, &base[offset..=offset]));
            }
        }
    }
}

#[test]
fn a_collection_that_is_filled_at_once_has_the_bytes_of_single_insertions() {
    let packed = [(0, 1), (1, 1), (10, 1), (10, 20), (128, 4)];
    let near_the_limit_of_bytes = [(100, 10), (100, 25), (400, 3), (400, 6)];
    for sequence in [ANY, LIST] {
        for (count, repeats) in [&packed[..], &near_the_limit_of_bytes, &[(513, 1), (5000, 1)]].concat() {
            let entry = |number: usize| match sequence.order {
                Order::Position => (Vec::new(), member(number).repeat(number % 2 * repeats)),
                _ => (member(number).repeat(repeats), vec![7; number % 3]),
            };
            let entries: Vec<_> = (0..count).map(entry).collect();
            let mut filled = Stored::default();
            filled.change(|editor| editor.fill(sequence, entries.iter().map(|it| (&it.0[..], &it.1[..]))));
            let mut inserted = Stored::default();
            inserted.change(|editor| {
                entries.iter().try_for_each(|(key, value)| match sequence.order {
                    Order::Position => editor.insert_at(sequence, usize::MAX, value),
                    _ => editor.put(sequence, key, value).map(drop),
                })
            });
            assert!(filled.0 == inserted.0, "{sequence:?} {count} {repeats}");
        }
    }
}
