//! Sums the stages of requests by their latency, and keeps the slowest ones.
//!
//! Invariant: memory does not grow with the number of requests. Latencies in one bucket differ by at most a sixteenth,
//! and a group that ends inside a bucket takes its share of the bucket's sums.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::blame::Evidence;
use super::stages::{Stage, StageTimes};
use crate::report::{HeldBy, RequestGroup};

/// The groups, each with the number of requests of which it has one.
const GROUPS: [(&str, u64); 5] =
    [("all", 1), ("slowest 10%", 10), ("slowest 1%", 100), ("slowest 0.1%", 1000), ("slowest 0.01%", 10_000)];

/// A request with its stages.
#[derive(Clone, Debug, Default)]
pub(super) struct Explained {
    pub(super) due: i64,
    pub(super) latency_ns: i64,
    /// Position of the operation in the mix, and index of the server.
    pub(super) place: usize,
    pub(super) target: usize,
    pub(super) stages: StageTimes,
    pub(super) replica: Option<String>,
    pub(super) command: Option<String>,
    pub(super) key: Option<String>,
    /// It is collected until the last request of the operation is answered, and then gives way to the verdict.
    pub(super) evidence: Vec<Evidence>,
    pub(super) held_by: Option<Arc<HeldBy>>,
}

/// The requests of a stage.
pub(super) struct Tally {
    /// The number of requests and their sums, by the least latency of the bucket.
    buckets: BTreeMap<i64, (u64, StageTimes)>,
    /// Candidates for the `slowest_max` slowest requests. One with a latency up to `slowest_floor_ns` is none.
    slowest: Vec<Explained>,
    slowest_max: usize,
    slowest_floor_ns: i64,
    /// Number of requests that were not found in a trace.
    pub(super) unexplained: u64,
}

impl Tally {
    pub(super) const fn new(slowest_max: usize) -> Self {
        let slowest_floor_ns = if slowest_max == 0 { i64::MAX } else { 0 };
        Self { buckets: BTreeMap::new(), slowest: Vec::new(), slowest_max, slowest_floor_ns, unexplained: 0 }
    }

    /// Whether a request of this latency may be one of the slowest.
    pub(super) const fn may_list(&self, latency_ns: i64) -> bool {
        latency_ns > self.slowest_floor_ns
    }

    pub(super) fn add(&mut self, request: Explained) {
        let dropped_bits = request.latency_ns.max(16).ilog2() - 4;
        let (count, sums) =
            self.buckets.entry(request.latency_ns >> dropped_bits << dropped_bits).or_default();
        *count += 1;
        *sums += request.stages;
        self.unexplained += u64::from(request.stages[Stage::Unexplained] > 0);
        if self.may_list(request.latency_ns) {
            self.slowest.push(request);
            if self.slowest.len() >= 2 * self.slowest_max {
                self.shorten();
                self.slowest_floor_ns = self.slowest.last().map_or(0, |last| last.latency_ns);
            }
        }
    }

    fn shorten(&mut self) {
        self.slowest.sort_by_key(|request| std::cmp::Reverse(request.latency_ns));
        self.slowest.truncate(self.slowest_max);
    }

    pub(super) fn merge(&mut self, other: Self) {
        for (least, (count, sums)) in other.buckets {
            let bucket = self.buckets.entry(least).or_default();
            bucket.0 += count;
            bucket.1 += sums;
        }
        self.slowest.extend(other.slowest);
    }

    /// The groups that have a request.
    pub(super) fn groups(&self) -> Vec<RequestGroup> {
        let all: u64 = self.buckets.values().map(|(count, _)| count).sum();
        let group = |(name, requests): (&str, u64)| {
            let mut missing = requests;
            let mut total = StageTimes::default();
            for (count, sums) in self.buckets.values().rev() {
                let taken = missing.min(*count);
                total += sums.scaled(taken as f64 / *count as f64);
                missing -= taken;
            }
            let stages_us = total.mean_us(requests as f64);
            let latency_us = stages_us.named().iter().map(|(_, us)| us).sum();
            let blamed = stages_us.longest().0.to_owned();
            RequestGroup { name: name.to_owned(), requests, latency_us, stages_us, blamed }
        };
        let sizes = GROUPS.into_iter().map(|(name, one_in)| (name, all / one_in));
        sizes.filter(|(_, requests)| *requests > 0).map(group).collect()
    }

    /// The slowest requests, the slowest first.
    pub(super) fn into_slowest(mut self) -> Vec<Explained> {
        self.shorten();
        self.slowest
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_tail_has_its_own_stages_and_the_slowest_of_all_tallies_are_listed() {
        let mut tallies = [Tally::new(3), Tally::new(3)];
        for number in 0..1000 {
            let mut stages = StageTimes::default();
            let disk_ns = if number % 200 == 7 || number % 200 == 8 { 900_000 + number } else { 0 };
            stages[Stage::Socket] = 100_000;
            stages[Stage::Disk] = disk_ns;
            let request =
                Explained { latency_ns: 100_000 + disk_ns, stages, due: number, ..Explained::default() };
            tallies[number as usize % 2].add(request);
        }
        let [mut all, other] = tallies;
        all.merge(other);
        let groups = all.groups();
        let told = groups.iter().map(|it| (&*it.name, it.requests, it.latency_us.round(), &*it.blamed));
        let expected = [
            ("all", 1000, 109.0, "socket"),
            ("slowest 10%", 100, 190.0, "socket"),
            ("slowest 1%", 10, 1000.0, "disk"),
            ("slowest 0.1%", 1, 1000.0, "disk"),
        ];
        assert_eq!(told.collect::<Vec<_>>(), expected);
        assert_eq!(all.into_slowest().iter().map(|slow| slow.due).collect::<Vec<_>>(), [808, 807, 608]);
    }
}
