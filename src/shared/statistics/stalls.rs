//! The stalls that a node keeps, with their causes and the waiting that each has caused.
//!
//! Invariant: the waits for one cause at one moment are one stall, on whichever workers they end. Stalls rank by the
//! sum of these waits, and only then by their length. Each event has a bounded number of them, the worst of each
//! second. Only whoever asks for them waits for their lock. A thread that has seen a stall and finds the lock taken
//! leaves its report to the next holder.

use std::cmp::Reverse;
use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};

use crate::cluster::ClusterHandle;
use crate::statistics::stall_reasons::StallReason;
use annulus_core::types::{NodeNumber, Timestamp, WallTime};
use annulus_protocol::message::trace::{Culprit, WaitReason, Work};

/// Number of the last stalls of each event to which further waits can be added.
const STALLS_OPEN: usize = 8;

/// Number of the lists in which reports of stalls wait while the stalls are locked, and the most reports in each.
const DEFERRED_STALL_LISTS: usize = 4;

/// See [`DEFERRED_STALL_LISTS`].
const DEFERRED_STALLS_MAX: usize = 1024;

/// Number of the stalls of each kind that a node keeps, as in Redis, and of the worst ones that it describes.
const STALLS_KEPT: usize = 160;

/// See [`STALLS_KEPT`].
const STALLS_DESCRIBED: usize = 10;

/// What has taken long.
#[derive(Clone, PartialEq, Debug)]
pub enum Cause {
    /// A request, or other work of this node.
    Work(Culprit),
    /// A worker did not run.
    NotRunning(StallReason),
    /// The answer of a follower or a replica.
    Member(NodeNumber),
    /// Something of which only the kind is known.
    Reason(WaitReason),
}

impl Cause {
    /// The name of its event in `LATENCY LATEST`.
    pub const fn event(&self) -> &'static str {
        match self {
            Self::Work(culprit) => culprit.work.event(),
            Self::NotRunning(_) => Work::NotRunning.event(),
            Self::Member(_) => WaitReason::Replicas.event(),
            Self::Reason(reason) => reason.event(),
        }
    }

    /// Why a worker did not run, if that is the cause.
    pub const fn not_running(&self) -> Option<StallReason> {
        if let Self::NotRunning(reason) = self { Some(*reason) } else { None }
    }

    /// The cause in words, without a character that a terminal would act on.
    pub fn describe(&self, cluster: Option<&ClusterHandle>) -> String {
        match self {
            Self::Work(culprit) => culprit.to_string(),
            Self::NotRunning(_) => Culprit::from(Work::NotRunning).to_string(),
            Self::Reason(reason) => reason.description().to_owned(),
            Self::Member(number) => {
                let snapshot = cluster.map(ClusterHandle::snapshot);
                match snapshot.as_ref().and_then(|snapshot| snapshot.topology.nodes.get(number)) {
                    Some(node) => format!("the answer of {}", node.name.text().escape_debug()),
                    None => format!("the answer of the former node {}", number.0),
                }
            }
        }
    }
}

/// The waits that a stall has imposed on requests other than its own.
#[derive(Clone, Copy, Default, Debug)]
pub struct Waiting {
    pub count: u64,
    pub sum: Duration,
}

impl Waiting {
    /// So many waits of the same length.
    pub const fn of(waited_ns: u64, count: u64) -> Self {
        Self { count, sum: Duration::from_nanos(waited_ns.saturating_mul(count)) }
    }

    const fn add(&mut self, other: Self) {
        self.count += other.count;
        self.sum = self.sum.saturating_add(other.sum);
    }
}

/// One stall.
#[derive(Clone, Debug)]
pub struct Stall {
    /// The copies of a stall share this allocation, and no other stall does.
    pub cause: Arc<Cause>,
    pub ended_at: WallTime,
    /// The longest of its laps and waits.
    pub took: Duration,
    pub waiting: Waiting,
    /// The first of them. Others must overlap it, so that a cause which never ends is not one stall for ever.
    first: Range<Timestamp>,
}

