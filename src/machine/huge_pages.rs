//! Collapses the process's memory into huge pages in the background, which reduces TLB misses.
//!
//! Invariant: no event loop waits until the kernel finds a huge page. Memory is first touched in small pages. Ranges
//! of 2 MiB that are fully resident are collapsed later, one at a time with pauses. None is while the process grows: a
//! page fault of an event loop could be given a huge page then. Ranges with holes stay, so that memory does not grow.
#![allow(unsafe_code)]

use std::fs::{self, File};
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::time::Duration;
use std::{io, thread};

use crate::clock::Clock;
use crate::config::huge_pages::{
    GROWTH_BYTES_MAX, LOOK_INTERVAL, MOVED_MIN, RESIDENT_BYTES_MIN, SMALL_PAGES_MIN, SPARING_FACTOR,
    SPARING_REST_MAX,
};
use crate::memory::resident_bytes;
use annulus_core::config::huge_pages::{MADV_COLLAPSE, PAUSE, REPORTED_SHARE};
use annulus_durability::is_shortage;

/// Bytes of a huge page.
const HUGE_BYTES: usize = 2 << 20;
/// Bytes of an entry in `/proc/self/pagemap`, one for each small page.
const ENTRY_BYTES: usize = 8;

/// Starts the thread that collapses memory until the node `is_stopping`. Transparent huge pages must be disabled for
/// the process. While it `spares_clients`, it collapses so rarely that this does not show in their percentiles.
pub fn begin(
    is_stopping: impl Fn() -> bool + Send + 'static,
    spares_clients: impl Fn() -> bool + Send + 'static,
) -> io::Result<()> {
    let thread = thread::Builder::new().name("huge-pages".into());
    thread.spawn(move || move_all(is_stopping, spares_clients)).map(drop)
}

fn move_all(is_stopping: impl Fn() -> bool, spares_clients: impl Fn() -> bool) {
    // MADV_COLLAPSE would ignore this setting.
    let kernel = fs::read_to_string("/sys/kernel/mm/transparent_hugepage/enabled");
    if kernel.is_ok_and(|setting| setting.contains("[never]")) {
        return;
    }
    let mut before = 0;
    let mut moved = 0;
    let mut from = 0;
    while !is_stopping() {
        thread::park_timeout(LOOK_INTERVAL);
        let Some(resident) = resident_bytes() else { continue };
        let grows = resident.saturating_sub(before) > GROWTH_BYTES_MAX;
        before = resident;
        moved = resident.min(moved);
        // A small change since the last pass does not justify another one.
        if grows || resident < RESIDENT_BYTES_MIN || resident.abs_diff(moved) < moved / REPORTED_SHARE {
            continue;
        }
        match move_full(from, resident, &is_stopping, &spares_clients) {
            Ok(None) => (moved, from) = (resident, 0),
            Ok(Some(next)) => from = next,
            Err(error) if is_shortage(&error) => {}
            Err(error) => return tracing::debug!(%error, "the kernel moves nothing into huge pages"),
        }
    }
}

/// Collapses all full ranges from address `from` on. Returns the address to continue at if the process began to grow.
fn move_full(
    from: usize,
    resident: u64,
    is_stopping: &impl Fn() -> bool,
    spares_clients: &impl Fn() -> bool,
) -> io::Result<Option<usize>> {
    let maps = fs::read_to_string("/proc/self/maps")?;
    let pages = File::open("/proc/self/pagemap")?;
    let small_bytes = rustix::param::page_size();
    let mut entries = vec![0; HUGE_BYTES / small_bytes * ENTRY_BYTES];
    let time = Clock::start();
    for part in maps.lines().filter_map(anonymous).flat_map(parts).filter(|part| *part >= from) {
        pages.read_exact_at(&mut entries, (part / small_bytes * ENTRY_BYTES) as u64)?;
        if !is_full(&entries) {
            continue;
        }
        if is_stopping() || resident_bytes().is_none_or(|now| now > resident + GROWTH_BYTES_MAX) {
            return Ok(Some(part));
        }
        let begun = time.now();
        collapse(part)?;
        let spent = Duration::from_nanos(time.now().nanos_since(begun));
        pauses_after(spent, || spares_clients() && !is_stopping()).for_each(thread::park_timeout);
    }
    Ok(None)
}

/// The pauses after a collapse that has taken so long. All but the first last only while it `spares_clients`.
fn pauses_after(spent: Duration, spares_clients: impl Fn() -> bool) -> impl Iterator<Item = Duration> {
    let rest =
        if spent < MOVED_MIN { Duration::ZERO } else { (spent * SPARING_FACTOR).min(SPARING_REST_MAX) };
    let count = rest.as_nanos().div_ceil(PAUSE.as_nanos());
    (0..count).take_while(move |number| *number == 0 || spares_clients()).map(|_| PAUSE)
}

/// Collapses one range into a huge page.
fn collapse(part: usize) -> io::Result<()> {
    rustix::thread::disable_transparent_huge_pages(false)?;
    // SAFETY: the call changes physical pages, and neither addresses nor contents. It fails if the range is unmapped.
    // A failure leaves the range as it is.
    _ = unsafe { libc::madvise(part as *mut libc::c_void, HUGE_BYTES, MADV_COLLAPSE) };
    rustix::thread::disable_transparent_huge_pages(true)?;
    Ok(())
}

/// The address range of a line of `/proc/self/maps`, if it is writable anonymous memory and not a stack.
fn anonymous(line: &str) -> Option<Range<usize>> {
    let mut fields = line.split_ascii_whitespace();
    let addresses = fields.next()?;
    let rights = fields.next()?;
    let named = fields.nth(3).is_some_and(|name| !name.starts_with("[anon"));
    let (from, to) = addresses.split_once('-')?;
    let address = |text| usize::from_str_radix(text, 16).ok();
    (rights == "rw-p" && !named).then_some(address(from)?..address(to)?)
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
    fn a_collapse_is_followed_by_a_long_rest_only_while_clients_are_spared() {
        let rest = |spent, spares: bool| pauses_after(spent, || spares).sum::<Duration>();
        let usual = Duration::from_millis(2);
        assert_eq!([false, true].map(|spares| rest(usual, spares)), [PAUSE, Duration::from_secs(4)]);
        assert_eq!(rest(Duration::from_secs(1), true), SPARING_REST_MAX, "the machine has paused");
        assert_eq!(rest(MOVED_MIN / 2, true), Duration::ZERO, "it was a huge page already");
    }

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
            assert_eq!(anonymous(line), expected, "{line}");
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
        collapse(within).unwrap();
        assert!(bytes.iter().enumerate().all(|(at, byte)| *byte == (at / 4096) as u8));
    }
}
