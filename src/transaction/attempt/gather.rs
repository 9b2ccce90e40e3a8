//! The first phase of an attempt: finds out which keys its programs use, locks those that they write, and reads the
//! others.
//!
//! Invariant: a step waits for another attempt only while this one holds no lock, or only locks on lower keys, so no
//! attempts wait in a circle. Watches are checked before anything is locked, because a lock gives a key a new version
//! and would fail the watches of others.

use std::time::Duration;

use super::keys::{Locking, Miss, View};
use super::{Attempt, Member};
use crate::cells::lock::AttemptId;
use crate::command::demand::Portion;
use crate::command::program_error::ProgramError;
use crate::config::program::{
    ALLOWANCE_MAX, DEADLINE_TENTHS, DOUBLINGS_MAX, PASSES_MAX, TIME_PER_KEY, TIME_PER_KIB,
};
use crate::program::Outcome;
use crate::program::evaluate::{Environment, Evaluator, Unfinished};
use crate::program::overlay::WriteLimit;
use crate::transaction::interface::{LocalCells, Surroundings};
use crate::transaction::job::Setback;
use crate::transaction::sink::Sink;
use crate::transaction::step::Step;
use crate::types::{KeyHash, Stamp};

/// How far an attempt has come.
pub(super) enum Gathered {
    /// The last evaluation has had all keys at hand.
    All,
    Some,
    /// Its only program must be evaluated aside, on the values that it has borrowed.
    Large,
}

impl Attempt {
    /// Reads the watched keys.
    pub(super) fn read_watched(&mut self, surroundings: &Surroundings<'_>) {
        for (number, Member { job, .. }) in self.members.iter().enumerate() {
            for (index, watch) in job.program.watches.iter().enumerate() {
                let hash = KeyHash::of(&watch.key, surroundings.hash_seed);
                let place = self.keys.place(hash, &watch.key);
                let watchers = &mut self.keys.all[place].watchers;
                if watchers.is_empty() {
                    self.window.add(
                        place,
                        &watch.key,
                        &Step::Read { waits: true, wants_value: !job.is_watch() },
                    );
                }
                watchers.push((number, index));
            }
        }
    }

    /// Takes the next steps towards a complete evaluation.
    pub(super) fn gather(&mut self, surroundings: &mut Surroundings<'_>, sink: &mut Sink) -> Gathered {
        if !std::mem::take(&mut self.is_evaluated) {
            if self.lock_next_ordered(surroundings, sink) {
                return Gathered::Some;
            }
            let has_values = self.borrow_values(surroundings);
            let Surroundings { evaluator, environment, local, .. } = surroundings;
            self.passes += usize::from(has_values);
            if has_values && !self.evaluate(evaluator, *environment, *local) {
                return Gathered::Large;
            }
            self.settle();
            if !has_values {
                return Gathered::Some;
            }
        }
        if self.setback.is_some() {
            return Gathered::Some;
        }
        let lacks =
            |key: &&super::keys::Key| key.seen.is_none() || key.new.is_some() && key.locking == Locking::No;
        let (to_lock, to_read): (Vec<_>, Vec<_>) = self
            .keys
            .all
            .iter()
            .enumerate()
            .filter(|(_, key)| lacks(key))
            .partition(|(_, key)| key.new.is_some());
        if to_lock.is_empty() && to_read.is_empty() {
            return Gathered::All;
        }
        if self.passes > PASSES_MAX {
            self.fail(ProgramError::TooManyPasses);
            return Gathered::Some;
        }
        // Of two attempts that have watched the same keys, one gets the lowest, and the other has then locked nothing.
        let is_watched = self.id.is_none() && to_lock.iter().any(|(_, key)| !key.watchers.is_empty());
        let first =
            to_lock.iter().min_by_key(|(_, key)| &key.key).filter(|_| is_watched).map(|(place, _)| *place);
        let to_lock =
            first.map_or_else(|| to_lock.iter().map(|(place, _)| *place).collect(), |first| vec![first]);
        for (place, key) in to_read {
            self.window.add(place, &key.key, &Step::Read { waits: false, wants_value: true });
        }
        to_lock.into_iter().for_each(|place| self.lock(place, false, surroundings, sink));
        Gathered::Some
    }

