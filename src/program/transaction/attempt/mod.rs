//! One attempt to carry out programs across their keys.
//!
//! Invariants: a lock is sent once; after an unknown outcome the attempt ends, and the next one has another id. When
//! all locks and reads have been answered, every key is read again, and the programs take effect at a moment just
//! before that. Once the commit may have been accepted, the attempt is neither repeated nor refused nor unlocked.

mod ending;
mod evaluation;
mod gather;
mod keys;

use std::collections::BTreeMap;

use crate::Outcome;
use crate::evaluate::Unfinished;
use crate::time::ProgramTime;
use crate::transaction::batches::DeclaredKeys;
use crate::transaction::interface::{Output, Surroundings};
use crate::transaction::job::{Job, Setback};
use crate::transaction::room::{Need, Room};
use crate::transaction::sink::{Progress, Sink};
use crate::transaction::step::{Answer, AnswerTail, Blob, Record, Step, StepTail, record_key};
use crate::transaction::window::Window;
use crate::watch::Seen;
use annulus_command::program_error::ProgramError;
use annulus_core::cells::lock::AttemptId;
use annulus_core::invariant::{assert_invariants, first_violation};
use annulus_core::notification::KeyEvent;
use annulus_core::seeded_bug::seeded_bug;
use annulus_core::types::WriterId;
use annulus_protocol::message::failure::{Cause, Doubt, Failure};
use annulus_value::demand::Portion;
use gather::Gathered;
use keys::{Key, Keys, Locking, Present};

/// For so many evaluations the time of an attempt follows the changes that it finds.
const TIMED_PASSES_MAX: usize = 6;

/// The step that validates a key at its proposer.
const READ_AGAIN: Step<'static> = Step::Read { waits: false, wants_value: false };

#[derive(Clone, Copy, PartialEq, Eq)]
enum Phase {
    New,
    Gathering,
    Validating,
    Committing,
    /// The locks are removed, without a commit.
    Unlocking,
    /// The new values take the place of the locks.
    Applying,
    /// The commit may or may not have been accepted. Those who resolve the locks will find out.
    InDoubt(Doubt),
}

/// A program of an attempt.
struct Member {
    job: Job,
    /// Whether a key that it watches has changed.
    is_stale: bool,
    /// Whether it has an outcome that only the node of its client can give, and has therefore had no effect.
    is_returned: bool,
    /// The result of its last evaluation, and the indexes of the keys that it has used in it.
    result: Result<Outcome, Unfinished>,
    used: Vec<usize>,
}

pub(super) struct Attempt {
    members: Vec<Member>,
    pub(super) declaration: Option<DeclaredKeys>,
    /// `None` until it locks a key.
    id: Option<AttemptId>,
    durable: bool,
    keys: Keys,
    window: Window,
    phase: Phase,
    /// Number of evaluations.
    passes: usize,
    /// The time of the latest change of its keys, and that of its last program.
    changed_at: ProgramTime,
    time: ProgramTime,
    /// Whether a helper has just made the last one.
    is_evaluated: bool,
    /// The least share of the reserve that any of its programs has had in the last one.
    share: Portion,
    /// Why it cannot commit.
    setback: Option<Setback>,
    /// Whether a key may still have the lock after its release.
    leaves_locks: bool,
}

impl Attempt {
    pub(super) fn new(jobs: Vec<Job>) -> Self {
        let member = |job| Member {
            job,
            is_stale: false,
            is_returned: false,
            result: Ok(Outcome::default()),
            used: Vec::new(),
        };
        Self {
            durable: jobs.iter().any(|job| job.program.setting.durable),
            members: jobs.into_iter().map(member).collect(),
            declaration: None,
            id: None,
            keys: Keys::default(),
            window: Window::default(),
            phase: Phase::New,
            passes: 0,
            changed_at: ProgramTime::default(),
            time: ProgramTime::default(),
            is_evaluated: false,
            share: Portion::Whole,
            setback: None,
            leaves_locks: false,
        }
    }

    pub(super) fn declaring(jobs: Vec<Job>, declaration: DeclaredKeys) -> Self {
        Self { declaration: Some(declaration), ..Self::new(jobs) }
    }

