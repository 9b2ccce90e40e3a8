//! Evaluates a step at the proposer of its key.
//!
//! Invariant: like every change, a step may be evaluated several times, and only the evaluation that a majority accepts
//! counts. A step whose answer contains the version that the round gives the key ends that round, so equal versions
//! mean equal contents.

use crate::config::SENT_VALUE_BYTES_MAX;
use crate::evaluate::{Environment, Evaluator, Unfinished};
use crate::source::{Found, Source};
use crate::time::ProgramTime;
use crate::transaction::room::Room;
use crate::transaction::step::{Answer, AnswerTail, Blob, ShippedProgram, Step, Value};
use crate::waiter::Try;
use crate::watch::Seen;
use crate::{Outcome, Program};
use annulus_command::Reply;
use annulus_command::codec::{ChangeReply, encode_reply};
use annulus_command::collections::compact;
use annulus_command::program_error::ProgramError;
use annulus_core::cell_size::cell_bytes;
use annulus_core::cells::change::{CellAction, ChangeInput, Evaluated, OffloadedEvaluation};
use annulus_core::cells::lock::{AttemptId, LOCK_BYTES, Lock};
use annulus_core::config::VALUE_BYTES_MAX_BOUND;
use annulus_core::notification::KeyEvent;
use annulus_core::patch::{Edits, View};
use annulus_core::seeded_bug::seeded_bug;
use annulus_core::space::Space;
use annulus_core::types::{Epoch, KeyHash, Stamp, ValueType, Version, WallTime};
use annulus_protocol::message::peer::{Cell, Content, Kind};
use annulus_value::collection::Collection;
use annulus_value::mutation::{Current, Edited};

/// What the evaluation of a step needs from the proposer's node.
pub trait Proposing: Environment {
    /// The present epoch, and that of the last flush.
    fn epochs(&self) -> (Epoch, Epoch);

    /// The highest stamp that a tombstone of this key may have had, if a majority has no cell of it.
    fn dropped(&self, key: &[u8]) -> Stamp;

    /// How much of the local replica's reserve is in use, and its size.
    fn reserve_in_use(&self) -> (i64, i64);

    /// Whether keyspace notifications are on.
    fn announces(&self) -> bool;

    /// Whether the disk of the local replica takes more writes.
    fn has_disk_space(&self) -> bool;

    /// A time that is not before that of the last program that has changed this key here.
    fn changed_at(&self, key: &[u8]) -> ProgramTime;

    /// Records the `time` of a program that changes a key at the local time `wall`.
    fn on_change(&self, key: &[u8], time: ProgramTime, wall: WallTime);

    /// Notifies the waiters of a key what a step does to it. If the step is a program, that is given, and whether it is
    /// a blocking command that has found nothing.
    fn notify_waiters(&mut self, key: &[u8], action: CellAction, ran: Option<(&Program, bool)>);
}

/// The lock of the cell on which a change is evaluated. A lock ends its round, so it is never among edits.
#[inline]
pub fn lock_of<'a>(input: &ChangeInput<'a>) -> Option<Lock<'a>> {
    let Content::Value { value, expires_at, .. } = input.current?.content else { return None };
    Lock::of(value, expires_at)
}

fn found<'a>(cell: Option<Cell<'a>>, edits: Option<&'a Edits>) -> Option<Found<'a>> {
    let Cell { version, content: Content::Value { value, expires_at, value_type } } = cell? else {
        return None;
    };
    Some(Found { cell: Current { version, expires_at, value, value_type }, edits })
}

