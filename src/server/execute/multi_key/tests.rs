//! Atomic commands on several keys: a refusal changes nothing, and long values are not copied. Every other command
//! about keys is evaluated against the same cells, also after it was sent.

use std::collections::BTreeMap;

use super::*;
use crate::command::multi_key::transfer;
use crate::command::parse::Bounds;
use crate::config::{ShardCount, StoreConfig};
use crate::protocol::resp::RespVersion;
use crate::types::{WallTime, WriterId};

const NOW: WallTime = WallTime(1);

type Pair = (Vec<u8>, Vec<u8>);

fn clock() -> HybridClock {
    let mut clock = HybridClock::new(WriterId(0));
    clock.observe(NOW);
    clock
}

fn locked<'e>(store: &'e Store, clock: &'e mut HybridClock, keys: &[&[u8]]) -> Locked<'e> {
    let places = store.lock_shards(keys.iter().map(|key| store.hash(key)));
    Locked { places, store, clock, looks: 0, copied_bytes: 0 }
}

fn msetnx(
    store: &Store,
    clock: &mut HybridClock,
    pairs: &[Pair],
    held: &[Bytes],
) -> Result<bool, CommandError> {
    let words = pairs.iter().flat_map(|(key, value)| [key, value]);
    let mut input = format!("*{}\r\n$6\r\nMSETNX\r\n", 1 + 2 * pairs.len()).into_bytes();
    for word in words {
        input.extend([format!("${}\r\n", word.len()).as_bytes(), word, b"\r\n"].concat());
    }
    let command = OwnedCommand::decode(&input).expect("it is a request");
    let keys: Vec<&[u8]> = pairs.iter().map(|(key, _)| key.as_slice()).collect();
    put_if_none(&command.arguments(), held, &mut locked(store, clock, &keys)).map(|reply| reply.number() == 1)
}

/// The content of the store without versions.
fn content(store: &Store) -> BTreeMap<Vec<u8>, Vec<u8>> {
    let mut content = BTreeMap::new();
    let page = store.scan(0, usize::MAX, NOW, |view| {
        content.insert(view.key().to_vec(), view.value().to_vec());
        true
    });
    assert_eq!(page.next, 0, "few shards fit one page");
    content
}

fn store(memory_bytes_max: Option<u64>) -> Store {
    let shards = ShardCount::new(4).expect("it is a power of two");
    Store::new(&StoreConfig { shards, memory_bytes_max, ..StoreConfig::default() })
}

#[test]
fn all_keys_are_put_or_none_whatever_the_memory() {
    const LIMIT_BYTES: u64 = 30_000;
    const ROUNDS: usize = 20_000;
    let (store, mut clock) = (store(Some(LIMIT_BYTES)), clock());
    let (mut random, mut model) = (fastrand::Rng::with_seed(7), BTreeMap::new());
    let (mut refused, mut done, mut present) = (0, 0, 0);
    for _ in 0..ROUNDS {
        for _ in 0..3 {
            let key = format!("key {}", random.u8(..200)).into_bytes();
            let removed = locked(&store, &mut clock, &[&key]).put(&key, Mutation::Remove);
            removed.expect("removing takes no memory");
            model.remove(&key);
        }
        let mut pair = || {
            let key = format!("key {}", random.u8(..200)).into_bytes();
            (key, vec![random.u8(..); random.usize(..1_500)])
        };
        let pairs: Vec<Pair> = (0..7).map(|_| pair()).take(1 + present % 7).collect();
        let taken = pairs.iter().any(|(key, _)| model.contains_key(key));
        match msetnx(&store, &mut clock, &pairs, &[]) {
            Ok(put) => {
                assert_eq!(put, !taken);
                (done, present) = (done + usize::from(put), present + usize::from(taken));
                if put {
                    model.extend(pairs);
                }
            }
            Err(error) => {
                assert!(!taken && error == CommandError::OutOfMemory, "{error}");
                refused += 1;
            }
        }
        assert_eq!(content(&store), model);
        assert!(store.used_bytes() <= LIMIT_BYTES);
    }
    let least = ROUNDS / 20;
    assert!(refused > least && done > least && present > least, "{refused} {done} {present}");
    drop(store.clear());
    assert_eq!(store.used_bytes(), 0, "every charge was given back");
}

#[test]
fn long_values_that_are_held_are_not_copied_under_the_locks() {
    let (store, mut clock) = (store(None), clock());
    let held = [1, 2].map(|byte| Bytes::from(vec![byte; 1 << 20]));
    let pairs = [(b"a".to_vec(), vec![]), (b"b".to_vec(), vec![])];
    assert_eq!(msetnx(&store, &mut clock, &pairs, &held), Ok(true));
    let mut cells = locked(&store, &mut clock, &[b"a", b"b", b"c"]);
    assert_eq!(transfer([b"a", b"c"], true, false, &mut cells), Ok(Reply::Integer(1)));
    assert!(cells.get(b"a").is_none());
    for (key, value) in [b"c", b"b"].into_iter().zip(&held) {
        assert_eq!(cells.get(key).map(|held| held.value.as_ptr()), Some(value.as_ptr()));
    }
}

#[test]
fn a_command_of_any_kind_is_sent_and_then_evaluated_against_cells() {
    let (store, mut clock) = (store(None), clock());
    let mut cells = locked(&store, &mut clock, &[b"a", b"b", b"c"]);
    let bounds = Bounds { now: NOW, key_bytes_max: 1, value_bytes_max: 4, space: Default::default() };
    for (line, expected) in [
        ("SET a 1 PX 500", "+OK "),
        ("INCRBY a 41", ":42 "),
        ("PTTL a", ":500 "),
        ("GETSET a \"\\r\\n\"", "$2 42 "),
        ("MSET a 3 b 5", "+OK "),
        ("MSETNX c 1 a 1", ":0 "),
        ("BITOP AND c a b", ":1 "),
        ("RENAME c b", "+OK "),
        ("MGET a b c", "*3 $1 3 $1 1 $-1 "),
        ("EXISTS a a c", ":2 "),
        ("DEL a a c", ":1 "),
        ("TYPE a", "+none "),
        ("APPEND b 2345", "-ERR string exceeds"),
        ("INCRBY b x", "-ERR value is not an integer"),
        ("GET", "-ERR wrong number"),
        ("GET long", "-ERR key"),
        ("GET b", "$1 1 "),
    ] {
        let sent =
            postcard::to_stdvec(&OwnedCommand::decode(format!("{line}\r\n").as_bytes()).unwrap()).unwrap();
        let received: OwnedCommand = postcard::from_bytes(&sent).unwrap();
        assert_eq!(postcard::to_stdvec(&received).unwrap(), sent, "{line}");
        assert!((0..sent.len() - 1).all(|end| OwnedCommand::decode(&sent[1..=end]).is_none()), "{line}");
        let (mut out, dialect) = (Vec::new(), RespVersion::Two.into());
        match received.parse(&bounds).unwrap().and_then(|command| command.evaluate(&mut cells, &bounds)) {
            Ok(reply) => command::write(dialect, &reply, Version::default(), &mut out),
            Err(error) => command::refuse(dialect, "", &error, &mut out),
        }
        let reply = String::from_utf8(out).unwrap().replace("\r\n", " ");
        assert!(reply.starts_with(expected), "{line}: {reply}");
    }
}
