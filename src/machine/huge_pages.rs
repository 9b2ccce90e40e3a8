//! Gives the process's memory huge pages in the background, which reduces TLB misses.
//!
//! Invariant: no event loop waits until the kernel finds a huge page, because only this thread asks for one. While the
//! cells grow quickly, it collapses their next span ahead of them. When the process has stopped growing, it
//! collapses the other ranges of 2 MiB that are fully resident, within a budget. Ranges with holes stay, so that
//! memory does not grow.
#![allow(unsafe_code)]

mod ahead;
mod budget;

use std::fs::{self, File};
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::time::Duration;
use std::{io, thread};

use libmimalloc_sys::{_mi_option_last, mi_option_set, mi_option_t};
use procfs_core::FromBufRead;
use procfs_core::process::{MMPermissions, MMapPath, MemoryMap, MemoryMaps};

use crate::clock::{Clock, process_time, thread_time};
use crate::memory::resident_bytes;
use annulus_core::config::{MADV_COLLAPSE, REPORTED_SHARE};
use annulus_core::types::Timestamp;
use annulus_durability::is_shortage;
use annulus_store::Frontier;

use ahead::{Ahead, Step};
pub use budget::Clients;
use budget::Rest;

/// Minimum resident memory for collapsing, in bytes.
const RESIDENT_BYTES_MIN: u64 = 64 << 20;

/// Interval between two measurements of resident memory.
const LOOK_INTERVAL: Duration = Duration::from_secs(1);

/// Maximum growth within an interval during which pages are collapsed.
const GROWTH_BYTES_MAX: u64 = 4 << 20;

/// Minimum number of resident small pages in a range, of 512.
const SMALL_PAGES_MIN: usize = 504;

/// A step of a pass ends when it has taken so much CPU time. To collapse one range takes longer.
const STEP_TIME: Duration = Duration::from_micros(250);

/// Bytes of a huge page.
const HUGE_BYTES: usize = 2 << 20;
/// Bytes of an entry in `/proc/self/pagemap`, one for each small page.
const ENTRY_BYTES: usize = 8;
/// `mi_option_allow_thp`, which the bindings lack.
const ALLOW_THP: mi_option_t = _mi_option_last - 1;

unsafe extern "C" {
    /// The start of one of mimalloc's arenas, which are numbered from 1 and never unmapped; null after the last one.
    fn mi_arena_area(arena: libc::c_int, bytes: *mut usize) -> *mut libc::c_void;
}

/// What the thread must know of its node.
#[derive(Clone, Copy)]
pub struct NodeState {
    pub clients: Clients,
    /// Whether it may take memory that it does not need yet.
    pub has_room: bool,
}

/// Starts the thread, which ends when the node has no `state`. Transparent huge pages must be disabled for the process.
pub fn begin(state: impl Fn() -> Option<NodeState> + Send + 'static) -> io::Result<()> {
    // MADV_COLLAPSE would ignore this setting.
    if is_set("enabled", "[never]") {
        return Ok(());
    }
    let collapser = Collapser::new();
    let run = move || {
        if let Err(error) = run(&collapser, state) {
            tracing::debug!(%error, "the kernel moves nothing into huge pages");
        }
    };
    let thread = thread::Builder::new().name("huge-pages".into()).spawn(run)?;
    Frontier::watch(thread.thread().clone());
    Ok(())
}

/// Whether a setting of transparent huge pages has this choice.
fn is_set(name: &str, choice: &str) -> bool {
    let setting = fs::read_to_string(format!("/sys/kernel/mm/transparent_hugepage/{name}"));
    setting.is_ok_and(|setting| setting.contains(choice))
}

fn run(collapser: &Collapser, state: impl Fn() -> Option<NodeState>) -> io::Result<()> {
    // On such a machine any page fault may compact memory during a collapse, and a growing process has many.
    let may_go_ahead = !is_set("enabled", "[always]") || !is_set("defrag", "[always]");
    let time = Clock::start();
    let mut ahead = Ahead::default();
    let mut passes = Passes::default();
    while let Some(NodeState { clients, has_room }) = state() {
        match ahead.poll(Frontier::read(), has_room && may_go_ahead, time.now()) {
            Some(Step::Populate(span)) => collapser.populate(span)?,
            Some(Step::Trim) => Frontier::trim(),
            None => {}
        }
        match passes.poll(collapser, clients, time) {
            Err(error) if is_shortage(&error) => {}
            result => result?,
        }
        let due_at = passes.due_at(time.now()).min(ahead.due_at().unwrap_or(Timestamp(u64::MAX)));
        thread::park_timeout(Duration::from_nanos(due_at.nanos_since(time.now())));
    }
    Ok(())
}

