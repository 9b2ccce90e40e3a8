//! Commands that are atomic across several keys, on a standalone node.
//!
//! Invariant: the shards of all keys are locked while the command decides; [`multi_key`] is the only function that does
//! this. Long values are prepared before that, over several turns if there are many. A cluster refuses these commands
//! earlier.

use bytes::Bytes;

use crate::cell_size::{INLINE_VALUE_BYTES_MAX, cell_bytes};
use crate::command::budget::Progress;
use crate::command::cells::{Cells, Held};
use crate::command::keyspace::holds;
use crate::command::multi_key::{Dump, PutAll, put_if_none};
use crate::command::mutation::{Current, Mutation};
use crate::command::owned::OwnedCommand;
use crate::command::string::bitop::Combining;
use crate::command::string::subsequence;
use crate::command::{self, Command, CommandError, MultiKey, Reply};
use crate::config::work;
use crate::hybrid_clock::HybridClock;
use crate::message::{Condition, ExpiryChange};
use crate::protocol::resp::reply;
use crate::protocol::resp::request::Arguments;
use crate::server::execute::context::Standalone;
use crate::server::execute::engine::Engine;
use crate::server::execute::long_running::LongCommand;
use crate::server::net::output::Output;
use crate::server::shared::waiters::Waiters;
use crate::server::shared::waiters::notices::Notices;
use crate::space::Space;
use crate::store::{self, LiveCell, Shareable, Store, is_long};
use crate::types::{KeyHash, Version};

/// The cells of several keys whose shards are locked.
struct Locked<'e> {
    places: store::LockedShards<'e>,
    store: &'e Store,
    waiters: &'e Waiters,
    notices: &'e mut Notices,
    clock: &'e mut HybridClock,
    /// Number of lookups, and of copied bytes.
    looks: usize,
    copied_bytes: usize,
    collection_bytes_max: usize,
}

impl Locked<'_> {
    fn look<R>(&mut self, key: &[u8], read: impl FnOnce(Option<LiveCell<'_>>) -> R) -> R {
        self.looks += 1;
        self.places.get(self.store.hash(key), key, self.clock.wall(), read)
    }
}

impl Cells for Locked<'_> {
    type Error = CommandError;

    fn read<R>(&mut self, key: &[u8], read: impl FnOnce(Option<Current<'_>>) -> R) -> R {
        self.look(key, |view| read(view.map(LiveCell::current)))
    }

    fn get(&mut self, key: &[u8]) -> Option<Held> {
        self.look(key, |view| {
            let view = view?;
            let value = view.share_whole();
            Some(Held {
                version: view.version(),
                expires_at: view.expires_at(),
                value,
                value_type: view.value_type(),
            })
        })
    }

    fn collection_bytes_max(&self) -> usize {
        self.collection_bytes_max
    }

    fn put(&mut self, key: &[u8], mutation: Mutation<'_>) -> Result<(), CommandError> {
        let hash = self.store.hash(key);
        self.copied_bytes += self.places.update(hash, key, self.clock, |_| (mutation, ()))?.copied_bytes;
        let value_type =
            if let Mutation::Store { value_type, .. } = mutation { Some(value_type) } else { None };
        self.waiters.note_change((hash, key), value_type, None, self.notices);
        Ok(())
    }
}

