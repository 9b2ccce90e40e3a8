//! One attempt to carry out programs across their keys.
//!
//! Invariants: a lock is sent once; after an unknown outcome the attempt ends, and the next one has another id. When
//! all locks and reads have been answered, every key is read again, and the programs take effect at a moment just
//! before that. Once the commit may have been accepted, the attempt is neither repeated nor refused nor unlocked.

mod gather;
mod keys;

use crate::cells::lock::AttemptId;
use crate::command::CommandError;
use crate::command::demand::Portion;
use crate::command::program_error::ProgramError;
use crate::config::program::ORDERED_KEYS;
use crate::invariant::{assert_invariants, first_violation};
use crate::message::failure::{Cause, Doubt, Failure};
use crate::program::Outcome;
use crate::program::evaluate::Unfinished;
use crate::program::watch::Seen;
use crate::seeded_bug::seeded_bug;
use crate::transaction::batches::Claim;
use crate::transaction::interface::{Output, Surroundings};
use crate::transaction::job::{Job, Setback};
use crate::transaction::resolution::forget;
use crate::transaction::room::{Need, Room};
use crate::transaction::sink::{Progress, Sink};
use crate::transaction::step::{Answer, Blob, Record, Step, record_key};
use crate::transaction::window::Window;
use gather::Gathered;
use keys::{Key, Keys, Locking, Present};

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
    /// The result of its last evaluation, and the indexes of the keys that it has used in it.
    result: Result<Outcome, Unfinished>,
    used: Vec<usize>,
}

