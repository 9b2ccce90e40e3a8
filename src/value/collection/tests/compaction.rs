//! Collections that shrink: queues give their memory back by short patches, and anything else by a copy at the latest.

use std::collections::VecDeque;

use fastrand::Rng;

use super::*;

const LEDGER: Sequence = sequence(1, Order::Key);

/// Up to so many used bytes, times the share of its rule, a collection is copied.
const SMALL_BYTES: usize = 65 << 10;

#[derive(Clone, Copy, PartialEq, Debug)]
enum Shape {
    PushedRight,
    PushedLeft,
    /// Its ledger has a head, and an entry for each fourth one of the queue.
    Stream,
}

/// A queue and its model, which has the number and the length of each value, the oldest first.
struct Queue {
    shape: Shape,
    value_bytes: Range<usize>,
    compaction: Compaction,
    stored: Stored,
    model: VecDeque<(usize, usize)>,
    random: Rng,
}

fn value_of((number, bytes): (usize, usize)) -> Vec<u8> {
    (number as u64).wrapping_mul(0x9e37_79b9_7f4a_7c15).to_le_bytes().repeat(bytes / 8 + 1)[..bytes].to_vec()
}

impl Queue {
    fn filled(shape: Shape, value_bytes: Range<usize>, eighths: u8, bytes: usize) -> Self {
        let compaction = Compaction::at_fullness(eighths);
        let random = Rng::with_seed(1);
        let mut queue = Self {
            shape,
            value_bytes,
            compaction,
            stored: Stored::default(),
            model: VecDeque::new(),
            random,
        };
        while queue.stored.0.len() < bytes {
            queue.change(50, 0);
        }
        queue
    }

    /// Pushes and pops in one command. Returns the length of its patch, and whether the value was copied.
    fn change(&mut self, pushes: usize, pops: usize) -> (usize, bool) {
        let Self { shape, model, random, value_bytes, .. } = self;
        let change = |editor: &mut Editor<'_>| {
            for _ in 0..pushes {
                let new = (model.back().map_or(0, |last| last.0 + 1), random.usize(value_bytes.clone()));
                match shape {
                    Shape::PushedRight => editor.insert_at(LIST, model.len(), &value_of(new))?,
                    Shape::PushedLeft => editor.insert_at(LIST, 0, &value_of(new))?,
                    Shape::Stream => {
                        editor.put(KEY, &new.0.to_be_bytes(), &value_of(new))?;
                        editor.put(LEDGER, b"", &new.0.to_be_bytes())?;
                        if new.0.is_multiple_of(4) {
                            editor.put(LEDGER, &new.0.to_be_bytes(), b"pending")?;
                        }
                    }
                }
                model.push_back(new);
            }
            for _ in 0..pops {
                let Some((number, _)) = model.pop_front() else { break };
                match shape {
                    Shape::PushedRight => editor.remove_range(LIST, 0..1)?,
                    Shape::PushedLeft => editor.remove_range(LIST, model.len()..model.len() + 1)?,
                    Shape::Stream => {
                        editor.remove_range(KEY, 0..1)?;
                        editor.remove(LEDGER, &number.to_be_bytes())?;
                    }
                }
            }
            Ok(())
        };
        self.stored.change_with(self.compaction, change).unwrap()
    }

    fn used_bytes(&self) -> usize {
        self.stored.read().used_bytes().unwrap()
    }

    fn check(&self) {
        let order = if self.shape == Shape::Stream { Order::Key } else { Order::Position };
        assert_eq!(self.stored.read().check([order; SEQUENCES]), Ok(()));
        let entries = self.stored.read().all(sequence(0, order));
        let mut values: Vec<_> = entries.map(|entry| entry.unwrap().value).collect();
        if self.shape == Shape::PushedLeft {
            values.reverse();
        }
        assert!(values.into_iter().eq(self.model.iter().copied().map(value_of)));
    }

    /// Drains it until it is small, by `pops` for each `pushes`, and calls `each` with the length of each patch.
    fn drain(&mut self, pushes: usize, pops: usize, mut each: impl FnMut(&Self, usize)) {
        let Compaction { share, slack_bytes, .. } = self.compaction;
        let name = format!("{:?} of {:?}, {pushes} for {pops}, share {share}", self.shape, self.value_bytes);
        for (pushes, pops) in [(pushes, 0), (0, pops)].into_iter().filter(|it| *it != (0, 0)).cycle() {
            let (patch_bytes, is_copied) = self.change(pushes, pops);
            let bytes = self.stored.0.len();
            let used_bytes = self.used_bytes();
            if used_bytes <= SMALL_BYTES * share {
                break;
            }
            assert!(!is_copied, "{name}: copied at {used_bytes}");
            assert!(
                bytes <= used_bytes + 3 * used_bytes / (2 * share) + slack_bytes,
                "{name}: {bytes} for {used_bytes}"
            );
            each(self, patch_bytes);
        }
    }
}

