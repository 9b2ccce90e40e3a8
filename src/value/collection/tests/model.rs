//! Compares a collection with vectors of entries, under random commands.

use fastrand::Rng;

use super::*;

type Pair = (Vec<u8>, Vec<u8>);

/// Makes random changes of one kind of collection, and the same ones of a model.
#[derive(Clone)]
pub(super) struct Model {
    pub(super) random: Rng,
    pub(super) orders: [Order; SEQUENCES],
    /// Entries with keys are sorted by them.
    entries: [Vec<Pair>; SEQUENCES],
    key_style: u8,
    value_style: u8,
    next_key: u64,
    /// Out of 100 changes, so many add an entry.
    pub(super) additions: u8,
}

impl Model {
    pub(super) fn new(seed: u64) -> Self {
        let mut random = Rng::with_seed(seed);
        let orders = [(); SEQUENCES].map(|()| [Order::Key, Order::Any, Order::Position][random.usize(..3)]);
        let key_style = random.u8(..6);
        let value_style = random.u8(..6);
        Self {
            random,
            orders,
            entries: Default::default(),
            key_style,
            value_style,
            next_key: 0,
            additions: 80,
        }
    }

    fn key(&mut self, number: usize) -> Vec<u8> {
        let random = &mut self.random;
        let entries = &self.entries[number];
        if !entries.is_empty() && random.u8(..100) >= self.additions {
            return entries[random.usize(..entries.len())].0.clone();
        }
        self.next_key += 1;
        match self.key_style {
            0 => (0..random.usize(..12)).map(|_| [0, 1, 255][random.usize(..3)]).collect(),
            1 => [(self.next_key / 300).to_be_bytes(), self.next_key.to_be_bytes()].concat(),
            2 => (!self.next_key).to_be_bytes().to_vec(),
            3 => format!("{}{}", "x".repeat(random.usize(70..110)), random.u16(..)).into_bytes(),
            4 => format!("the same lead {}", random.u32(..)).into_bytes(),
            _ => random.u64(..).to_le_bytes().repeat(1 << random.u8(..6)),
        }
    }

    fn value(&mut self) -> Vec<u8> {
        let bytes = match self.value_style {
            _ if self.random.u16(..2000) == 0 => self.random.usize(..100_000),
            0 => 0,
            1 => self.random.usize(..4),
            2 => self.random.usize(50..100),
            3 => self.random.usize(..400),
            4 => 70,
            _ => (1 << self.random.u8(..11)) - 1,
        };
        let mut value = self.random.u64(..).to_le_bytes().repeat(bytes / 8 + 1);
        value.truncate(bytes);
        value
    }

    fn position(&mut self, len: usize) -> usize {
        [0, len, len.saturating_sub(1), self.random.usize(..len + 2)][self.random.usize(..4)]
    }