/// Locks the shards of these hashes, passes the cells to `act`, and charges the turn's budget.
fn with_locked<R>(
    engine: &mut Engine,
    hashes: impl Iterator<Item = KeyHash> + Clone,
    act: impl FnOnce(&mut Locked<'_>) -> R,
) -> R {
    let (result, looks, copied_bytes) = {
        let Engine { shared, clock, notices, .. } = engine;
        let (store, collection_bytes_max) = (&shared.store, shared.settings.collection_bytes_max());
        let mut cells = Locked {
            places: store.lock_shards(hashes),
            store,
            waiters: &shared.waiters,
            notices,
            clock,
            looks: 0,
            copied_bytes: 0,
            collection_bytes_max,
        };
        cells.clock.catch_up(store.time());
        (act(&mut cells), cells.looks, cells.copied_bytes)
    };
    engine.publishing.set_due(engine.publishing.is_due() || !engine.notices.is_empty());
    // Memory that was not in use costs as much again.
    let copied_bytes = if copied_bytes > INLINE_VALUE_BYTES_MAX { 2 * copied_bytes } else { 0 };
    engine.charge_bytes(looks * work::STEPS_PER_KEY * work::BYTES_PER_STEP + copied_bytes);
    result
}

/// The hashes of a command's keys.
fn hashes_of(engine: &Engine, multi_key: MultiKey, arguments: &Arguments<'_>) -> std::vec::IntoIter<KeyHash> {
    let hashes: Vec<_> = multi_key.keys(arguments).iter().map(|key| engine.shared.store.hash(key)).collect();
    hashes.into_iter()
}

/// Whether a command dumps or restores a long value. It then runs as a program, which can be evaluated aside.
pub(crate) fn copies_much(engine: &Engine, dump: Dump, arguments: &Arguments<'_>) -> bool {
    let (store, key) = (&engine.shared.store, &arguments[1]);
    match dump {
        Dump::Whole => store.get(store.hash(key), key, engine.clock.wall(), |cell| {
            cell.is_some_and(|cell| is_long(cell.value()))
        }),
        Dump::Restore => is_long(&arguments[3]),
        Dump::RestoreParts => true,
        Dump::Blocks => false,
    }
}

/// Runs a command that is atomic across its keys.
pub(super) fn run(
    local: &mut Standalone<'_>,
    arguments: &Arguments<'_>,
    multi_key: MultiKey,
) -> Result<(), CommandError> {
    match multi_key {
        MultiKey::Combine { combination, negated } => {
            local.run_long(Combining::new(combination, negated, arguments))
        }
        MultiKey::PutIfNone => local.run_long(Putting::new(local.engine.own(arguments), None)),
        MultiKey::PutAll(put) => local.run_long(Putting::new(local.engine.own(arguments), Some(put))),
        MultiKey::Compare(asked) => {
            let hashes = hashes_of(local.engine, multi_key, arguments);
            let values = with_locked(local.engine, hashes, |cells| subsequence::values(arguments, cells))?;
            // The comparison takes much longer than the lookups, and needs no lock.
            command::write(local.dialect, &asked.reply(&values), Version::default(), local.out.bytes());
            local.engine.charge_value(subsequence::table_bits(values.map(|value| value.len())) / 8);
            Ok(())
        }
        MultiKey::Copy { .. }
        | MultiKey::Move { .. }
        | MultiKey::Relocate { .. }
        | MultiKey::Fields
        | MultiKey::Dump(_) => {
            let (command, bounds) = (
                Command::MultiKey { multi_key, arguments: *arguments },
                local.engine.bounds(Space::of(&arguments[1]).0),
            );
            let hashes = hashes_of(local.engine, multi_key, arguments);
            let reply = with_locked(local.engine, hashes, |cells| command.evaluate(cells, &bounds))?;
            local.engine.charge_bytes(arguments.len() * work::STEPS_PER_FOUND * work::BYTES_PER_STEP);
            command::write(local.dialect, &reply, Version::default(), local.out.bytes());
            Ok(())
        }
    }
}

impl LongCommand for Combining {
    fn resume(&mut self, engine: &mut Engine) -> Result<Progress, CommandError> {
        while self.stored().is_none() {
            if engine.budget.is_spent() || self.combine(&mut engine.budget) == Progress::Unfinished {
                return Ok(Progress::Unfinished);
            }
            let hashes: Vec<KeyHash> = self.keys().map(|key| engine.shared.store.hash(key)).collect();
            with_locked(engine, hashes.into_iter(), |cells| self.settle(cells))?;
        }
        Ok(Progress::Done)
    }

    fn answer(&mut self, out: &mut Output) {
        reply::integer(out.bytes(), self.stored().unwrap_or(0) as i64);
    }

    fn held_bytes(&self) -> usize {
        self.held_bytes()
    }
}

/// MSETNX or MSETEX in progress: long values are prepared before the keys are locked.
struct Putting {
    words: OwnedCommand,
    /// The options of MSETEX.
    options: Option<PutAll>,
    /// The long values, by their index.
    held: Vec<Bytes>,
    reply: Reply<'static>,
}

impl Putting {
    const fn new(words: OwnedCommand, options: Option<PutAll>) -> Self {
        Self { words, options, held: Vec::new(), reply: Reply::Nil }
    }
}

impl LongCommand for Putting {
    fn resume(&mut self, engine: &mut Engine) -> Result<Progress, CommandError> {
        let words = self.words.arguments();
        let of_msetnx =
            PutAll { count: words.len() / 2, condition: Condition::Absent, expiry: ExpiryChange::Clear };
        let (first, PutAll { count, condition, expiry }) =
            self.options.map_or((1, of_msetnx), |put| (2, put));
        let pairs = || words.iter_from(first, 2).zip(words.iter_from(first + 1, 2)).take(count);
        for (_, value) in pairs().skip(self.held.len()) {
            if engine.budget.is_spent() {
                return Ok(Progress::Unfinished);
            }
            self.held.push(if is_long(value) {
                Shareable(Some(self.words.input())).share(value)
            } else {
                Bytes::new()
            });
            engine.charge_value(value.len());
        }
        let hashes: Vec<KeyHash> = pairs().map(|(key, _)| engine.shared.store.hash(key)).collect();
        let (store, now) = (&engine.shared.store, engine.clock.wall());
        let expires = expiry != ExpiryChange::Clear;
        let bytes = pairs().map(|(key, value)| cell_bytes(key.len(), value.len(), expires)).sum();
        let allows =
            |((key, _), &hash)| store.get(hash, key, now, |it| holds(condition, it.map(LiveCell::current)));
        store.make_room(bytes, || pairs().zip(&hashes).all(allows))?;
        self.reply = with_locked(engine, hashes.into_iter(), |cells| match self.options {
            Some(put) => put.evaluate(&words, &self.held, cells, now),
            None => put_if_none(&words, &self.held, cells),
        })?;
        Ok(Progress::Done)
    }

    fn answer(&mut self, out: &mut Output) {
        reply::integer(out.bytes(), self.reply.number());
    }

    fn held_bytes(&self) -> usize {
        self.words.held_bytes() + self.held.iter().map(Bytes::len).sum::<usize>()
    }
}

#[cfg(test)]
mod tests;
