//! Generates the next requests of a stage.
//!
//! Invariant: a connection gets no more requests than its pipeline has room for, and nothing is allocated in steady
//! state. This module does not send.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

use crate::Sending;
use crate::load::command::{Filling, Template};
use crate::load::connection::{Connection, Kind, Source, Times, UnderWay};
use crate::load::consumers::Stamps;
use crate::load::dialect::{Dialect, Request};
use crate::load::distribution::Stream;
use crate::load::inserts::Inserts;
use crate::load::keys::KeyText;
use crate::load::mix::{Mix, Operation};
use crate::load::primary::PrimaryFinder;
use crate::load::settings::Settings;
use crate::load::verify::Verifier;
use annulus_protocol::codec::resp::slot::slot_of;

/// Minimum pipeline length while preloading.
pub(crate) const PRELOAD_PIPELINE_MIN: usize = 64;

/// The requests of a stage.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Plan {
    /// No new requests; outstanding ones are completed.
    Drain,
    /// Each key is set once, split between the connections. Indexes beyond the keys are those of counters.
    Preload,
    /// Random operations of the mix.
    Mix,
    /// The same, until the number of operations shared by all threads is reached.
    MixOf,
    /// The same with the operations of later stages, while a stage waits for a stalled server.
    Borrowed,
    /// The requests of a recording, which are not drawn here.
    Replay,
}

/// State shared by all threads.
pub(crate) struct Shared {
    pub(crate) inserts: Inserts,
    /// Number of remaining operations for a plan with a limit.
    pub(crate) budget: AtomicU64,
    /// Number of those that may be borrowed.
    pub(crate) later: AtomicU64,
    pub(crate) stamps: Arc<Stamps>,
    pub(crate) verifier: Option<Verifier>,
}

impl Shared {
    /// The state at the start of a run with these settings.
    pub(crate) fn new(settings: &Settings) -> Self {
        let inserts = Inserts::new(settings.load.keys, settings.share());
        Self {
            inserts,
            budget: 0.into(),
            later: 0.into(),
            stamps: Stamps::new().into(),
            verifier: Verifier::start(settings),
        }
    }
}

/// Takes up to `wanted` operations, and returns their number.
fn take(budget: &AtomicU64, wanted: usize) -> usize {
    let left = |left: u64| left.saturating_sub(wanted as u64);
    let before = budget.update(Ordering::Relaxed, Ordering::Relaxed, left);
    usize::try_from(before).unwrap_or(usize::MAX).min(wanted)
}

/// Encodes requests.
pub(crate) struct Requests<'a> {
    settings: &'a Settings,
    mix: &'a Mix,
    shared: &'a Shared,
    keys: KeyText,
    counters: KeyText,
    /// The stamp of `{time}`.
    scratch: Vec<u8>,
    pub(crate) plan: Plan,
}

impl<'a> Requests<'a> {
    /// Requests of `mix`, which may differ from that in the settings.
    pub(crate) fn new(settings: &'a Settings, mix: &'a Mix, shared: &'a Shared) -> Self {
        let keys = settings.key_text.clone();
        let counters = settings.counter_text.clone();
        Self { settings, mix, shared, keys, counters, scratch: Vec::new(), plan: Plan::Drain }
    }

    /// The remaining operations, if the plan has a limit.
    const fn budget(&self) -> Option<&AtomicU64> {
        match self.plan {
            Plan::MixOf => Some(&self.shared.budget),
            Plan::Borrowed => Some(&self.shared.later),
            _ => None,
        }
    }

    /// Whether further operations are drawn.
    pub(crate) fn more(&self) -> bool {
        self.budget().map_or(self.plan == Plan::Mix, |budget| budget.load(Ordering::Relaxed) > 0)
    }

    /// Takes an operation from the remaining ones, if the plan has a limit.
    pub(crate) fn take(&self) -> bool {
        self.budget().is_none_or(|budget| take(budget, 1) == 1)
    }