    /// Handles the answer to the step for the key at `place`.
    pub(super) fn answer(&mut self, place: usize, answer: Result<Answer<'_>, Failure>, tail: AnswerTail) {
        self.window.record_answer();
        match (self.phase, answer) {
            (Phase::Gathering, answer) => self.record_gathered(place, &answer, tail),
            // If the replicas have not confirmed the version, the proposer decides.
            (Phase::Validating, answer) if self.keys.all[place].version.take().is_some() => {
                if answer.is_err() {
                    self.window.add(place, &self.keys.all[place].key, &READ_AGAIN);
                }
            }
            (Phase::Validating, Ok(answer)) => self.validate(place, &answer),
            (Phase::Committing, Ok(Answer::Done)) => {}
            (Phase::Committing, Ok(_)) => self.set_back(Setback::Late),
            (Phase::Committing, Err(Failure::Unknown(doubt))) => {
                seeded_bug!(UnknownCommitUnlocked => return self.set_back(Setback::Late));
                self.phase = Phase::InDoubt(doubt);
            }
            (Phase::Validating | Phase::Committing, Err(failure)) => self.set_back(failure.into()),
            // The attempt's own lock is no change for its watches.
            (Phase::Unlocking, Ok(Answer::Released(Some(after)))) if self.setback.is_some() => {
                if let Key { seen: Some(before), locking: Locking::Held, .. } = self.keys.all[place] {
                    self.check_watches(place, before, after);
                }
            }
            (Phase::Unlocking | Phase::Applying, Ok(Answer::Released(_))) => {}
            (Phase::New | Phase::Unlocking | Phase::Applying | Phase::InDoubt(_), _) => {
                self.leaves_locks = true;
            }
        }
    }

    fn record_gathered(&mut self, place: usize, answer: &Result<Answer<'_>, Failure>, tail: AnswerTail) {
        // A script that makes the names of keys from its time would otherwise never find them all.
        if self.passes < TIMED_PASSES_MAX {
            self.changed_at = self.changed_at.max(tail.time);
        }
        let key = &mut self.keys.all[place];
        match *answer {
            // The attempt has waited for the local replica, or has fetched the value.
            Ok(Answer::Held(holder)) if Some(holder) == self.id && key.locking == Locking::Held => {}
            Ok(Answer::Under(value)) => key.value = Present::of(value),
            Ok(Answer::Found { .. } | Answer::Held(_)) if key.locking == Locking::Held => {
                key.is_contended = true;
                self.set_back(Setback::Conflict);
            }
            Err(failure) if key.locking == Locking::Held => self.set_back(failure.into()),
            Ok(Answer::Found { seen, kept, value }) => {
                key.seen = Some(kept);
                key.value = Present::of(value);
                key.locking = Locking::No;
                // No writer has made the version of a key without a cell.
                key.version = Some(kept.version).filter(|version| version.writer != WriterId::default());
                self.check_watches(place, seen, kept);
            }
            Ok(Answer::Locked { seen, value, room_bytes }) => {
                key.seen = Some(seen);
                key.value = Present::of(value);
                key.locking = Locking::Held;
                key.room = Room::decode(room_bytes);
                key.version = tail.locked_as;
                self.check_watches(place, seen, seen);
            }
            Ok(Answer::Held(holder)) => {
                key.locking = Locking::No;
                key.is_contended = true;
                for Member { job, .. } in &mut self.members {
                    job.rival_time = job.rival_time.max(holder.time());
                }
                self.set_back(Setback::Conflict);
            }
            Ok(_) => {
                key.locking = Locking::No;
                self.fail(ProgramError::WritesTooMuch(crate::config::WRITTEN_BYTES_BOUND));
            }
            Err(failure) => {
                if let Failure::Refused(_) = failure {
                    key.locking = Locking::No;
                }
                seeded_bug!(LockSentAgain => if key.locking == Locking::Sent {
                    return (key.seen, key.locking) = (None, Locking::No);
                });
                self.set_back(failure.into());
            }
        }
    }

    /// Compares the watches of a key with what was `seen` of it. Those that hold go on from `kept`.
    fn check_watches(&mut self, place: usize, seen: Seen, kept: Seen) {
        for &(member, index) in &self.keys.all[place].watchers {
            let member = &mut self.members[member];
            let is_checked = !member.job.is_watch();
            let watched = &mut member.job.program.watches[index].seen;
            member.is_stale |= is_checked && watched.is_some_and(|watched| !watched.lasts_until(&seen));
            *watched = Some(kept);
        }
    }

