//! Commands that do the same with each of several keys, on a node with all keys.
//!
//! Invariant: such a command is one step, and its changes are in one group of the commit log. It changes its keys under
//! the locks of all their shards. It reads them without locks, and twice, unless they keep changing. Only one with more
//! than [`work::KEYS_AT_ONCE_MAX`] keys takes many steps. If that fails half way, the error says how many keys were
//! done. A helper runs a command with many keys or bytes.

use std::mem;
use std::ops::Range;

use bytes::Bytes;

use crate::execute::context::LocalContext;
use crate::execute::engine::Engine;
use crate::execute::hindrance::taken;
use crate::execute::reads;
use crate::net::output::Output;
use annulus_command::{CommandError, Dialect, PerKey};
use annulus_core::config::retired::UNLOCKED_TRIES;
use annulus_core::config::turn::KEYS_AHEAD;
use annulus_core::config::work;
use annulus_core::protocol::resp::reply;
use annulus_core::protocol::resp::request::Arguments;
use annulus_core::seeded_bug::seeded_bug;
use annulus_core::types::{KeyHash, WallTime};
use annulus_store::{Access, LiveCell, Need, Shareable};
use annulus_value::mutation::Mutation;

/// The operation and its progress.
struct Act {
    each: PerKey,
    dialect: Dialect,
    /// Number of existing keys, if they are counted.
    count: i64,
}

impl Act {
    /// Handles the keys with these numbers at one moment. After an error none of them was changed.
    fn step(
        &mut self,
        engine: &mut Engine,
        words: &Arguments<'_>,
        numbers: Range<usize>,
        out: &mut Output,
    ) -> Result<(), CommandError> {
        let (each, store, mut hashes) =
            (self.each, &engine.shared.store, mem::take(&mut engine.workbench.hashes));
        let keys = || words.iter_from(each.place(numbers.start), each.step()).take(numbers.len());
        hashes.clear();
        let mut bytes = 0;
        for key in keys() {
            bytes += key.len();
            hashes.push(store.hash(key));
        }
        for group in hashes.chunks(KEYS_AHEAD) {
            for hash in group {
                if each.changes() { store.prefetch_slot(*hash) } else { store.prefetch_slot_to_read(*hash) }
            }
            store.prefetch_cells(group.iter().copied());
        }
        let (keys, before) = (hashes.iter().copied().zip(keys()), out.waiting_bytes());
        let values = words.iter_from(each.place(numbers.start) + 1, 2);
        let result = match each {
            PerKey::Get | PerKey::Count => {
                let tries = if numbers.len() <= work::KEYS_ON_WORKER_MAX { UNLOCKED_TRIES } else { 0 };
                let is_read = (0..tries).find_map(|_| self.read_unlocked(engine, keys.clone(), out));
                if is_read == Some(true) { Ok(()) } else { self.read(engine, keys, out) }
            }
            PerKey::Remove => self.remove(engine, keys),
            PerKey::Put => {
                bytes += values.clone().take(numbers.len()).map(<[u8]>::len).sum::<usize>();
                let (pairs, shareable) = (keys.zip(values), Shareable(engine.long_input.as_ref()));
                let pairs = pairs.map(|((hash, key), value)| (hash, key, value));
                let stored = store.put_all(pairs, shareable, &mut engine.clock, engine.patience);
                stored.map_err(taken).and_then(|stored| Ok(stored?))
            }
        };
        bytes += out.waiting_bytes() - before;
        engine.budget.charge(numbers.len() * work::STEPS_PER_KEY + bytes / work::BYTES_PER_STEP);
        hashes.clear();
        hashes.shrink_to(work::KEYS_PER_STEP);
        engine.workbench.hashes = hashes;
        result
    }

