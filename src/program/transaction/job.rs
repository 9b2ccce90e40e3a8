//! A client's program across its attempts.
//!
//! Invariant: a program is tried again only after an attempt that surely had no effect, and only for a bounded time.

use std::time::Duration;

use crate::Program;
use crate::config::{ALLOWANCE_MAX, BATCH_PROGRAMS_MAX, DEADLINE_TENTHS, TIME_PER_KEY, TIMEOUTS_MAX};
use crate::transaction::homes::Route;
use crate::transaction::interface::{ProgramTag, Surroundings};
use crate::transaction::sink::Sink;
use annulus_command::CommandError;
use annulus_command::program_error::ProgramError;
use annulus_command::spec::{Flags, Subject, entry, find};
use annulus_core::seeded_bug::seeded_bug;
use annulus_core::space::Space;
use annulus_core::types::{KeyHash, Timestamp};
use annulus_protocol::codec::resp::request::Arguments;
use annulus_protocol::message::failure::{Cause, Failure};
use annulus_value::demand::Purpose;

/// A transaction that has only met others is given up after so many operation timeouts. It gets further with time, and
/// one server would never refuse it.
const CONTENDED_TIMEOUTS_MAX: u32 = 5;

/// How often a transaction is tried again after replicas have failed it.
const FAILURES_MAX: u32 = 3;

/// Pause before it is.
const FAILURE_PAUSE: Duration = Duration::from_millis(10);

/// How often a program may be sent to a home.
const VISITS_MAX: u8 = 3;

/// Where a program may still go.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Travel {
    /// Its client is here. It may be sent to a home so many more times.
    Left(u8),
    /// It has come from another worker, and may be sent on to its large values or not.
    Visits { may_move: bool },
}

/// Why an attempt has ended without effect.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Setback {
    /// Another transaction or a write was in the way.
    Conflict,
    /// The commit came after the deadline.
    Late,
    /// Its programs are too large together, or one of them fails.
    Crowded,
    /// One of its programs leaves it, or they are too slow together.
    Regrouped,
    /// Its large values are at this home.
    Elsewhere(Route),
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
    /// Number of attempts that have met others.
    pub(super) conflicts: u32,
    /// The longest time of an attempt to whose lock it has lost. Its next attempt takes more, and so ranks higher.
    pub(super) rival_time: Duration,
    /// The contended key for which its next attempt waits first, and whether it locks that.
    pub(super) first: Option<(Box<[u8]>, bool)>,
    /// Whether it locks the keys that it only reads, because they keep changing.
    pub(super) locks_reads: bool,
    /// Maximum number of programs in its attempt. It is 1 when one has failed and this program may be the reason.
    pub(super) group_max: usize,
    pub(super) travel: Travel,
    /// The home that its last attempt has found for it.
    pub(super) route: Option<Route>,
    /// The home as which this worker has got it.
    pub(super) home: Option<Route>,
    /// Whether it has met other programs on its keys, or has used large values.
    pub(super) needs_home: bool,
    /// Number of attempts that were too slow.
    pub(super) doublings: u32,
    /// Number of attempts that have failed it alone, and whether replicas have failed any of its attempts.
    failures: u32,
    has_failed: bool,
    pub(super) begun: Timestamp,
    /// The time that its size adds to its attempts.
    pub(super) allowance: Duration,
    pub(super) not_before: Timestamp,
    /// For traces: a key at which it has waited for other programs, and until when.
    pub(super) met: Option<KeyHash>,
    pub(super) met_until: Timestamp,
}

impl Job {
    /// Also returns its key if it names or watches exactly one, and may go to that.
    pub(super) fn new(
        tag: ProgramTag,
        program: Program,
        surroundings: &Surroundings<'_>,
    ) -> (Self, Option<Vec<u8>>) {
        let may_travel = program.setting.lot.is_none();
        let mut declared = Vec::new();
        let mut first = None::<Vec<u8>>;
        let mut is_only = may_travel;
        let mut add = |key: &[u8]| {
            // All calls of a function only read its cell, so they need not wait for each other. No proposer has it.
            if Space::of(key).0 == Space::FUNCTIONS {
                is_only = false;
                return;
            }
            declared.push(KeyHash::of(key, surroundings.hash_seed));
            is_only &= first.get_or_insert_with(|| key.to_vec()) == key;
        };
        program.for_each_declared(&mut Vec::new(), &mut add);
        program.watches.iter().for_each(|watch| add(&watch.key));
        declared.sort_unstable_by_key(|hash| hash.0);
        declared.dedup();
        let mut job = Self {
            tag,
            program,
            allowance: TIME_PER_KEY * declared.len() as u32,
            declared,
            conflicts: 0,
            rival_time: Duration::ZERO,
            first: None,
            locks_reads: false,
            group_max: BATCH_PROGRAMS_MAX,
            travel: Travel::Left(if may_travel { VISITS_MAX } else { 0 }),
            route: None,
            home: None,
            needs_home: false,
            doublings: 0,
            failures: 0,
            has_failed: false,
            begun: surroundings.now,
            not_before: Timestamp::default(),
            met: None,
            met_until: Timestamp::default(),
        };
        // It asks for no values, so another program would find its keys absent.
        if job.is_watch() {
            job.group_max = 1;
        }
        (job, first.filter(|_| is_only))
    }

