//! Latencies of one kind, as an HDR histogram.
//!
//! Invariant: histograms are merged, and percentiles are computed from the result. An operation that never happened
//! takes no memory.

use hdrhistogram::Histogram;

/// Number of significant digits of recorded latencies.
const SIGNIFICANT_DIGITS: u8 = 2;

/// Longer latencies are recorded as this value in nanoseconds, one hour.
const LATENCY_NS_MAX: u64 = 3_600_000_000_000;

/// Latencies, in nanoseconds.
#[derive(Clone, Debug, Default)]
pub struct Latencies {
    histogram: Option<Box<Histogram<u64>>>,
}

impl Latencies {
    /// Records `count` requests with the same latency.
    #[inline]
    pub(super) fn record_many(&mut self, elapsed_ns: u64, count: u64) {
        let histogram = self.histogram.get_or_insert_with(new_histogram);
        histogram.saturating_record_n(elapsed_ns.clamp(1, LATENCY_NS_MAX), count);
    }

    /// A copy that lacks a `part`, all of which was recorded here too.
    pub(super) fn without(&self, part: &Self) -> Self {
        let mut rest = self.clone();
        if let (Some(rest), Some(part)) = (&mut rest.histogram, &part.histogram) {
            rest.subtract(&**part).expect("both have the same bounds, and the part has no greater counts");
        }
        rest
    }

    pub(super) fn merge(&mut self, other: &Self) {
        match (&mut self.histogram, &other.histogram) {
            (Some(ours), Some(theirs)) => ours.add(theirs.as_ref()).expect("both have the same bounds"),
            (ours @ None, theirs) => ours.clone_from(theirs),
            (Some(_), None) => {}
        }
    }

    /// Number of recorded requests.
    #[must_use]
    pub fn count(&self) -> u64 {
        self.histogram.as_ref().map_or(0, |histogram| histogram.len())
    }

    /// The latency in nanoseconds at the quantile `quantile` (0 to 1).
    #[must_use]
    pub fn at_quantile_ns(&self, quantile: f64) -> u64 {
        self.histogram.as_ref().map_or(0, |histogram| histogram.value_at_quantile(quantile))
    }

    /// Sum of all latencies in nanoseconds.
    #[must_use]
    pub fn total_ns(&self) -> u64 {
        self.histogram.as_ref().map_or(0, |histogram| (histogram.mean() * histogram.len() as f64) as u64)
    }

    /// The maximum in nanoseconds.
    #[must_use]
    pub fn max_ns(&self) -> u64 {
        self.histogram.as_ref().map_or(0, |histogram| histogram.max())
    }

    /// The latencies in nanoseconds that requests had, from the shortest on, each with the number of these requests.
    pub fn recorded(&self) -> impl Iterator<Item = (u64, u64)> {
        let values = self.histogram.iter().flat_map(|histogram| histogram.iter_recorded());
        values.map(|value| (value.value_iterated_to(), value.count_at_value()))
    }

    /// How many requests took at most each of `bounds_ns`, which rise, and longer than the one before it: with the
    /// precision of the histogram.
    #[must_use]
    pub fn between(&self, bounds_ns: &[u64]) -> Vec<u64> {
        let mut counts = vec![0; bounds_ns.len()];
        let Some(histogram) = &self.histogram else { return counts };
        for value in histogram.iter_recorded() {
            let ns = histogram.lowest_equivalent(value.value_iterated_to());
            let place = bounds_ns.partition_point(|&bound_ns| bound_ns < ns);
            if let Some(count) = counts.get_mut(place) {
                *count += value.count_since_last_iteration();
            }
        }
        counts
    }

    /// The number of requests that took at most 1, 2, 4 … microseconds: from the first non-empty bucket to the one that
    /// contains all.
    #[must_use]
    pub fn doubling_buckets(&self) -> Vec<(u64, u64)> {
        let Some(histogram) = &self.histogram else { return Vec::new() };
        let mut buckets = Vec::new();
        let mut up_to_us = 1_u64;
        let total = histogram.len();
        loop {
            let count = histogram.count_between(0, up_to_us * 1000);
            if count > 0 {
                buckets.push((up_to_us, count));
            }
            if count >= total {
                return buckets;
            }
            up_to_us *= 2;
        }
    }
}

#[cold]
fn new_histogram() -> Box<Histogram<u64>> {
    let histogram = Histogram::new_with_bounds(1, LATENCY_NS_MAX, SIGNIFICANT_DIGITS);
    Box::new(histogram.expect("the bounds are constants that fit together"))
}
