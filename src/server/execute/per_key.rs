//! Commands that do the same with each of several keys, on a standalone node.
//!
//! Invariant: keys are handled in the order of the arguments, separately; cells are prefetched in groups. A command
//! with few keys runs at once, a long one in several turns. If it fails half way, the error says how many keys were
//! done.

use crate::command::budget::Progress;
use crate::command::mutation::Mutation;
use crate::command::owned::OwnedCommand;
use crate::command::{CommandError, Dialect, PerKey, Read};
use crate::config::link::LONG_VALUE_BYTES_MIN;
use crate::config::turn::KEYS_AHEAD;
use crate::config::work;
use crate::protocol::resp::reply;
use crate::protocol::resp::request::Arguments;
use crate::server::execute::context::Standalone;
use crate::server::execute::engine::Engine;
use crate::server::execute::long_running::LongCommand;
use crate::server::execute::reads::read_one;
use crate::server::execute::updates::{put, put_held};
use crate::server::net::output::Output;
use crate::types::KeyHash;

/// The operation and its progress.
struct Act {
    each: PerKey,
    dialect: Dialect,
    /// Number of existing keys, if they are counted.
    count: i64,
}

impl Act {
    #[inline]
    fn act<'a>(
        &mut self,
        engine: &mut Engine,
        hash: KeyHash,
        key: &'a [u8],
        value: impl FnOnce() -> &'a [u8],
        out: &mut Output,
    ) -> Result<(), CommandError> {
        match self.each {
            PerKey::Remove => {
                let updated = engine.shared.store.update(hash, key, &mut engine.clock, |view| match view {
                    Some(_) => (Mutation::Remove, 1),
                    None => (Mutation::Keep, 0),
                });
                self.count += updated.map_err(CommandError::from)?.answer;
            }
            PerKey::Count => {
                let now = engine.clock.wall();
                let found = engine.shared.store.get(hash, key, now, |view| view.is_some());
                engine.recorder.found(found);
                self.count += i64::from(found);
            }
            PerKey::Put => {
                let value = value();
                match engine.shareable().slice(value) {
                    None => put(engine, hash, key, value)?,
                    Some(held) => put_held(engine, hash, key, &held)?,
                }
            }
            PerKey::Get => {
                read_one(engine, hash, key, Read::ValueOrNil, self.dialect, out);
                let bytes_max = engine.shared.settings.output_bytes_max();
                if out.waiting_bytes() > bytes_max {
                    return Err(CommandError::AnswerTooLarge(bytes_max));
                }
            }
        }
        Ok(())
    }

    /// The error if `done` keys were done before one failed.
    fn failed(&self, done: usize, all: usize, error: CommandError) -> CommandError {
        if done > 0 && self.each.changes() {
            CommandError::DoneInPart { done, all, reason: Box::new(error) }
        } else {
            error
        }
    }

    fn answer(&self, out: &mut Output) {
        match self.each {
            PerKey::Remove | PerKey::Count => reply::integer(out.bytes(), self.count),
            PerKey::Put => reply::ok(out.bytes()),
            PerKey::Get => {}
        }
    }

    /// Handles the keys of `words` from `next` on, until all are done or, if it `pauses`, the budget is spent.
    fn resume(
        &mut self,
        engine: &mut Engine,
        words: &Arguments<'_>,
        next: &mut usize,
        pauses: bool,
        out: &mut Output,
    ) -> Result<Progress, (usize, CommandError)> {
        let step = self.each.step();
        let mut hashes = [KeyHash(0); KEYS_AHEAD];
        while *next < words.len() {
            if pauses && engine.budget.is_spent() {
                return Ok(Progress::Unfinished);
            }
            let keys = (*next..words.len()).step_by(step).take(KEYS_AHEAD);
            let store = &engine.shared.store;
            let mut bytes = 0;
            for (hash, index) in hashes.iter_mut().zip(keys.clone()) {
                let key = &words[index];
                *hash = store.hash(key);
                bytes += key.len();
                store.prefetch_slot(*hash);
            }
            for (hash, _) in hashes.iter().zip(keys.clone()) {
                store.prefetch_cell(*hash);
            }
            let (mut count, before) = (0, out.waiting_bytes());
            for (hash, index) in hashes.into_iter().zip(keys) {
                let value = || {
                    let value = &words[index + 1];
                    bytes += value.len();
                    value
                };
                self.act(engine, hash, &words[index], value, out).map_err(|error| (index, error))?;
                count += 1;
                if pauses && bytes >= LONG_VALUE_BYTES_MIN {
                    break;
                }
            }
            *next += count * step;
            let bytes = bytes + out.waiting_bytes() - before;
            if pauses {
                out.set_aside();
            }
            engine.budget.charge(count * work::STEPS_PER_KEY + bytes / work::BYTES_PER_STEP);
        }
        Ok(Progress::Done)
    }
}

/// A command with so many keys or bytes that it may take several turns.
struct Many {
    act: Act,
    words: OwnedCommand,
    /// Index of the next key.
    next: usize,
    out: Output,
}

impl LongCommand for Many {
    fn resume(&mut self, engine: &mut Engine) -> Result<Progress, CommandError> {
        let Self { act, words, next, out } = self;
        let words = words.arguments();
        let result = act.resume(engine, &words, next, true, out);
        let (step, keys) = (act.each.step(), words.len() - 1);
        result.map_err(|(index, error)| act.failed((index - 1) / step, keys / step, error))
    }

    fn answer(&mut self, out: &mut Output) {
        out.append(std::mem::take(&mut self.out));
        self.act.answer(out);
    }

    fn held_bytes(&self) -> usize {
        self.words.held_bytes() + self.out.held_bytes()
    }
}

/// Runs a command that does the same with each of its `keys` keys.
pub(super) fn run(
    local: &mut Standalone<'_>,
    each: PerKey,
    keys: usize,
    arguments: &Arguments<'_>,
) -> Result<(), CommandError> {
    let mut act = Act { each, dialect: local.dialect, count: 0 };
    let (step, mut next) = (each.step(), 1);
    let bytes = arguments.parts().0.len();
    let pauses = keys > work::KEYS_AT_ONCE_MAX || bytes > work::BYTES_AT_ONCE_MAX;
    let mut own = Output::default();
    let out = if pauses { &mut own } else { &mut *local.out };
    if each == PerKey::Get {
        reply::array_head(out.bytes(), keys);
    }
    let result = act.resume(local.engine, arguments, &mut next, pauses, out);
    let progress = result.map_err(|(index, error)| act.failed((index - 1) / step, keys, error))?;
    if !pauses {
        act.answer(out);
        local.engine.ends_turn |= local.engine.budget.is_spent();
        return Ok(());
    }
    if progress == Progress::Done {
        local.out.append(own);
        act.answer(local.out);
        local.engine.ends_turn = true;
        return Ok(());
    }
    let words = local.engine.own(arguments);
    local.run_long(Many { act, words, next, out: own })
}
