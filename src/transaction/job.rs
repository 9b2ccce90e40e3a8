//! A client's program across its attempts.
//!
//! Invariant: a program is tried again only after an attempt that surely had no effect, and only for a bounded time.

use std::collections::BTreeSet;
use std::time::Duration;

use crate::command::CommandError;
use crate::command::demand::Purpose;
use crate::command::program_error::ProgramError;
use crate::command::spec::{Flags, Subject, entry, find};
use crate::config::program::{ALLOWANCE_MAX, FAILURE_PAUSE, FAILURES_MAX, TIME_PER_KEY, TIMEOUTS_MAX};
use crate::message::failure::{Cause, Failure};
use crate::program::Program;
use crate::transaction::interface::{ProgramTag, Surroundings};
use crate::transaction::sink::Sink;
use crate::types::{KeyHash, Timestamp};

/// With which other programs one may share an attempt.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Company {
    Any,
    /// Those with a key in common, because an attempt on many keys has met another transaction.
    Related,
    /// None, because an attempt has failed and one program may be the reason.
    None,
}

/// Why an attempt has ended without effect.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Setback {
    /// Another transaction or a write was in the way.
    Conflict,
    /// The commit came after the deadline.
    Late,
    /// Its programs are too large or too slow together.
    Crowded,
    /// The writes need more memory than the replicas have or can make.
    NoRoom,
    /// Replicas have refused a step, or have not answered it.
    Failed(Cause),
}

impl From<Failure> for Setback {
    fn from(failure: Failure) -> Self {
        match failure {
            Failure::Refused(cause) => Self::Failed(cause),
            // A lock of unknown outcome changes no value.
            Failure::Unknown(_) => Self::Failed(Cause::TooFewAgreed),
        }
    }
}

pub(super) struct Job {
    pub(super) tag: ProgramTag,
    pub(super) program: Program,
    /// The hashes of the keys that it names or watches.
    pub(super) declared: Vec<KeyHash>,
    /// The keys that are locked first, one after the other, because they were contended.
    pub(super) ordered: BTreeSet<Box<[u8]>>,
    pub(super) company: Company,
    /// Number of attempts that were too slow.
    pub(super) doublings: u32,
    failures: u32,
    pub(super) begun: Timestamp,
    /// The time that its size adds to its attempts.
    pub(super) allowance: Duration,
    pub(super) not_before: Timestamp,
}

impl Job {
    /// Also returns its key if it names or watches exactly one.
    pub(super) fn new(
        tag: ProgramTag,
        program: Program,
        surroundings: &Surroundings<'_>,
    ) -> (Self, Option<Vec<u8>>) {
        let (mut declared, mut first, mut is_only) = (Vec::new(), None::<Vec<u8>>, true);
        let mut add = |key: &[u8]| {
            declared.push(KeyHash::of(key, surroundings.hash_seed));
            is_only &= first.get_or_insert_with(|| key.to_vec()) == key;
        };
        program.for_each_declared(&mut Vec::new(), &mut add);
        program.watches.iter().for_each(|watch| add(&watch.key));
        declared.sort_unstable_by_key(|hash| hash.0);
        declared.dedup();
        let job = Self {
            tag,
            program,
            allowance: TIME_PER_KEY * declared.len() as u32,
            declared,
            ordered: BTreeSet::new(),
            company: Company::Any,
            doublings: 0,
            failures: 0,
            begun: surroundings.now,
            not_before: Timestamp::default(),
        };
        (job, first.filter(|_| is_only))
    }

    /// Whether it only reads the keys that a client begins to watch.
    pub(super) fn is_watch(&self) -> bool {
        !self.program.setting.is_block && self.program.commands.is_empty()
    }

    /// Whether none of its commands can change a key.
    pub(super) fn only_reads(&self) -> bool {
        let mut specs =
            self.program.commands.iter().map(|arguments| arguments.get(0).and_then(find).map(entry));
        specs.all(|spec| spec.is_some_and(|spec| spec.flags.has(Flags::READONLY)))
    }

    /// Whether it may be entitled to the reserve of full nodes.
    pub(super) fn may_drain(&self) -> bool {
        self.program.commands.iter().any(|arguments| {
            arguments.get(0).and_then(find).map(entry).is_some_and(|spec| {
                matches!(spec.subject, Subject::Program(_))
                    || spec.writes() && spec.purpose(&arguments) != Purpose::Adds
            })
        })
    }

    /// Whether no further attempt may begin.
    pub(super) fn is_overdue(&self, surroundings: &Surroundings<'_>) -> bool {
        surroundings.now >= self.begun.after((surroundings.timeout + 2 * self.allowance) * TIMEOUTS_MAX)
    }

    /// Has it tried again after a `setback`, or refuses it. `was_alone` says whether the attempt had no other program.
    pub(super) fn retry(
        mut self,
        setback: Setback,
        was_alone: bool,
        surroundings: &Surroundings<'_>,
        sink: &mut Sink,
    ) {
        let mut error: CommandError = ProgramError::Contended.into();
        match setback {
            Setback::Conflict => self.company = self.company.max(Company::Related),
            Setback::Late => {
                self.doublings += 1;
                // A node that is slow for its size, such as a busy one, needs more than a doubling.
                self.allowance = (4 * self.allowance).min(ALLOWANCE_MAX).max(self.allowance);
            }
            Setback::Crowded => self.company = Company::None,
            Setback::NoRoom => {
                (self.company, error) = (Company::None, Failure::Refused(Cause::OutOfMemory).into());
                self.failures += if was_alone { FAILURES_MAX + 1 } else { 0 };
            }
            Setback::Failed(cause) => {
                let lacks_memory = matches!(cause, Cause::OutOfMemory | Cause::DeadCells);
                self.failures += match (was_alone, lacks_memory) {
                    (false, _) => 0,
                    (true, true) if surroundings.evicted_bytes_max.is_some() => 0,
                    (true, true) => FAILURES_MAX + 1,
                    (true, false) => 1,
                };
                (self.company, self.not_before) = (Company::None, surroundings.now.after(FAILURE_PAUSE));
                error = Failure::Refused(cause).into();
            }
        }
        if self.failures > FAILURES_MAX || self.is_overdue(surroundings) {
            return sink.reply(&self, Err(error));
        }
        sink.again.push(self);
    }
}
