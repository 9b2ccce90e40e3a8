//! Counters and latencies of an interval by server and operation, and their sums.
//!
//! Invariant: latencies are stored as histograms, and percentiles are computed at the end, never averaged. Each
//! request is recorded in one histogram; all others are sums of these. Error replies have histograms of their own,
//! because a server that refuses quickly must not look fast. This module does not read the clock.

mod saved;

use std::ops::Range;
use std::time::{Duration, Instant};

use crate::report::{Latency, Part};
use hdrhistogram::Histogram;

use crate::load::connection::{Kind, UnderWay};
use crate::load::dialect::Outcome;
pub(crate) use saved::{decoded, encoded};

/// Delay from which a request counts as sent late, which means that the generator is the bottleneck.
const LATE: Duration = Duration::from_micros(100);
/// Longer latencies are recorded as this value.
const LATENCY_NS_MAX: u64 = 3_600_000_000_000;
/// Significant decimal digits of a recorded latency.
const LATENCY_DIGITS: u8 = 3;
/// Maximum number of different ages that are recorded for requests that were never sent.
const UNSENT_AGES_MAX: u64 = 1000;

/// Replies of one server to one operation.
#[derive(Clone)]
pub(crate) struct Replies {
    /// Counters by [`Outcome`], in its order.
    outcomes: [u64; 4],
    /// The length of the replies that were hits.
    hit_bytes: u64,
    /// Replies, or shares of them, that came too late to count toward the rate of the measurement.
    pub(crate) overdue: f64,
    /// Requests without a reply.
    pub(crate) unanswered: u64,
    /// Latencies of successful replies, and ages of unanswered requests.
    pub(crate) latency_ns: Histogram<u64>,
    /// Latencies of error replies; `None` until there is one.
    error_latency_ns: Option<Histogram<u64>>,
}

impl Replies {
    fn none() -> Self {
        Self {
            outcomes: [0; 4],
            hit_bytes: 0,
            overdue: 0.0,
            unanswered: 0,
            latency_ns: histogram(),
            error_latency_ns: None,
        }
    }

    fn add(&mut self, other: &Self) {
        for (own, others) in self.outcomes.iter_mut().zip(other.outcomes) {
            *own += others;
        }
        self.hit_bytes += other.hit_bytes;
        self.overdue += other.overdue;
        self.unanswered += other.unanswered;
        add(&mut self.latency_ns, &other.latency_ns);
        if let Some(others) = &other.error_latency_ns {
            add(self.error_latency_ns.get_or_insert_with(histogram), others);
        }
    }

    fn clear(&mut self) {
        if self.count() + self.unanswered > 0 {
            self.outcomes = [0; 4];
            self.hit_bytes = 0;
            self.overdue = 0.0;
            self.unanswered = 0;
            self.error_latency_ns = None;
            self.latency_ns.reset();
        }
    }

    pub(crate) fn of(&self, outcome: Outcome) -> u64 {
        self.outcomes[outcome as usize]
    }

    pub(crate) fn count(&self) -> u64 {
        self.outcomes.iter().sum()
    }

    /// Number of replies that count toward the rate.
    pub(crate) fn in_time(&self) -> f64 {
        self.count() as f64 - self.overdue
    }

    /// The rate of the replies that came in time.
    pub(crate) fn per_second(&self, duration: Duration) -> f64 {
        self.in_time() / duration.as_secs_f64().max(1e-9)
    }

    /// Converts the counters to a part of a phase with this duration.
    pub(crate) fn part(&self, name: &str, duration: Duration) -> Part {
        Part {
            name: name.to_owned(),
            operations: self.count(),
            hits: self.of(Outcome::Hit),
            hit_bytes: (self.hit_bytes > 0).then_some(self.hit_bytes),
            misses: self.of(Outcome::Miss),
            stored: self.of(Outcome::Stored),
            errors: self.of(Outcome::Error),
            unanswered: self.unanswered,
            operations_per_second: self.per_second(duration),
            latency_us: latency_us(&self.latency_ns),
            error_latency_us: self.error_latency_ns.as_ref().map(latency_us),
        }
    }
}

/// Dimensions of the counters.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Shape {
    pub(crate) targets: usize,
    /// Number of operations in the mix.
    pub(crate) operations: usize,
    /// Whether the loop is open.
    pub(crate) open: bool,
}

/// The counters of one thread in one interval, or of all threads in a stage.
pub(crate) struct Counters {
    shape: Shape,
    /// By server, then by operation.
    replies: Vec<Replies>,
    /// Requests that were never sent, and so have neither a server nor an operation.
    unsent: Option<Box<Replies>>,
    /// Latency from sending a request, in an open loop.
    pub(crate) service_ns: Option<Histogram<u64>>,
    /// Number of scheduled requests, number of those sent late or not at all, and the longest delay.
    pub(crate) due: u64,
    pub(crate) sent_late: u64,
    pub(crate) late_max: Duration,
    /// Number of reads that returned replies.
    pub(crate) reads: u64,
    /// The sum of the times for which replies were there, and had to wait for the generator.
    pub(crate) unread: Duration,
    /// Server and text of the first error reply.
    pub(crate) first_error: Option<(usize, String)>,
}

