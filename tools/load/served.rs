//! Measures the times without a successful reply: availability from the clients' point of view.
//!
//! Invariant: a gap lies between two successful replies on any connections, or between one and the start or end of the
//! measurement. Error replies do not count as successful. A gap in which the generator itself has mostly stood still is
//! no outage of the server, except for the parts in which the generator ran.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use crate::load::summary::overlaps;
use crate::report::{Outage, Phase, ShardOutage, Slice};

/// A shorter gap is no outage.
const OUTAGE_NS_MIN: u64 = 100_000_000;
/// Nor is a gap of less than this multiple of the shortest latency, because a slow server leaves such gaps.
const OUTAGE_LATENCIES_MIN: f64 = 5.0;
/// Maximum number of gaps that are kept; the shortest ones give way.
const GAPS_MAX: usize = 1000;
/// The same for the pauses of all workers.
const PAUSES_MAX: usize = 10_000;

/// The time of the last successful reply, and the longest gap so far.
pub(crate) struct Served {
    count_from: Instant,
    last_ns: AtomicU64,
    longest_ns: AtomicU64,
    /// The length and the start of each gap that may be an outage.
    gaps_ns: Mutex<BTreeSet<(u64, u64)>>,
    /// Number of the workers, without the probe.
    workers: usize,
    /// The length, the start and the worker of each pause.
    pauses_ns: Mutex<BTreeSet<(u64, u64, usize)>>,
}

/// A time from its length and its start.
fn time((length_ns, from_ns): (u64, u64)) -> Outage {
    Outage { from_ms: from_ns as f64 / 1e6, duration_ms: length_ns as f64 / 1e6 }
}

impl Served {
    pub(crate) const fn new(count_from: Instant, workers: usize) -> Self {
        Self {
            count_from,
            last_ns: AtomicU64::new(0),
            longest_ns: AtomicU64::new(0),
            gaps_ns: Mutex::new(BTreeSet::new()),
            workers,
            pauses_ns: Mutex::new(BTreeSet::new()),
        }
    }

    /// Records a successful reply.
    pub(crate) fn note(&self, now: Instant) {
        let now_ns = now.saturating_duration_since(self.count_from).as_nanos() as u64;
        let before_ns = self.last_ns.fetch_max(now_ns, Ordering::Relaxed);
        let gap_ns = now_ns.saturating_sub(before_ns);
        if gap_ns > self.longest_ns.load(Ordering::Relaxed) {
            self.longest_ns.fetch_max(gap_ns, Ordering::Relaxed);
        }
        if gap_ns >= OUTAGE_NS_MIN {
            self.keep(before_ns, gap_ns);
        }
    }

    #[cold]
    fn keep(&self, from_ns: u64, gap_ns: u64) {
        let mut gaps_ns = self.gaps_ns.lock();
        gaps_ns.insert((gap_ns, from_ns));
        if gaps_ns.len() > GAPS_MAX {
            gaps_ns.pop_first();
        }
    }

    /// Records a time in which a worker did not look at its sockets.
    pub(crate) fn note_pause(&self, worker: usize, pause: Range<Instant>) {
        let [from_ns, until_ns] = [pause.start, pause.end]
            .map(|at| at.saturating_duration_since(self.count_from).as_nanos() as u64);
        if worker < self.workers && from_ns < until_ns {
            let mut pauses_ns = self.pauses_ns.lock();
            pauses_ns.insert((until_ns - from_ns, from_ns, worker));
            if pauses_ns.len() > PAUSES_MAX {
                pauses_ns.pop_first();
            }
        }
    }

    /// The times in which at least so many `workers` have paused, in their order.
    fn paused(&self, workers: usize) -> Vec<Outage> {
        let pauses_ns = self.pauses_ns.lock();
        overlaps(pauses_ns.iter().map(|&(length_ns, from_ns, _)| time((length_ns, from_ns))), workers)
    }

    /// The times in which any worker has paused.
    pub(crate) fn pauses(&self) -> Vec<Outage> {
        self.paused(1)
    }

    /// The outages of a finished phase that has its series, in the order of time.
    pub(crate) fn outages(&self, phase: &Phase) -> Vec<Outage> {
        let end_ns = (phase.duration_ms * 1e6) as u64;
        let last_ns = self.last_ns.load(Ordering::Relaxed);
        let gaps_ns = self.gaps_ns.lock();
        let tail = (end_ns.saturating_sub(last_ns), last_ns);
        let within = |(gap_ns, from_ns): (u64, u64)| (gap_ns.min(end_ns.saturating_sub(from_ns)), from_ns);
        let has_served = phase.operations > phase.errors;
        let shortest_ms = phase.percentiles_us.first().filter(|_| has_served).map_or(0.0, |(_, us)| us / 1e3);
        let nanos = |ms: f64| (ms * 1e6).round() as u64;
        let range_ns = |pause: Outage| nanos(pause.from_ms)..nanos(pause.from_ms + pause.duration_ms);
        let paused_ns: Vec<_> = self.paused(self.workers).into_iter().map(range_ns).collect();
        let mut outages: Vec<Outage> = (gaps_ns.iter().copied().chain([tail]).map(within))
            .flat_map(|gap| without_pauses(gap, &paused_ns))
            .filter(|(gap_ns, _)| *gap_ns >= OUTAGE_NS_MIN)
            .map(time)
            .filter(|gap| gap.duration_ms >= OUTAGE_LATENCIES_MIN * shortest_ms)
            .filter(|gap| phase.open_loop.is_none() || was_felt(gap, &phase.series))
            .collect();
        outages.sort_by(|one, other| one.from_ms.total_cmp(&other.from_ms));
        outages
    }