    pub(crate) const fn pipeline(&self) -> usize {
        self.settings.load.pipeline
    }

    /// Number of the servers at the start of the run.
    pub(crate) const fn targets(&self) -> usize {
        self.settings.targets.len()
    }

    /// What finds the primary, if the requests follow it to its successors.
    pub(crate) fn primary(&self) -> Option<&'a PrimaryFinder> {
        self.settings.primary.as_deref().filter(|_| self.settings.keep_going)
    }

    pub(crate) const fn are_recorded(&self) -> bool {
        self.settings.replay.is_some()
    }

    /// Whether they are the plain writes of a preload.
    pub(crate) fn sets_each_key(&self) -> bool {
        self.plan == Plan::Preload && self.settings.preload_command.is_none() && !self.are_recorded()
    }

    /// Takes the operations that so many `clients` of a closed loop may send now, with `outstanding` ones together.
    #[inline]
    pub(crate) fn batch(
        &self,
        source: &Source,
        outstanding: usize,
        clients: usize,
        sending: Option<Sending>,
    ) -> usize {
        let room = |pipeline| room(sending.unwrap_or(self.settings.sending), outstanding, clients * pipeline);
        let allowed = || room(self.pipeline()).min(source.operations_left);
        match self.plan {
            Plan::Drain | Plan::Replay | Plan::Borrowed => 0,
            Plan::Preload => {
                let left = source.to_preload.end - source.to_preload.start;
                room(self.pipeline().max(PRELOAD_PIPELINE_MIN))
                    .min(usize::try_from(left).unwrap_or(usize::MAX))
            }
            Plan::Mix => allowed(),
            Plan::MixOf => match allowed() {
                0 => 0,
                room => take(&self.shared.budget, room),
            },
        }
    }

    /// Encodes the next requests of `connection` in a closed loop, and returns their number; 0 if it must wait or the
    /// plan is finished.
    pub(crate) fn fill<D: Dialect>(&mut self, connection: &mut Connection<D>) -> usize {
        let batch = self.batch(&connection.source, connection.outstanding, 1, None);
        if batch == 0 {
            return 0;
        }
        // A placeholder until the batch is encoded and its send time is known.
        let encoding = Times::both(connection.heard_at);
        for _ in 0..batch {
            let request = self.choose::<D>(&mut connection.source, encoding);
            self.encode(connection, request);
        }
        connection.stamp(batch, Times::both(Instant::now()));
        batch
    }

    /// The next key to preload, or a random operation.
    #[inline]
    pub(crate) fn choose<D: Dialect>(&self, source: &mut Source, times: Times) -> UnderWay {
        if self.plan == Plan::Preload {
            return UnderWay::new(times, source.to_preload.next().unwrap_or_default(), 0);
        }
        source.operations_left -= 1;
        let stream = &mut source.stream;
        let place = self.mix.draw(&mut stream.rng);
        let operation = self.mix.operations()[place];
        let mut index = match operation {
            Operation::Insert => self.shared.inserts.take(),
            _ => stream.next_index(&self.settings.distribution, self.shared.inserts.answered()),
        };
        if D::WRITES_OWN_KEYS && matches!(operation, Operation::Set | Operation::ReadModifyWrite) {
            index = stream.own_index(index, self.settings.load.keys, self.settings.load.connections as u64);
        }
        let kind = if operation == Operation::ReadModifyWrite { Kind::WritesNext } else { Kind::Plain };
        UnderWay { times, index, place, kind }
    }

    /// The operation of a request, and its commands if it has any.
    #[inline]
    fn operation(&self, request: &UnderWay) -> (Operation, Option<&'a Template>) {
        if self.plan == Plan::Preload {
            return (Operation::Set, self.settings.preload_command.as_ref());
        }
        match self.mix.operations()[request.place] {
            operation @ Operation::Command(number) => (operation, self.settings.commands.get(number)),
            operation => (operation, None),
        }
    }

    /// The commands of a request, if it has any, and their number; the command of the preload is the last.
    pub(crate) fn commands(&self, request: &UnderWay) -> Option<(usize, &'a Template)> {
        match self.operation(request) {
            (Operation::Command(number), commands) => Some((number, commands?)),
            (_, commands) => Some((self.settings.commands.len(), commands?)),
        }
    }

    /// The slot in a Redis Cluster of a request that has no commands.
    pub(crate) fn slot(&mut self, request: &UnderWay) -> u16 {
        let at = self.settings.load.first_key + request.index;
        slot_of(if self.is_increment(request) { self.counters.of(at) } else { self.keys.of(at) })
    }

    pub(crate) fn is_increment(&self, request: &UnderWay) -> bool {
        self.operation(request).0 == Operation::Increment
    }

    /// Encodes a request.
    #[inline]
    pub(crate) fn encode<D: Dialect>(&mut self, connection: &mut Connection<D>, under_way: UnderWay) {
        let at = self.settings.load.first_key + under_way.index;
        let request = match self.operation(&under_way) {
            (_, Some(commands)) => {
                self.write_commands(
                    commands,
                    &under_way,
                    &mut connection.source.stream,
                    &mut connection.output,
                );
                connection.dialect.expect(&commands.expected);
                return connection.push(under_way);
            }
            (operation, _) if operation == Operation::Get || under_way.kind == Kind::WritesNext => {
                Request::Get { key: self.keys.of(at) }
            }
            (Operation::Delete, _) => Request::Delete { key: self.keys.of(at) },
            (Operation::Increment, _) => {
                let key = self.counters.of(at);
                if !D::CREATES_COUNTERS && under_way.kind == Kind::CreatesCounter {
                    connection.dialect.create_counter(key, &mut connection.output);
                }
                Request::Increment { key }
            }
            _ if !D::CREATES_COUNTERS
                && self.plan == Plan::Preload
                && under_way.index >= self.settings.load.keys =>
            {
                Request::Set { key: self.counters.of(at - self.settings.load.keys), value: b"0" }
            }
            _ => return self.write(connection, under_way),
        };
        connection.dialect.encode(request, &mut connection.output);
        connection.push(under_way);
    }

    /// Encodes a `--command`. The first key was already drawn; further ones are drawn here.
    #[inline]
    pub(crate) fn write_commands(
        &mut self,
        commands: &Template,
        under_way: &UnderWay,
        stream: &mut Stream,
        output: &mut Vec<u8>,
    ) {
        let Settings { values, distribution, load, .. } = self.settings;
        let keys = &mut self.keys;
        let inserts = &self.shared.inserts;
        let value = values.draw(&mut stream.rng);
        let seed = if commands.has_number { stream.rng.u64(..) } else { 0 };
        if commands.has_time {
            let Times { due, sent } = under_way.times;
            self.shared.stamps.make(if due == sent { Instant::now() } else { due }, &mut self.scratch);
        }
        let mut index = under_way.index;
        let mut is_used = false;
        let push_key = |is_another: bool, output: &mut Vec<u8>| {
            if std::mem::replace(&mut is_used, true) && is_another {
                index = stream.next_index(distribution, inserts.answered());
            }
            output.extend_from_slice(keys.of(load.first_key + index));
        };
        commands.encode(
            &Filling { key_bytes: load.key_bytes, value, time: &self.scratch, seed, repetition: b"" },
            push_key,
            output,
        );
    }

    fn write<D: Dialect>(&mut self, connection: &mut Connection<D>, under_way: UnderWay) {
        let key = self.keys.of(self.settings.load.first_key + under_way.index);
        let value = self.settings.values.draw(&mut connection.source.stream.rng);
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
        let budget = AtomicU64::new(10);
        assert_eq!([4, 4, 4, 4].map(|wanted| take(&budget, wanted)), [4, 4, 2, 0]);
    }
}