    /// Returns whether it has read the keys, or else needs their locks; `None` if one has changed meanwhile.
    fn read_unlocked<'k>(
        &mut self,
        Engine { shared, clock, recorder, workbench, .. }: &mut Engine,
        keys: impl Iterator<Item = (KeyHash, &'k [u8])> + Clone,
        out: &mut Output,
    ) -> Option<bool> {
        let (store, sightings, mark) = (&shared.store, &mut workbench.sightings, out.mark());
        let (now, bytes_max, _pinned) = (clock.wall(), shared.settings.output_bytes_max(), store.pin());
        let need = if self.each == PerKey::Get { Need::Value } else { Need::Head };
        let (mut hits, mut lasts_until) = (0, WallTime(u64::MAX));
        sightings.clear();
        let are_read = keys.clone().all(|key| {
            let answer = |cell: Option<LiveCell<'_>>| {
                hits += u64::from(cell.is_some());
                lasts_until =
                    cell.and_then(LiveCell::expires_at).map_or(lasts_until, |at| at.min(lasts_until));
                if need == Need::Value {
                    reads::answer_value(out, self.dialect, cell, false);
                }
            };
            let sighting = store.sight(key, (now, need), || true, answer);
            sighting.map(|((), sighting)| sightings.push(sighting)).is_some()
                && out.waiting_bytes() <= bytes_max
        });
        // The moment of the command lies between the two reads.
        let is_live = are_read && store.time() < lasts_until;
        let mut twice = keys.zip(sightings.iter());
        let is_steady =
            is_live && (sightings.len() == 1 || twice.all(|(key, seen)| store.is_unchanged(key, *seen)));
        seeded_bug!(KeysReadOnce => let is_steady = is_live);
        if !is_steady {
            out.rewind(mark);
            return (!is_live).then_some(false);
        }
        recorder.totals.hits += hits;
        recorder.totals.misses += sightings.len() as u64 - hits;
        self.count += hits as i64;
        Some(true)
    }

    fn read<'k>(
        &mut self,
        engine: &mut Engine,
        keys: impl Iterator<Item = (KeyHash, &'k [u8])> + Clone,
        out: &mut Output,
    ) -> Result<(), CommandError> {
        let bytes_max = engine.shared.settings.output_bytes_max();
        let shards = engine
            .shared
            .store
            .read_shards(keys.clone().map(|(hash, _)| hash), engine.patience)
            .map_err(taken)?;
        for (hash, key) in keys {
            let cell = shards.cell(hash, key);
            engine.recorder.found(cell.is_some());
            self.count += i64::from(cell.is_some());
            if self.each == PerKey::Get {
                reads::answer_value(out, self.dialect, cell, false);
                if out.waiting_bytes() > bytes_max {
                    return Err(CommandError::AnswerTooLarge(bytes_max));
                }
            }
        }
        Ok(())
    }

    fn remove<'k>(
        &mut self,
        Engine { shared, clock, patience, .. }: &mut Engine,
        keys: impl Iterator<Item = (KeyHash, &'k [u8])> + Clone,
    ) -> Result<(), CommandError> {
        let hashes = keys.clone().map(|(hash, _)| hash);
        let mut shards = shared.store.try_lock_shards(hashes, Access::Exclusive, *patience).map_err(taken)?;
        clock.catch_up(shared.store.time());
        for (hash, key) in keys {
            let updated = shards.update(hash, key, clock, |cell| match cell {
                Some(_) => (Mutation::Remove, 1),
                None => (Mutation::Keep, 0),
            });
            self.count += updated?.answer;
        }
        Ok(())
    }

    fn answer(&self, out: &mut Output) {
        match self.each {
            PerKey::Remove | PerKey::Count => reply::integer(out.bytes(), self.count),
            PerKey::Put => reply::ok(out.bytes()),
            PerKey::Get => {}
        }
    }
}

/// Runs a command that does the same with each of its `keys` keys.
pub(super) fn run(
    local: &mut LocalContext<'_>,
    each: PerKey,
    keys: usize,
    arguments: &Arguments<'_>,
) -> Result<(), CommandError> {
    let LocalContext { engine, out, dialect, .. } = local;
    let stored_bytes = engine.long_input.as_ref().filter(|_| each == PerKey::Put).map_or(0, Bytes::len);
    let is_long =
        stored_bytes > work::STORED_ON_WORKER_BYTES_MAX || engine.shared.store.evicts_much_for(stored_bytes);
    engine.leave_if(keys > work::KEYS_ON_WORKER_MAX || is_long)?;
    let mut act = Act { each, dialect: *dialect, count: 0 };
    if each == PerKey::Get {
        reply::array_head(out.bytes(), keys);
    }
    let at_once = if keys > work::KEYS_AT_ONCE_MAX { work::KEYS_PER_STEP } else { keys };
    seeded_bug!(KeysHandledOneByOne => let at_once = 1);
    let mut done = 0;
    while done < keys {
        let end = keys.min(done + at_once);
        act.step(engine, arguments, done..end, out).map_err(|error| match done {
            1.. if each.changes() => CommandError::DoneInPart { done, all: keys, reason: Box::new(error) },
            _ => error,
        })?;
        done = end;
    }
    act.answer(out);
    engine.ends_turn |= engine.budget.is_spent();
    Ok(())
}
