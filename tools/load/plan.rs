//! Generates the next requests of a stage.
//!
//! Invariant: a connection gets no more requests than its pipeline has room for, and nothing is allocated in steady
//! state. This module does not send.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

use crate::Sending;

use crate::load::connection::{Connection, Times, UnderWay};
use crate::load::dialect::{Dialect, Request};
use crate::load::inserts::Inserts;
use crate::load::keys::KeyText;
use crate::load::mix::{Mix, Operation};
use crate::load::settings::Settings;

/// Minimum pipeline length while preloading.
pub(crate) const PRELOAD_PIPELINE_MIN: usize = 64;

/// The requests of a stage.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Plan {
    /// No new requests; outstanding ones are completed.
    Drain,
    /// Each key is set once, split between the connections.
    Preload,
    /// Random operations of the mix.
    Mix,
    /// The same, until the number of operations shared by all threads is reached.
    MixOf,
    /// The requests of a recording, which are not drawn here.
    Replay,
}

/// State shared by all threads.
pub(crate) struct Shared {
    pub(crate) inserts: Inserts,
    /// Number of remaining operations for a plan with a limit.
    pub(crate) budget: AtomicU64,
}

impl Shared {
    /// Takes up to `wanted` operations, and returns their number.
    fn take(&self, wanted: usize) -> usize {
        let left = |left: u64| Some(left.saturating_sub(wanted as u64));
        let (Ok(before) | Err(before)) = self.budget.fetch_update(Ordering::Relaxed, Ordering::Relaxed, left);
        usize::try_from(before).unwrap_or(usize::MAX).min(wanted)
    }
}

/// Encodes requests.
pub(crate) struct Requests<'a> {
    settings: &'a Settings,
    mix: &'a Mix,
    shared: &'a Shared,
    keys: KeyText,
    counters: KeyText,
    pub(crate) plan: Plan,
}

impl<'a> Requests<'a> {
    /// Requests of `mix`, which may differ from that in the settings.
    pub(crate) fn new(settings: &'a Settings, mix: &'a Mix, shared: &'a Shared) -> Self {
        let (keys, counters) = (settings.key_text.clone(), settings.counter_text.clone());
        Self { settings, mix, shared, keys, counters, plan: Plan::Drain }
    }

    /// Whether further operations are drawn.
    pub(crate) fn more(&self) -> bool {
        match self.plan {
            Plan::Drain | Plan::Preload | Plan::Replay => false,
            Plan::Mix => true,
            Plan::MixOf => self.shared.budget.load(Ordering::Relaxed) > 0,
        }
    }

    /// Takes an operation from the remaining ones, if the plan has a limit.
    pub(crate) fn take(&self) -> bool {
        self.plan != Plan::MixOf || self.shared.take(1) == 1
    }

    /// Encodes the next requests of `connection` in a closed loop, and returns their number; 0 if it must wait or the
    /// plan is finished.
    pub(crate) fn fill<D: Dialect>(&mut self, connection: &mut Connection<D>) -> usize {
        let pipeline = self.settings.load.pipeline;
        let sending = self.settings.sending;
        let batch = match self.plan {
            Plan::Drain | Plan::Replay => 0,
            Plan::Preload => {
                let left = connection.to_preload.end - connection.to_preload.start;
                let left = usize::try_from(left).unwrap_or(usize::MAX);
                room(sending, connection.outstanding, pipeline.max(PRELOAD_PIPELINE_MIN)).min(left)
            }
            Plan::Mix => room(sending, connection.outstanding, pipeline),
            Plan::MixOf => match room(sending, connection.outstanding, pipeline) {
                0 => 0,
                room => self.shared.take(room),
            },
        };
        if batch == 0 {
            return 0;
        }
        // A placeholder until the batch is encoded and its send time is known.
        let encoding = Times::both(connection.heard_at);
        for _ in 0..batch {
            match self.plan {
                Plan::Preload => self.preload(connection, encoding),
                _ => self.draw(connection, encoding),
            }
        }
        connection.stamp(batch, Times::both(Instant::now()));
        batch
    }

    fn preload<D: Dialect>(&mut self, connection: &mut Connection<D>, times: Times) {
        let index = connection.to_preload.start;
        connection.to_preload.start += 1;
        self.write(connection, UnderWay { times, index, place: 0, writes_next: false });
    }