    /// Whether it only reads the keys that a client begins to watch.
    pub(super) fn is_watch(&self) -> bool {
        !self.program.setting.is_block && self.program.commands.is_empty()
    }

    pub(super) const fn is_visitor(&self) -> bool {
        matches!(self.travel, Travel::Visits { .. })
    }

    /// Whether it can go to another worker. Listings stay with its client, and WATCH gains nothing.
    pub(super) fn may_travel(&self) -> bool {
        matches!(self.travel, Travel::Left(1..) | Travel::Visits { may_move: true })
            && self.program.listings.len() == 0
            && !self.is_watch()
    }

    /// Its home, if an epoch has given that to another node. The attempts of both nodes would keep meeting.
    pub(super) fn moved_home(&self, surroundings: &Surroundings<'_>) -> Option<Route> {
        seeded_bug!(FormerHomeCompetes => return None);
        let has_moved =
            |home: &Route| home.node(surroundings).is_some_and(|it| it != surroundings.placement.own());
        self.home.filter(|_| self.may_travel()).filter(has_moved)
    }

    /// The first of its keys that is `wanted`.
    pub(super) fn find_key(&self, wanted: impl Fn(&[u8]) -> bool) -> Option<Vec<u8>> {
        let mut found = self.first.as_ref().map(|(key, _)| key.to_vec()).filter(|key| wanted(key));
        self.program.for_each_declared(&mut Vec::new(), |key| {
            found = found.take().or_else(|| wanted(key).then(|| key.to_vec()));
        });
        found
    }

    pub(super) fn declares(&self, hash: KeyHash) -> bool {
        self.declared.binary_search_by_key(&hash.0, |it| it.0).is_ok()
    }

    /// Has it wait for the attempts of this worker that declare a key or a script, as if it named that.
    pub(super) fn declare(&mut self, hash: KeyHash) {
        if let Err(place) = self.declared.binary_search_by_key(&hash.0, |it| it.0) {
            self.declared.insert(place, hash);
        }
    }

    /// The hash of its first script, which stands for the keys that the script does not declare.
    pub(super) fn script(&self) -> Option<KeyHash> {
        let mut commands = self.program.commands.iter();
        let script = commands.find(|it| it.get(0).and_then(find).is_some_and(|id| entry(id).runs_script()));
        Some(KeyHash::of(script?.get(1)?, 0))
    }

    /// Whether it is a command batch of commands that could each run at the proposer of its key.
    pub(super) fn is_divisible(&self) -> bool {
        let is_simple = |arguments: Arguments<'_>| {
            let spec = arguments.get(0).and_then(find).map(entry);
            spec.is_none_or(|spec| !spec.runs_script() && spec.key_places(&arguments).len() <= 1)
        };
        self.program.is_command_batch() && self.program.commands.iter().all(is_simple)
    }

    /// Whether none of its commands can change a key.
    pub(super) fn only_reads(&self) -> bool {
        let reads = |name| find(name).is_some_and(|id| entry(id).flags.has(Flags::READONLY));
        self.program.commands.iter().all(|arguments| arguments.get(0).is_none_or(reads))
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
        let timeouts = if self.has_failed { TIMEOUTS_MAX } else { CONTENDED_TIMEOUTS_MAX };
        // A worker that only forwards has not measured how slowly replicas answer. The time of a rival shows it.
        let of_rival = self.rival_time.min(surroundings.timeout * TIMEOUTS_MAX) * 10 / DEADLINE_TENTHS;
        let timeout = if self.has_failed { surroundings.timeout } else { surroundings.timeout.max(of_rival) };
        surroundings.now >= self.begun.after((timeout + 2 * self.allowance) * timeouts)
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
            Setback::Conflict => {
                self.conflicts += 1;
                // The home that has returned it may have stopped, and here it would keep meeting the next one.
                if self.travel == Travel::Left(0) && self.program.setting.lot.is_none() {
                    self.travel = Travel::Left(1);
                }
                let first = self.first.as_ref().map(|(key, _)| KeyHash::of(key, surroundings.hash_seed));
                self.met = first.or(self.declared.first().copied());
                self.met_until = surroundings.now;
            }
            Setback::Elsewhere(route) => self.route = Some(route),
            Setback::Late => {
                self.doublings += 1;
                // A node that is slow for its size, such as a busy one, needs more than a doubling.
                self.allowance = (4 * self.allowance).min(ALLOWANCE_MAX).max(self.allowance);
            }
            Setback::Crowded => self.group_max = 1,
            Setback::Regrouped => {}
            Setback::NoRoom => {
                self.group_max = 1;
                error = Failure::Refused(Cause::OutOfMemory).into();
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
                self.group_max = 1;
                self.not_before = surroundings.now.after(FAILURE_PAUSE);
                self.has_failed = true;
                error = Failure::Refused(cause).into();
            }
        }
        if self.failures > FAILURES_MAX || self.is_overdue(surroundings) {
            return sink.reply(&self, Err(error));
        }
        sink.again.push(self);
    }
}