    /// Ends an evaluation, and returns the values that were borrowed for it.
    fn settle(&mut self) {
        self.keys.all.iter_mut().for_each(super::keys::Key::settle);
    }

    /// Makes the evaluation that was too large, in an `environment` without that limit.
    pub(in crate::transaction) fn evaluate_aside(
        &mut self,
        evaluator: &mut Evaluator,
        environment: &mut dyn Environment,
        local: &dyn LocalCells,
    ) {
        self.is_evaluated = self.evaluate(evaluator, environment, local);
        self.settle();
    }

    /// Gives later locks and attempts time for evaluations that take so long.
    pub(in crate::transaction) fn allow_for(&mut self, evaluation: Duration) {
        for Member { job, .. } in &mut self.members {
            job.allowance = job.allowance.max((2 * evaluation).min(ALLOWANCE_MAX));
        }
    }

    /// Has all values at hand for a new evaluation. Returns `false` if the local replica lacks one: the attempt then
    /// waits for one more answer, and fetches the value if that has not helped.
    fn borrow_values(&mut self, surroundings: &Surroundings<'_>) -> bool {
        let mut has_all = true;
        for (place, key) in self.keys.all.iter_mut().enumerate() {
            key.new = None;
            let Err(miss) = key.borrow(surroundings.local, self.id, surroundings.wall) else { continue };
            has_all = false;
            match miss {
                Miss::Overtaken => (key.is_contended, self.setback) = (true, Some(Setback::Conflict)),
                Miss::Behind if !std::mem::replace(&mut key.has_waited, true) => {
                    self.window.add(place, &key.key, &Step::Read { waits: false, wants_value: true });
                }
                Miss::Behind | Miss::Absent => {
                    self.window.add(place, &key.key, &Step::Fetch { attempt: self.id });
                }
            }
        }
        has_all
    }

    /// Locks the lowest of the contended keys that is not locked yet; returns `false` if there is none.
    fn lock_next_ordered(&mut self, surroundings: &mut Surroundings<'_>, sink: &mut Sink) -> bool {
        if self.passes > 0 {
            return false;
        }
        let Self { members, keys, .. } = self;
        let ordered = members.iter().filter(|member| !member.is_stale).flat_map(|member| &member.job.ordered);
        let place_of = |key: &'_ [u8]| keys.place(KeyHash::of(key, surroundings.hash_seed), key);
        let places: Vec<usize> = ordered.map(|key| &**key).map(place_of).collect();
        let unlocked = places.into_iter().filter(|place| self.keys.all[*place].locking == Locking::No);
        let next = unlocked.min_by_key(|place| &self.keys.all[*place].key);
        next.inspect(|place| self.lock(*place, true, surroundings, sink)).is_some()
    }

    fn lock(&mut self, place: usize, waits: bool, surroundings: &mut Surroundings<'_>, sink: &mut Sink) {
        let attempt = self.id.unwrap_or_else(|| self.new_id(surroundings, sink));
        let (key, members) = (&mut self.keys.all[place], &self.members);
        let is_watched = key.watchers.iter().any(|(member, _)| !members[*member].is_stale);
        key.locking = Locking::Sent;
        self.window.add(
            place,
            &key.key,
            &Step::Lock { attempt, waits, watched: key.seen.filter(|_| is_watched) },
        );
    }