    /// A locked key must still have the lock, because a plain write can replace one. Any other must be unchanged.
    fn validate(&mut self, place: usize, answer: &Answer<'_>) {
        let key = &mut self.keys.all[place];
        let is_valid = match (key.locking, answer) {
            (Locking::Held, Answer::Held(holder)) => Some(*holder) == self.id,
            (Locking::No, Answer::Found { seen, .. }) => {
                key.seen.is_some_and(|first| first.lasts_until(seen))
            }
            _ => false,
        };
        seeded_bug!(LocksNotValidated => let is_valid = is_valid || key.locking == Locking::Held);
        seeded_bug!(ReadsNotValidated => let is_valid = is_valid || key.locking == Locking::No);
        if !is_valid {
            key.is_contended = true;
            key.is_restless = key.locking == Locking::No;
            self.set_back(Setback::Conflict);
        }
    }

    fn set_back(&mut self, setback: Setback) {
        self.setback.get_or_insert(setback);
    }

    /// Goes on as far as it can without further answers.
    pub(super) fn advance(
        &mut self,
        task: u32,
        surroundings: &mut Surroundings<'_>,
        sink: &mut Sink,
    ) -> Progress {
        loop {
            if self.setback.is_some() && matches!(self.phase, Phase::Gathering | Phase::Validating) {
                for place in self.window.cancel() {
                    let locking = &mut self.keys.all[place].locking;
                    *locking = if *locking == Locking::Sent { Locking::No } else { *locking };
                }
            }
            let durable = self.durable;
            seeded_bug!(AppliedBeforeSynced => let durable = durable && self.phase != Phase::Applying);
            if self.window.send(task, durable, sink) {
                return Progress::Waits;
            }
            self.phase = match self.phase {
                Phase::New => self.start(surroundings),
                Phase::Unlocking | Phase::Applying | Phase::InDoubt(_) => break,
                _ if self.setback.is_some() => self.release(Phase::Unlocking),
                Phase::Gathering if self.has_nothing_to_run() => self.release(Phase::Unlocking),
                Phase::Gathering => match self.gather(surroundings, sink) {
                    Gathered::All => self.read_all_again(),
                    Gathered::Some => Phase::Gathering,
                    Gathered::Large => return Progress::Offloaded,
                },
                Phase::Validating => self.commit(surroundings, sink),
                Phase::Committing => self.release(Phase::Applying),
            };
            assert_invariants(self.first_violation());
            if self.may_reply_early() {
                self.conclude(surroundings, sink);
            }
        }
        self.end(surroundings, sink);
        Progress::Ended
    }

    /// Whether only the answers to its last steps are missing. Later steps of its keys queue up behind those.
    pub(super) fn has_sent_all(&self) -> bool {
        self.members.is_empty() && self.window.has_sent_all()
    }

