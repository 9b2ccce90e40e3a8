//! The budget of a node for background work: recoveries, rebalances, anti-entropy and sweeps share it, and clients come
//! first.
//!
//! Invariant: background work gets all the time that it wants while no client is there, less while clients wait longer
//! than the objective allows, and never less than [`SHARE_MIN`]. The objective is a 99th percentile: in each window at
//! most one turn in a hundred may keep clients waiting longer. The share is halved or grows step by step, so that it
//! settles where the objective is just met. Time for which an event loop waited for a CPU counts as so many late turns
//! as it can have caused: on a full machine, turns are short and begin late.
//!
//! A job does its work in short pieces, reports what each one took, and rests in proportion. Only jobs that have
//! recently done something divide the share: one that waits for a peer or a disk takes nothing from the others.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::config::{BACKGROUND_WINDOW, REST_MAX, SHARE_GROWTH, SHARE_MIN};
use annulus_core::types::{NodeNumber, Timestamp};

/// Share of turns that may keep clients waiting longer than the setting `background-p99`.
const LATE_SHARE_MAX: f64 = 0.01;

/// Recoveries and rebalances get at least this share while dead cells are crowded: none is dropped until they end.
const HURRIED_SHARE: f64 = 0.5;

/// A snapshot gets no more than this while clients are served. Its thread takes a core from them, or from the
/// commit log, without making any turn of a worker longer.
const SNAPSHOT_SHARE_MAX: f64 = 0.125;

/// A job that has done nothing for this long does not divide the share any more.
const ACTIVE_FOR: Duration = Duration::from_millis(200);

/// A kind of background work, or one of several jobs of a kind that advance independently.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Job {
    /// Merges the pages of cells that this node receives, in a recovery or rebalance.
    Receive,
    /// Delivers pages of cells to this node.
    Deliver(NodeNumber),
    /// Frees expired cells; each worker has its part.
    Sweep(u16),
    /// Compares and repairs replicas.
    AntiEntropy,
    /// Writes a snapshot to disk.
    Snapshot,
}

impl Job {
    /// The name of its kind.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Receive => "receive",
            Self::Deliver(_) => "deliver",
            Self::Sweep(_) => "sweep",
            Self::AntiEntropy => "anti_entropy",
            Self::Snapshot => "snapshot",
        }
    }
}

/// Turns of event loops in which clients were served, or replicas for clients of other nodes.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct ClientTurns {
    /// All of them.
    pub turns: u64,
    /// Those that kept clients waiting longer than the objective.
    pub late: u64,
    /// Time for which the event loop was ready and had no CPU, in nanoseconds.
    pub queued_ns: u64,
}

impl ClientTurns {
    /// Adds a turn that kept clients waiting for `waited_ns`.
    #[inline]
    pub fn add(&mut self, waited_ns: u64, objective_ns: u64) {
        self.turns += 1;
        self.late += u64::from(waited_ns > objective_ns);
    }
}

/// What a job does.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum JobState {
    /// It has recently done a piece, and may do the next one.
    Works,
    /// It waits, so that clients are served first.
    RestsForClients,
    /// It may work, but has nothing to do, or waits for a peer or a disk.
    Idle,
}

impl JobState {
    /// The name in INFO.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Works => "works",
            Self::RestsForClients => "rests_for_clients",
            Self::Idle => "idle",
        }
    }
}

/// What a turn of a worker did besides serving its own clients.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct OtherWork {
    /// How long requests of other nodes waited, in nanoseconds.
    pub peers_waited_ns: u64,
    /// Time that background work took, in nanoseconds.
    pub background_ns: u64,
}

/// The progress of a job.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct JobProgress {
    /// When it may do its next piece.
    next_at: Timestamp,
    /// When it has last done one.
    worked_at: Timestamp,
    /// Time that its pieces took.
    pub worked_ns: u64,
    /// Time that it had to rest for clients.
    pub rested_ns: u64,
}

impl JobProgress {
    /// Whether it has recently done something.
    fn is_active(&self, now: Timestamp) -> bool {
        now <= self.worked_at.after(ACTIVE_FOR)
    }

    /// What it does at `now`.
    #[must_use]
    pub fn state(&self, now: Timestamp) -> JobState {
        match self.is_active(now) {
            _ if now < self.next_at => JobState::RestsForClients,
            true => JobState::Works,
            false => JobState::Idle,
        }
    }
}

/// The budget of one node.
#[derive(Debug)]
pub struct Background {
    /// Number of threads that do background work.
    threads: usize,
    /// The share of a thread's time that background work may use, from [`SHARE_MIN`] to 1.
    share: f64,
    quiet: bool,
    /// Whether recoveries and rebalances get at least `HURRIED_SHARE`, because new keys would be refused if they took
    /// long.
    pub is_hurried: bool,
    window_end: Timestamp,
    /// The turns of this window, and of the last one that had any.
    turns: ClientTurns,
    last: ClientTurns,
    jobs: BTreeMap<Job, JobProgress>,
}

