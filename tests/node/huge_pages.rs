//! When the memory of a node gets huge pages, and that they do not make it larger.

use std::fs;

use procfs::KernelVersion;
use procfs::process::VmFlags;
use support::harness::{Client, Process, inspect, wait_until};
use support::needs::note_unchecked;

const MIB: u64 = 1 << 20;

/// Whether the kernel collapses memory, and compacts none in the page faults of a program that has not asked for it.
fn has_huge_pages() -> bool {
    let setting = |name| fs::read_to_string(format!("/sys/kernel/mm/transparent_hugepage/{name}"));
    let has = KernelVersion::current().unwrap() >= KernelVersion::new(6, 1, 0)
        && setting("enabled").is_ok_and(|it| !it.contains("[never]"))
        && setting("defrag").is_ok_and(|it| !it.contains("[always]"));
    if !has {
        note_unchecked("needs transparent huge pages, and Linux 6.1");
    }
    has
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
    let before = node.mapped_bytes("AnonHugePages");
    let has_them = |number: &u64| {
        grow(&mut client, *number, 4_000);
        node.mapped_bytes("AnonHugePages") >= before + 16 * MIB
    };
    let last = (0..400).find(has_them).expect("none came before the growth ended");
    let (plain, mut client) = start("never");
    (0..=last).for_each(|number| grow(&mut client, number, 4_000));
    wait_until("the span ahead is returned", || {
        node.mapped_bytes("Anonymous") < plain.mapped_bytes("Anonymous") + 2 * MIB
    });
}

#[test]
fn long_values_get_huge_pages_later_and_no_page_fault_asks_for_one() {
    if !has_huge_pages() {
        return;
    }
    let (node, mut client) = start("later");
    client.set_all((0..12).map(|key| key.to_string()), &[&"v".repeat(8 << 20)], 1);
    wait_until("most are collapsed", || node.mapped_bytes("AnonHugePages") >= 64 * MIB);
    wait_until("no range has asked for huge pages", || {
        inspect(node.child.id())
            .smaps()
            .unwrap()
            .iter()
            .all(|range| !range.extension.vm_flags.contains(VmFlags::HG))
    });
}