pub(super) struct Attempt {
    members: Vec<Member>,
    pub(super) claim: Option<Claim>,
    /// `None` until it locks a key.
    id: Option<AttemptId>,
    durable: bool,
    keys: Keys,
    window: Window,
    phase: Phase,
    /// Number of evaluations.
    passes: usize,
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
        let member = |job| Member { job, is_stale: false, result: Ok(Outcome::default()), used: Vec::new() };
        Self {
            durable: jobs.iter().any(|job| job.program.setting.durable),
            members: jobs.into_iter().map(member).collect(),
            claim: None,
            id: None,
            keys: Keys::default(),
            window: Window::default(),
            phase: Phase::New,
            passes: 0,
            is_evaluated: false,
            share: Portion::Whole,
            setback: None,
            leaves_locks: false,
        }
    }

    pub(super) fn claiming(jobs: Vec<Job>, claim: Claim) -> Self {
        Self { claim: Some(claim), ..Self::new(jobs) }
    }

    /// Handles the answer to the step for the key at `place`.
    pub(super) fn answer(&mut self, place: usize, answer: Result<Answer<'_>, Failure>) {
        self.window.note_answer();
        match (self.phase, answer) {
            (Phase::Gathering, answer) => self.note_gathered(place, &answer),
            (Phase::Validating, Ok(answer)) => self.validate(place, &answer),
            (Phase::Committing, Ok(Answer::Done)) => {}
            (Phase::Committing, Ok(_)) => self.set_back(Setback::Late),
            (Phase::Committing, Err(Failure::Unknown(doubt))) => {
                seeded_bug!(UnknownCommitUnlocked => return self.set_back(Setback::Late));
                self.phase = Phase::InDoubt(doubt);
            }
            (Phase::Validating | Phase::Committing, Err(failure)) => self.set_back(failure.into()),
            // The attempt's own lock is no change for its watches.
            (Phase::Unlocking, Ok(Answer::Released(Some(after)))) => {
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

    fn note_gathered(&mut self, place: usize, answer: &Result<Answer<'_>, Failure>) {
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
                (key.seen, key.value, key.locking) = (Some(kept), Present::of(value), Locking::No);
                self.check_watches(place, seen, kept);
            }
            Ok(Answer::Locked { seen, value, room_bytes }) => {
                (key.seen, key.value, key.locking) = (Some(seen), Present::of(value), Locking::Held);
                key.room = Room::decode(room_bytes);
                self.check_watches(place, seen, seen);
            }
            Ok(Answer::Held(_)) => {
                (key.locking, key.is_contended) = (Locking::No, true);
                self.set_back(Setback::Conflict);
            }
            Ok(_) => {
                key.locking = Locking::No;
                self.fail(ProgramError::WritesTooMuch(crate::config::program::WRITTEN_BYTES_BOUND));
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
                    Gathered::Large => return Progress::Aside,
                },
                Phase::Validating => self.commit(surroundings, sink),
                Phase::Committing => self.release(Phase::Applying),
            };
            assert_invariants(self.first_violation());
        }
        self.end(surroundings, sink);
        Progress::Ended
    }

    /// Returns the first invariant that is violated when a phase begins. The work is linear in the keys, as is that of
    /// the phase.
    fn first_violation(&self) -> Option<&'static str> {
        let all = |holds: fn(&Key) -> bool| self.keys.all.iter().all(holds);
        let commits = matches!(self.phase, Phase::Committing | Phase::Applying);
        let has_gathered = commits || self.phase == Phase::Validating;
        first_violation!([
            (!self.members.is_empty(), "an attempt has a program"),
            (self.id.is_some() || all(|key| key.locking == Locking::No), "a lock names its attempt"),
            (!commits || self.id.is_some(), "a record names its attempt"),
            (!has_gathered || self.setback.is_none(), "an attempt that was set back does not go on"),
            (
                !has_gathered || all(|key| key.seen.is_some() && key.locking != Locking::Sent),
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
        for (place, key) in self.keys.all.iter().enumerate() {
            self.window.add(place, &key.key, &Step::Read { waits: false, wants_value: false });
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
        for (place, key) in self.keys.all.iter().enumerate().filter(|(_, key)| key.locking != Locking::No) {
            let new = (phase == Phase::Applying).then(|| key.new_value()).flatten();
            self.window.add(place, &key.key, &Step::Release { attempt, new });
        }
        phase
    }

    /// Replies to the clients, or has their programs tried again.
    fn end(&mut self, surroundings: &Surroundings<'_>, sink: &mut Sink) {
        let leaves_locks = self.leaves_locks;
        seeded_bug!(RecordRemovedEarly => let leaves_locks = false);
        if self.phase == Phase::Applying {
            sink.counts.attempts_committed += 1;
            sink.outputs.extend(self.id.as_ref().filter(|_| !leaves_locks).map(forget));
        }
        // After the deadline others remove its locks, which then looks like a conflict.
        if self.setback == Some(Setback::Conflict)
            && self.id.is_some_and(|id| surroundings.wall > id.deadline)
        {
            self.setback = Some(Setback::Late);
        }
        let is_conflict = matches!(self.setback, Some(Setback::Conflict | Setback::Late));
        sink.counts.attempts_conflicting += u64::from(is_conflict && self.id.is_some());
        let was_alone = self.members.len() == 1;
        for Member { mut job, is_stale, result, used } in std::mem::take(&mut self.members) {
            let result = match (self.phase, self.setback, result) {
                _ if is_stale => Ok(Outcome::aborted(job.program.setting.resp)),
                (Phase::InDoubt(doubt), ..) => Err(Failure::Unknown(doubt).into()),
                (_, None, _) if job.is_watch() => {
                    let watched = std::mem::take(&mut job.program.watches);
                    Ok(Outcome { reply: b"+OK\r\n".to_vec(), watched, ..Outcome::default() })
                }
                (_, None, Ok(outcome)) => Ok(outcome),
                (_, None, Err(Unfinished::Failed(error))) => Err(CommandError::from(error)),
                (_, Some(Setback::Crowded), Err(Unfinished::Failed(error))) if was_alone => Err(error.into()),
                (.., Err(Unfinished::Listing(name, scan))) => {
                    sink.listings.push((job, name, scan));
                    continue;
                }
                (_, None, Err(Unfinished::Large)) => unreachable!("a helper has evaluated it"),
                (_, Some(setback), _) => {
                    self.note_contended(&mut job, used);
                    job.retry(setback, was_alone, surroundings, sink);
                    continue;
                }
            };
            sink.reply(&job, result);
        }
    }

    /// If a program has `used` a contended key, its next attempt locks that key and its lowest keys first, in order.
    fn note_contended(&self, job: &mut Job, mut used: Vec<usize>) {
        let keys = &self.keys.all;
        let is_watched = |key: &Key| job.program.watches.iter().any(|watch| watch.key == key.key);
        used.extend((0..keys.len()).filter(|place| keys[*place].is_contended && is_watched(&keys[*place])));
        if !used.iter().any(|place| keys[*place].is_contended) {
            return;
        }
        used.sort_unstable_by_key(|place| &keys[*place].key);
        used.dedup();
        let contended = used.iter().filter(|place| keys[**place].is_contended).take(ORDERED_KEYS);
        job.ordered
            .extend(contended.chain(used.iter().take(ORDERED_KEYS)).map(|place| keys[*place].key.clone()));
    }
}