impl Background {
    /// The budget of a node with this number of event loops.
    #[must_use]
    pub fn new(threads: usize) -> Self {
        Self {
            threads: threads.max(1),
            share: 1.0,
            quiet: true,
            is_hurried: false,
            window_end: Timestamp::default(),
            turns: ClientTurns::default(),
            last: ClientTurns::default(),
            jobs: BTreeMap::new(),
        }
    }

    /// Adds the turns of an event loop since its last report; returns whether any job is active.
    pub fn served(&mut self, now: Timestamp, turns: ClientTurns, objective_ns: u64) -> bool {
        self.adapt(now);
        self.turns.turns += turns.turns;
        self.turns.late += turns.late;
        self.turns.queued_ns += turns.queued_ns;
        let late = self.turns.queued_ns / objective_ns.max(1);
        self.turns.late += late;
        self.turns.queued_ns -= late * objective_ns;
        self.jobs.values().any(|progress| progress.is_active(now))
    }

    /// When `job` may do its next piece: `now` means at once.
    #[must_use]
    pub fn next(&self, job: Job, now: Timestamp) -> Timestamp {
        self.jobs.get(&job).map_or(now, |progress| progress.next_at.max(now))
    }

    /// Records that a piece of `job` took `worked_ns` nanoseconds until `now`; returns when the next one may follow.
    pub fn spent(&mut self, job: Job, now: Timestamp, worked_ns: u64) -> Timestamp {
        self.adapt(now);
        let others = self.jobs.iter().filter(|(other, progress)| **other != job && progress.is_active(now));
        // Fewer jobs than threads do not compete for the share.
        let crowd = ((others.count() + 1) as f64 / self.threads as f64).max(1.0);
        let share = match job {
            Job::Snapshot if !self.quiet => self.share.min(SNAPSHOT_SHARE_MAX),
            Job::Receive | Job::Deliver(_) if self.is_hurried => self.share.max(HURRIED_SHARE),
            _ => self.share,
        };
        let rest_ns = worked_ns as f64 * crowd * (1.0 / share - 1.0);
        let rest = Duration::from_nanos(rest_ns as u64).min(REST_MAX);
        let progress = self.jobs.entry(job).or_default();
        // Pieces that overlap, because they came from several sources, rest one after another.
        let next_at = progress.next_at.max(now).after(rest).min(now.after(REST_MAX));
        progress.rested_ns += next_at.nanos_since(progress.next_at.max(now));
        progress.worked_ns += worked_ns;
        progress.next_at = next_at;
        progress.worked_at = now;
        next_at
    }

    /// The same for a job that must not be late, and goes on at once.
    pub fn spent_without_rest(&mut self, job: Job, now: Timestamp, worked_ns: u64) {
        let progress = self.jobs.entry(job).or_default();
        progress.worked_ns += worked_ns;
        progress.next_at = now;
        progress.worked_at = now;
    }

    /// Whether no client was served recently, so that pieces may be long.
    #[must_use]
    pub const fn is_quiet(&self) -> bool {
        self.quiet
    }

    /// Whether a client was served in the window before `now` or since. It needs no report of an idle worker.
    #[must_use]
    pub fn has_clients(&self, now: Timestamp) -> bool {
        now < self.window_end.after(BACKGROUND_WINDOW) && (!self.quiet || self.turns.turns > 0)
    }

    /// The share of its time that a thread may use for background work.
    #[must_use]
    pub const fn share(&self) -> f64 {
        self.share
    }

    /// The turns of the last window in which clients were served.
    #[must_use]
    pub const fn last_turns(&self) -> ClientTurns {
        self.last
    }

    /// The jobs since the node started.
    pub fn jobs(&self) -> impl Iterator<Item = (Job, JobProgress)> {
        self.jobs.iter().map(|(job, progress)| (*job, *progress))
    }

