//! Evaluates the programs of an attempt, each on the result of those before.
//!
//! Invariant: a worker evaluates only for a moment, and leaves the rest to a helper. A program that fails, or that
//! takes long, makes the others leave the attempt, so that none fails or waits because of another.

use std::time::Duration;

use super::keys::{Key, View};
use super::{Attempt, Member};
use crate::Outcome;
use crate::config::{ALLOWANCE_MAX, COMMAND_BATCH_TIME_MAX, SLOW_GROUP_PARTS};
use crate::evaluate::{Environment, Evaluator, Unfinished};
use crate::overlay::WriteLimit;
use crate::transaction::interface::LocalCells;
use crate::transaction::job::Setback;
use annulus_command::program_error::ProgramError;
use annulus_core::seeded_bug::seeded_bug;
use annulus_value::demand::Portion;

/// After this time a helper evaluates the programs of an attempt, …
const BATCH_TIME_ON_WORKER_MAX: Duration = Duration::from_millis(2);

/// … and after this one they are divided among several attempts.
const BATCH_TIME_MAX: Duration = Duration::from_millis(100);

impl Attempt {
    /// Ends an evaluation, and returns the values that were borrowed for it.
    pub(super) fn settle(&mut self) {
        self.keys.all.iter_mut().for_each(Key::settle);
    }

    /// Makes the evaluation that was too large, in an `environment` without that limit.
    pub(in crate::transaction) fn evaluate_offloaded(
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

    /// Evaluates the programs. Returns `false` if they are too large for this thread.
    pub(super) fn evaluate(
        &mut self,
        evaluator: &mut Evaluator,
        environment: &mut dyn Environment,
        local: &dyn LocalCells,
    ) -> bool {
        let Self { members, keys, setback, share, time, .. } = self;
        *share = Portion::Whole;
        *time = self.changed_at;
        keys.all.iter_mut().for_each(|key| (key.new, key.is_used) = (None, false));
        let is_alone = members.len() == 1;
        let limits = environment.begin(0);
        let mut written_bytes = 0;
        let mut elapsed = Duration::ZERO;
        let keys_max =
            if let WriteLimit::Record { keys_max, .. } = limits.writes { keys_max } else { usize::MAX / 2 };
        for (number, member) in members.iter_mut().enumerate() {
            if limits.steps_max.is_some() && elapsed > BATCH_TIME_ON_WORKER_MAX {
                return false;
            }
            *time = member.job.program.follow(*time);
            let program = &member.job.program;
            let mut outcome = Outcome::default();
            member.used.clear();
            let is_watcher = |key: &&Key| key.watchers.iter().any(|(watcher, _)| *watcher == number);
            // A key that an earlier program of the attempt has written counts as changed.
            let is_overtaken = || keys.all.iter().filter(is_watcher).any(|key| key.new.is_some());
            if member.is_stale || !program.watches.is_empty() && is_overtaken() {
                member.result = Ok(Outcome::aborted(program.setting.resp));
                continue;
            }
            let now = program.setting.now;
            let view = &mut View { keys, local, now, used: &mut member.used, keys_max, is_alone };
            let result = evaluator.evaluate(program, view, environment, &mut outcome);
            member.is_returned = member.job.is_visitor() && outcome.is_local();
            for written in
                evaluator.writes.as_slice().iter().filter(|_| result.is_ok() && !member.is_returned)
            {
                let place = keys.place(written.hash(), &written.key);
                let new = written.new_value().cloned();
                written_bytes +=
                    written.key.len() + new.as_ref().map_or(0, |new| new.edits.allocated_bytes());
                keys.all[place].new = Some(new);
                keys.all[place].is_used = true;
            }
            *share = evaluator.writes.share().min(*share);
            evaluator.writes.clear();
            seeded_bug!(LargeScriptSharesNoAttempt => if !is_alone && matches!(result, Err(Unfinished::Large)) {
                *setback = Some(Setback::Crowded);
                return true;
            });
            match result {
                Err(Unfinished::Large) => return false,
                // It must not run again, not even when the keys that it has lacked are at hand.
                Err(killed @ Unfinished::Failed(ProgramError::Killed(_))) => {
                    member.result = Err(killed);
                    *setback = Some(Setback::Regrouped);
                    return true;
                }
                _ => {}
            }
            elapsed += environment.elapsed();
            let is_slow = elapsed > BATCH_TIME_MAX
                || matches!(result, Err(Unfinished::Failed(ProgramError::TooSlow(_))));
            if !is_alone && is_slow {
                self.divide((environment.elapsed() > COMMAND_BATCH_TIME_MAX).then_some(number));
                return true;
            }
            let is_much = limits.writes.exceeded_by(written_bytes, 0).is_some();
            if !is_alone && (result.is_err() || is_much) {
                *setback = Some(Setback::Crowded);
                return true;
            }
            member.result = result.map(|()| outcome);
        }
        self.check_outcome(keys_max);
        true
    }

    /// Ends an attempt whose programs are too slow together. They form smaller groups, without the `slow` one.
    fn divide(&mut self, slow: Option<usize>) {
        let group_max = self.members.len().div_ceil(SLOW_GROUP_PARTS);
        seeded_bug!(SlowAttemptRunsOneByOne => let group_max = 1);
        for (number, Member { job, .. }) in self.members.iter_mut().enumerate() {
            job.group_max = if slow == Some(number) { 1 } else { group_max };
        }
        self.setback = Some(Setback::Regrouped);
    }

    /// Ends the attempt if further keys would not help its evaluation.
    fn check_outcome(&mut self, keys_max: usize) {
        match self.members[..] {
            _ if self.keys.all.len() > keys_max => self.fail(ProgramError::TooManyKeys(keys_max)),
            [Member { result: Err(Unfinished::Listing(..)), .. }] => self.setback = Some(Setback::Crowded),
            _ => {}
        }
    }

    /// Ends the attempt, because it has exceeded a limit whatever the keys hold.
    pub(super) fn fail(&mut self, error: ProgramError) {
        self.setback = Some(Setback::Crowded);
        if let [member] = &mut self.members[..] {
            member.result = Err(Unfinished::Failed(error));
        }
    }
}