    /// Returns the first invariant that is violated when a phase begins. The work is linear in the keys, as is that of
    /// the phase.
    fn first_violation(&self) -> Option<&'static str> {
        let all = |holds: fn(&Key) -> bool| self.keys.all.iter().all(holds);
        let commits = matches!(self.phase, Phase::Committing | Phase::Applying);
        let has_gathered = commits || self.phase == Phase::Validating;
        first_violation!([
            (!self.members.is_empty(), "an attempt has a program"),
            (self.members.len() == 1 || !self.members.iter().any(|it| it.job.is_watch()), "WATCH is alone"),
            (self.id.is_some() || all(|key| key.locking == Locking::No), "a lock names its attempt"),
            (!commits || self.id.is_some(), "a record names its attempt"),
            (!has_gathered || self.setback.is_none(), "an attempt that was set back does not go on"),
            (
                !has_gathered
                    || all(|key| (key.seen.is_some() || !key.counts()) && key.locking != Locking::Sent),
                "every key has answered before the validation",
            ),
            (
                !has_gathered || all(|key| key.new.is_none() || key.locking == Locking::Held),
                "every key that is written is locked",
            ),
        ])
    }

    fn start(&mut self, surroundings: &Surroundings<'_>) -> Phase {
        // They have waited for other attempts of this worker.
        if self.members.iter().any(|member| member.job.is_overdue(surroundings)) {
            self.set_back(Setback::Conflict);
        } else {
            self.read_watched(surroundings);
        }
        Phase::Gathering
    }

    fn has_nothing_to_run(&self) -> bool {
        self.members.iter().all(|member| member.is_stale || member.job.is_watch())
    }

    fn read_all_again(&mut self) -> Phase {
        for (place, key) in self.keys.all.iter().enumerate().filter(|(_, key)| key.counts()) {
            match key.version {
                Some(version) => self.window.add_check(place, &key.key, version),
                None => self.window.add(place, &key.key, &READ_AGAIN),
            }
        }
        Phase::Validating
    }

    /// Writes the record, unless the programs have written nothing or memory is lacking.
    fn commit(&mut self, surroundings: &Surroundings<'_>, sink: &mut Sink) -> Phase {
        let keys = &self.keys.all;
        let Some(attempt) = self.id.filter(|_| keys.iter().any(|key| key.new.is_some())) else {
            return self.release(Phase::Unlocking);
        };
        let growth =
            keys.iter().map(Key::sizes).map(|(before, after)| after as i64 - before as i64).sum::<i64>();
        let locked = keys.iter().filter(|key| key.locking == Locking::Held);
        let record = Record(locked.map(|key| (Blob(&key.key), key.new_value())).collect());
        let record = record.encode();
        let need = Need { growth, record_bytes: record.len() as i64, share: self.share };
        let mut written = keys.iter().filter(|key| key.new.is_some());
        if !written.all(|key| need.is_met(key.room, key.sizes(), surroundings.reserve_bytes)) {
            let is_full = |key: &Key| matches!(key.room, Room::Short { is_disk_full: true, .. });
            let evicts = surroundings.evicted_bytes_max.is_some_and(|bytes_max| growth <= bytes_max as i64);
            if evicts && !keys.iter().any(is_full) {
                sink.outputs.push(Output::MakeRoom { bytes: growth.max(0) as usize + record.len() });
                self.set_back(Setback::Failed(Cause::OutOfMemory));
            }
            self.set_back(Setback::NoRoom);
            return self.release(Phase::Unlocking);
        }
        let grows = growth > 0 && self.share == Portion::Nothing;
        let step = Step::Commit { attempt, record: Blob(&record), grows };
        self.window.add(0, &record_key(&attempt), &step);
        Phase::Committing
    }

    /// Removes every lock that may be there; in the phase `Applying` the keys get their new values.
    fn release(&mut self, phase: Phase) -> Phase {
        let Some(attempt) = self.id else { return phase };
        let events = if phase == Phase::Applying { self.take_events() } else { BTreeMap::new() };
        for (place, key) in self.keys.all.iter().enumerate().filter(|(_, key)| key.locking != Locking::No) {
            let new = (phase == Phase::Applying).then(|| key.new_value()).flatten();
            let tail = StepTail { time: new.map(|_| self.time).unwrap_or_default(), queues_as: None };
            let step = Step::Release { attempt, new };
            match events.get(&*key.key) {
                None => self.window.add_with(place, &key.key, &step, tail),
                Some(events) => {
                    self.window.add_encoded(place, &key.key, step.encode_with_events(tail, events));
                }
            }
        }
        phase
    }

    /// Takes the events of the locked keys from the outcomes. Their proposers announce them when the locks go, which
    /// keeps them in order with the other changes of each key.
    fn take_events(&mut self) -> BTreeMap<Box<[u8]>, Vec<KeyEvent>> {
        let mut events = BTreeMap::new();
        seeded_bug!(TransactionAnnouncesAtClient => return events);
        let ran = self.members.iter_mut().filter(|member| !member.is_stale && !member.is_returned);
        for outcome in ran.filter_map(|member| member.result.as_mut().ok()).filter(|it| it.announces()) {
            if events.is_empty() {
                let locked = self.keys.all.iter().filter(|key| key.locking == Locking::Held);
                events.extend(locked.map(|key| (key.key.clone(), Vec::new())));
            }
            outcome.take_events(|key, event| events.get_mut(key).map(|list| list.push(event)).is_some());
        }
        events
    }
}
