//! The memory of the machine, the limit of this process, and its usage, as the system reports them.
//!
//! Invariant: what cannot be read is `None`, not an error.

use std::fs::{self, File};
use std::io::Read;

use crate::control_groups;
use annulus_protocol::node::{Limits, budget};

/// The files with the limits of a control group, in version 2 and in version 1. Above `memory.high`, the kernel slows a
/// process down until it hardly runs.
const LIMITS: [&str; 3] = ["memory.max", "memory.high", "memory.limit_in_bytes"];

/// The default limit of values, which is a share of what the process may use.
#[must_use]
pub fn default_bytes_max(is_in_cluster: bool) -> Option<u64> {
    allowed_bytes().map(|allowed| budget::default_memory_bytes_max(allowed, is_in_cluster))
}

/// The other default limits, for values of up to this length.
#[must_use]
pub fn default_limits(value_bytes_max: usize) -> Limits {
    budget::default_limits(allowed_bytes().unwrap_or(u64::MAX), value_bytes_max)
}

/// Total memory of the machine in bytes.
#[must_use]
pub fn machine_bytes() -> Option<u64> {
    field_kib(&fs::read_to_string("/proc/meminfo").ok()?, "MemTotal:").filter(|bytes| *bytes > 0)
}

/// The memory that this process may use: the lowest limit of its control groups, or that of the machine.
#[must_use]
pub fn allowed_bytes() -> Option<u64> {
    let folders = control_groups::own_folders("memory");
    let files = folders.iter().flat_map(|folder| LIMITS.map(|name| folder.join(name)));
    let limits = files.filter_map(|path| limit(&fs::read_to_string(path).ok()?));
    limits.chain(machine_bytes()).min()
}

/// Resident memory of this process in bytes. Timers ask for it, so it takes one read and no allocation.
#[must_use]
pub fn resident_bytes() -> Option<u64> {
    super::simulate!(_ => None);
    let mut text = [0; 128];
    let read = File::open("/proc/self/statm").ok()?.read(&mut text).ok()?;
    let pages = str::from_utf8(&text[..read]).ok()?.split_whitespace().nth(1)?;
    pages.parse::<u64>().ok()?.checked_mul(rustix::param::page_size() as u64)
}

/// Parses a field in KiB at the beginning of a line, and returns bytes.
fn field_kib(text: &str, name: &str) -> Option<u64> {
    let rest = text.lines().find_map(|line| line.strip_prefix(name))?;
    rest.split_whitespace().next()?.parse::<u64>().ok()?.checked_mul(1024)
}

/// Parses the file of a limit; `None` if there is no limit.
fn limit(text: &str) -> Option<u64> {
    // Version 1 reports the highest number of whole pages if there is no limit. No process runs within 0 bytes.
    text.trim().parse().ok().filter(|bytes| (1..u64::MAX >> 2).contains(bytes))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_no_limit_limits_nothing() {
        assert_eq!(limit("536870912\n"), Some(512 << 20));
        for none in ["max\n", "", "0\n", "-1", "9223372036854771712\n"] {
            assert_eq!(limit(none), None, "{none:?}");
        }
        assert_eq!(
            field_kib("MemFree: 1 kB\nMemTotal:       24683712 kB\n", "MemTotal:"),
            Some(24_683_712 << 10)
        );
        assert_eq!(field_kib("MemTotal: much kB\n", "MemTotal:"), None);
    }

    #[test]
    #[cfg(target_os = "linux")]
    fn this_process_is_within_its_machine() {
        let [machine, allowed, resident] =
            [machine_bytes(), allowed_bytes(), resident_bytes()].map(Option::unwrap);
        assert!(resident > 0 && resident < machine && allowed <= machine);
    }
}
