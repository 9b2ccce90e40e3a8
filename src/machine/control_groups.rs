//! The control groups of this process, in both versions, and their quotas of CPU time.
//!
//! Invariant: a limit of any group above the process applies to it, so callers get all of them.

use std::fs;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use procfs_core::{FromBufRead, ProcessCGroups};

/// The [`folders`] of this process; none if its groups cannot be read.
pub(crate) fn own_folders(controller: &str) -> Vec<PathBuf> {
    let groups = fs::read_to_string("/proc/self/cgroup").unwrap_or_default();
    folders(Path::new("/"), &groups, controller)
}

/// The folders of the groups that `/proc/self/cgroup` lists for a controller, each followed by those above it. `root`
/// is that of the file system. A container sees its own group as the root of the mount, whatever its path is outside,
/// so some folders may not exist.
#[must_use]
pub fn folders(root: &Path, groups: &str, controller: &str) -> Vec<PathBuf> {
    let mount = root.join("sys/fs/cgroup");
    let mut folders = Vec::new();
    for group in ProcessCGroups::from_buf_read(groups.as_bytes()).into_iter().flatten() {
        let mount = match &group.controllers[..] {
            [] => mount.clone(),
            several if several.iter().any(|name| name == controller) => mount.join(controller),
            _ => continue,
        };
        let within = Path::new(group.pathname.trim_start_matches('/'));
        folders.extend(within.ancestors().map(|group| mount.join(group)));
    }
    folders
}

/// For how many cores the CPU quota of one group suffices; `None` if it has no quota.
///
/// # Errors
/// If a file of the quota exists and cannot be read or understood.
pub fn quota_cores(folder: &Path) -> io::Result<Option<f64>> {
    let read = |name: &str| match fs::read_to_string(folder.join(name)) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        text => text.map(Some),
    };
    let text = match (read("cpu.max")?, read("cpu.cfs_quota_us")?) {
        (Some(both), _) => both,
        (None, Some(quota)) => format!("{quota} {}", read("cpu.cfs_period_us")?.unwrap_or_default()),
        (None, None) => return Ok(None),
    };
    let number = |word: &str| word.parse::<u64>().ok().filter(|us| *us > 0).ok_or(ErrorKind::InvalidData);
    match text.split_whitespace().collect::<Vec<_>>()[..] {
        ["max" | "-1", ..] => Ok(None),
        [quota, period] => Ok(Some(number(quota)? as f64 / number(period)? as f64)),
        _ => Err(ErrorKind::InvalidData.into()),
    }
}

#[test]
fn groups_of_both_versions_are_listed_up_to_the_root() {
    let assert_lists = |groups, controller, expected: &[&str]| {
        let expected: Vec<PathBuf> = expected.iter().map(|it| Path::new("/sys/fs/cgroup").join(it)).collect();
        assert_eq!(folders(Path::new("/"), groups, controller), expected);
    };
    let service = "0::/system.slice/annulus.service\n";
    assert_lists(service, "memory", &["system.slice/annulus.service", "system.slice", ""]);
    assert_lists("0::/\n", "memory", &[""]);
    let first = "13:cpuset:/c\n12:cpu,cpuacct:/a\n11:memory:/docker/b\n0::/\n";
    assert_lists(first, "memory", &["memory/docker/b", "memory/docker", "memory", ""]);
    assert_lists(first, "cpu", &["cpu/a", "cpu", ""]);
    assert_lists("nonsense\n\n1:memory", "memory", &[]);
}