    /// The names and values of its metrics.
    #[must_use]
    pub fn counters(&self) -> [(&'static str, u64); 3] {
        let total = |time: fn(&JobProgress) -> u64| self.jobs.values().map(time).sum::<u64>() / 1_000_000;
        [
            ("background_share_permille", (self.share * 1000.0) as u64),
            ("background_worked_ms", total(|progress| progress.worked_ns)),
            ("background_rested_ms", total(|progress| progress.rested_ns)),
        ]
    }

    /// Adapts the share at the end of a window.
    fn adapt(&mut self, now: Timestamp) {
        if now < self.window_end {
            return;
        }
        let ClientTurns { turns, late, queued_ns } = std::mem::take(&mut self.turns);
        // The rest counts in the next window.
        self.turns.queued_ns = queued_ns;
        self.quiet = turns == 0;
        self.share = if turns == 0 {
            // A long time without events is several windows without clients.
            if now >= self.window_end.after(BACKGROUND_WINDOW) { 1.0 } else { self.share * 2.0 }
        } else if late as f64 > turns as f64 * LATE_SHARE_MAX {
            self.share / 2.0
        } else {
            self.share * SHARE_GROWTH
        };
        self.share = self.share.clamp(SHARE_MIN, 1.0);
        if turns > 0 {
            self.last = ClientTurns { turns, late: late.min(turns), queued_ns };
        }
        self.window_end = now.after(BACKGROUND_WINDOW);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: u64 = 1_000_000;

    /// Runs windows in which `late` of 1,000 turns keep clients waiting too long; returns the share.
    fn after(background: &mut Background, now: &mut Timestamp, windows: u32, late: u64) -> f64 {
        for _ in 0..windows {
            background.served(*now, ClientTurns { turns: 1000, late, queued_ns: 0 }, MS);
            *now = now.after(BACKGROUND_WINDOW);
        }
        background.share()
    }

    #[test]
    fn clients_count_only_until_their_workers_have_been_silent_for_a_window() {
        let mut background = Background::new(1);
        let mut now = Timestamp(1);
        assert!(!background.has_clients(now));
        for _ in 0..3 {
            after(&mut background, &mut now, 1, 0);
            assert!(background.has_clients(now));
        }
        assert!(!background.has_clients(now.after(BACKGROUND_WINDOW)));
    }

    #[test]
    fn work_is_slowed_while_clients_wait_and_never_stops() {
        let mut background = Background::new(1);
        let mut now = Timestamp(1);
        assert_eq!(background.spent(Job::Receive, now, MS), now, "there is no client");
        assert_eq!(after(&mut background, &mut now, 20, 10), 1.0, "one in a hundred may wait longer");
        assert_eq!(after(&mut background, &mut now, 20, 11), SHARE_MIN);
        after(&mut background, &mut now, 100, 0);
        assert_eq!(background.share(), 1.0);
        for _ in 0..2 {
            background.served(now, ClientTurns { turns: 100, late: 0, queued_ns: 3 * MS / 2 }, MS);
            assert_eq!(background.share(), 1.0, "one of a hundred can have waited for a CPU");
            now = now.after(BACKGROUND_WINDOW);
        }
        background.served(now, ClientTurns::default(), MS);
        assert_eq!(background.share(), 0.5, "and then two");
        after(&mut background, &mut now, 20, 11);
        let next_at = background.spent(Job::Receive, now, MS);
        let rest_ns = |pieces: f64| (pieces * MS as f64 * (1.0 / SHARE_MIN - 1.0)) as u64;
        assert_eq!((next_at.nanos_since(now), background.next(Job::Receive, now)), (rest_ns(1.0), next_at));
        assert_eq!(background.next(Job::AntiEntropy, now), now, "it has used nothing");
        let long = background.spent(Job::Receive, now, 1000 * MS);
        assert_eq!(long, now.after(REST_MAX), "a piece that took long does not stop its job");
        let share = after(&mut background, &mut now, 5, 0);
        assert!(share > SHARE_MIN && share < 2.0 * SHARE_MIN, "{share}: it grows step by step");
        for _ in 0..2 {
            background.served(now, ClientTurns::default(), MS);
            now = now.after(BACKGROUND_WINDOW * 4);
        }
        assert_eq!(background.share(), 1.0, "the clients are gone");
    }

    #[test]
    fn a_snapshot_leaves_its_core_to_clients_even_if_none_is_late() {
        let mut background = Background::new(1);
        let mut now = Timestamp(1);
        assert_eq!(background.spent(Job::Snapshot, now, MS), now, "there is no client");
        assert_eq!(after(&mut background, &mut now, 20, 0), 1.0);
        assert_eq!(background.spent(Job::Snapshot, now, MS).nanos_since(now), 7 * MS);
        background.spent_without_rest(Job::Snapshot, now, MS);
        assert_eq!(background.next(Job::Snapshot, now), now);
        assert_eq!(background.spent(Job::Receive, now, MS), now);
    }

    #[test]
    fn a_transfer_gets_half_of_the_time_while_dead_cells_wait_for_it() {
        for job in [Job::Receive, Job::Deliver(NodeNumber(2))] {
            let mut background = Background::new(1);
            let mut now = Timestamp(1);
            after(&mut background, &mut now, 20, 1000);
            background.is_hurried = true;
            assert_eq!(background.spent(job, now, MS).nanos_since(now), MS);
        }
    }

    #[test]
    fn a_job_that_waits_for_others_takes_nothing_from_the_rest() {
        let mut background = Background::new(1);
        let mut now = Timestamp(1);
        after(&mut background, &mut now, 20, 1000);
        background.spent(Job::Deliver(NodeNumber(2)), now, MS);
        let shared = background.spent(Job::Receive, now, MS).nanos_since(now);
        let rest_ns = (MS as f64 * (1.0 / SHARE_MIN - 1.0)) as u64;
        assert_eq!(shared, 2 * rest_ns, "two jobs divide the share");
        now = now.after(ACTIVE_FOR + Duration::from_millis(1));
        after(&mut background, &mut now, 20, 1000);
        let alone = background.spent(Job::Receive, now, MS).nanos_since(now);
        assert_eq!(alone, rest_ns, "the other one does nothing any more");
        let states = background.jobs().map(|(_, progress)| progress.state(now)).collect::<Vec<_>>();
        assert_eq!(states, [JobState::RestsForClients, JobState::Idle]);
    }
}
