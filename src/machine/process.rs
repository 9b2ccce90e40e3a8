//! What this process may use and has used: its limit of open files, its CPU time, its waits for a CPU, and its stops.
//!
//! Invariant: the limit of connections fits the limit of open files, with some left for other uses. CPU time that the
//! system does not report is 0.

use std::fs::File;
use std::os::fd::AsRawFd;
use std::os::unix::fs::FileExt;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use procfs_core::FromRead;
use procfs_core::process::Stat;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use crate::config::{FILE_DESCRIPTORS, KEPT_DESCRIPTORS};

/// The limit of open files, once the node has raised it.
static OPEN_FILES_MAX: AtomicU64 = AtomicU64::new(u64::MAX);

/// Raises the soft limit of open files to the hard one; returns for how many of `connections` it suffices if the node
/// needs `others` for itself.
#[must_use]
pub fn raise_open_files_for(connections: usize, others: u64) -> usize {
    let limit = getrlimit(Resource::Nofile);
    let raised = setrlimit(Resource::Nofile, Rlimit { current: limit.maximum, ..limit });
    let open_files = if raised.is_ok() { limit.maximum } else { limit.current }.unwrap_or(u64::MAX);
    OPEN_FILES_MAX.store(open_files, Ordering::Relaxed);
    // If the limit is very low, half of it is for connections.
    open_files.saturating_sub(others).max(open_files / 2).min(connections as u64) as usize
}

/// Whether an accepted socket leaves the descriptors that the node needs for its files. The system gives out the lowest
/// free number, so the highest ones stay free if sockets that get one of them are closed at once.
pub fn spares_files(socket: &impl AsRawFd) -> bool {
    let limit = OPEN_FILES_MAX.load(Ordering::Relaxed);
    (socket.as_raw_fd() as u64) < limit - FILE_DESCRIPTORS.min(limit / 8)
}

/// Whether a client's socket leaves those descriptors, and some for links with other nodes too.
pub fn spares_files_and_links(socket: &impl AsRawFd) -> bool {
    let limit = OPEN_FILES_MAX.load(Ordering::Relaxed);
    (socket.as_raw_fd() as u64) < limit - KEPT_DESCRIPTORS.min(limit / 4)
}

/// CPU time in user mode and in the kernel, of all threads.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct CpuTime {
    pub system: Duration,
    pub user: Duration,
}

impl CpuTime {
    /// The CPU time of this process.
    pub fn of_process() -> Self {
        let Ok(stat) = Stat::from_file("/proc/self/stat") else { return Self::default() };
        let time = |ticks| Duration::from_secs(ticks) / rustix::param::clock_ticks_per_second() as u32;
        Self { user: time(stat.utime), system: time(stat.stime) }
    }
}

/// Measures how long one thread has waited for a CPU. The thread must be the one that calls it first.
#[derive(Default)]
pub struct CpuQueue {
    /// `None` before the first call.
    schedstat: Option<Option<File>>,
    last_ns: Option<u64>,
}

impl CpuQueue {
    /// The time since the last call for which the thread was ready and did not run, in nanoseconds; 0 for the first.
    pub fn waited_ns(&mut self) -> u64 {
        let total_ns = self.total_ns();
        self.last_ns.replace(total_ns).map_or(0, |before_ns| total_ns.saturating_sub(before_ns))
    }

    /// The same since the thread started.
    pub fn total_ns(&mut self) -> u64 {
        super::simulate!(_ => 0);
        let file = self.schedstat.get_or_insert_with(|| File::open("/proc/thread-self/schedstat").ok());
        let mut text = [0; 80];
        let read = file.as_ref().and_then(|file| file.read_at(&mut text, 0).ok()).unwrap_or(0);
        // The time on a CPU, the time in a queue for one, and the number of time slices.
        let fields = std::str::from_utf8(&text[..read]).unwrap_or_default();
        fields.split(' ').nth(1).and_then(|field| field.parse().ok()).unwrap_or(0)
    }

    /// Makes the next call the first one again.
    pub fn pause(&mut self) {
        self.last_ns = None;
    }
}

/// The program's handler of SIGCONT sets this. It stays unset in a program that embeds a node.
pub static CONTINUED: LazyLock<Arc<AtomicBool>> = LazyLock::new(Arc::default);

/// How often the process was found to have continued after a stop.
#[must_use]
pub fn stops() -> u64 {
    static STOPS: AtomicU64 = AtomicU64::new(0);
    // The count rises before the flag is cleared, so a worker that misses the flag sees the count.
    if CONTINUED.load(Ordering::SeqCst) {
        STOPS.fetch_add(1, Ordering::SeqCst);
        CONTINUED.store(false, Ordering::SeqCst);
    }
    STOPS.load(Ordering::SeqCst)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[cfg(target_os = "linux")]
    fn the_cpu_time_is_that_of_the_clock_of_the_process() {
        use crate::clock::process_time;
        while process_time() < Duration::from_millis(200) {}
        let before = process_time();
        let CpuTime { system, user } = CpuTime::of_process();
        assert!(
            (before / 2..process_time() * 2).contains(&(system + user)),
            "{system:?} {user:?} {before:?}"
        );
    }

    #[test]
    #[cfg(target_os = "linux")]
    fn no_more_connections_fit_than_files_may_be_open() {
        assert_eq!(raise_open_files_for(1, 64), 1);
        let maximum = getrlimit(Resource::Nofile).maximum.expect("Linux always has a limit");
        let most = maximum.saturating_sub(64).max(maximum / 2) as usize;
        assert_eq!(raise_open_files_for(usize::MAX / 2, 64), most);
    }
}
