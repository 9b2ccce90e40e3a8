//! The cores that are checked.

use super::finding::Unknown;
use super::system_files::SystemFiles;
use annulus_protocol::node::CoreList;

/// Those that this process may use. Its affinity can include cores that are offline.
pub(super) fn allowed(files: &SystemFiles) -> Result<CoreList, Unknown> {
    let affinity: CoreList = files.parse_with("proc/self/status", |status| {
        status.lines().find_map(|line| line.strip_prefix("Cpus_allowed_list:"))?.parse().ok()
    })?;
    match files.parse("sys/devices/system/cpu/online") {
        Ok(online) => Ok(in_both(&affinity, &online)),
        Err(_) => Ok(affinity),
    }
}

pub(super) fn in_both(cores: &CoreList, others: &CoreList) -> CoreList {
    cores.iter().filter(|core| others.contains(*core)).collect()
}

/// The list after the word "core" or "cores".
pub(super) fn named(cores: &CoreList) -> String {
    format!("{} {cores}", if cores.len() == 1 { "core" } else { "cores" })
}