impl Counters {
    pub(crate) fn new(shape: Shape) -> Self {
        Self {
            shape,
            replies: vec![Replies::none(); shape.targets * shape.operations],
            unsent: None,
            service_ns: shape.open.then(histogram),
            due: 0,
            sent_late: 0,
            late_max: Duration::ZERO,
            reads: 0,
            unread: Duration::ZERO,
            first_error: None,
        }
    }

    /// Records the reply to a request that arrived from `target` at `now`, which is `latency` after it was due.
    #[inline]
    pub(crate) fn record(
        &mut self,
        target: usize,
        request: &UnderWay,
        outcome: Outcome,
        now: Instant,
        latency: Duration,
        overdue: f64,
    ) {
        let replies = &mut self.replies[target * self.shape.operations + request.place];
        replies.outcomes[outcome as usize] += 1;
        replies.overdue += overdue;
        if outcome == Outcome::Error {
            replies.error_latency_ns.get_or_insert_with(histogram).saturating_record(nanos(latency));
        } else if request.kind != Kind::Wait {
            self.record_latency(target, request, now, latency);
        }
    }

    /// Records that the reply of a hit was so many `bytes` long.
    #[inline]
    pub(crate) fn record_hit(&mut self, target: usize, request: &UnderWay, bytes: usize) {
        self.replies[target * self.shape.operations + request.place].hit_bytes += bytes as u64;
    }

    /// Records a request to `target` that is given up at `now`. Its age is the least that its latency would have been.
    pub(crate) fn record_unanswered(&mut self, target: usize, request: &UnderWay, now: Instant) {
        self.replies[target * self.shape.operations + request.place].unanswered += 1;
        self.record_latency(target, request, now, now - request.times.due);
    }

    #[inline]
    fn record_latency(&mut self, target: usize, request: &UnderWay, now: Instant, latency: Duration) {
        let replies = &mut self.replies[target * self.shape.operations + request.place];
        replies.latency_ns.saturating_record(nanos(latency));
        if let Some(service_ns) = &mut self.service_ns {
            service_ns.saturating_record(nanos(now - request.times.sent));
        }
    }

    /// Records that a scheduled request was sent with this delay.
    pub(crate) fn sent(&mut self, late: Duration) {
        self.due += 1;
        self.sent_late += u64::from(late > LATE);
        self.late_max = self.late_max.max(late);
    }

    /// Records `owed` requests that were due at equal intervals within `due`, and are given up at `now` without having
    /// been sent.
    pub(crate) fn owe(&mut self, owed: u64, due: Range<Instant>, now: Instant) {
        if owed == 0 {
            return;
        }
        self.due += owed;
        self.sent_late += owed;
        self.late_max = self.late_max.max(now - due.start);
        let unsent = self.unsent.get_or_insert_with(|| Replies::none().into());
        unsent.unanswered += owed;
        let ages = owed.min(UNSENT_AGES_MAX);
        for age in 0..ages {
            let due_at = due.start + (due.end - due.start).mul_f64(age as f64 / ages as f64);
            let count = owed * (age + 1) / ages - owed * age / ages;
            unsent.latency_ns.saturating_record_n(nanos(now - due_at), count);
        }
    }

    /// Makes room for so many `targets`, because a Redis Cluster may get further primaries.
    pub(crate) fn widen(&mut self, targets: usize) {
        self.shape.targets = self.shape.targets.max(targets);
        self.replies.resize_with(self.shape.targets * self.shape.operations, Replies::none);
    }

    /// The same counters, with each target at its new position in `places`.
    pub(crate) fn rearranged(mut self, places: &[usize]) -> Self {
        let replies = std::mem::take(&mut self.replies);
        self.widen(places.iter().max().map_or(0, |last| last + 1));
        for (at, replies) in replies.into_iter().enumerate() {
            let operations = self.shape.operations;
            self.replies[places[at / operations] * operations + at % operations] = replies;
        }
        self
    }

    /// Adds counters of the same operations.
    pub(crate) fn add(&mut self, other: &Self) {
        self.widen(other.shape.targets);
        assert_eq!(
            Shape { targets: other.shape.targets, ..self.shape },
            other.shape,
            "tallies of one stage are alike"
        );
        for (own, others) in self.replies.iter_mut().zip(&other.replies) {
            own.add(others);
        }
        if let Some((own, others)) = self.service_ns.as_mut().zip(other.service_ns.as_ref()) {
            add(own, others);
        }
        if let Some(others) = &other.unsent {
            self.unsent.get_or_insert_with(|| Replies::none().into()).add(others);
        }
        self.due += other.due;
        self.sent_late += other.sent_late;
        self.late_max = self.late_max.max(other.late_max);
        self.reads += other.reads;
        self.unread += other.unread;
        self.first_error = self.first_error.take().or_else(|| other.first_error.clone());
    }

