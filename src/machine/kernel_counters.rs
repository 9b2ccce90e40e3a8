//! The kernel's counters of what keeps this process from running: throttling, stolen time and major page faults.
//!
//! Invariant: a counter that cannot be read is 0. The files stay open, so a reading needs no descriptor.

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::time::Duration;

use crate::{control_groups, core_times};

/// Bytes that are read of a file. `/proc/stat` begins with the cores, and several hundred of them fit.
const READ_BYTES: usize = 32 << 10;

/// One reading. All counters only rise.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct KernelCounters {
    /// The time for which CPU quotas have held the process's control groups back, summed over the cores.
    pub throttled: Duration,
    /// By the number of a core, the time that the hypervisor has given to others. It rises in steps of 10 ms.
    pub stolen: Vec<Duration>,
    /// Page faults of the process that had to wait for a disk.
    pub major_faults: u64,
}

/// The files that have the counters.
#[derive(Default)]
pub struct CounterFiles {
    groups: Vec<File>,
    machine: Option<File>,
    process: Option<File>,
}

impl CounterFiles {
    /// Opens the files of the process's own control group, and of the groups above it that have a quota. To read the
    /// others would make the kernel add up all groups below them.
    #[must_use]
    pub fn open() -> Self {
        super::simulate!(_ => Self::default());
        let existing = control_groups::own_folders("cpu")
            .into_iter()
            .filter_map(|folder| Some((File::open(folder.join("cpu.stat")).ok()?, folder)));
        let has_quota = |folder: &Path| matches!(control_groups::quota_cores(folder), Ok(Some(_)));
        let wanted = existing.enumerate().filter(|(depth, (_, folder))| *depth == 0 || has_quota(folder));
        Self {
            groups: wanted.map(|(_, (file, _))| file).collect(),
            machine: File::open("/proc/stat").ok(),
            process: File::open("/proc/self/stat").ok(),
        }
    }

    /// Reads all counters, and reuses the memory of an earlier reading.
    pub fn read_into(&self, counters: &mut KernelCounters) {
        counters.throttled = self.throttled();
        counters.major_faults = parse(self.process.as_ref(), major_faults).unwrap_or(0);
        let tick = Duration::from_secs(1) / rustix::param::clock_ticks_per_second() as u32;
        parse(self.machine.as_ref(), |stat| read_stolen(stat, tick, &mut counters.stolen));
    }

    /// Reads only [`KernelCounters::throttled`].
    #[must_use]
    pub fn throttled(&self) -> Duration {
        self.groups.iter().filter_map(|file| parse(Some(file), throttled)).sum()
    }
}

/// The core on which the calling thread runs.
#[must_use]
pub fn current_core() -> usize {
    #[cfg(target_os = "linux")]
    return rustix::thread::sched_getcpu();
    #[cfg(not(target_os = "linux"))]
    0
}

fn parse<T: Default>(file: Option<&File>, parse: impl FnOnce(&str) -> T) -> T {
    let Some(file) = file else { return T::default() };
    let mut bytes = [0; READ_BYTES];
    let length = file.read_at(&mut bytes, 0).unwrap_or(0);
    parse(str::from_utf8(&bytes[..length]).unwrap_or_default())
}

/// Parses the `cpu.stat` of a control group of either version.
fn throttled(stat: &str) -> Option<Duration> {
    stat.lines().find_map(|line| match line.split_once(' ')? {
        ("throttled_usec", us) => us.parse().ok().map(Duration::from_micros),
        ("throttled_time", ns) => ns.parse().ok().map(Duration::from_nanos),
        _ => None,
    })
}

/// Parses `/proc/self/stat`, in which the name of the process may have spaces and parentheses.
fn major_faults(stat: &str) -> Option<u64> {
    stat.rsplit_once(')')?.1.split_whitespace().nth(9)?.parse().ok()
}

fn read_stolen(stat: &str, tick: Duration, stolen: &mut Vec<Duration>) {
    for (core, ticks) in core_times::parse(stat) {
        stolen.resize(stolen.len().max(core + 1), Duration::ZERO);
        stolen[core] = Duration::from_nanos(ticks.stolen.saturating_mul(tick.as_nanos() as u64));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    #[test]
    fn throttling_is_read_in_the_units_of_both_versions() {
        assert_eq!(throttled("usage_usec 9\nnr_throttled 2\nthrottled_usec 7000\n"), Some(7 * MS));
        assert_eq!(throttled("nr_periods 9\nnr_throttled 2\nthrottled_time 7000000\n"), Some(7 * MS));
        assert_eq!(throttled("usage_usec 9\n"), None);
    }

    #[test]
    fn major_faults_are_those_of_the_process_and_not_of_its_children() {
        assert_eq!(major_faults("7 (a) b) S 1 7 7 0 -1 4194304 100 101 12 13 250 50"), Some(12));
        assert_eq!(major_faults("nonsense"), None);
    }

    #[test]
    fn stolen_time_belongs_to_the_number_of_its_core() {
        let stat = "cpu  1 2 3 4 5 6 7 50 9 9\ncpu0 1 2 3 4 5 6 7 20 9 9\ncpu2 1 2 3 4 5 6 7 30 9 9\nintr 5";
        let mut stolen = Vec::new();
        read_stolen(stat, 10 * MS, &mut stolen);
        assert_eq!(stolen, [200 * MS, Duration::ZERO, 300 * MS]);
    }
}
