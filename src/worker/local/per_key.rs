//! Commands that do the same with each of several keys, on a node with all keys.
//!
//! Invariant: such a command is one step, and its changes are in one group of the commit log. It changes its keys under
//! the locks of all their shards, however many they are. It reads them without locks, and twice, unless they keep
//! changing. A helper runs a command with many keys or bytes.

use std::mem;
use std::ops::Range;

use bytes::Bytes;

use crate::config::KEYS_ON_WORKER_MAX;
use crate::local::context::LocalContext;
use annulus_command::config::BYTES_PER_STEP;
use annulus_command::{CommandError, Dialect, PerKey};
use annulus_core::config::UNLOCKED_TRIES;
use annulus_core::seeded_bug::seeded_bug;
use annulus_core::types::{KeyHash, WallTime};
use annulus_execute::reads;
use annulus_execute::rules::Keys;
use annulus_execute::stop::Stop;
use annulus_execute::worker_context::WorkerContext;
use annulus_program::config::{KEYS_PER_STEP, STEPS_PER_KEY};
use annulus_protocol::codec::resp::reply;
use annulus_protocol::codec::resp::request::Arguments;
use annulus_reactor::net::output::{Output, OutputOffset};
use annulus_store::access::accessor::Reader;
use annulus_store::{LiveCell, Need, Store};

/// A helper also runs an MSET of more bytes than this.
const STORED_ON_WORKER_BYTES_MAX: usize = 2 << 20;

/// Writes the values of MGET, or counts keys.
struct Found<'a> {
    store: &'a Store,
    out: &'a mut Output,
    mark: OutputOffset,
    /// The protocol of the values, if they are wanted.
    dialect: Option<Dialect>,
    bytes_max: usize,
}

impl Reader for Found<'_> {
    #[inline(always)]
    fn read(&mut self, cell: Option<LiveCell<'_>>) -> bool {
        let Some(dialect) = self.dialect else { return true };
        reads::answer_value(self.out, dialect, cell, false);
        self.out.waiting_bytes() <= self.bytes_max
    }

    fn restart(&mut self) {
        self.out.rewind(self.mark);
    }

    fn now(&self) -> WallTime {
        self.store.time()
    }
}

/// The operation and its result.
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
        worker: &mut WorkerContext,
        words: &Arguments<'_>,
        numbers: Range<usize>,
        out: &mut Output,
    ) -> Result<(), Stop> {
        let each = self.each;
        let store = &worker.shared.store;
        let mut hashes = mem::take(&mut worker.workbench.hashes);
        let keys = || words.iter_from(each.place(numbers.start), each.step()).take(numbers.len());
        hashes.clear();
        let mut bytes = 0;
        for key in keys() {
            bytes += key.len();
            hashes.push(store.hash(key));
        }
        let before = out.waiting_bytes();
        let values = words.iter_from(each.place(numbers.start) + 1, 2);
        let result = match each {
            PerKey::Get | PerKey::Count => self.read(worker, &hashes, keys(), out),
            PerKey::Remove => self.remove(worker, &hashes, keys()),
            PerKey::Put => {
                bytes += values.clone().take(numbers.len()).map(<[u8]>::len).sum::<usize>();
                let pairs = keys().zip(values);
                let Keys { accessor, clock, shareable, .. } = worker.keys();
                let stored = accessor.put_all(&hashes, pairs, shareable, clock);
                stored.map_err(Stop::from).and_then(|stored| Ok(stored?))
            }
        };
        bytes += out.waiting_bytes() - before;
        worker.budget.charge(numbers.len() * STEPS_PER_KEY + bytes / BYTES_PER_STEP);
        // A command that would block queues for all its keys.
        if !matches!(result, Err(Stop::Retry(_))) {
            hashes.clear();
        }
        hashes.shrink_to(KEYS_PER_STEP);
        worker.workbench.hashes = hashes;
        result
    }

    fn read<'k>(
        &mut self,
        worker: &mut WorkerContext,
        hashes: &[KeyHash],
        keys: impl Iterator<Item = &'k [u8]> + Clone,
        out: &mut Output,
    ) -> Result<(), Stop> {
        let bytes_max = worker.shared.settings.output_bytes_max();
        let dialect = (self.each == PerKey::Get).then_some(self.dialect);
        let need = if dialect.is_some() { Need::Value } else { Need::Head };
        let tries = if hashes.len() <= KEYS_ON_WORKER_MAX { UNLOCKED_TRIES } else { 0 };
        let Keys { accessor, store, read_stamps, .. } = worker.keys();
        let mut found = Found { store, mark: out.mark(), out, dialect, bytes_max };
        let hits = accessor.read_all(hashes, keys, need, tries, read_stamps, &mut found)?;
        if dialect.is_some() && found.out.waiting_bytes() > bytes_max {
            return Err(CommandError::AnswerTooLarge(bytes_max).into());
        }
        self.count += hits as i64;
        Ok(())
    }

    fn remove<'k>(
        &mut self,
        worker: &mut WorkerContext,
        hashes: &[KeyHash],
        keys: impl Iterator<Item = &'k [u8]> + Clone,
    ) -> Result<(), Stop> {
        let Keys { accessor, clock, .. } = worker.keys();
        self.count += accessor.remove_all(hashes, keys, clock)?? as i64;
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
) -> Result<(), Stop> {
    let LocalContext { worker, out, dialect, .. } = local;
    let stored_bytes = worker.long_input.as_ref().filter(|_| each == PerKey::Put).map_or(0, Bytes::len);
    let is_long = stored_bytes > STORED_ON_WORKER_BYTES_MAX
        || worker.shared.store.cache().evicts_much_for(stored_bytes);
    worker.leave_if(keys > KEYS_ON_WORKER_MAX || is_long)?;
    let mut act = Act { each, dialect: *dialect, count: 0 };
    if each == PerKey::Get {
        reply::array_head(out.bytes(), keys);
    }
    seeded_bug!(KeysHandledOneByOne => {
        for number in 0..keys {
            act.step(worker, arguments, number..number + 1, out)?;
        }
        act.answer(out);
        return Ok(());
    });
    act.step(worker, arguments, 0..keys, out)?;
    act.answer(out);
    worker.yields_connection |= worker.budget.is_spent();
    Ok(())
}
