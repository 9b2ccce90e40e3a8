//! Tells the writes among a source's changes from its expiries, which go on after the writers have stopped.
//!
//! Invariant: an expiry never counts as a write. Memory is bounded: if too many keys have times, the latest times are
//! forgotten, and once those have come, every change that an expiry could explain counts as one.

use std::collections::HashMap;

use xxhash_rust::xxh3::xxh3_64;

use annulus_backup::Change;
use annulus_core::types::{ValueType, WallTime};
use annulus_protocol::message::peer::{Cell, Content};
use annulus_value::hash::times::{Outlook, soonest};

/// The times of so many keys fit into a table of 13 MB.
const KEYS_MAX: usize = 400_000;

/// A source has reported an expiry after this time.
const REPORT_DELAY_MS: u64 = 60_000;

const NEVER: WallTime = WallTime(u64::MAX);

/// What can expire in the last value of a key.
#[derive(Clone, Copy)]
struct Expiring {
    /// The soonest time of the key and its fields.
    due: WallTime,
    /// The number of fields that have times.
    fields: u32,
    /// Of a hash, which is read again for each replica of a ring that reports the same expiry.
    digest: u32,
}

/// The expiries that are to come.
#[derive(Default)]
pub(super) struct Expiries {
    /// By the hash of the key.
    keys: HashMap<u64, Expiring>,
    /// The soonest time that was forgotten.
    horizon: Option<WallTime>,
}

impl Expiries {
    /// Whether any key or field has had a time.
    pub(super) fn has_any(&self) -> bool {
        self.keys.capacity() > 0
    }

    /// Takes in a change that the source has made by `now`, and returns whether only a client can have caused it.
    pub(super) fn is_write(&mut self, change: Change<'_>, now: WallTime) -> bool {
        let (Change::Value(key, _) | Change::Absent(key) | Change::AsBefore(key)) = change else {
            return true;
        };
        let id = xxh3_64(key);
        let before = self.keys.get(&id).copied();
        let is_due = before.map(|it| it.due).or(self.horizon).is_some_and(|due| due <= now);
        let Change::Value(_, Cell { content: Content::Value { value, value_type, expires_at }, .. }) = change
        else {
            if !is_due {
                self.keys.remove(&id);
            }
            return !is_due;
        };
        let is_hash = value_type == ValueType::Hash;
        let fields = Outlook::of(value_type, value, WallTime(i64::MAX as u64)).expired as u32;
        let due = expires_at
            .into_iter()
            .chain((fields > 0).then(|| soonest(value)).flatten())
            .min()
            .unwrap_or(NEVER);
        let digest = if is_hash && (due != NEVER || before.is_some()) { xxh3_64(value) as u32 } else { 0 };
        let has_lost_fields = is_due && before.is_none_or(|it| fields < it.fields);
        let is_repeated = before.is_some_and(|it| (it.due, it.digest) == (due, digest));
        let is_write = !(is_hash && (has_lost_fields || is_repeated));
        if due == NEVER && is_write {
            self.keys.remove(&id);
        } else {
            self.make_room(now);
            self.keys.insert(id, Expiring { due, fields, digest });
        }
        is_write
    }

    fn make_room(&mut self, now: WallTime) {
        if self.keys.len() < KEYS_MAX {
            return;
        }
        let awaited = WallTime(now.0.saturating_sub(REPORT_DELAY_MS))..NEVER;
        // A table that is emptied does not grow, as one with many removed entries would.
        let mut kept: Vec<_> = self.keys.drain().filter(|(_, it)| awaited.contains(&it.due)).collect();
        if kept.len() > KEYS_MAX / 2 {
            let (_, (_, first_forgotten), _) =
                kept.select_nth_unstable_by_key(KEYS_MAX / 2, |(_, it)| it.due);
            self.horizon = Some(first_forgotten.due.min(self.horizon.unwrap_or(NEVER)));
            kept.truncate(KEYS_MAX / 2);
        }
        self.keys.extend(kept);
    }
}
