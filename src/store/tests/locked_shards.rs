//! Operations on several keys: no reader sees half of a change, and there are no deadlocks.

use super::{Writer, store};
use crate::{LockedShards, Store};
use annulus_core::types::{KeyHash, WallTime};
use annulus_value::mutation::{Mutation, NewValue};

const NOW: WallTime = WallTime(1);

/// The balance of an account.
fn balance(keys: &LockedShards<'_>, hash: KeyHash, key: &[u8]) -> i64 {
    let value = keys.cell(hash, key, NOW).expect("accounts stay").value();
    std::str::from_utf8(value).unwrap().parse().unwrap()
}

const ACCOUNTS: [&[u8]; 5] = [b"", b"a", b"b", b"c", b"d"];

/// The sum of all balances at one moment.
fn sum(store: &Store) -> i64 {
    let keys = store.lock_shards(ACCOUNTS.iter().map(|key| store.hash(key)));
    ACCOUNTS.iter().map(|key| balance(&keys, store.hash(key), key)).sum()
}

#[test]
fn nobody_sees_half_of_a_change_and_nobody_waits_for_ever() {
    const EACH: i64 = 1_000;
    let rounds = if cfg!(miri) { 20 } else { 20_000 };
    let store = store(4, None);
    for key in ACCOUNTS {
        Writer::new(&store, 0).put(key, EACH.to_string().as_bytes()).unwrap();
    }
    std::thread::scope(|scope| {
        for number in 0..4 {
            let store = &store;
            scope.spawn(move || {
                let mut random = fastrand::Rng::with_seed(u64::from(number));
                let mut writer = Writer::new(store, number);
                for _ in 0..rounds {
                    let left = random.usize(..ACCOUNTS.len());
                    let right = (left + random.usize(1..ACCOUNTS.len())) % ACCOUNTS.len();
                    let amount = random.i64(-50..50);
                    let (left, right) = (ACCOUNTS[left], ACCOUNTS[right]);
                    let mut pair = store.lock_shards([left, right].into_iter().map(|key| store.hash(key)));
                    for (key, change) in [(left, -amount), (right, amount)] {
                        let hash = store.hash(key);
                        let after = balance(&pair, hash, key) + change;
                        let mutation = Mutation::string(NewValue::Integer(after), None);
                        pair.update(hash, key, &mut writer.clock, |_| (mutation, ())).unwrap();
                    }
                    drop(pair);
                    assert_eq!(sum(store), EACH * ACCOUNTS.len() as i64);
                }
            });
        }
    });
    assert_eq!(sum(&store), EACH * ACCOUNTS.len() as i64);
}
