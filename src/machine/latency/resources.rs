//! Describes the cores, the CPU quota and the right to lock memory that this process has.
//!
//! Invariant: reading changes nothing. What cannot be read counts as no restriction: a core without a known topology is
//! a physical core of its own.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::time::Duration;

use rustix::process::Pid;

use crate::clock::pause;
use crate::control_groups;
use crate::core_times::{self, Ticks};
use crate::latency::locking::{self, CannotLock};
use crate::latency::pinning;
use annulus_protocol::node::CoreList;

/// A core is busy if other programs use half of it in each of so many samples …
const BUSY_SAMPLES: usize = 5;

/// … of this length. The kernel counts in hundredths of a second.
const BUSY_SAMPLE_TIME: Duration = Duration::from_millis(100);

/// A core as the kernel numbers it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Core {
    pub number: usize,
    /// The lowest number among its sibling threads, which stands for the physical core.
    pub physical: usize,
    pub socket: usize,
    /// Its speed, in a unit that all cores of the machine share; 0 if that is not known.
    pub speed: u64,
}

/// What a machine allows a process.
#[derive(Clone, PartialEq, Debug)]
pub struct Resources {
    /// The cores of its cpuset, in ascending order.
    pub cores: Vec<Core>,
    /// Those of them that it has inherited as its affinity.
    pub affinity: CoreList,
    /// Those that the kernel keeps programs off, unless they ask for them.
    pub isolated: CoreList,
    /// The affinity that systemd hands down to all programs, if it runs.
    pub systemd_affinity: Option<CoreList>,
    /// Those that other programs keep busy.
    pub busy: CoreList,
    /// The lowest CPU quota of its control groups, in cores.
    pub quota: Option<f64>,
    pub locking: Result<(), CannotLock>,
}

impl Resources {
    /// Reads all but the busy cores, which take time to find.
    #[must_use]
    pub fn read() -> Self {
        let groups = fs::read_to_string("/proc/self/cgroup").unwrap_or_default();
        let isolated = fs::read_to_string("/sys/devices/system/cpu/isolated").unwrap_or_default();
        let has_systemd = fs::read_to_string("/proc/1/comm").is_ok_and(|name| name.trim() == "systemd");
        Self {
            cores: pinning::cpuset().iter().map(read_core).collect(),
            affinity: pinning::affinity_of(None).unwrap_or_default(),
            isolated: isolated.trim().parse().unwrap_or_default(),
            systemd_affinity: pinning::affinity_of(Some(Pid::INIT)).filter(|_| has_systemd),
            busy: CoreList::default(),
            quota: lowest_quota(Path::new("/"), &groups),
            locking: locking::probe(),
        }
    }

    /// Watches the cores for up to half a second. A short burst, as when the machine boots, does not count.
    pub fn find_busy_cores(&mut self) {
        let sample = || ticks(&fs::read_to_string("/proc/stat").unwrap_or_default());
        self.busy = self.usable();
        let mut before = sample();
        for _ in 0..BUSY_SAMPLES {
            pause(BUSY_SAMPLE_TIME);
            let after = sample();
            self.busy = self.busy.iter().filter(|core| was_busy(before.get(core), after.get(core))).collect();
            if self.busy.is_empty() {
                return;
            }
            before = after;
        }
    }

    #[must_use]
    pub fn cpuset(&self) -> CoreList {
        self.cores.iter().map(|core| core.number).collect()
    }

    /// The cores that it may take unasked. An affinity that was set for this process holds, and the system's default
    /// is widened by the isolated cores.
    #[must_use]
    pub fn usable(&self) -> CoreList {
        let cpuset = self.cpuset();
        let is_default_of =
            |cores: &CoreList| cores.iter().filter(|core| cpuset.contains(*core)).eq(self.affinity.iter());
        let is_default = is_default_of(&cpuset.without(&self.isolated))
            || self.systemd_affinity.as_ref().is_some_and(is_default_of);
        cpuset
            .iter()
            .filter(|core| self.affinity.contains(*core) || is_default && self.isolated.contains(*core))
            .collect()
    }
}

fn read_core(number: usize) -> Core {
    let first_of = |name: &str| -> Option<usize> {
        let text = fs::read_to_string(format!("/sys/devices/system/cpu/cpu{number}/{name}")).ok()?;
        text.trim().split([',', '-']).next()?.parse().ok()
    };
    // Many kernels give all cores of x86 the same capacity, and those of Arm may differ in more than their frequency.
    let [capacity, khz] = ["cpu_capacity", "cpufreq/cpuinfo_max_freq"].map(first_of);
    let speed = if cfg!(target_arch = "x86_64") { khz.or(capacity) } else { capacity.or(khz) };
    Core {
        number,
        physical: first_of("topology/thread_siblings_list").unwrap_or(number),
        socket: first_of("topology/physical_package_id").unwrap_or(0),
        speed: speed.unwrap_or(0) as u64,
    }
}

/// The lowest quota of the groups in `/proc/self/cgroup` and of their ancestors, in cores.
fn lowest_quota(root: &Path, groups: &str) -> Option<f64> {
    let folders = control_groups::folders(root, groups, "cpu");
    folders.iter().filter_map(|folder| control_groups::quota_cores(folder).ok()?).min_by(f64::total_cmp)
}

fn ticks(stat: &str) -> BTreeMap<usize, Ticks> {
    core_times::parse(stat).collect()
}

fn was_busy(before: Option<&Ticks>, after: Option<&Ticks>) -> bool {
    before.zip(after).is_some_and(|(before, after)| {
        after.busy.saturating_sub(before.busy) > after.idle.saturating_sub(before.idle)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lowest_quota_of_a_group_and_its_ancestors_counts() {
        let root = tempfile::tempdir().unwrap();
        let files = [
            ("pods/a/cpu.max", "max 100000\n"),
            ("pods/b/cpu.max", "50000 100000\n"),
            ("pods/cpu.max", "400000 100000\n"),
            ("cpu/cpu.cfs_quota_us", "-1\n"),
            ("cpu/cpu.cfs_period_us", "100000\n"),
            ("cpu/old/cpu.cfs_quota_us", "150000\n"),
            ("cpu/old/cpu.cfs_period_us", "100000\n"),
        ];
        for (name, text) in files {
            let path = root.path().join("sys/fs/cgroup").join(name);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text).unwrap();
        }
        let quota = |groups| lowest_quota(root.path(), groups);
        assert_eq!(quota("0::/pods/a\n"), Some(4.0));
        assert_eq!(quota("0::/pods/b\n"), Some(0.5));
        assert_eq!(quota("3:cpuset:/\n2:cpu,cpuacct:/old\n0::/\n"), Some(1.5));
        assert_eq!(quota("3:cpuset:/old\n1:cpu:/\n0::/\n"), None);
    }

    #[test]
    fn a_core_is_busy_if_it_ran_programs_for_most_of_a_sample() {
        let before = ticks("cpu  9 0 9 90 0 0 0 0\ncpu0 5 0 5 40 0 0 0 0\ncpu1 4 0 4 50 0 0 0 0\nintr 7\n");
        let after = ticks("cpu  17 0 12 95 4 0 0 0\ncpu0 11 0 8 41 0 0 0 0\ncpu1 6 0 4 54 4 0 0 0\nintr 9\n");
        assert_eq!([0, 1, 2].map(|core| was_busy(before.get(&core), after.get(&core))), [true, false, false]);
    }
}