    /// The outages of the shards of a Redis Cluster, from the times for which connections to them were `missing`.
    pub(crate) fn shard_outages(
        &self,
        missing: &[(usize, Range<Instant>)],
        shards: &[String],
    ) -> Vec<ShardOutage> {
        let ms = |at: Instant| at.saturating_duration_since(self.count_from).as_secs_f64() * 1e3;
        let mut outages = Vec::new();
        for (place, shard) in shards.iter().enumerate() {
            let own = missing.iter().filter(|(its, _)| *its == place);
            let times =
                own.map(|(_, it)| Outage { from_ms: ms(it.start), duration_ms: ms(it.end) - ms(it.start) });
            let long =
                overlaps(times, 1).into_iter().filter(|it| it.duration_ms * 1e6 >= OUTAGE_NS_MIN as f64);
            outages.extend(long.map(|time| ShardOutage { target: shard.clone(), time }));
        }
        outages
    }

    /// The longest gap in a phase of this duration.
    pub(crate) fn longest_gap(&self, duration: Duration) -> Duration {
        let tail_ns = (duration.as_nanos() as u64).saturating_sub(self.last_ns.load(Ordering::Relaxed));
        Duration::from_nanos(tail_ns.max(self.longest_ns.load(Ordering::Relaxed)))
    }
}

/// The lengths and starts of the parts of a gap in which the generator ran; the whole gap if it mostly did.
fn without_pauses((gap_ns, from_ns): (u64, u64), paused_ns: &[Range<u64>]) -> Vec<(u64, u64)> {
    let until_ns = from_ns + gap_ns;
    let mut parts = Vec::new();
    let mut at_ns = from_ns;
    for pause in paused_ns.iter().filter(|pause| pause.end > from_ns && pause.start < until_ns) {
        parts.push((pause.start.saturating_sub(at_ns), at_ns));
        at_ns = pause.end;
    }
    parts.push((until_ns.saturating_sub(at_ns), at_ns));
    let ran_ns: u64 = parts.iter().map(|(length_ns, _)| length_ns).sum();
    if 2 * ran_ns > gap_ns { vec![(gap_ns, from_ns)] } else { parts }
}

/// Whether a request waited or failed during a gap. An open loop also has gaps in which nothing is due.
fn was_felt(gap: &Outage, series: &[Slice]) -> bool {
    let place = |at_ms: f64| series.partition_point(|slice| slice.at_ms < at_ms);
    // The backlog may be answered in the interval after that of the first reply.
    let around = place(gap.from_ms)..series.len().min(place(gap.from_ms + gap.duration_ms) + 2);
    series[around].iter().any(|slice| slice.errors > 0 || slice.max_us / 1e3 >= gap.duration_ms / 2.0)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::report::Report;

    #[test]
    fn an_outage_is_a_long_gap_that_neither_the_schedule_nor_a_slow_server_explains() {
        let start = Instant::now();
        let served = Served::new(start, 1);
        for ms in [10, 100, 500, 510, 590, 680, 700] {
            served.note(start + Duration::from_millis(ms));
        }
        let example: Report = serde_json::from_str(include_str!("page_example.json")).unwrap();
        let slice =
            |number: u32| Slice { at_ms: f64::from(number) * 100.0, max_us: 50.0, ..Slice::default() };
        let mut phase =
            Phase { duration_ms: 1000.0, series: (1..=10).map(slice).collect(), ..example.measured.unwrap() };
        let outages = |phase: &Phase| -> Vec<_> {
            served.outages(phase).iter().map(|outage| (outage.from_ms, outage.duration_ms)).collect()
        };
        assert_eq!(outages(&phase), [], "nothing was due in the gaps");
        phase.series[4].max_us = 390_000.0;
        assert_eq!(outages(&phase), [(100.0, 400.0)]);
        phase.series[8].errors = 1;
        assert_eq!(outages(&phase), [(100.0, 400.0), (700.0, 300.0)]);
        phase.open_loop = None;
        phase.series = Vec::new();
        assert_eq!(outages(&phase).len(), 2, "a closed loop always waits");
        phase.percentiles_us[0].1 = 70_000.0;
        assert_eq!(outages(&phase), [(100.0, 400.0)]);
    }

    #[test]
    fn a_gap_is_no_outage_while_all_workers_pause() {
        let start = Instant::now();
        let at = |ms| start + Duration::from_millis(ms);
        let served = Served::new(start, 2);
        [10, 1010, 2010, 3010, 4010].into_iter().for_each(|ms| served.note(at(ms)));
        for (workers, from, until) in
            [(0..2, 20, 1000), (0..1, 1020, 2000), (0..2, 2500, 2550), (0..2, 3310, 4005)]
        {
            workers.for_each(|worker| served.note_pause(worker, at(from)..at(until)));
        }
        let pairs = |times: Vec<Outage>| Vec::from_iter(times.iter().map(|it| (it.from_ms, it.duration_ms)));
        let outages = served.outages(&Phase { duration_ms: 4020.0, ..Phase::default() });
        assert_eq!(pairs(outages), [(1010.0, 1000.0), (2010.0, 1000.0), (3010.0, 300.0)]);
        assert_eq!(pairs(served.pauses()), [(20.0, 980.0), (1020.0, 980.0), (2500.0, 50.0), (3310.0, 695.0)]);
    }

    #[test]
    fn a_gap_is_between_successes_or_at_an_end() {
        let start = Instant::now();
        let at = |ms| start + Duration::from_millis(ms);
        let served = Served::new(at(100), 1);
        for ms in [50, 90, 130, 200, 180, 210] {
            served.note(at(ms));
        }
        assert_eq!(served.longest_gap(Duration::from_millis(115)), Duration::from_millis(70));
        assert_eq!(served.longest_gap(Duration::from_millis(400)), Duration::from_millis(290));
    }
}
