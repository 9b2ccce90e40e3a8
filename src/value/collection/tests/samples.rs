//! Stored samples of each form, which every later release must read. They never change.

use super::*;

const PACKED: &[u8] = b"\x01\x21\x02\x00\x01\x00\x04nameAdaflagjob\x0e\x80\x12\x00\x15\x00";

/// Both sequences have branches. Each holds the entries with the numbers from 40 to 200, and the heap has free blocks.
const LARGE: [(&[u8], [Order; SEQUENCES]); 2] = [
    (include_bytes!("large-key-any.bin"), [Order::Key, Order::Any]),
    (include_bytes!("large-position.bin"), [Order::Position; SEQUENCES]),
];

/// An entry of the large samples. Some have long keys, and some have values of middle or great length.
fn sample_entry(order: Order, number: usize) -> (Vec<u8>, Vec<u8>) {
    let key = format!("{number:03}").repeat(if number % 50 == 1 { 40 } else { 1 });
    let value_bytes = [600, 70].get(number % 30).copied().unwrap_or(number % 8);
    (if order == Order::Position { Vec::new() } else { key.into_bytes() }, vec![number as u8; value_bytes])
}

#[test]
fn the_packed_sample_is_read_and_written() {
    let jobs = sequence(1, Order::Position);
    let mut stored = Stored::default();
    stored.change(|editor| {
        editor.put(ANY, b"name", b"Ada")?;
        editor.insert_at(jobs, 0, b"job")?;
        editor.put(ANY, b"flag", b"").map(drop)
    });
    assert_eq!(stored.0, PACKED);
    assert_eq!(stored.read().check([Order::Any, Order::Position]), Ok(()));
    assert_eq!(stored.read().get(ANY, b"name").unwrap().as_deref(), Some(&b"Ada"[..]));
    assert_eq!(*stored.read().at(jobs, 0).unwrap().unwrap().value, *b"job");
}

#[test]
fn the_large_samples_are_read_and_changed() {
    for (bytes, orders) in LARGE {
        let mut stored = Stored(bytes.to_vec());
        assert_eq!(stored.read().check(orders), Ok(()));
        assert!(stored.read().head.roots.iter().all(|root| root.height == 1));
        assert!(stored.read().used_bytes().unwrap() < bytes.len());
        for sequence in [sequence(0, orders[0]), sequence(1, orders[1])] {
            assert_eq!(stored.read().len(sequence), 160);
            for (position, number) in (40..200).enumerate() {
                let (key, value) = sample_entry(sequence.order, number);
                let found = match sequence.order {
                    Order::Position => stored.read().at(sequence, position).unwrap().map(|entry| entry.value),
                    Order::Key | Order::Any => stored.read().get(sequence, &key).unwrap(),
                };
                assert_eq!(found.as_deref(), Some(&value[..]));
            }
            stored.change(|editor| {
                editor.set_at(sequence, 9, &[1; 200]).and(editor.remove_range(sequence, 20..90))
            });
            assert_eq!(stored.read().check(orders), Ok(()));
        }
    }
}
