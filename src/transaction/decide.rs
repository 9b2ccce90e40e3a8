//! Evaluates a step at the proposer of its key.
//!
//! Invariant: like every change, a step may be evaluated several times, and only the evaluation that a majority accepts
//! counts. A step whose answer contains the version that the round gives the key ends that round, so equal versions
//! mean equal contents.

use std::sync::Arc;

use crate::cells::change::{CellAction, ChangeInput, Evaluated};
use crate::cells::lock::{AttemptId, Expiring, LOCK_BYTES, Lock};
use crate::command::mutation::Current;
use crate::message::peer::{Cell, Content, Kind};
use crate::message::settings::VALUE_BYTES_MAX_BOUND;
use crate::program::evaluate::{Environment, Evaluator, Unfinished};
use crate::program::overlay::Source;
use crate::program::watch::Seen;
use crate::program::{Outcome, Program};
use crate::protocol::resp::reply;
use crate::script::Script;
use crate::seeded_bug::seeded_bug;
use crate::space::Space;
use crate::transaction::step::{Answer, Blob, ShippedProgram, Step, expiring, value_of};
use crate::types::{Epoch, KeyHash, Stamp, Version};

/// What the evaluation of a step needs from the proposer's node.
pub(crate) trait Proposing: Environment {
    /// The present epoch, and that of the last flush.
    fn epochs(&self) -> (Epoch, Epoch);

    /// The highest stamp that a tombstone of this key may have had, if a majority has no cell of it.
    fn dropped(&self, key: &[u8]) -> Stamp;

    /// Whether the disk of the local replica takes more writes.
    fn has_disk_space(&self) -> bool;

    /// Whether the node knows a user.
    fn has_user(&self, name: &str) -> bool;
}

/// The lock of the cell on which a change is evaluated.
#[inline]
pub(crate) fn lock_of<'a>(input: &ChangeInput<'a>) -> Option<Lock<'a>> {
    let (value, expires_at) = value_in(input.current?)?;
    Lock::of(value, expires_at)
}

const fn value_in(cell: Cell<'_>) -> Option<Expiring<'_>> {
    let Content::Value { value, expires_at } = cell.content else { return None };
    Some((value, expires_at))
}

/// Evaluates the step in `input`.
pub(crate) fn decide<N: Proposing>(
    input: &ChangeInput<'_>,
    (evaluator, node): (&mut Evaluator, &mut N),
    evaluated: &mut Evaluated,
) -> CellAction {
    let mut deciding = Deciding { input, present: input.current.and_then(value_in), node, evaluated };
    let Some(step) = Step::decode(input.change) else { return deciding.keep(&Answer::Impossible) };
    match (step, lock_of(input)) {
        (Step::Run(_) | Step::Read { waits: true, .. }, Some(_)) => CellAction::Wait { locks: false },
        (Step::Lock { waits: true, .. }, Some(_)) => CellAction::Wait { locks: true },
        (Step::Read { .. } | Step::Lock { .. }, Some(lock)) => deciding.keep(&Answer::Held(lock.attempt)),
        (Step::Run(shipped), None) => deciding.run(&shipped, evaluator),
        (Step::Read { wants_value, .. }, None) => deciding.read(wants_value),
        (Step::Lock { attempt, watched, .. }, None) => deciding.lock(attempt, watched),
        (Step::Release { attempt, new }, lock) => {
            deciding.release(lock.filter(|lock| lock.attempt == attempt), new.map(expiring))
        }
        (Step::Commit { attempt, record, grows }, _) => deciding.commit(attempt, record.0, grows),
        (Step::Ask { attempt }, _) => deciding.ask(attempt),
        (Step::Forget, _) if input.current.is_none() => deciding.keep(&Answer::Done),
        (Step::Forget, _) => deciding.store(None, &Answer::Done),
    }
}

struct Deciding<'d, N> {
    input: &'d ChangeInput<'d>,
    present: Option<Expiring<'d>>,
    node: &'d mut N,
    evaluated: &'d mut Evaluated,
}