    /// Gives the attempt its id. Its deadline counts from the first lock, and grows with its size.
    fn new_id(&mut self, surroundings: &mut Surroundings<'_>, sink: &mut Sink) -> AttemptId {
        let bytes: usize = self.keys.all.iter().map(super::keys::Key::sent_bytes).sum();
        let size = TIME_PER_KEY * self.keys.all.len() as u32 + TIME_PER_KIB * (bytes >> 10) as u32;
        let (mut allowance, mut doublings) = (Duration::ZERO, 0);
        for Member { job, .. } in &mut self.members {
            job.allowance = job.allowance.max(size);
            (allowance, doublings) = (allowance.max(job.allowance), doublings.max(job.doublings));
        }
        let time =
            (surroundings.timeout * DEADLINE_TENTHS / 10 + allowance) * (1 << doublings.min(DOUBLINGS_MAX));
        let number = &mut *surroundings.last_number;
        number.stamp = Stamp(number.stamp.0 + 1).max(Stamp::at(surroundings.wall));
        let (deadline, flushed) = (surroundings.wall.after(time), surroundings.flushed);
        sink.counts.attempts += 1;
        *self.id.insert(AttemptId { number: *number, deadline, flushed, durable: self.durable })
    }

    /// Evaluates the programs one after the other, each on the result of those before. Returns `false` if there is
    /// one, and that is large.
    fn evaluate(
        &mut self,
        evaluator: &mut Evaluator,
        environment: &mut dyn Environment,
        local: &dyn LocalCells,
    ) -> bool {
        let Self { members, keys, setback, share, .. } = self;
        *share = Portion::Whole;
        let (is_alone, mut written_bytes, limit) = (members.len() == 1, 0, environment.begin(0).writes);
        let keys_max =
            if let WriteLimit::Record { keys_max, .. } = limit { keys_max } else { usize::MAX / 2 };
        for (number, member) in members.iter_mut().enumerate() {
            let (program, mut outcome) = (&member.job.program, Outcome::default());
            member.used.clear();
            let is_watcher =
                |key: &&super::keys::Key| key.watchers.iter().any(|(watcher, _)| *watcher == number);
            // A key that an earlier program of the attempt has written counts as changed.
            let is_overtaken = || keys.all.iter().filter(is_watcher).any(|key| key.new.is_some());
            if member.is_stale || !program.watches.is_empty() && is_overtaken() {
                member.result = Ok(Outcome::aborted(program.setting.resp));
                continue;
            }
            let view = &mut View { keys, local, now: program.setting.now, used: &mut member.used, keys_max };
            let result = evaluator.evaluate(program, view, environment, &mut outcome);
            for written in evaluator.writes.as_slice().iter().filter(|_| result.is_ok()) {
                let place = keys.place(written.hash(), &written.key);
                let new = written.new_value().cloned();
                written_bytes += written.key.len() + new.as_ref().map_or(0, |new| new.edits.held_bytes());
                keys.all[place].new = Some(new);
            }
            *share = evaluator.writes.share().min(*share);
            evaluator.writes.clear();
            let is_slow = environment.is_slow();
            let is_large = limit.exceeded_by(written_bytes, 0).is_some();
            if !is_alone && (result.is_err() || is_slow || is_large) {
                *setback = Some(Setback::Crowded);
                return true;
            }
            if matches!(result, Err(Unfinished::Large)) {
                return false;
            }
            member.result = result.map(|()| outcome);
        }
        if self.keys.all.len() > keys_max {
            self.fail(ProgramError::TooManyKeys(keys_max));
        } else if let [Member { result: Err(Unfinished::Listing(..)), .. }] = self.members[..] {
            self.setback = Some(Setback::Crowded);
        } else if let [Member { result: Err(Unfinished::Failed(ProgramError::Killed)), .. }] =
            self.members[..]
        {
            // It must not run again when the keys that it has lacked are at hand.
            self.fail(ProgramError::Killed);
        }
        true
    }

    /// Ends the attempt, because it has exceeded a limit whatever the keys hold.
    pub(super) fn fail(&mut self, error: ProgramError) {
        self.setback = Some(Setback::Crowded);
        if let [member] = &mut self.members[..] {
            member.result = Err(Unfinished::Failed(error));
        }
    }
}
