//! The CPU time of the servers, as a measurement of criterion.

use std::time::Duration;

use criterion::measurement::{Measurement, ValueFormatter, WallTime};

/// User and system time of all server processes. The load generator reads it, so that its connecting is left out, and a
/// bench hands it over with `iter_custom`.
pub(crate) struct ServerCpu;

impl Measurement for ServerCpu {
    type Intermediate = ();
    type Value = Duration;

    fn start(&self) {}

    fn end(&self, (): ()) -> Duration {
        unreachable!("the CPU time of servers is in the generator's report: use iter_custom")
    }

    fn add(&self, first: &Duration, second: &Duration) -> Duration {
        *first + *second
    }

    fn zero(&self) -> Duration {
        Duration::ZERO
    }

    fn to_f64(&self, value: &Duration) -> f64 {
        value.as_nanos() as f64
    }

    fn formatter(&self) -> &dyn ValueFormatter {
        WallTime.formatter()
    }
}
