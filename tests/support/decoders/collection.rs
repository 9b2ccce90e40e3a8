//! What must hold of any bytes that are taken for a collection.
//!
//! Invariant: bytes that pass the check give no error later, and pass it again after changes. Others may give errors.

use annulus::collection::{Collection, CollectionResult, Damaged, Editor, Order, SEQUENCES, Sequence};
use annulus::command::hash::times;
use annulus::patch::{Draft, Edits, View};

/// A large collection is longer than a fuzzer's inputs, so those can describe changes of these samples instead.
const SAMPLES: [(&[u8], [Order; SEQUENCES]); 2] = [
    (include_bytes!("../../../src/value/collection/tests/large-key-any.bin"), [Order::Key, Order::Any]),
    (include_bytes!("../../../src/value/collection/tests/large-position.bin"), [Order::Position; SEQUENCES]),
];

const CHANGES: usize = 8;

/// The first byte chooses the orders or a sample, and the next ones choose changes. The rest is a collection, or
/// offsets of two bytes, each with a byte that replaces the one of the sample.
pub(super) fn collection(input: &[u8]) {
    let Some(([choice, changes @ ..], rest)) = input.split_first_chunk::<{ 1 + CHANGES }>() else { return };
    let choice = usize::from(*choice);
    let (bytes, orders) = if let Some((sample, orders)) = SAMPLES.get(choice) {
        let mut bytes = sample.to_vec();
        for [low, high, byte] in rest.as_chunks().0 {
            bytes[usize::from(u16::from_le_bytes([*low, *high])) % sample.len()] = *byte;
        }
        (bytes, *orders)
    } else {
        (
            rest.to_vec(),
            [choice % 3, choice / 3 % 3].map(|index| [Order::Key, Order::Any, Order::Position][index]),
        )
    };
    let Ok(collection) = Collection::new(View::from(&bytes[..])) else { return };
    let sequences = [0, 1].map(|number| Sequence { number, order: orders[usize::from(number)] });
    let is_valid = collection.check(orders).is_ok();
    assert!(times::check(collection).is_err() || collection.check([Order::Any, Order::Key]).is_ok());
    for sequence in sequences {
        assert!(collection.len(sequence) <= bytes.len());
        assert!(read(collection, sequence).is_ok() || !is_valid);
    }

    let mut edits = Edits::default();
    edits.reset(bytes.len());
    let mut editor = Editor::new(Draft::new(&bytes, &mut edits)).expect("the head was read before");
    let changed =
        changes.iter().try_for_each(|byte| change(&mut editor, sequences[usize::from(byte & 1)], byte >> 1));
    let changed = changed.and_then(|()| editor.finish());
    assert!(edits.value_bytes() <= 2 * bytes.len() + 100_000 || is_valid, "{} bytes", edits.value_bytes());
    if is_valid {
        let after = changed.map(|_| Collection::new(View::new(&bytes, Some(&edits)))?.check(orders));
        assert_eq!(after, Ok(Ok(())));
    }
}

fn read(collection: Collection<'_>, sequence: Sequence) -> CollectionResult<()> {
    for entry in collection.all(sequence).step_by(23).chain(collection.all(sequence).next_back()) {
        let entry = entry?;
        if sequence.order != Order::Position {
            collection.get(sequence, &entry.key)?.filter(|value| *value == entry.value).ok_or(Damaged)?;
        }
    }
    match sequence.order {
        Order::Key => collection.rank(sequence, b"100").map(drop),
        Order::Any => Ok(collection.scan(sequence, 1 << 51, 10).map(drop)?),
        Order::Position => Ok(()),
    }
}

fn change(editor: &mut Editor<'_>, sequence: Sequence, choice: u8) -> CollectionResult<()> {
    let (place, len) = (usize::from(choice >> 3), editor.read().len(sequence));
    let (position, key) = (len * place / 15, format!("{:03}", 51 + 10 * place));
    let mut add = |count: u8, value: &[u8]| {
        (0..count).try_for_each(|number| match sequence.order {
            Order::Position => editor.insert_at(sequence, position, value),
            Order::Key | Order::Any => {
                editor.put(sequence, &[key.as_bytes(), &[number]].concat(), value).map(drop)
            }
        })
    };
    match choice & 7 {
        0 => add(1, &[]),
        1 => add(12, &[choice; 80]),
        2 => add(1, &[choice; 5000]),
        3 => editor.set_at(sequence, position, &[choice; 240][..16 * place]),
        4 if sequence.order != Order::Position => editor.remove(sequence, key.as_bytes()).map(drop),
        4 | 5 => editor.remove_range(sequence, position..position + 1),
        6 => editor.remove_range(sequence, position..len),
        _ => editor.remove_range(sequence, 0..position),
    }
}