/// The passes through all memory of the process.
#[derive(Default)]
struct Passes {
    looks_at: Timestamp,
    /// Resident bytes at the last look, and when the last pass began.
    resident: u64,
    passed: u64,
    /// Ranges that a growing process has filled may be given up again soon, as its hash tables are.
    grows: bool,
    /// The ranges that the present pass has not looked at.
    parts: Vec<usize>,
    rest: Rest,
}

impl Passes {
    fn has_work(&self) -> bool {
        !self.grows && !self.parts.is_empty()
    }

    fn due_at(&self, now: Timestamp) -> Timestamp {
        if self.has_work() { now.after(self.rest.pause()).min(self.looks_at) } else { self.looks_at }
    }

    fn poll(&mut self, collapser: &Collapser, clients: Clients, time: Clock) -> io::Result<()> {
        if time.now() >= self.looks_at {
            self.looks_at = time.now().after(LOOK_INTERVAL);
            self.look()?;
        }
        if self.has_work() && self.rest.is_over(time.now(), process_time(), clients) {
            self.grows = resident_bytes().is_none_or(|now| now > self.resident + GROWTH_BYTES_MAX);
            if self.grows {
                return Ok(());
            }
            let begun = thread_time();
            self.step(collapser, begun + STEP_TIME)?;
            self.rest =
                Rest { spent: thread_time() - begun, since: time.now(), process_time: process_time() };
        }
        Ok(())
    }

    /// Measures the process, and begins a pass if its size has changed much since the last one.
    fn look(&mut self) -> io::Result<()> {
        let Some(resident) = resident_bytes() else { return Ok(()) };
        self.grows = resident.saturating_sub(self.resident) > GROWTH_BYTES_MAX;
        self.resident = resident;
        self.passed = resident.min(self.passed);
        let has_changed = resident - self.passed >= self.passed / REPORTED_SHARE;
        if self.parts.is_empty() && !self.grows && resident >= RESIDENT_BYTES_MIN && has_changed {
            let maps = fs::read_to_string("/proc/self/maps")?;
            let maps = MemoryMaps::from_buf_read(maps.as_bytes()).map_err(io::Error::other)?;
            self.parts = maps.iter().filter_map(anonymous).flat_map(parts).collect();
            self.passed = resident;
        }
        Ok(())
    }

    /// Collapses the next full ranges, until the thread has this CPU time.
    fn step(&mut self, collapser: &Collapser, until: Duration) -> io::Result<()> {
        let pages = File::open("/proc/self/pagemap")?;
        let small_bytes = rustix::param::page_size();
        let mut entries = vec![0; HUGE_BYTES / small_bytes * ENTRY_BYTES];
        while let Some(part) = self.parts.pop() {
            pages.read_exact_at(&mut entries, (part / small_bytes * ENTRY_BYTES) as u64)?;
            if is_full(&entries) {
                collapser.collapse(part)?;
            }
            if thread_time() >= until {
                break;
            }
        }
        Ok(())
    }
}

/// Collapses ranges. The kernel does that only while huge pages are enabled for the whole process, and a page fault
/// then compacts memory if its range has asked for huge pages. So no range may have asked.
struct Collapser {
    /// The arenas for which mimalloc had asked. That advice can only be turned into a ban, which a collapse must lift.
    banned: Vec<Range<usize>>,
}

impl Collapser {
    fn new() -> Self {
        // SAFETY: an option is one atomic number; any thread may set it at any time.
        unsafe { mi_option_set(ALLOW_THP, 0) };
        let arena = |number| {
            let mut bytes = 0;
            // SAFETY: the call takes any number, and writes only the size.
            let start = unsafe { mi_arena_area(number, &raw mut bytes) }.addr();
            (start != 0).then_some(start..start + bytes)
        };
        let banned: Vec<_> = (1..=libc::c_int::MAX).map_while(arena).collect();
        banned.iter().for_each(|arena| advise(arena.clone(), libc::MADV_NOHUGEPAGE));
        Self { banned }
    }

    /// Gives an empty range a huge page. The kernel collapses only a range that has a page.
    fn populate(&self, part: usize) -> io::Result<()> {
        advise(part..part + 1, libc::MADV_POPULATE_WRITE);
        self.collapse(part)
    }

    /// Collapses one range into a huge page.
    fn collapse(&self, part: usize) -> io::Result<()> {
        let range = part..part + HUGE_BYTES;
        let is_banned = self.banned.iter().any(|arena| arena.contains(&part) && range.end <= arena.end);
        rustix::thread::disable_transparent_huge_pages(false)?;
        let steps: &[_] = match is_banned {
            true => &[libc::MADV_HUGEPAGE, MADV_COLLAPSE, libc::MADV_NOHUGEPAGE],
            false => &[MADV_COLLAPSE],
        };
        steps.iter().for_each(|advice| advise(range.clone(), *advice));
        Ok(rustix::thread::disable_transparent_huge_pages(true)?)
    }
}

