//! Checks the limits on CPU time, files and sockets.

use super::finding::{Unknown, Verdict};
use super::system_files::{SystemFiles, unreadable};
use annulus_machine::control_groups::quota_cores;
use annulus_protocol::node::{CoreList, Limits};
use annulus_reactor::config::{LISTEN_BACKLOG, other_descriptors};

pub(super) fn cpu_quota(files: &SystemFiles, cores: &CoreList) -> Result<Verdict, Unknown> {
    let folders = files.control_groups("cpu")?;
    let mut quotas = Vec::new();
    for folder in &folders {
        let quota = quota_cores(folder).map_err(|error| unreadable(folder, &error))?;
        quotas.extend(quota.map(|quota| (quota, folder.display())));
    }
    let count = cores.len();
    match quotas.into_iter().min_by(|one, other| one.0.total_cmp(&other.0)) {
        Some((quota, folder)) if quota < count as f64 => Ok(Verdict::warning(
            format!("The quota of {folder} allows {quota:.2} of {count} cores, and then stops all threads."),
            format!(
                "Remove the quota, or raise it to {count} (`CPUQuota=` in systemd, `limits.cpu` in Kubernetes)."
            ),
        )),
        Some((quota, _)) => Ok(Verdict::ok(format!("The quota allows {quota:.2} cores."))),
        None if folders.iter().any(|folder| folder.join("cpu.stat").is_file()) => {
            Ok(Verdict::ok("No control group that this process can see has a CPU quota."))
        }
        None => Err(Unknown("The control groups of this process are not in /sys/fs/cgroup.".into())),
    }
}

/// A node raises its soft limit, so only the hard one matters.
pub(super) fn open_files(files: &SystemFiles, cores: &CoreList) -> Result<Verdict, Unknown> {
    let limit: u64 = files.parse_with("proc/self/limits", |limits| {
        let values = limits.lines().find_map(|line| line.strip_prefix("Max open files"))?;
        values.split_whitespace().nth(1)?.parse().ok()
    })?;
    let connections = Limits::default().connections_max as u64;
    let needed = connections + other_descriptors(cores.len(), true);
    if limit >= needed {
        return Ok(Verdict::ok(format!("A process may open {limit} files and sockets.")));
    }
    Ok(Verdict::warning(
        format!("A process may open {limit} files and sockets, and {connections} clients need {needed}."),
        format!("Raise the hard limit to {needed} or more (`LimitNOFILE=` in systemd, or `ulimit -Hn`)."),
    ))
}

pub(super) fn listen_backlog(files: &SystemFiles) -> Result<Verdict, Unknown> {
    let limit: i32 = files.parse("proc/sys/net/core/somaxconn")?;
    let found = format!("{limit} connections can wait to be accepted");
    if limit >= LISTEN_BACKLOG {
        return Ok(Verdict::ok(format!("{found}.")));
    }
    Ok(Verdict::warning(
        format!("Only {found}. Further clients try again after a second."),
        format!("Run `sysctl net.core.somaxconn={LISTEN_BACKLOG}`."),
    ))
}
