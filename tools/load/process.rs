//! Measures CPU time: of other processes from `/proc`, of this one from the kernel's clock.
//!
//! A difference comes from the scheduler's nanoseconds per thread if the kernel provides them and no thread has ended,
//! and otherwise from the process's user and system ticks of 10 ms. Invariant: a difference is never negative.

use std::time::{Duration, Instant};

use procfs::process::Process;
use procfs::{ProcError, ProcResult};
use rustix::time::{ClockId, clock_gettime};
use thiserror::Error;

/// Nanoseconds per tick: `USER_HZ` is 100 on all Linux platforms that Rust supports.
const TICK_NS: u64 = 10_000_000;

/// The process does not exist or may not be inspected; an error of the user.
#[derive(Debug, Error)]
#[error("cannot read the processor time of process {pid}: {source}")]
pub struct Unreadable {
    pid: u32,
    source: ProcError,
}

/// A reading of a process's CPU time.
#[derive(Debug, PartialEq, Eq)]
struct ProcessTime {
    /// User and system time in ticks.
    ticks: u64,
    /// CPU time in nanoseconds by thread id; empty if the kernel does not provide it.
    threads: Vec<(i32, u64)>,
}

impl ProcessTime {
    /// Reads the current time.
    fn of(pid: u32) -> Result<Self, Unreadable> {
        Self::read(pid).map_err(|source| Unreadable { pid, source })
    }

    fn read(pid: u32) -> ProcResult<Self> {
        let process = Process::new(pid.cast_signed())?;
        let stat = process.stat()?;
        let ticks = stat.utime + stat.stime;
        let mut threads = Vec::new();
        for thread in process.tasks()? {
            let thread = thread?;
            // A thread that ends meanwhile is missing, and the ticks are used instead.
            if let Ok(times) = thread.schedstat() {
                threads.push((thread.tid, times.sum_exec_runtime));
            }
        }
        Ok(Self { ticks, threads })
    }

    /// CPU time since `earlier`, in nanoseconds.
    fn nanos_since(&self, earlier: &Self) -> u64 {
        self.thread_nanos_since(earlier).unwrap_or(self.ticks.saturating_sub(earlier.ticks) * TICK_NS)
    }

    /// The same from the times of the threads; `None` if a thread has ended or the kernel does not provide them.
    fn thread_nanos_since(&self, earlier: &Self) -> Option<u64> {
        if earlier.threads.is_empty() || self.threads.iter().all(|&(_, spent_ns)| spent_ns == 0) {
            return None;
        }
        let spent_ns = |threads: &[(i32, u64)]| threads.iter().map(|&(_, spent_ns)| spent_ns).sum::<u64>();
        let all_there = earlier.threads.iter().all(|&(thread, before_ns)| {
            self.threads.iter().any(|&(id, now_ns)| id == thread && now_ns >= before_ns)
        });
        all_there.then(|| spent_ns(&self.threads) - spent_ns(&earlier.threads))
    }
}

/// CPU times of all processes at one moment.
pub struct Moment {
    pub(crate) at: Instant,
    /// Those of the servers with a configured process id.
    servers: Vec<ProcessTime>,
    own: Duration,
}

impl Moment {
    /// Reads the times of the processes `server_pids`, and of this one.
    pub(crate) fn now(server_pids: &[u32]) -> Result<Self, Unreadable> {
        let servers = server_pids.iter().map(|pid| ProcessTime::of(*pid)).collect::<Result<_, _>>()?;
        let own = clock_gettime(ClockId::ProcessCPUTime);
        let own = Duration::new(own.tv_sec.unsigned_abs(), u32::try_from(own.tv_nsec).unwrap_or(0));
        Ok(Self { at: Instant::now(), servers, own })
    }

    /// CPU time of all servers since `earlier`, in nanoseconds; `None` if it was not read both times.
    pub(crate) fn server_nanos_since(&self, earlier: &Self) -> Option<u64> {
        let known = !self.servers.is_empty() && self.servers.len() == earlier.servers.len();
        known.then(|| self.each_since(earlier).sum())
    }

    /// CPU time of each server since `earlier`, in nanoseconds.
    pub fn each_since(&self, earlier: &Self) -> impl Iterator<Item = u64> {
        self.servers.iter().zip(&earlier.servers).map(|(now, then)| now.nanos_since(then))
    }

    /// CPU time of this process since `earlier`, in nanoseconds, including threads that have ended.
    pub(crate) fn own_nanos_since(&self, earlier: &Self) -> u64 {
        u64::try_from(self.own.saturating_sub(earlier.own).as_nanos()).unwrap_or(u64::MAX)
    }
}

/// Whether a thread of the process runs or waits for a core. The kernel updates the CPU time of such a thread only at
/// its ticks.
pub(crate) fn is_running(pid: u32) -> bool {
    let Ok(threads) = Process::new(pid.cast_signed()).and_then(|process| process.tasks()) else {
        return false;
    };
    threads.flatten().any(|thread| thread.stat().is_ok_and(|stat| stat.state == 'R'))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn threads_are_summed_and_new_ones_count_from_zero() {
        let before = ProcessTime { ticks: 0, threads: vec![(1, 100), (2, 200)] };
        let after = ProcessTime { ticks: 9, threads: vec![(1, 150), (2, 200), (3, 7)] };
        assert_eq!(after.nanos_since(&before), 57);
    }

    #[test]
    fn ticks_serve_when_a_thread_has_gone_or_none_is_counted() {
        let before = ProcessTime { ticks: 1, threads: vec![(1, 100), (2, 200)] };
        let after = ProcessTime { ticks: 9, threads: vec![(1, 150)] };
        assert_eq!(after.nanos_since(&before), 8 * TICK_NS);
        let uncounted = ProcessTime { ticks: 9, threads: vec![(1, 0)] };
        assert_eq!(uncounted.nanos_since(&ProcessTime { ticks: 8, threads: vec![(1, 0)] }), TICK_NS);
    }

    #[test]
    fn our_own_time_is_the_same_either_way() {
        let pid = [std::process::id()];
        let before = Moment::now(&pid).unwrap();
        let started = Instant::now();
        while started.elapsed() < Duration::from_millis(50) {
            std::hint::spin_loop();
        }
        let after = Moment::now(&pid).unwrap();
        let own_ns = after.own_nanos_since(&before);
        assert!((1_000_000..60_000_000_000).contains(&own_ns), "{own_ns}");
        assert!(after.server_nanos_since(&before).is_some());
        assert!(Moment::now(&[]).unwrap().server_nanos_since(&before).is_none());
    }

    #[test]
    fn a_process_that_is_not_there_is_named() {
        let error = ProcessTime::of(u32::MAX).unwrap_err().to_string();
        assert!(error.contains("4294967295"), "{error}");
    }
}