/// Gives the kernel advice that concerns only physical pages. A failure leaves the range as it is.
fn advise(range: Range<usize>, advice: libc::c_int) {
    // SAFETY: the advice of this file changes neither addresses nor contents. The call fails if the range is unmapped.
    _ = unsafe { libc::madvise(range.start as *mut libc::c_void, range.len(), advice) };
}

/// The addresses of a mapping, if it is writable anonymous memory and not a stack.
fn anonymous(map: &MemoryMap) -> Option<Range<usize>> {
    let is_anonymous = match &map.pathname {
        MMapPath::Other(name) => name.starts_with("anon"),
        path => *path == MMapPath::Anonymous,
    };
    let is_writable = map.perms == MMPermissions::READ | MMPermissions::WRITE | MMPermissions::PRIVATE;
    let (from, to) = map.address;
    (is_anonymous && is_writable).then_some(from as usize..to as usize)
}

/// Start addresses of the aligned 2 MiB ranges within `range`.
fn parts(range: Range<usize>) -> impl Iterator<Item = usize> {
    let first = range.start.next_multiple_of(HUGE_BYTES);
    (first..range.end).step_by(HUGE_BYTES).filter(move |part| part + HUGE_BYTES <= range.end)
}

/// Whether nearly all small pages are resident, by their entries in `/proc/self/pagemap`.
fn is_full(entries: &[u8]) -> bool {
    const PRESENT: u8 = 1 << 7;
    let (pages, _) = entries.as_chunks::<ENTRY_BYTES>();
    let all = pages.len();
    let present = pages.iter().filter(|entry| entry[ENTRY_BYTES - 1] & PRESENT != 0).count();
    present * 512 >= all * SMALL_PAGES_MIN
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_memory_of_its_own_is_looked_at_in_parts_that_are_a_huge_page_long() {
        let lines = [
            ("7f0000100000-7f0000a00000 rw-p 00000000 00:00 0 ", Some(0x7f00_0010_0000..0x7f00_00a0_0000)),
            (
                "7f0000100000-7f0000a00000 rw-p 00000000 00:00 0 [anon:heap]",
                Some(0x7f00_0010_0000..0x7f00_00a0_0000),
            ),
            ("7f0000100000-7f0000a00000 r--p 00000000 00:00 0 ", None),
            ("7f0000100000-7f0000a00000 rw-p 00000000 00:00 0 [stack]", None),
            ("7f0000100000-7f0000a00000 rw-p 00000000 08:01 77 /usr/lib/libc.so.6", None),
            ("", None),
        ];
        for (line, expected) in lines {
            let maps = MemoryMaps::from_buf_read(line.as_bytes()).unwrap();
            assert_eq!(maps.iter().find_map(anonymous), expected, "{line}");
        }
        let found: Vec<usize> = parts(0x10_0000..0xa0_0000).collect();
        assert_eq!(found, [0x20_0000, 0x40_0000, 0x60_0000, 0x80_0000]);
        assert_eq!(parts(0x10_0000..0x3f_ffff).count(), 0);
    }

    #[test]
    fn a_part_with_holes_stays_as_it_is() {
        let entry = |present: bool| [0, 0, 0, 0, 0, 0, 0, if present { 0x81 } else { 1 }];
        let entries = |holes: usize| (0..512).flat_map(|page| entry(page >= holes)).collect::<Vec<u8>>();
        assert!(is_full(&entries(0)) && is_full(&entries(512 - SMALL_PAGES_MIN)));
        assert!(!is_full(&entries(512 - SMALL_PAGES_MIN + 1)) && !is_full(&entries(512)));
        // With pages of 64 KiB a range has few of them.
        assert!(!is_full(&entries(512)[..32 * ENTRY_BYTES]) && is_full(&entries(0)[..32 * ENTRY_BYTES]));
    }

    #[test]
    fn what_is_moved_keeps_its_bytes() {
        let bytes: Vec<u8> = (0..3 * HUGE_BYTES).map(|at| (at / 4096) as u8).collect();
        let start = bytes.as_ptr().addr();
        let within = parts(start..start + bytes.len()).next().expect("one fits in");
        // A kernel without this feature returns an error.
        Collapser::new().populate(within).unwrap();
        assert!(bytes.iter().enumerate().all(|(at, byte)| *byte == (at / 4096) as u8));
    }
}
