//! The statistics of an engine, as its user gets them. The [meter](crate::meter) records them.

use std::collections::BTreeMap;
use std::time::Duration;

use hdrhistogram::Histogram;

/// What an engine has done since it was opened.
#[derive(Clone, Default, Debug)]
#[non_exhaustive]
pub struct Statistics {
    /// The keys that `get`, `read`, `get_many`, `read_each` and `get_or_compute` have found.
    pub hits: u64,
    /// The keys that these methods have not found. A call that waits for another one's computation counts here.
    pub misses: u64,
    /// The keys that were removed to make room.
    pub evictions: u64,
    /// The keys that have expired, and were then freed or replaced.
    pub expirations: u64,
    /// The events that the [listener](crate::EngineBuilder::listener) does not get, because it was too slow or this
    /// process is a child of `fork`.
    pub dropped_events: u64,
    /// The computed values that have reached their callers, but could not be stored or saved.
    pub unstored_values: u64,
    /// The [latencies](crate::EngineBuilder::latencies) of each method that was called, by its name. `get` counts as
    /// `read`, and a form of a method, such as `put_for` or `get_or_compute_async`, as that method.
    pub latencies: BTreeMap<&'static str, Latencies>,
}

/// An HDR histogram of how long the calls of a method took, including their closures. It is exact to 1%.
#[derive(Clone)]
pub struct Latencies(Histogram<u64>);

impl Latencies {
    pub(crate) fn new() -> Self {
        Self(Histogram::new(2).expect("two digits are a valid precision"))
    }

    pub(crate) fn record(&mut self, latency: Duration) {
        // That is 146 years, and the most for which a histogram grows.
        let nanos = latency.as_nanos().min(u128::from(u64::MAX / 4)) as u64;
        self.0.record(nanos).expect("the histogram grows");
    }

    pub(crate) fn add(&mut self, other: &Self) {
        self.0.add(&other.0).expect("the histogram grows");
    }

    /// The number of calls, including those that have failed.
    #[must_use]
    pub fn count(&self) -> u64 {
        self.0.len()
    }

    /// The time that this share of the calls did not exceed. The median is at 0.5, and the longest time at 1.
    #[must_use]
    pub fn quantile(&self, share: f64) -> Duration {
        Duration::from_nanos(self.0.value_at_quantile(share))
    }
}

impl std::fmt::Debug for Latencies {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter
            .debug_struct("Latencies")
            .field("count", &self.count())
            .field("p50", &self.quantile(0.5))
            .field("p99", &self.quantile(0.99))
            .field("max", &self.quantile(1.0))
            .finish()
    }
}