/// Evaluates the step in `input`.
pub fn decide<N: Proposing>(
    input: &ChangeInput<'_>,
    evaluator: &mut Evaluator,
    node: &mut N,
    evaluated: &mut Evaluated,
) -> CellAction {
    let offloaded = evaluated.offloaded.take().filter(|offloaded| {
        seeded_bug!(LargeResultOfAnotherCell => return true);
        // A program that was stopped, perhaps by a kill, must not run again.
        offloaded.evaluated.is_stopped || offloaded.base == input.current.map(|cell| cell.version)
    });
    let mut deciding = Deciding { input, present: found(input.current, input.edits), node, evaluated };
    let Some((step, tail)) = Step::decode(input.change) else { return deciding.keep(&Answer::Impossible) };
    let queues_behind = |lock: Lock<'_>| {
        seeded_bug!(AttemptsWaitForAll => return tail.queues_as.is_some());
        tail.queues_as.is_some_and(|attempt| attempt.outranks(&lock.attempt))
    };
    match (step, lock_of(input)) {
        // This worker has become the proposer after the program was sent off, or has ceased to be it.
        (Step::Visit(_), _) => deciding.keep(&Answer::NeedsMore),
        (step @ (Step::Read { .. } | Step::Lock { .. }), Some(lock)) if queues_behind(lock) => {
            CellAction::Wait { locks: matches!(step, Step::Lock { .. }) }
        }
        (Step::Run(_) | Step::Try(..) | Step::Read { waits: true, .. }, Some(_)) => {
            CellAction::Wait { locks: false }
        }
        (Step::Lock { waits: true, .. }, Some(_)) => CellAction::Wait { locks: true },
        (Step::Fetch { attempt }, Some(lock)) if attempt == Some(lock.attempt) => {
            let whole = |(value, expires_at)| Value::whole(value, expires_at, deciding.value_type());
            deciding.keep(&Answer::Under(lock.under.map_or(Value::Absent, whole)))
        }
        (Step::Read { .. } | Step::Lock { .. } | Step::Fetch { .. }, Some(lock)) => {
            deciding.keep(&Answer::Held(lock.attempt))
        }
        (Step::Fetch { .. }, None) => deciding.read(Some(usize::MAX)),
        (Step::Run(shipped), None) => deciding.run(&shipped, None, evaluator, offloaded),
        (Step::Try(blocking, shipped), None) => deciding.run(&shipped, Some(blocking), evaluator, offloaded),
        (Step::Read { wants_value, .. }, None) => {
            let bytes_max = SENT_VALUE_BYTES_MAX;
            deciding.read(wants_value.then_some(bytes_max))
        }
        (Step::Lock { attempt, watched, .. }, None) => deciding.lock(attempt, watched),
        (Step::Release { attempt, new }, lock) => {
            deciding.node.on_change(input.key, tail.time, input.wall);
            deciding.release(lock.filter(|lock| lock.attempt == attempt), new)
        }
        (Step::Commit { attempt, record, grows }, _) => deciding.commit(attempt, record.0, grows),
        (Step::Ask { attempt }, _) => deciding.ask(attempt),
        (Step::Forget, _) if input.current.is_none() => deciding.keep(&Answer::Done),
        (Step::Forget, _) => deciding.store(None, &Answer::Done),
        (Step::Expire, _) if input.current.is_none() && input.known.stored.is_some() => {
            deciding.store(None, &Answer::Done)
        }
        (Step::Expire, _) => deciding.keep(&Answer::Done),
        (Step::Evict { version }, _) => deciding.evict(version),
    }
}

/// Evaluates a step that [`decide`] has found large, however long that takes, and tells no waiters.
pub fn decide_offloaded<N: Proposing>(
    input: &ChangeInput<'_>,
    evaluator: &mut Evaluator,
    node: &mut N,
) -> OffloadedEvaluation {
    let (shipped, blocking) = match Step::decode(input.change) {
        Some((Step::Run(shipped), _)) => (shipped, None),
        Some((Step::Try(blocking, shipped), _)) => (shipped, Some(blocking)),
        _ => unreachable!("only programs are large"),
    };
    let mut evaluated = Evaluated::default();
    let mut program = Program { blocking, ..shipped.program() };
    let mut deciding =
        Deciding { input, present: found(input.current, input.edits), node, evaluated: &mut evaluated };
    let (action, is_blocked) = deciding.evaluate(&mut program, shipped.sources.is_empty(), evaluator);
    // The proposer would send no patch of such edits.
    if evaluated.edits.allocated_bytes() > evaluated.edits.value_bytes() / 2 {
        evaluated.make_contiguous(input.view().parts().0);
    }
    evaluated.ends_round = true;
    OffloadedEvaluation { base: input.current.map(|cell| cell.version), action, is_blocked, evaluated }
}

struct Deciding<'d, N> {
    input: &'d ChangeInput<'d>,
    present: Option<Found<'d>>,
    node: &'d mut N,
    evaluated: &'d mut Evaluated,
}

