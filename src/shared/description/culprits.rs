//! What an operator looks for when a node is slow or full: a lock that stays, the largest keys, and blocked clients.
//!
//! Invariant: it takes a bounded time, because every survey asks for it. Names of keys are cut, and are only text.

use crate::Shared;
use crate::statistics::slow_log::cut;
use annulus_core::space::Space;
use annulus_core::types::ValueType;
use annulus_protocol::config::CULPRITS_SHOWN;
use annulus_protocol::message::description::survey::{AwaitedKey, Culprits, KeyName, LargeKey, StayingLock};

/// A lock is named when it has outlived the deadline of its transaction by so many milliseconds.
const LOCK_STAYS_MS: u64 = 1000;

fn name_of(key: &[u8]) -> KeyName {
    let (space, name) = Space::of(key);
    KeyName { database: space.number(), name: String::from_utf8_lossy(&cut(name)).into() }
}

/// The culprits of this node.
pub fn own_culprits(shared: &Shared) -> Culprits {
    let large = |(key, value_type, bytes): (Vec<u8>, ValueType, usize)| LargeKey {
        key: name_of(&key),
        value_type: value_type.name().into(),
        bytes: bytes as u64,
    };
    let lock = shared.programs.overdue_lock().filter(|(_, overdue_ms)| *overdue_ms >= LOCK_STAYS_MS);
    let awaited =
        |(key, clients): (Box<[u8]>, usize)| AwaitedKey { key: name_of(&key), clients: clients as u64 };
    Culprits {
        staying_lock: lock.map(|(key, overdue_ms)| StayingLock { key: name_of(&key), overdue_ms }),
        largest_keys: shared.store.largest_keys(CULPRITS_SHOWN).into_iter().map(large).collect(),
        blocked_clients: shared.waiters.blocked(),
        awaited_keys: shared.waiters.most_awaited(CULPRITS_SHOWN).into_iter().map(awaited).collect(),
    }
}
