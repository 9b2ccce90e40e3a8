//! The end of an attempt: its programs get their replies, or learn from it how to try again.
//!
//! Invariant: a reply leaves after the commit, or after the validation if nothing is written. The locks may still be
//! there then, but whoever meets one waits for it.

use super::keys::{Key, Locking};
use super::{Attempt, Member, Phase};
use crate::Outcome;
use crate::config::{CONTENDED_FOR, LARGE_FOR, NOTES_OF_CONFLICT_MAX, STEPS_MAX, TRAVEL_BYTES_MIN};
use crate::evaluate::Unfinished;
use crate::transaction::homes::Route;
use crate::transaction::interface::Surroundings;
use crate::transaction::job::{Job, Setback};
use crate::transaction::resolution::forget;
use crate::transaction::sink::Sink;
use annulus_command::CommandError;
use annulus_command::program_error::ProgramError;
use annulus_core::seeded_bug::seeded_bug;
use annulus_core::types::{KeyHash, Level, Timestamp};
use annulus_protocol::message::failure::Failure;

impl Attempt {
    /// Whether the replies can leave before the locks are gone. A read at `one`, which also follows writes at `all`,
    /// would not wait for those. Neither would a write that needs the memory which the attempt frees. A count of keys
    /// waits only for so many locks.
    pub(super) fn may_reply_early(&self) -> bool {
        seeded_bug!(RepliedAfterTheLocks => return false);
        let reads_past_locks =
            |member: &Member| matches!(member.job.program.setting.level, Level::One | Level::All);
        matches!(self.phase, Phase::Applying | Phase::Unlocking)
            && self.setback.is_none()
            && self.keys.all.len() <= STEPS_MAX
            && !self.members.iter().any(reads_past_locks)
            && self.keys.all.iter().all(|key| key.room.is_ample())
    }

    /// Ends it when all its steps are answered.
    pub(super) fn end(&mut self, surroundings: &Surroundings<'_>, sink: &mut Sink) {
        let leaves_locks = self.leaves_locks;
        seeded_bug!(RecordRemovedEarly => let leaves_locks = false);
        if self.phase == Phase::Applying {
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
        self.conclude(surroundings, sink);
    }

    /// Replies to the clients, or has their programs tried again.
    pub(super) fn conclude(&mut self, surroundings: &Surroundings<'_>, sink: &mut Sink) {
        sink.counts.attempts_committed +=
            u64::from(self.phase == Phase::Applying && !self.members.is_empty());
        let was_alone = self.members.len() == 1;
        for Member { mut job, is_stale, is_returned, result, used } in std::mem::take(&mut self.members) {
            let is_large = |place: &usize| self.keys.all[*place].long_bytes() >= Some(TRAVEL_BYTES_MIN);
            job.needs_home =
                job.needs_home && used.iter().any(|it| *it != used[0]) || used.iter().any(is_large);
            let result = match (self.phase, self.setback, result) {
                _ if is_stale => Ok(Outcome::aborted(job.program.setting.resp)),
                _ if is_returned => Err(ProgramError::Contended.into()),
                (Phase::InDoubt(doubt), ..) => Err(Failure::Unknown(doubt).into()),
                (_, None, _) if job.is_watch() => {
                    let watched = std::mem::take(&mut job.program.watches);
                    Ok(Outcome { reply: b"+OK\r\n".to_vec(), watched, ..Outcome::default() })
                }
                (_, None, Ok(outcome)) => Ok(outcome),
                (_, None, Err(Unfinished::Failed(error))) => Err(CommandError::from(error)),
                (.., Err(Unfinished::Failed(killed @ ProgramError::Killed(_)))) => Err(killed.into()),
                (_, Some(Setback::Crowded), Err(Unfinished::Failed(error))) if was_alone => Err(error.into()),
                (.., Err(Unfinished::Listing(name, scan))) => {
                    sink.listings.push((job, name, scan));
                    continue;
                }
                (_, None, Err(Unfinished::Large)) => unreachable!("a helper has evaluated it"),
                (_, Some(setback), _) => {
                    let setback = self.learn(&mut job, used, setback, surroundings.now, sink);
                    job.retry(setback, was_alone, surroundings, sink);
                    continue;
                }
            };
            sink.reply(&job, result);
        }
    }

    /// Records what a `setback` says about the keys that a program has `used`, and returns what it means for the
    /// program.
    fn learn(
        &self,
        job: &mut Job,
        mut used: Vec<usize>,
        setback: Setback,
        now: Timestamp,
        sink: &mut Sink,
    ) -> Setback {
        let keys = &self.keys.all;
        let is_named = |key: &Key| (key.is_contended || key.long_bytes().is_some()) && job.declares(key.hash);
        used.extend((0..keys.len()).filter(|place| is_named(&keys[*place])));
        used.sort_unstable_by_key(|place| &keys[*place].key);
        used.dedup();
        let used = used.iter().map(|place| &keys[*place]);
        if let Setback::Elsewhere(route) = setback {
            let large: Vec<&Key> = used.filter(|key| key.long_bytes().is_some()).collect();
            record_home(job, &large, |name| sink.homes.put(name, route, now, LARGE_FOR));
            return if large.is_empty() { Setback::Conflict } else { setback };
        }
        let contended: Vec<&Key> = used.filter(|key| key.is_contended).collect();
        let Some(lowest) = contended.first() else { return setback };
        let restless = contended.iter().filter(|key| key.is_restless);
        restless.clone().for_each(|key| sink.restless.put(key.hash, (), now, CONTENDED_FOR));
        // Locking only these would not help if others change as often.
        job.locks_reads |= restless.count() > usize::from(job.conflicts < 2);
        // Names that a script has made up from a guess may not come again.
        let first = contended.iter().find(|key| job.declares(key.hash));
        job.first = first.map(|key| (key.key.clone(), key.new.is_some() || key.locking != Locking::No));
        job.needs_home = true;
        let route = Route::of_contended(&lowest.key);
        record_home(job, &contended, |name| {
            sink.homes.put(name, sink.homes.get(name, now).unwrap_or(route), now, CONTENDED_FOR);
        });
        setback
    }
}

/// Passes the names to `note` by which later programs can tell that they will use some of these `keys` too.
fn record_home(job: &Job, keys: &[&Key], note: impl FnMut(KeyHash)) {
    let declared = keys.iter().map(|key| key.hash).filter(|hash| job.declares(*hash));
    let script = keys.first().filter(|_| declared.clone().next().is_none()).and_then(|_| job.script());
    declared.take(NOTES_OF_CONFLICT_MAX).chain(script).for_each(note);
}