impl<N: Proposing> Deciding<'_, N> {
    fn keep(&mut self, answer: &Answer<'_>) -> CellAction {
        answer.encode(&mut self.evaluated.reply);
        CellAction::Keep
    }

    /// Stores a record or a tombstone, for which the reserve of repairs may be used.
    fn store(&mut self, record: Option<&[u8]>, answer: &Answer<'_>) -> CellAction {
        answer.encode(&mut self.evaluated.reply);
        self.use_reserve();
        let Some(record) = record else { return CellAction::Store(Kind::Tombstone) };
        let mut made = self.evaluated.take_value();
        made.extend_from_slice(record);
        self.evaluated.set_value(made);
        CellAction::Store(Kind::string(None))
    }

    fn evict(&mut self, version: Version) -> CellAction {
        let is_evicted = self.present.is_some_and(|found| found.cell.version == version);
        encode_reply(&ChangeReply::plain(Ok(Reply::Removed(is_evicted))), &mut self.evaluated.reply);
        self.evaluated.events.extend(is_evicted.then_some(KeyEvent::Evicted));
        if is_evicted { CellAction::Store(Kind::Tombstone) } else { CellAction::Keep }
    }

    fn value_type(&self) -> ValueType {
        self.present.map(|found| found.cell.value_type).unwrap_or_default()
    }

    /// Encodes an answer with the present value, which is withheld if it has more than `bytes_max` bytes.
    fn answer_with(&mut self, bytes_max: usize, answer: impl FnOnce(Value<'_>) -> Answer<'_>) {
        let view = self.input.view();
        let bytes = (view.len() <= bytes_max).then(|| view.whole());
        let value = match (self.present.map(|found| found.cell), &bytes) {
            (None, _) => Value::Absent,
            (Some(cell), Some(bytes)) => Value::whole(bytes, cell.expires_at, cell.value_type),
            (Some(cell), None) => Value::Withheld(view.len(), cell.expires_at, cell.value_type),
        };
        answer(value).encode(&mut self.evaluated.reply);
    }

    fn use_reserve(&mut self) {
        self.evaluated.uses_reserve = true;
        seeded_bug!(TransactionsWithoutReserve => self.evaluated.uses_reserve = false);
    }

    /// The key as this round has found it.
    fn seen(&self) -> Seen {
        let ChangeInput { key, known, version, .. } = *self.input;
        let dropped = || Version { stamp: self.node.dropped(key), ..Version::default() };
        let is_live = self.present.is_some();
        let epoch = self.node.epochs().0;
        Seen { version: known.stored.unwrap_or_else(dropped), is_live, epoch, at: version.stamp }
    }

    /// A time that is not before that of the key's last change.
    fn changed_at(&self) -> ProgramTime {
        let stored = self.input.known.stored.unwrap_or_default();
        self.node.changed_at(self.input.key).max(stored.stamp.wall().into())
    }

    /// Ends the answer to a read, or to a lock that gets the version `locked_as`.
    fn add_tail(&mut self, locked_as: Option<Version>) {
        AnswerTail { time: self.changed_at(), locked_as, is_welcome: false }
            .encode(&mut self.evaluated.reply);
    }

    /// Reads the key, and its value if there is a `bytes_max` for that.
    fn read(&mut self, bytes_max: Option<usize>) -> CellAction {
        let seen = self.seen();
        let ChangeInput { known, version, .. } = *self.input;
        let kept = if known.is_stored_anew { Seen { version, ..seen } } else { seen };
        self.evaluated.ends_round = kept.version == version;
        let Some(bytes_max) = bytes_max else {
            return self.keep(&Answer::Found { seen, kept, value: Value::Absent });
        };
        self.answer_with(bytes_max, |value| Answer::Found { seen, kept, value });
        self.add_tail(None);
        CellAction::Keep
    }

    fn lock(&mut self, attempt: AttemptId, watched: Option<Seen>) -> CellAction {
        let seen = self.seen();
        let bytes_max = SENT_VALUE_BYTES_MAX;
        if watched.is_some_and(|watched| !watched.lasts_until(&seen)) {
            return self.read(Some(bytes_max));
        }
        if self.input.view().len() + LOCK_BYTES > VALUE_BYTES_MAX_BOUND {
            return self.keep(&Answer::Impossible);
        }
        let room_bytes = self.room().encode();
        self.answer_with(bytes_max, |value| Answer::Locked { seen, value, room_bytes });
        self.add_tail(Some(self.input.version));
        let expiry = self.present.map(|found| found.cell.expires_at);
        let marker = Lock::put(attempt, expiry, &mut self.evaluated.edit(self.input.view()));
        self.evaluated.ends_round = true;
        self.use_reserve();
        CellAction::Store(Kind::Value { expires_at: Some(marker), value_type: self.value_type() })
    }

    /// What the replicas have room for. If that is nothing, the local one stands for all in how much reserve is left.
    fn room(&self) -> Room {
        let expires = self.present.is_some_and(|found| found.cell.expires_at.is_some());
        let present_bytes = cell_bytes(self.input.key.len(), self.input.view().len(), expires);
        match (self.input.known.room_bytes, self.node.has_disk_space()) {
            (None, true) => Room::Ample,
            (Some(bytes), _) if bytes as usize > present_bytes => Room::Bytes(bytes),
            (_, has_disk_space) => Room::short(self.node.reserve_in_use(), !has_disk_space),
        }
    }

    /// Removes the attempt's `own` lock. The lock is named, and not a version, because a read may have had the same
    /// bytes agreed on anew.
    fn release(&mut self, own: Option<Lock<'_>>, new: Option<Value<'_>>) -> CellAction {
        let under = own.map(|lock| lock.under);
        seeded_bug!(AppliedWithoutLock => let under = under.or(new.map(|_| None)));
        let Some(under) = under else { return self.keep(&Answer::Released(None)) };
        let value_type = self.value_type();
        let mut value = self.evaluated.edit(self.input.view());
        value.resize(under.map_or(0, |(value, _)| value.len()));
        let before_bytes = Collection::new(value.view()).and_then(Collection::used_bytes).unwrap_or(0);
        let kind = match new {
            Some(new) => new.apply(&mut value, value_type),
            None => {
                Some(under.map_or(Kind::Tombstone, |(_, expires_at)| Kind::Value { expires_at, value_type }))
            }
        };
        if matches!(new, Some(Value::Patched(..))) && kind.is_some_and(Kind::is_collection) {
            compact(value, before_bytes, self.node.begin(0).compaction);
        }
        self.evaluated.is_edited = matches!(kind, Some(Kind::Value { .. }));
        // The value under the lock is not the one that was read. The lock stays, and raises an alert.
        let Some(kind) = kind else { return self.keep(&Answer::Impossible) };
        // The requests that have waited for the lock run before any that is queued behind this one.
        self.evaluated.ends_round = true;
        let seen = Seen { version: self.input.version, is_live: kind != Kind::Tombstone, ..self.seen() };
        Answer::Released(Some(seen)).encode(&mut self.evaluated.reply);
        self.use_reserve();
        if new.is_some() {
            self.node.notify_waiters(self.input.key, CellAction::Store(kind), None);
        }
        if self.node.announces() {
            self.evaluated.events = Step::events_in(self.input.change);
        }
        CellAction::Store(kind)
    }

    /// Stores the record. Whoever has given up on the attempt has had a majority accept a ballot above the deadline, so
    /// a commit under a lower ballot was either seen by it, or can no longer be accepted.
    fn commit(&mut self, attempt: AttemptId, record: &[u8], grows: bool) -> CellAction {
        let is_late = self.input.version.stamp.wall() > attempt.deadline;
        seeded_bug!(CommittedAfterTheDeadline => let is_late = false);
        if is_late || self.node.epochs().1 != attempt.flushed {
            return self.keep(&Answer::Untimely);
        }
        let action = self.store(Some(record), &Answer::Done);
        self.evaluated.uses_reserve &= !grows;
        action
    }

    /// Stores the record again, or a tombstone. A mere read would miss a commit that only one replica has accepted so
    /// far, and which could win later.
    fn ask(&mut self, attempt: AttemptId) -> CellAction {
        let record = self.present.map(|_| self.input.view().whole());
        let (record, answer) = (record.as_deref(), Answer::Record(record.as_deref().map(Blob)));
        seeded_bug!(RecordOnlyRead => return self.keep(&answer));
        if self.input.version.stamp.wall() <= attempt.deadline {
            return self.keep(&Answer::Untimely);
        }
        self.store(record, &answer)
    }

    fn run(
        &mut self,
        shipped: &ShippedProgram<'_>,
        blocking: Option<Try>,
        evaluator: &mut Evaluator,
        offloaded: Option<Box<OffloadedEvaluation>>,
    ) -> CellAction {
        if shipped.watched.is_some_and(|watched| !watched.lasts_until(&self.seen())) {
            return self.keep(&Answer::Ran(Outcome::aborted(shipped.setting.resp)));
        }
        let mut program = Program { blocking, ..shipped.program() };
        // A change of a user may be so new that only the node of the client knows it.
        if program.user.as_ref().is_some_and(|user| !self.node.has_rules(user)) {
            return self.keep(&Answer::NeedsMore);
        }
        shipped.keep_scripts(self.node);
        let (action, is_blocked) = match offloaded {
            Some(offloaded) => {
                *self.evaluated = offloaded.evaluated;
                (offloaded.action, offloaded.is_blocked)
            }
            None => self.evaluate(&mut program, shipped.sources.is_empty(), evaluator),
        };
        if action != CellAction::Large {
            self.node.notify_waiters(self.input.key, action, Some((&program, is_blocked)));
        }
        action
    }

    /// Evaluates a program, which `may_ask` for the sources of its scripts. Also returns whether it is a blocking
    /// command that has found nothing.
    fn evaluate(
        &mut self,
        program: &mut Program,
        may_ask: bool,
        evaluator: &mut Evaluator,
    ) -> (CellAction, bool) {
        let time = program.follow(self.changed_at());
        let mut source = OneKey::new(self.input.key, self.input.current, self.input.edits);
        let mut outcome = Outcome::default();
        let result = evaluator.evaluate(program, &mut source, self.node, &mut outcome);
        let is_blocked = outcome.blocked.is_some();
        // Other programs of this round may take as long.
        self.evaluated.ends_round = result.is_err();
        // A program that was killed must not run again with the keys that it has lacked.
        let lacks =
            source.lacks.filter(|_| !matches!(result, Err(Unfinished::Failed(ProgramError::Killed(_)))));
        let action = match (lacks, result, evaluator.writes.as_slice()) {
            (Some(Space::SCRIPTS), ..) if may_ask => self.keep(&Answer::NeedsScripts),
            (Some(_), ..) | (None, Err(Unfinished::Listing(..)), _) => self.keep(&Answer::NeedsMore),
            (None, Err(Unfinished::Large), _) => CellAction::Large,
            (None, Err(Unfinished::Failed(error)), _) => {
                self.evaluated.is_stopped = true;
                self.keep(&Answer::stopped(&error))
            }
            (None, Ok(()), _) if outcome.is_local() => self.keep(&Answer::NeedsMore),
            (None, Ok(()), writes) => {
                outcome.take_events(|_, event| {
                    self.evaluated.events.push(event);
                    true
                });
                let kept = self.keep(&Answer::of(outcome));
                writes.first().map_or(kept, |written| {
                    self.node.on_change(self.input.key, time, self.input.wall);
                    CellAction::Store(self.take_over(written.new_value()))
                })
            }
        };
        evaluator.writes.clear();
        (action, is_blocked)
    }

    /// Has the key get what a program has written, and returns the kind of its cell.
    fn take_over(&mut self, new: Option<&Edited>) -> Kind {
        let Some(&Edited { ref edits, expires_at, value_type, .. }) = new else { return Kind::Tombstone };
        self.evaluated.edit(View::new(self.input.view().parts().0, Some(edits)));
        Kind::Value { expires_at, value_type }
    }
}

/// The only key that a replica has at hand.
pub struct OneKey<'a> {
    key: &'a [u8],
    found: Option<Found<'a>>,
    /// The space of the first other key that was asked for.
    pub lacks: Option<Space>,
}

impl<'a> OneKey<'a> {
    pub fn new(key: &'a [u8], cell: Option<Cell<'a>>, edits: Option<&'a Edits>) -> Self {
        Self { key, found: found(cell, edits), lacks: None }
    }
}

impl Source for OneKey<'_> {
    fn get(&mut self, hash: KeyHash, key: &[u8]) -> Option<Found<'_>> {
        if key != self.key {
            self.lacks.get_or_insert(Space::of(key).0);
        }
        self.get_again(hash, key)
    }

    fn get_again(&self, _: KeyHash, key: &[u8]) -> Option<Found<'_>> {
        self.found.filter(|_| key == self.key)
    }
}