const SHAPES: [Shape; 3] = [Shape::PushedRight, Shape::PushedLeft, Shape::Stream];
const VALUE_BYTES: [Range<usize>; 3] = [60..61, 300..301, 40..900];

#[test]
fn each_step_of_a_drained_queue_agrees_with_the_model() {
    for (shape, value_bytes) in SHAPES.into_iter().flat_map(|shape| VALUE_BYTES.map(|bytes| (shape, bytes))) {
        let pops = 8000 / value_bytes.end;
        for (eighths, pushes, bytes) in [(0, 0, 250_000), (0, pops / 2, 200_000)] {
            let mut queue = Queue::filled(shape, value_bytes.clone(), eighths, bytes);
            queue.drain(pushes, pops, |queue, _| queue.check());
        }
    }
}

#[test]
fn a_drained_queue_has_short_patches_and_follows_its_used_bytes() {
    let full_bytes = std::env::var("COLLECTION_BYTES").map_or(1_600_000, |bytes| bytes.parse().unwrap());
    for (shape, value_bytes) in SHAPES.into_iter().flat_map(|shape| VALUE_BYTES.map(|bytes| (shape, bytes))) {
        let pops = 2000 / value_bytes.end;
        for (eighths, pushes) in [(0, 0), (0, pops / 2), (4, pops / 2), (8, 0)] {
            let mut queue = Queue::filled(shape, value_bytes.clone(), eighths, full_bytes);
            let mut longest_bytes = 0;
            let mut all_bytes = 0;
            queue.drain(pushes, pops, |_, bytes| {
                longest_bytes = longest_bytes.max(bytes);
                all_bytes += bytes;
            });
            queue.check();
            let share = queue.compaction.share;
            println!("{shape:?} of {value_bytes:?}, share {share}, {pushes}: {longest_bytes} of {all_bytes}");
            assert!(longest_bytes < (share + 1) * (64 << 10), "{longest_bytes}");
            assert!(pushes > 0 || all_bytes < 2 * full_bytes, "{all_bytes}");
        }
    }
}

#[test]
fn a_stricter_rule_does_not_copy_a_queue() {
    let mut queue = Queue::filled(Shape::PushedRight, 300..301, 0, 2_000_000);
    queue.change(0, queue.model.len() / 4);
    queue.compaction = Compaction::at_fullness(8);
    assert!((0..queue.model.len() / 16).all(|_| !queue.change(0, 1).1));
    assert!(queue.stored.0.len() < queue.used_bytes() * 17 / 16);
    queue.check();
}

#[test]
fn a_patch_that_was_made_without_a_compaction_pays_for_its_moves() {
    let mut queue = Queue::filled(Shape::PushedRight, 300..301, 8, 2_000_000);
    let rule = std::mem::replace(&mut queue.compaction, Compaction::USUAL.up_to(0));
    for _ in 0..100 {
        let before_bytes = queue.used_bytes();
        queue.change(0, 20);
        let mut edits = Edits::default();
        let mut patch = Vec::new();
        edits.reset(queue.stored.0.len());
        let mut draft = Draft::new(&queue.stored.0, &mut edits);
        draft.resize(queue.stored.0.len());
        Editor::new(draft).unwrap().changed_from(before_bytes).finish_with(rule).unwrap();
        assert!(edits.whole().is_none());
        edits.patch(&queue.stored.0, &mut patch).apply(&mut queue.stored.0);
        assert!(queue.stored.0.len() <= queue.used_bytes() * 17 / 16 + rule.slack_bytes);
    }
    queue.check();
}

#[test]
fn scattered_holes_and_huge_entries_give_their_memory_back_too() {
    for (value_bytes, last_bytes) in [(40, 0), (300, 0), (300, 200_000)] {
        let random = &mut Rng::with_seed(1);
        let mut stored = Stored::default();
        let rule = Compaction::at_fullness(8);
        let mut numbers: Vec<_> = (0..600_000 / (value_bytes + 30)).collect();
        stored.change(|editor| {
            numbers
                .iter()
                .try_for_each(|it| editor.put(ANY, &member(*it), &vec![1; value_bytes]).map(drop))?;
            editor.put(ANY, b"last", &vec![2; last_bytes]).map(drop)
        });
        random.shuffle(&mut numbers);
        for (step, removed) in numbers.chunks(20).enumerate() {
            let remove = |editor: &mut Editor<'_>| {
                removed.iter().try_for_each(|it| editor.remove(ANY, &member(*it)).map(drop))
            };
            stored.change_with(rule, remove).unwrap();
            let used_bytes = stored.read().used_bytes().unwrap();
            assert!(stored.0.len() <= used_bytes + used_bytes / 4 + rule.slack_bytes, "{step}");
            assert!(step % 8 != 0 || stored.read().check([Order::Any; SEQUENCES]).is_ok(), "{step}");
        }
    }
}