    /// Makes one change. Returns whether the collection has answered as the model has.
    pub(super) fn change(&mut self, editor: &mut Editor<'_>) -> CollectionResult<bool> {
        let number = usize::from(self.random.u8(..5) == 0);
        let order = self.orders[number];
        let len = self.entries[number].len();
        let sequence = sequence(number as u8, order);
        let adds = self.random.u8(..100) < self.additions;
        let key = self.key(number);
        let value = self.value();
        let position = self.position(len);
        let entries = &mut self.entries[number];
        let found = entries.binary_search_by(|entry| entry.0.cmp(&key));
        let index_of = |entries: &[Pair], position: usize, entry: CollectionResult<Entry<'_>>| match order {
            Order::Any => entry.map(|entry| entries.binary_search_by(|it| it.0[..].cmp(&entry.key)).ok()),
            _ => Ok(Some(position).filter(|position| *position < entries.len())),
        };
        match (adds, self.random.u8(..4)) {
            (true, _) if order == Order::Position => {
                entries.insert(position.min(len), (Vec::new(), value.clone()));
                editor.insert_at(sequence, position, &value)?;
            }
            (true, _) => {
                let before = found.ok().map(|index| entries[index].1.clone());
                match found {
                    Ok(index) => entries[index].1.clone_from(&value),
                    Err(index) => entries.insert(index, (key.clone(), value.clone())),
                }
                if value.len().is_multiple_of(3) {
                    let mut shown = None;
                    editor.update(sequence, &key, |old| {
                        shown = old.map(<[u8]>::to_vec);
                        Some(&value)
                    })?;
                    return Ok(shown == before);
                }
                return Ok(editor.put(sequence, &key, &value)? == found.is_err());
            }
            (false, 0) => {
                if let Some(entry) = editor.read().at(sequence, position)?
                    && let Some(it) = index_of(entries, position, Ok(entry))?
                {
                    entries[it].1.clone_from(&value);
                }
                editor.set_at(sequence, position, &value)?;
            }
            (false, 1 | 2) if order != Order::Position => {
                found.into_iter().for_each(|index| drop(entries.remove(index)));
                return Ok(editor.remove(sequence, &key)? == found.is_ok());
            }
            (false, _) => {
                let is_wide = self.additions < 50 && self.random.u8(..if len < 1000 { 6 } else { 60 }) == 0;
                let count = self.random.usize(..=if is_wide { len } else { 2 });
                let start = if self.random.bool() { position } else { position.saturating_sub(count) };
                let removed = editor.read().range(sequence, start..start + count).zip(start..);
                let indexes = removed.map(|(entry, position)| index_of(entries, position, entry));
                let mut indexes = indexes.collect::<Result<Vec<_>, _>>()?;
                indexes.sort_unstable();
                indexes.dedup();
                indexes.into_iter().rev().flatten().for_each(|index| drop(entries.remove(index)));
                editor.remove_range(sequence, start..start + count)?;
            }
        }
        Ok(editor.read().len(sequence) == entries.len())
    }

    /// Compares a few answers.
    fn sample(&mut self, collection: Collection<'_>) {
        for number in 0..SEQUENCES {
            let key = self.key(number);
            let position = self.position(self.entries[number].len());
            let sequence = sequence(number as u8, self.orders[number]);
            let entries = &self.entries[number];
            let found = entries.binary_search_by(|entry| entry.0.cmp(&key));
            if sequence.order != Order::Position {
                let value = collection.get(sequence, &key).unwrap();
                assert_eq!(value.as_deref(), found.ok().map(|index| &entries[index].1[..]));
            }
            if sequence.order == Order::Key {
                assert_eq!(collection.rank(sequence, &key), Ok(found.unwrap_or_else(|index| index)));
            }
            if sequence.order != Order::Any {
                assert_eq!(
                    collection.at(sequence, position).transpose().map(pair).as_ref(),
                    entries.get(position)
                );
                let backwards = collection.range(sequence, position..position + 20).rev().map(pair);
                assert!(backwards.eq(entries.iter().skip(position).take(20).rev().cloned()));
            }
        }
    }

    fn compare(&self, collection: Collection<'_>) {
        for (number, entries) in self.entries.iter().enumerate() {
            let mut found: Vec<_> =
                collection.all(sequence(number as u8, self.orders[number])).map(pair).collect();
            if self.orders[number] == Order::Any {
                found.sort();
            }
            assert!(found == *entries, "the entries of sequence {number} differ");
        }
        assert_eq!(collection.view.is_empty(), self.entries.iter().all(Vec::is_empty));
    }
}

fn pair(entry: CollectionResult<Entry<'_>>) -> Pair {
    entry.map(|entry| (entry.key.into_owned(), entry.value.into_owned())).unwrap()
}

/// Lets a collection grow, churn and shrink twice, in commands of up to `changes_max` changes. Returns the greatest
/// height of a tree, and whether the collection went from large to packed.
fn run(seed: u64, commands: usize, changes_max: usize) -> (u8, bool) {
    println!("seed {seed}");
    let mut model = Model::new(seed);
    let mut stored = Stored::default();
    let mut height = 0;
    let mut was_repacked = false;
    for command in 0..commands {
        model.additions = [95, 95, 55, 10, 0][command * 10 / commands % 5];
        let was_packed = stored.read().is_packed();
        stored.change(|editor| {
            for _ in 0..model.random.usize(1..=changes_max) {
                assert!(model.change(editor)?);
            }
            model.sample(editor.read());
            Ok(())
        });
        assert_eq!(stored.read().check(model.orders), Ok(()), "command {command}");
        model.sample(stored.read());
        if command % 16 == 0 || command + 1 == commands {
            model.compare(stored.read());
        }
        height = height.max(stored.read().head.roots[0].height);
        was_repacked |= !was_packed && stored.read().is_packed();
    }
    (height, was_repacked)
}

/// So many fixed seeds and a fresh one. `COLLECTION_SEEDS` asks for more fresh ones.
pub(super) fn seeds(fixed: u64) -> impl Iterator<Item = u64> {
    let fresh = std::env::var("COLLECTION_SEEDS").map_or(1, |count| count.parse().unwrap());
    (0..fixed).chain((0..fresh).map(|_| fastrand::u64(..)))
}

#[test]
fn short_commands_agree_with_the_model_in_both_forms() {
    let repacked = seeds(30).filter(|seed| run(*seed, 600, 7).1).count();
    assert!(repacked >= 10, "{repacked}");
}

#[test]
fn long_commands_agree_with_the_model_in_high_trees() {
    let high = seeds(12).filter(|seed| run(*seed, 50, 700).0 >= 2).count();
    assert!(high >= 3, "{high}");
}
