//! Measures the times without a successful reply: availability from the clients' point of view.
//!
//! Invariant: a gap lies between two successful replies on any connections, or between one and the start or end of the
//! measurement. Error replies do not count as successful.

use std::collections::BTreeSet;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use crate::load::locked;
use crate::report::{Outage, Phase, Slice};

/// A shorter gap is no outage.
const OUTAGE_NS_MIN: u64 = 100_000_000;
/// Nor is a gap of less than this multiple of the shortest latency, because a slow server leaves such gaps.
const OUTAGE_LATENCIES_MIN: f64 = 5.0;
/// Maximum number of gaps that are kept; the shortest ones give way.
const GAPS_MAX: usize = 1000;

/// The time of the last successful reply, and the longest gap so far.
pub(crate) struct Served {
    count_from: Instant,
    last_ns: AtomicU64,
    longest_ns: AtomicU64,
    /// The length and the start of each gap that may be an outage.
    gaps_ns: Mutex<BTreeSet<(u64, u64)>>,
}

impl Served {
    pub(crate) const fn from(count_from: Instant) -> Self {
        Self {
            count_from,
            last_ns: AtomicU64::new(0),
            longest_ns: AtomicU64::new(0),
            gaps_ns: Mutex::new(BTreeSet::new()),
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
        let mut gaps_ns = locked(&self.gaps_ns);
        gaps_ns.insert((gap_ns, from_ns));
        if gaps_ns.len() > GAPS_MAX {
            gaps_ns.pop_first();
        }
    }

    /// The outages of a finished phase that has its series, in the order of time.
    pub(crate) fn outages(&self, phase: &Phase) -> Vec<Outage> {
        let end_ns = (phase.duration_ms * 1e6) as u64;
        let last_ns = self.last_ns.load(Ordering::Relaxed);
        let gaps_ns = locked(&self.gaps_ns);
        let tail = (end_ns.saturating_sub(last_ns), last_ns);
        let within = |(gap_ns, from_ns): (u64, u64)| (gap_ns.min(end_ns.saturating_sub(from_ns)), from_ns);
        let has_served = phase.operations > phase.errors;
        let shortest_ms = phase.percentiles_us.first().filter(|_| has_served).map_or(0.0, |(_, us)| us / 1e3);
        let mut outages: Vec<Outage> = (gaps_ns.iter().copied().chain([tail]).map(within))
            .filter(|(gap_ns, _)| *gap_ns >= OUTAGE_NS_MIN)
            .map(|(gap_ns, from_ns)| Outage {
                from_ms: from_ns as f64 / 1e6,
                duration_ms: gap_ns as f64 / 1e6,
            })
            .filter(|gap| gap.duration_ms >= OUTAGE_LATENCIES_MIN * shortest_ms)
            .filter(|gap| phase.open_loop.is_none() || was_felt(gap, &phase.series))
            .collect();
        outages.sort_by(|one, other| one.from_ms.total_cmp(&other.from_ms));
        outages
    }

    /// The longest gap in a phase of this duration.
    pub(crate) fn longest_gap(&self, duration: Duration) -> Duration {
        let tail_ns = (duration.as_nanos() as u64).saturating_sub(self.last_ns.load(Ordering::Relaxed));
        Duration::from_nanos(tail_ns.max(self.longest_ns.load(Ordering::Relaxed)))
    }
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
        let served = Served::from(start);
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
    fn a_gap_is_between_successes_or_at_an_end() {
        let start = Instant::now();
        let at = |ms| start + Duration::from_millis(ms);
        let served = Served::from(at(100));
        for ms in [50, 90, 130, 200, 180, 210] {
            served.note(at(ms));
        }
        assert_eq!(served.longest_gap(Duration::from_millis(115)), Duration::from_millis(70));
        assert_eq!(served.longest_gap(Duration::from_millis(400)), Duration::from_millis(290));
    }
}
