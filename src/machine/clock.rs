//! The only place that reads clocks.
//!
//! Invariant: monotonic time never goes back; wall time may, and its users expect that. Everything else is
//! given the time as an argument.
#![allow(clippy::disallowed_methods)]

use std::time::{Instant, SystemTime, UNIX_EPOCH};

use super::simulate;
use annulus_core::types::{Timestamp, WallTime};

/// The clocks of a process.
#[derive(Clone, Copy, Debug)]
pub struct Clock {
    origin: Instant,
}

impl Clock {
    /// Starts the clock: monotonic time counts from here.
    pub fn start() -> Self {
        Self { origin: instant() }
    }

    /// Monotonic time since the start.
    #[inline]
    pub fn now(&self) -> Timestamp {
        Timestamp(u64::try_from(instant().duration_since(self.origin).as_nanos()).unwrap_or(u64::MAX))
    }

    /// The same for a measurement that decides nothing. In the simulator each reading takes time, so this reads none.
    #[inline]
    pub fn glance(&self) -> Timestamp {
        simulate!(_ => Timestamp::default());
        self.now()
    }

    /// Monotonic time that goes on while the machine is suspended, as that of a lease must. It has another origin
    /// than [`now`](Self::now).
    #[inline]
    pub fn uptime(&self) -> Timestamp {
        simulate!(_ => self.now());
        #[cfg(target_os = "linux")]
        let time = rustix::time::clock_gettime(rustix::time::ClockId::Boottime);
        #[cfg(not(target_os = "linux"))]
        let time = rustix::time::clock_gettime(rustix::time::ClockId::Monotonic);
        Timestamp(time.tv_sec as u64 * 1_000_000_000 + time.tv_nsec as u64)
    }

    /// Wall-clock time; a clock set before 1970 reads as 1970.
    #[inline]
    pub fn wall(&self) -> WallTime {
        let since_epoch = system_time().duration_since(UNIX_EPOCH).unwrap_or_default();
        WallTime(u64::try_from(since_epoch.as_millis()).unwrap_or(u64::MAX))
    }

    /// The same in microseconds since 1970.
    pub fn wall_us(&self) -> u64 {
        let since_epoch = system_time().duration_since(UNIX_EPOCH).unwrap_or_default();
        u64::try_from(since_epoch.as_micros()).unwrap_or(u64::MAX)
    }
}

#[inline]
fn instant() -> Instant {
    simulate!(kernel => kernel.now());
    Instant::now()
}

#[inline]
fn system_time() -> SystemTime {
    simulate!(kernel => kernel.wall());
    SystemTime::now()
}

/// The time in which this thread has run.
pub fn thread_time() -> std::time::Duration {
    let time = rustix::time::clock_gettime(rustix::time::ClockId::ThreadCPUTime);
    time.try_into().unwrap_or_default()
}

/// The time in which all threads of this process have run.
pub fn process_time() -> std::time::Duration {
    let time = rustix::time::clock_gettime(rustix::time::ClockId::ProcessCPUTime);
    time.try_into().unwrap_or_default()
}

/// Sleeps. Only for a thread that has nothing else to do.
pub fn pause(duration: std::time::Duration) {
    simulate!(kernel => kernel.sleep(duration));
    // A joining process waits before it asks again.
    std::thread::sleep(duration);
}