    /// Encodes a random operation.
    pub(crate) fn draw<D: Dialect>(&mut self, connection: &mut Connection<D>, times: Times) {
        let stream = &mut connection.stream;
        let place = self.mix.draw(&mut stream.rng);
        let operation = self.mix.operations()[place];
        let index = match operation {
            Operation::Insert => self.shared.inserts.take(),
            _ => stream.next_index(&self.settings.distribution, self.shared.inserts.answered()),
        };
        let mut under_way = UnderWay { times, index, place, writes_next: false };
        let at = self.settings.load.first_key + index;
        let request = match operation {
            Operation::Set | Operation::Insert => return self.write(connection, under_way),
            Operation::Get => Request::Get { key: self.keys.of(at) },
            Operation::ReadModifyWrite => {
                under_way.writes_next = true;
                Request::Get { key: self.keys.of(at) }
            }
            Operation::Delete => Request::Delete { key: self.keys.of(at) },
            Operation::Increment => Request::Increment { key: self.counters.of(at) },
            Operation::Command(number) => return self.command(number, connection, under_way),
        };
        connection.dialect.encode(request, &mut connection.output);
        connection.push(under_way);
    }

    /// Encodes the `--command` with this number. The first key was already drawn; further ones are drawn here.
    fn command<D: Dialect>(&mut self, number: usize, connection: &mut Connection<D>, under_way: UnderWay) {
        let Settings { commands, values, distribution, load, .. } = self.settings;
        let (keys, inserts) = (&mut self.keys, &self.shared.inserts);
        let Connection { stream, output, dialect, .. } = connection;
        let value = values.draw(&mut stream.rng);
        let (mut index, mut is_used) = (under_way.index, false);
        let push_key = |is_another: bool, output: &mut Vec<u8>| {
            if std::mem::replace(&mut is_used, true) && is_another {
                index = stream.next_index(distribution, inserts.answered());
            }
            output.extend_from_slice(keys.of(load.first_key + index));
        };
        commands[number].encode(value, load.key_bytes, push_key, output);
        dialect.expect(commands[number].replies());
        connection.push(under_way);
    }

    /// Encodes the write of a read-modify-write operation.
    pub(crate) fn write_read<D: Dialect>(&mut self, connection: &mut Connection<D>, read: UnderWay) {
        self.write(connection, UnderWay { writes_next: false, ..read });
    }

    fn write<D: Dialect>(&mut self, connection: &mut Connection<D>, under_way: UnderWay) {
        let key = self.keys.of(self.settings.load.first_key + under_way.index);
        let value = self.settings.values.draw(&mut connection.stream.rng);
        connection.dialect.encode(Request::Set { key, value }, &mut connection.output);
        connection.push(under_way);
    }

    /// Completes an operation, answered or not.
    #[inline]
    pub(crate) fn settle(&self, over: &UnderWay) {
        if self.plan != Plan::Preload && self.mix.operations()[over.place] == Operation::Insert {
            self.shared.inserts.settle(over.index);
        }
    }
}

/// Number of steps in which a window advances. Without it, replies that were written together would be read together,
/// and a window would behave like a batch.
const WINDOW_PARTS: usize = 4;

/// Maximum number of replies per read for a pipeline of this length; `None` for no limit.
pub(crate) const fn replies_per_read(sending: Sending, pipeline: usize) -> Option<usize> {
    match sending {
        Sending::Batch => None,
        Sending::Window => Some(pipeline.div_ceil(WINDOW_PARTS)),
    }
}

/// Number of requests that a connection may send now, with `outstanding` ones and a pipeline of `limit`.
const fn room(sending: Sending, outstanding: usize, limit: usize) -> usize {
    match sending {
        Sending::Batch if outstanding > 0 => 0,
        Sending::Batch | Sending::Window => limit.saturating_sub(outstanding),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_batch_waits_for_the_last_reply_and_a_window_for_none() {
        let rooms = |sending| [0, 1, 15, 16].map(|outstanding| room(sending, outstanding, 16));
        assert_eq!(rooms(Sending::Batch), [16, 0, 0, 0]);
        assert_eq!(rooms(Sending::Window), [16, 15, 1, 0]);
        // Left over from a phase with a longer pipeline.
        assert_eq!(room(Sending::Window, 64, 16), 0);
    }

    #[test]
    fn a_budget_is_spent_once() {
        let shared = Shared { inserts: Inserts::from(0), budget: AtomicU64::new(10) };
        assert_eq!([4, 4, 4, 4].map(|wanted| shared.take(wanted)), [4, 4, 2, 0]);
    }
}