impl<N: Proposing> Deciding<'_, N> {
    fn keep(&mut self, answer: &Answer<'_>) -> CellAction {
        answer.encode(&mut self.evaluated.reply);
        CellAction::Keep
    }

    /// Stores a value or a tombstone, for which the reserve of repairs may be used.
    fn store(&mut self, new: Option<Expiring<'_>>, answer: &Answer<'_>) -> CellAction {
        answer.encode(&mut self.evaluated.reply);
        self.use_reserve();
        let Some((value, expires_at)) = new else { return CellAction::Store(Kind::Tombstone) };
        let mut made = self.evaluated.take_value();
        made.extend_from_slice(value);
        self.evaluated.set_value(made);
        CellAction::Store(Kind::Value { expires_at })
    }

    fn use_reserve(&mut self) {
        self.evaluated.uses_reserve = true;
        seeded_bug!(TransactionsWithoutReserve => self.evaluated.uses_reserve = false);
    }

    /// The key as this round has found it.
    fn seen(&self) -> Seen {
        let ChangeInput { key, known, version, .. } = *self.input;
        let dropped = || Version { stamp: self.node.dropped(key), ..Version::default() };
        let (is_live, epoch) = (self.present.is_some(), self.node.epochs().0);
        Seen { version: known.stored.unwrap_or_else(dropped), is_live, epoch, at: version.stamp }
    }

    fn read(&mut self, wants_value: bool) -> CellAction {
        let (seen, ChangeInput { known, version, .. }) = (self.seen(), *self.input);
        let kept = if known.is_stored_anew { Seen { version, ..seen } } else { seen };
        self.evaluated.ends_round = kept.version == version;
        self.keep(&Answer::Found { seen, kept, value: value_of(self.present.filter(|_| wants_value)) })
    }

    fn lock(&mut self, attempt: AttemptId, watched: Option<Seen>) -> CellAction {
        let (seen, under) = (self.seen(), self.present);
        if watched.is_some_and(|watched| !watched.lasts_until(&seen)) {
            return self.read(true);
        }
        let bytes = under.map_or(0, |(value, _)| value.len());
        if bytes + LOCK_BYTES > VALUE_BYTES_MAX_BOUND {
            return self.keep(&Answer::Impossible);
        }
        let room_bytes = if self.node.has_disk_space() { self.input.known.room_bytes } else { Some(0) };
        Answer::Locked { seen, value: value_of(under), room_bytes }.encode(&mut self.evaluated.reply);
        let mut made = self.evaluated.take_value();
        let marker = Lock { attempt, under }.put(&mut made);
        self.evaluated.set_value(made);
        self.evaluated.changed = under.map(|_| bytes..bytes + LOCK_BYTES);
        self.evaluated.ends_round = true;
        self.use_reserve();
        CellAction::Store(Kind::Value { expires_at: Some(marker) })
    }

    /// Removes the attempt's `own` lock. The lock is named, and not a version, because a read may have had the same
    /// bytes agreed on anew.
    fn release(&mut self, own: Option<Lock<'_>>, new: Option<Option<Expiring<'_>>>) -> CellAction {
        let new = match (own, new) {
            (Some(lock), new) => new.unwrap_or(lock.under),
            (None, _new) => {
                seeded_bug!(AppliedWithoutLock => if let Some(new) = _new {
                    return self.store(new, &Answer::Released(None));
                });
                return self.keep(&Answer::Released(None));
            }
        };
        // The requests that have waited for the lock run before any that is queued behind this one.
        self.evaluated.ends_round = true;
        let seen = Seen { version: self.input.version, is_live: new.is_some(), ..self.seen() };
        self.store(new, &Answer::Released(Some(seen)))
    }

    /// Stores the record. Whoever has given up on the attempt has had a majority accept a ballot above the deadline, so
    /// a commit under a lower ballot was either seen by it, or can no longer be accepted.
    fn commit(&mut self, attempt: AttemptId, record: &[u8], grows: bool) -> CellAction {
        let is_late = self.input.version.stamp.wall() > attempt.deadline;
        seeded_bug!(CommittedAfterTheDeadline => let is_late = false);
        if is_late || self.node.epochs().1 != attempt.flushed {
            return self.keep(&Answer::Untimely);
        }
        let action = self.store(Some((record, None)), &Answer::Done);
        self.evaluated.uses_reserve &= !grows;
        action
    }

    /// Stores the record again, or a tombstone. A mere read would miss a commit that only one replica has accepted so
    /// far, and which could win later.
    fn ask(&mut self, attempt: AttemptId) -> CellAction {
        let (record, answer) = (self.present, Answer::Record(self.present.map(|(record, _)| Blob(record))));
        seeded_bug!(RecordOnlyRead => return self.keep(&answer));
        if self.input.version.stamp.wall() <= attempt.deadline {
            return self.keep(&Answer::Untimely);
        }
        self.store(record, &answer)
    }

    fn run(&mut self, shipped: &ShippedProgram<'_>, evaluator: &mut Evaluator) -> CellAction {
        if shipped.watched.is_some_and(|watched| !watched.lasts_until(&self.seen())) {
            return self.keep(&Answer::Ran(Outcome::aborted(shipped.setting.resp)));
        }
        // A user may be so new that only the node of the client knows it.
        if shipped.user.is_some_and(|user| !self.node.has_user(user)) {
            return self.keep(&Answer::NeedsMore);
        }
        for script in shipped.sources.iter().filter_map(|source| Script::new(source.0).ok()) {
            self.node.keep_script(&Arc::new(script));
        }
        let version = self.input.current.map(|cell| cell.version).unwrap_or_default();
        let current = self.present.map(|(value, expires_at)| Current { version, expires_at, value });
        let (mut source, mut outcome) =
            (OneKey { key: self.input.key, current, lacks: None }, Outcome::default());
        let result = evaluator.evaluate(&program_of(shipped), &mut source, self.node, &mut outcome);
        // Other programs of this round may take as long.
        self.evaluated.ends_round = result.is_err();
        let action = match (source.lacks, result, evaluator.writes.as_slice()) {
            (Some(Space::SCRIPTS), ..) if shipped.sources.is_empty() => self.keep(&Answer::NeedsScripts),
            (Some(_), ..) | (None, Err(Unfinished::Listing(..)), _) => self.keep(&Answer::NeedsMore),
            (None, Err(Unfinished::Failed(error)), _) => {
                outcome = Outcome::default();
                reply::error(&mut outcome.reply, error.to_string());
                self.keep(&Answer::Ran(outcome))
            }
            (None, Ok(()), []) => self.keep(&Answer::Ran(outcome)),
            (None, Ok(()), [written, ..]) => self.store(written.new_value(), &Answer::Ran(outcome)),
        };
        evaluator.writes.clear();
        self.evaluated.uses_reserve = false;
        action
    }
}

fn program_of(shipped: &ShippedProgram<'_>) -> Program {
    let (setting, user) = (shipped.setting, shipped.user.map(str::to_owned));
    let (mut program, mut words) = (Program { setting, user, ..Program::default() }, shipped.words.iter());
    for length in &shipped.lengths {
        program.commands.push(words.by_ref().take(*length as usize).map(|word| word.0));
    }
    program
}

/// The only key that a proposer has at hand.
struct OneKey<'a> {
    key: &'a [u8],
    current: Option<Current<'a>>,
    /// The space of the first other key that was asked for.
    lacks: Option<Space>,
}

impl Source for OneKey<'_> {
    fn get(&mut self, _: KeyHash, key: &[u8]) -> Option<Current<'_>> {
        if key != self.key {
            self.lacks.get_or_insert(Space::of(key).0);
        }
        self.current.filter(|_| key == self.key)
    }
}
