//! Checks what makes an access to memory wait: swap, huge pages and NUMA.

use std::fs;

use super::cores::{in_both, named};
use super::finding::{Unknown, Verdict};
use super::system_files::SystemFiles;
use annulus_protocol::node::CoreList;

const HUGE_PAGES: &str = "sys/kernel/mm/transparent_hugepage";
const NUMA_NODES: &str = "sys/devices/system/node";

pub(super) fn swap(files: &SystemFiles) -> Result<Verdict, Unknown> {
    let devices = files.parse_with("proc/swaps", |table| {
        let names = table.strip_prefix("Filename")?.lines().skip(1).filter_map(|row| row.split(' ').next());
        Some(names.collect::<Vec<_>>().join(", "))
    })?;
    if devices.is_empty() {
        return Ok(Verdict::ok("The machine has no swap."));
    }
    let limits = files.control_groups("memory").unwrap_or_default();
    let mut limits =
        limits.iter().filter_map(|folder| fs::read_to_string(folder.join("memory.swap.max")).ok());
    if limits.any(|limit| limit.trim() == "0") {
        return Ok(Verdict::ok("The control group of this process may not swap."));
    }
    Ok(Verdict::warning(
        format!("The machine swaps to {devices}. A worker that needs a swapped page waits for it."),
        "Run `swapoff -a`, or set `MemorySwapMax=0` in the node's unit.",
    ))
}

pub(super) fn huge_pages(files: &SystemFiles) -> Result<Verdict, Unknown> {
    let chosen = |name: &str| {
        files.parse_with(&format!("{HUGE_PAGES}/{name}"), |text| {
            Some(text.split_once('[')?.1.split_once(']')?.0.to_owned())
        })
    };
    let enabled = chosen("enabled")?;
    if enabled == "never" {
        return Ok(Verdict::warning(
            "Transparent huge pages are off, so requests to a large node take more CPU time.",
            format!("Write `madvise` to /{HUGE_PAGES}/enabled."),
        ));
    }
    let defrag = chosen("defrag")?;
    if enabled == "always" && defrag == "always" {
        return Ok(Verdict::warning(
            "A page fault of any program may compact memory for a huge page, which takes milliseconds.",
            format!("Write `madvise` to /{HUGE_PAGES}/enabled, or `defer` to `defrag` in the same folder."),
        ));
    }
    Ok(Verdict::ok(format!("Transparent huge pages have `enabled` at {enabled} and `defrag` at {defrag}.")))
}

pub(super) fn numa(files: &SystemFiles, cores: &CoreList) -> Result<Verdict, Unknown> {
    let nodes = files.numbered(NUMA_NODES, "node")?;
    if nodes.len() == 1 {
        return Ok(Verdict::ok("The machine has one NUMA node."));
    }
    let mut used = Vec::new();
    for node in nodes {
        // A node may have only memory.
        let parse = |list: &str| if list.is_empty() { Some(CoreList::default()) } else { list.parse().ok() };
        let chosen = in_both(cores, &files.parse_with(&format!("{NUMA_NODES}/node{node}/cpulist"), parse)?);
        if !chosen.is_empty() {
            used.push(format!("node {node} has {}", named(&chosen)));
        }
    }
    if used.len() > 1 {
        return Ok(Verdict::warning(
            format!("The workers would reach memory across NUMA nodes: {}.", used.join(", and ")),
            "Choose the cores of one NUMA node, and bind memory to it (`NUMAPolicy=` in systemd, or `numactl`).",
        ));
    }
    if files.parse::<u8>("proc/sys/kernel/numa_balancing")? != 0 {
        return Ok(Verdict::warning(
            "Automatic NUMA balancing causes page faults, to learn which core uses a page.",
            "Run `sysctl kernel.numa_balancing=0`.",
        ));
    }
    Ok(Verdict::ok("The cores are on one NUMA node, and automatic balancing is off."))
}