    /// Resets the counters, but keeps their memory.
    pub(crate) fn clear(&mut self) {
        self.replies.iter_mut().for_each(Replies::clear);
        if let Some(service_ns) = &mut self.service_ns {
            service_ns.reset();
        }
        self.due = 0;
        self.sent_late = 0;
        self.late_max = Duration::ZERO;
        self.reads = 0;
        self.unsent = None;
        self.first_error = None;
        self.unread = Duration::ZERO;
    }

    /// The sum of all replies.
    pub(crate) fn all(&self) -> Replies {
        sum(self.replies.iter().chain(self.unsent.as_deref()))
    }

    /// Replies to the operation at position `place`.
    pub(crate) fn of_operation(&self, place: usize) -> Replies {
        sum(self.replies.iter().skip(place).step_by(self.shape.operations))
    }

    /// Replies from `target`.
    pub(crate) fn of_target(&self, target: usize) -> Replies {
        sum(self.replies.chunks(self.shape.operations).nth(target).unwrap_or_default())
    }

    pub(crate) fn answered(&self) -> u64 {
        self.replies.iter().map(Replies::count).sum()
    }
}

fn sum<'a>(parts: impl IntoIterator<Item = &'a Replies>) -> Replies {
    let mut parts = parts.into_iter();
    let mut sum = parts.next().cloned().unwrap_or_else(Replies::none);
    parts.for_each(|part| sum.add(part));
    sum
}

fn nanos(duration: Duration) -> u64 {
    u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX)
}

fn add(own: &mut Histogram<u64>, others: &Histogram<u64>) {
    // Skipping empty histograms saves time: most are empty in short intervals.
    if !others.is_empty() {
        own.add(others).expect("histograms of the same bounds can be added");
    }
}

pub(crate) fn histogram() -> Histogram<u64> {
    Histogram::new_with_bounds(1, LATENCY_NS_MAX, LATENCY_DIGITS)
        .expect("the bounds and the digits are constants that fit each other")
}

/// The latency distribution, with more points near 1.
pub(crate) fn percentiles_us(histogram: &Histogram<u64>) -> Vec<(f64, f64)> {
    if histogram.is_empty() {
        return Vec::new();
    }
    let mut curve = Vec::new();
    let mut rest = 1.0_f64;
    let least = 1.0 / histogram.len() as f64;
    while rest >= least {
        let quantile = 1.0 - rest;
        curve.push((quantile, histogram.value_at_quantile(quantile) as f64 / 1e3));
        rest *= 0.8;
    }
    curve.push((1.0 - least, histogram.max() as f64 / 1e3));
    curve
}

pub(crate) fn latency_us(histogram: &Histogram<u64>) -> Latency {
    let us = |nanos: u64| nanos as f64 / 1e3;
    let quantile_us = |quantile| us(histogram.value_at_quantile(quantile));
    Latency {
        mean: histogram.mean() / 1e3,
        p50: quantile_us(0.5),
        p90: quantile_us(0.9),
        p99: quantile_us(0.99),
        p99_9: quantile_us(0.999),
        p99_99: quantile_us(0.9999),
        max: us(histogram.max()),
        samples: Some(histogram.len()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::load::connection::Times;

    #[test]
    fn targets_and_operations_are_told_apart_and_summed() {
        let shape = Shape { targets: 2, operations: 3, open: true };
        let mut one = Counters::new(shape);
        let mut other = Counters::new(shape);
        let due = Instant::now();
        let at = |us| due + Duration::from_micros(us);
        let times = Times { due, sent: at(1) };
        let request = |place| UnderWay::new(times, 0, place);
        one.record(0, &request(0), Outcome::Hit, at(100), Duration::from_micros(100), 0.0);
        one.record(1, &request(2), Outcome::Stored, at(200), Duration::from_micros(200), 0.0);
        other.record(1, &request(0), Outcome::Miss, at(300), Duration::from_micros(300), 0.0);
        other.first_error = Some((1, "no".to_owned()));
        one.add(&other);
        assert_eq!((one.answered(), one.all().count()), (3, 3));
        assert_eq!([0, 1, 2].map(|place| one.of_operation(place).count()), [2, 0, 1]);
        assert_eq!([0, 1].map(|target| one.of_target(target).count()), [1, 2]);
        assert_eq!((one.all().of(Outcome::Miss), one.of_target(0).of(Outcome::Miss)), (1, 0));
        let service_ns = one.service_ns.as_ref().unwrap();
        assert_eq!((service_ns.len(), service_ns.max() / 1000), (3, 299));
        assert_eq!(one.of_target(1).latency_ns.max() / 1000, 300);
        let mut grown = Counters::new(shape);
        grown.add(&other.rearranged(&[0, 3]));
        assert_eq!([1, 2, 3].map(|target| grown.of_target(target).of(Outcome::Miss)), [0, 0, 1]);
        one.clear();
        assert_eq!((one.answered(), one.all().latency_ns.len(), one.first_error), (0, 0, None));
    }
}