impl Stall {
    const fn rank(&self) -> (Duration, Duration) {
        (self.waiting.sum, self.took)
    }

    fn is(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.cause, &other.cause)
    }

    const fn second(&self) -> u64 {
        self.ended_at.0 / 1000
    }
}

/// The stalls of one event since the last reset.
#[derive(Clone)]
pub struct Series {
    /// The worst of each second, the newest last.
    pub latest: VecDeque<Stall>,
    pub worst: Stall,
    /// The maximum and the sum of the lengths of all stalls, and their number.
    pub longest: Duration,
    pub sum: Duration,
    pub count: u64,
    /// All that they have caused.
    pub waiting: Waiting,
    /// The last stalls, to which further waits may belong. One of them may yet become the worst of its second.
    open: VecDeque<Stall>,
}

impl Series {
    fn new(worst: Stall) -> Self {
        Self {
            latest: VecDeque::new(),
            worst,
            longest: Duration::ZERO,
            sum: Duration::ZERO,
            count: 0,
            waiting: Waiting::default(),
            open: VecDeque::new(),
        }
    }

    /// The open stall that this cause identifies. A deferred report may have joined an earlier stall with an equal one.
    fn index_of(&self, cause: &Arc<Cause>) -> Option<usize> {
        let own = self.open.iter().rposition(|open| Arc::ptr_eq(&open.cause, cause));
        own.or_else(|| self.open.iter().rposition(|open| open.cause == *cause))
    }

    /// Adds a lap or some waits to the open stall with this index.
    fn extend(&mut self, index: usize, took: Duration, ended_at: WallTime, waiting: Waiting) {
        let stall = &mut self.open[index];
        self.sum = self.sum.saturating_add(took.saturating_sub(stall.took));
        self.longest = self.longest.max(took);
        self.waiting.add(waiting);
        if ended_at.0 / 1000 > stall.second() {
            self.latest.retain(|kept| !kept.is(stall));
        }
        stall.took = stall.took.max(took);
        stall.ended_at = stall.ended_at.max(ended_at);
        stall.waiting.add(waiting);
        if stall.rank() >= self.worst.rank() {
            self.worst = stall.clone();
        }
        match self.latest.iter_mut().rev().find(|kept| kept.second() == stall.second()) {
            Some(kept) if stall.rank() >= kept.rank() => *kept = stall.clone(),
            Some(_) => {}
            None => self.latest.push_back(stall.clone()),
        }
        if self.latest.len() > STALLS_KEPT {
            self.latest.pop_front();
        }
    }
}

type ByEvent = BTreeMap<&'static str, Series>;

/// What a thread has seen.
enum Report {
    /// A lap or a wait, as a stall of its own.
    Stall(Stall),
    /// Waits for the stall with this cause.
    Waits(Arc<Cause>, Waiting),
}

impl Report {
    /// Adds it to its series, and returns what identifies its stall.
    fn enter(self, all: &mut ByEvent) -> Arc<Cause> {
        match self {
            Self::Stall(stall) => enter_stall(all, stall),
            Self::Waits(cause, waiting) => {
                if let Some(series) = all.get_mut(cause.event())
                    && let Some(index) = series.index_of(&cause)
                {
                    series.extend(index, Duration::ZERO, WallTime(0), waiting);
                }
                cause
            }
        }
    }
}

fn enter_stall(all: &mut ByEvent, stall: Stall) -> Arc<Cause> {
    let Stall { took, ended_at, waiting, .. } = stall;
    let new = Stall { took: Duration::ZERO, waiting: Waiting::default(), ..stall };
    let series = all.entry(new.cause.event()).or_insert_with(|| Series::new(new.clone()));
    let is_same = |open: &Stall| {
        new.first.start < open.first.end && open.first.start < new.first.end && open.cause == new.cause
    };
    let index = series.open.iter().rposition(is_same).unwrap_or_else(|| {
        if series.open.len() == STALLS_OPEN {
            series.open.pop_front();
        }
        series.open.push_back(new);
        series.count += 1;
        series.open.len() - 1
    });
    series.extend(index, took, ended_at, waiting);
    Arc::clone(&series.open[index].cause)
}

