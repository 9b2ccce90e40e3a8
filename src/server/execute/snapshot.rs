//! Evaluates a large program of a standalone node without locks, on values that it shares with the store.
//!
//! Invariant: the evaluation changes nothing, and reads each key once. Its result counts only if all keys that it has
//! read are unchanged under the locks of their shards: it is then the result of an evaluation under those locks.

use std::collections::BTreeMap;

use bytes::Bytes;

use crate::command::cells::Held;
use crate::command::mutation::Current;
use crate::command::program_error::ProgramError;
use crate::config::program::KEYS_MAX;
use crate::program::evaluate::{Evaluator, Unfinished};
use crate::program::overlay::{Found, Source, Writes};
use crate::program::{Outcome, Program};
use crate::server::execute::environment::Node;
use crate::store::{LiveCell, LockedShards, Store};
use crate::types::{KeyHash, Version, WallTime};

/// The keys that a program has read so far.
struct Snapshot<'a> {
    store: &'a Store,
    now: WallTime,
    keys: BTreeMap<Box<[u8]>, (KeyHash, Option<Held>)>,
}

impl Source for Snapshot<'_> {
    fn get(&mut self, hash: KeyHash, key: &[u8]) -> Option<Found<'_>> {
        if self.keys.len() <= KEYS_MAX && !self.keys.contains_key(key) {
            let held = self.store.get(hash, key, self.now, |cell| {
                let (Current { version, expires_at, value_type, .. }, value) =
                    (cell?.current(), cell?.share_whole());
                Some(Held { version, expires_at, value, value_type })
            });
            self.keys.insert(key.into(), (hash, held));
        }
        self.get_again(hash, key)
    }

    fn get_again(&self, _: KeyHash, key: &[u8]) -> Option<Found<'_>> {
        let &Held { version, expires_at, ref value, value_type } = self.keys.get(key)?.1.as_ref()?;
        Some(Current { version, expires_at, value, value_type }.into())
    }
}

/// A key that was read, with its version if it was live.
struct Read {
    hash: KeyHash,
    key: Box<[u8]>,
    version: Option<Version>,
}

/// The result of such an evaluation. It shares no value with the store any more.
pub(super) struct Evaluated {
    reads: Vec<Read>,
    /// Whether it has only read one key, and so took effect with that read.
    is_final: bool,
    /// The limit that it has exceeded, if any.
    pub(super) failure: Option<ProgramError>,
    pub(super) writes: Writes,
    /// See [`Writes::assemble`].
    pub(super) assembled: Vec<Option<Bytes>>,
}

impl Evaluated {
    /// Evaluates a program. Returns `None` if that needs a scan, or more keys than a snapshot may have.
    pub(super) fn of(program: &Program, store: &Store, node: &mut Node<'_>) -> Option<(Self, Outcome)> {
        let mut source = Snapshot { store, now: program.setting.now, keys: BTreeMap::new() };
        let (mut evaluator, mut outcome) = (Evaluator::default(), Outcome::default());
        let failure = match evaluator.evaluate(program, &mut source, node, &mut outcome) {
            _ if source.keys.len() > KEYS_MAX => return None,
            Err(Unfinished::Listing(..) | Unfinished::Large) => return None,
            Err(Unfinished::Failed(error)) => Some(error),
            Ok(()) => None,
        };
        let mut writes = if failure.is_none() { evaluator.writes } else { Writes::default() };
        let assembled = writes.assemble(&source);
        // The connection is charged for the length of its reply.
        outcome.reply.shrink_to_fit();
        let read = |(key, (hash, held)): (_, (_, Option<Held>))| Read {
            hash,
            key,
            version: held.map(|it| it.version),
        };
        let reads: Vec<Read> = source.keys.into_iter().map(read).collect();
        let is_final = reads.len() <= 1 && writes.as_slice().is_empty() && outcome.blocked.is_none();
        Some((Self { reads, is_final, failure, writes, assembled }, outcome))
    }

    /// The hashes of the keys that it has used.
    pub(super) fn hashes(&self) -> impl Iterator<Item = KeyHash> {
        self.reads.iter().map(|read| read.hash)
    }

    /// Whether it counts at the time `now`. The keys are looked at in any case, because a reply then waits until the
    /// commit log has what it has seen.
    pub(super) fn is_valid(&self, shards: &LockedShards<'_>, now: WallTime) -> bool {
        let lasts =
            |read: &Read| shards.cell(read.hash, &read.key, now).map(LiveCell::version) == read.version;
        self.reads.iter().all(lasts) || self.is_final
    }
}
