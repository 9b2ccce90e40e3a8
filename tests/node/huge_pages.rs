//! When the memory of a node gets huge pages, and that they do not make it larger.

use std::fs;

use support::harness::{Client, Process, wait_until};
use support::needs::note_unchecked;

const MIB: u64 = 1 << 20;

/// Whether the kernel collapses memory, and compacts none in the page faults of a program that has not asked for it.
fn has_huge_pages() -> bool {
    let setting = |name| fs::read_to_string(format!("/sys/kernel/mm/transparent_hugepage/{name}"));
    let release = fs::read_to_string("/proc/sys/kernel/osrelease").unwrap();
    let version: Vec<u32> = release.split(['.', '-']).map_while(|part| part.parse().ok()).collect();
    let has = version >= vec![6, 1]
        && setting("enabled").is_ok_and(|it| !it.contains("[never]"))
        && setting("defrag").is_ok_and(|it| !it.contains("[always]"));
    if !has {
        note_unchecked("needs transparent huge pages, and Linux 6.1");
    }
    has
}

/// A field of the file `smaps_rollup`.
fn bytes_of(node: &Process, field: &str) -> u64 {
    let text = fs::read_to_string(format!("/proc/{}/smaps_rollup", node.child.id())).unwrap();
    let kib = text.lines().find_map(|line| line.strip_prefix(field)?.strip_prefix(':')).unwrap();
    kib.trim().trim_end_matches(" kB").parse::<u64>().unwrap() << 10
}

fn start(when: &str) -> (Process, Client) {
    let node = Process::start(&["--workers", "1", "--durability", "none", "--huge-pages", when]);
    let client = Client::connect(node.address);
    (node, client)
}

/// Writes the MiB of values with this number.
fn grow(client: &mut Client, number: u64, value_bytes: u64) {
    let keys = (0..MIB / value_bytes).map(|key| format!("{number}:{key}"));
    client.set_all(keys, &[&"v".repeat(value_bytes as usize)], 64);
}

#[test]
fn cells_get_huge_pages_while_they_grow_and_take_no_more_memory_afterwards() {
    if !has_huge_pages() {
        return;
    }
    let (node, mut client) = start("later");
    let before = bytes_of(&node, "AnonHugePages");
    let has_them = |number: &u64| {
        grow(&mut client, *number, 4_000);
        bytes_of(&node, "AnonHugePages") >= before + 16 * MIB
    };
    let last = (0..400).find(has_them).expect("none came before the growth ended");
    let (plain, mut client) = start("never");
    (0..=last).for_each(|number| grow(&mut client, number, 4_000));
    wait_until("the span ahead is returned", || {
        bytes_of(&node, "Anonymous") < bytes_of(&plain, "Anonymous") + 2 * MIB
    });
}

#[test]
fn long_values_get_huge_pages_later_and_no_page_fault_asks_for_one() {
    if !has_huge_pages() {
        return;
    }
    let (node, mut client) = start("later");
    client.set_all((0..12).map(|key| key.to_string()), &[&"v".repeat(8 << 20)], 1);
    wait_until("most are collapsed", || bytes_of(&node, "AnonHugePages") >= 64 * MIB);
    wait_until("no range has asked for huge pages", || {
        let ranges = fs::read_to_string(format!("/proc/{}/smaps", node.child.id())).unwrap();
        !ranges.lines().any(|line| line.starts_with("VmFlags:") && line.contains(" hg"))
    });
}