/// The stalls of a node, by event.
#[derive(Default)]
pub struct Stalls {
    by_event: Mutex<ByEvent>,
    /// The reports that have found that locked. A thread that stands still holds at most one of these lists.
    deferred: [Mutex<Vec<Report>>; DEFERRED_STALL_LISTS],
}

impl Stalls {
    pub fn series(&self) -> MutexGuard<'_, BTreeMap<&'static str, Series>> {
        self.with_deferred(self.by_event.lock())
    }

    fn with_deferred<'a>(&self, mut all: MutexGuard<'a, ByEvent>) -> MutexGuard<'a, ByEvent> {
        for mut list in self.deferred.iter().filter_map(|list| list.try_lock()) {
            for report in list.drain(..) {
                report.enter(&mut all);
            }
        }
        all
    }

    /// Enters a report and returns what identifies its stall, or defers it. It is dropped if all lists are full or
    /// locked.
    fn report(&self, report: Report) -> Option<Arc<Cause>> {
        if let Some(all) = self.by_event.try_lock() {
            return Some(report.enter(&mut self.with_deferred(all)));
        }
        let mut lists = self.deferred.iter().filter_map(|list| list.try_lock());
        lists.find(|list| list.len() < DEFERRED_STALLS_MAX)?.push(report);
        None
    }

    /// Adds a lap or a wait that has just ended. Returns what identifies its stall.
    pub fn add(
        &self,
        cause: Cause,
        time: Range<Timestamp>,
        ended_at: WallTime,
        waiting: Waiting,
    ) -> Arc<Cause> {
        let took = Duration::from_nanos(time.end.nanos_since(time.start));
        let cause = Arc::new(cause);
        let stall = Stall { cause: Arc::clone(&cause), ended_at, took, waiting, first: time };
        self.report(Report::Stall(stall)).unwrap_or(cause)
    }

    /// Adds waits to the stall that [`Self::add`] has identified so, unless that was forgotten since.
    pub fn charge(&self, cause: &Arc<Cause>, waiting: Waiting) {
        self.report(Report::Waits(Arc::clone(cause), waiting));
    }

    /// The worst ones, in the order of their rank.
    pub fn worst(&self) -> Vec<Stall> {
        let all = self.series();
        let mut worst: Vec<&Stall> = Vec::new();
        for series in all.values() {
            worst.push(&series.worst);
            worst.extend(series.latest.iter().filter(|stall| !stall.is(&series.worst)));
        }
        worst.sort_by_key(|stall| Reverse(stall.rank()));
        worst.into_iter().take(STALLS_DESCRIBED).cloned().collect()
    }

    /// Forgets those of these events, or with none all; returns how many events had any.
    pub fn forget(&self, events: &[String]) -> usize {
        let is_named = |name: &str| events.is_empty() || events.iter().any(|event| event == name);
        self.series().extract_if(.., |name, _| is_named(name)).count()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LOG: Cause = Cause::Reason(WaitReason::Log);

    fn add(stalls: &Stalls, cause: Cause, ms: Range<u64>, waits: u64) -> Arc<Cause> {
        let time = Timestamp(ms.start * 1_000_000)..Timestamp(ms.end * 1_000_000);
        let waiting = Waiting::of(time.end.nanos_since(time.start), waits);
        stalls.add(cause, time, WallTime(ms.end), waiting)
    }

    fn command(name: &str) -> Cause {
        Cause::Work(Culprit { command: Some(name.into()), ..Work::Command.into() })
    }

    /// The words, the milliseconds and the milliseconds of waiting of each stall.
    fn worst(stalls: &Stalls) -> Vec<String> {
        let line = |Stall { cause, took, waiting, .. }| {
            format!("{} {} {}", cause.describe(None), took.as_millis(), waiting.sum.as_millis())
        };
        stalls.worst().into_iter().map(line).collect()
    }

    #[test]
    fn the_worst_stall_outlasts_the_history_which_has_the_worst_of_each_second() {
        let stalls = Stalls::default();
        add(&stalls, LOG, 0..900, 1);
        for second in 1..=200 {
            for (start, ms) in [(0, 11), (100, 20), (200, 12)] {
                add(&stalls, LOG, second * 1000 + start..second * 1000 + start + ms, 1);
            }
        }
        let Series { latest, count, .. } = stalls.series()["log-sync"].clone();
        assert!(latest.iter().all(|stall| stall.took.as_millis() == 20));
        assert_eq!((latest.len(), count, stalls.worst()[0].took.as_millis()), (STALLS_KEPT, 601, 900));
        assert_eq!([stalls.forget(&["command".into()]), stalls.forget(&[]), stalls.forget(&[])], [0, 1, 0]);
    }

    #[test]
    fn the_waits_for_one_cause_add_up_and_outrank_longer_work_for_which_nobody_has_waited() {
        let stalls = Stalls::default();
        add(&stalls, command("harmless"), 0..4900, 0);
        add(&stalls, command("sort"), 5900..5990, 1);
        add(&stalls, command("eval"), 5940..5990, 1);
        add(&stalls, command("eval"), 5950..6010, 1);
        add(&stalls, command("eval"), 5500..6010, 0);
        assert_eq!(worst(&stalls), ["EVAL 510 110", "SORT 90 90", "HARMLESS 4900 0"]);
        let series = stalls.series()["command"].clone();
        assert_eq!((series.count, series.sum.as_millis(), series.longest.as_millis()), (3, 5500, 4900));
    }

    #[test]
    fn a_worker_does_not_wait_for_the_holder_of_the_lock_and_its_reports_count_later() {
        let stalls = Stalls::default();
        let (done, is_done) = std::sync::mpsc::channel();
        std::thread::scope(|scope| {
            let _stopped = (stalls.series(), stalls.deferred[0].lock());
            scope.spawn(|| {
                stalls.charge(&add(&stalls, command("keys"), 100..120, 1), Waiting::of(20_000_000, 2));
                done.send(()).unwrap();
            });
            is_done.recv_timeout(Duration::from_secs(20)).expect("the worker waits");
        });
        assert_eq!(worst(&stalls), ["KEYS 20 60"]);
    }

    #[test]
    fn a_deferred_report_that_joins_another_stall_keeps_its_waits() {
        let stalls = Stalls::default();
        add(&stalls, command("keys"), 100..120, 1);
        let reader = stalls.series();
        let lap = add(&stalls, command("keys"), 105..125, 0);
        drop(reader);
        stalls.charge(&lap, Waiting::of(20_000_000, 2));
        assert_eq!(worst(&stalls), ["KEYS 20 60"]);
    }

    #[test]
    fn a_cause_that_goes_on_has_further_stalls_and_a_forgotten_one_does_not_return() {
        let stalls = Stalls::default();
        for start in [0, 10, 20, 30] {
            add(&stalls, LOG, start..start + 15, 1);
        }
        assert_eq!(stalls.series()["log-sync"].count, 2);
        let lap = add(&stalls, command("keys"), 100..120, 0);
        stalls.charge(&lap, Waiting::of(20_000_000, 3));
        assert_eq!(worst(&stalls), ["KEYS 20 60", "a sync of the commit log 15 30"]);
        stalls.forget(&[]);
        stalls.charge(&lap, Waiting::of(20_000_000, 1));
        assert!(stalls.worst().is_empty());
    }
}
