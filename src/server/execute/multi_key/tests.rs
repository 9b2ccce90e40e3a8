//! Atomic commands on several keys: a refusal changes nothing, and long values are not copied. Every other command
//! about keys is evaluated against the same cells, also after it was sent.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use super::*;
use crate::command::multi_key::transfer;
use crate::command::parse::Bounds;
use crate::config::{ShardCount, StoreConfig};
use crate::protocol::resp::RespVersion;
use crate::types::{WallTime, WriterId};

const NOW: WallTime = WallTime(1);

static NO_WAITERS: LazyLock<Waiters> = LazyLock::new(Waiters::default);

type Pair = (Vec<u8>, Vec<u8>);

fn clock() -> HybridClock {
    let mut clock = HybridClock::new(WriterId(0));
    clock.observe(NOW);
    clock
}

fn locked<'e>(store: &'e Store, clock: &'e mut HybridClock, keys: &[&[u8]]) -> Locked<'e> {
    let places = store.lock_shards(keys.iter().map(|key| store.hash(key)));
    let (waiters, notices) = (&*NO_WAITERS, Box::leak(Box::default()));
    Locked { places, store, waiters, notices, clock, looks: 0, copied_bytes: 0, collection_bytes_max: 0 }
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
        ("MSETEX 2 a 21 c 3 NX PX 70", ":1 "),
        ("LCS a b", "$1 1 "),
        ("BITFIELD a INCRBY u8 8 1 GET u4 0", "*2 :50 :3 "),
        ("PTTL a", ":70 "),
        ("SET a 1 IFNE 22", "$-1 "),
        ("DELEX a IFNE 1", ":1 "),
        ("DELV b 0-0", ":0 "),
        ("GETV b", "-ERR a transaction or a script cannot tell a version"),
        ("SETV b 2", "-ERR a transaction or a script cannot tell a version"),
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

#[test]
fn msetex_replaces_all_values_or_none_whatever_the_memory() {
    let (store, mut clock) = (store(Some(8_000)), clock());
    let bounds = Bounds { now: NOW, key_bytes_max: 1, value_bytes_max: 9_000, space: Default::default() };
    let (mut random, mut model, mut outcomes) = (fastrand::Rng::with_seed(7), BTreeMap::new(), [0, 0]);
    for _ in 0..2_000 {
        let pair = |_| (vec![random.u8(b'a'..b'i')], vec![random.u8(b'a'..=b'y'); random.usize(1..2_500)]);
        let pairs: Vec<Pair> = (0..4).map(pair).collect();
        let words = pairs.iter().map(|(key, value)| [b" ", &key[..], b" ", value].concat());
        let line = [b"MSETEX 4", &words.collect::<Vec<_>>().concat()[..], b"\r\n"].concat();
        let (command, keys) = (OwnedCommand::decode(&line).unwrap(), pairs.iter().map(|(key, _)| &key[..]));
        let mut cells = locked(&store, &mut clock, &keys.collect::<Vec<_>>());
        let reply = command.parse(&bounds).unwrap().unwrap().evaluate(&mut cells, &bounds);
        drop(cells);
        outcomes[usize::from(reply.is_ok())] += 1;
        match reply {
            Ok(_) => model.extend(pairs),
            Err(error) => assert_eq!(error, CommandError::OutOfMemory),
        }
        assert_eq!(content(&store), model);
    }
    assert!(outcomes.iter().all(|count| *count > 100), "{outcomes:?}");
}
