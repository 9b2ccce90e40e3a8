//! Gives each large allocation a mapping of its own, which grows without a copy: the kernel moves its page tables.
//!
//! Invariant: every allocation and every retired range lies within one mapping of the kernel, as `mremap` requires.
//! Returning pages takes time in proportion to their number, so a freed range is *retired*: it waits in a short list,
//! until an allocation reuses it or a background thread releases it. Without such a thread it is released at once.
#![allow(unsafe_code)]

use std::ptr::{NonNull, null_mut};
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;

use crate::allocation::pages::discard;
use crate::config::SPARE_SHARE;
use annulus_core::types::Timestamp;
use annulus_core::unpoisoned::Unpoisoned;

/// Number of freed mappings that wait to be reused or released. If there are more, the thread that frees one
/// releases the shortest.
const RETIRED_MAX: usize = 64;

/// So many bytes of them are kept for reuse, …
const RETIRED_BYTES_KEPT: usize = 48 << 20;

/// … each for this long.
const RETIRED_FOR: Duration = Duration::from_millis(500);

/// The length of every mapping is a multiple of this, so that the kernel can move whole page tables. It is also the
/// size of the smallest allocation that gets a mapping.
pub(crate) const GRAIN_BYTES: usize = 2 << 20;

/// The mappings of the store's [allocator](crate::Allocator).
pub static MAPPINGS: Mappings = Mappings::new();

/// Allocates mappings, and keeps the retired ones.
pub struct Mappings(Mutex<RetiredList>);

struct RetiredList {
    places: [Option<Retired>; RETIRED_MAX],
    /// Wakes the thread that releases ranges; `None` if there is no such thread.
    wake: Option<Box<dyn Fn() + Send>>,
}

#[derive(Clone, Copy)]
struct Retired {
    pages: Pages,
    /// Whether it was cut from the allocation that ends where it begins. Other neighbours may be separate mappings.
    is_tail: bool,
    /// When the releasing thread first saw it.
    since: Option<Timestamp>,
}

/// A range of mapped pages, whose length is a multiple of [`GRAIN_BYTES`] and may be 0.
#[derive(Clone, Copy)]
struct Pages {
    start: *mut u8,
    bytes: usize,
}

// SAFETY: the pages belong to no thread in particular.
unsafe impl Send for Pages {}

impl Pages {
    /// The pages of an allocation.
    fn of(start: *mut u8, bytes: usize) -> Self {
        Self { start, bytes: bytes.next_multiple_of(GRAIN_BYTES) }
    }

    fn end(self) -> *mut u8 {
        self.start.wrapping_add(self.bytes)
    }

    /// The pages after the first `bytes`.
    fn after(self, bytes: usize) -> Self {
        Self { start: self.start.wrapping_add(bytes), bytes: self.bytes - bytes }
    }

    /// Returns the memory between two offsets to the system.
    ///
    /// # Safety
    /// The caller owns the pages, and does not need these bytes.
    unsafe fn discard(self, from: usize, to: usize) {
        // SAFETY: the caller's promise is passed on.
        unsafe { discard(self.start.wrapping_add(from), to.saturating_sub(from)) }
    }

    /// Returns the pages to the system: in pieces, so that other threads never wait long for the address space.
    ///
    /// # Safety
    /// The caller owns the pages, and nothing uses them any more.
    unsafe fn release(self) {
        // SAFETY: the caller's promise is passed on. If unmapping fails, only address space is lost.
        unsafe {
            (0..self.bytes).step_by(GRAIN_BYTES).for_each(|from| self.discard(from, from + GRAIN_BYTES));
            _ = libc::munmap(self.start.cast(), self.bytes);
        }
    }
}

fn mapped(result: *mut libc::c_void) -> Option<NonNull<u8>> {
    NonNull::new(result.cast()).filter(|_| result != libc::MAP_FAILED)
}

impl RetiredList {
    fn bytes(&self) -> usize {
        self.places.iter().flatten().map(|retired| retired.pages.bytes).sum()
    }

    /// Takes up to `bytes` from the beginning of the range with the lowest rank; the rest stays as their tail.
    fn take<R: Ord>(&mut self, bytes: usize, rank: impl Fn(&Retired) -> Option<R>) -> Option<Pages> {
        let ranked = self.places.iter_mut().filter_map(|place| Some((rank(place.as_ref()?)?, place)));
        let (_, place) = ranked.min_by(|a, b| a.0.cmp(&b.0))?;
        let retired = place.take()?;
        let bytes = bytes.min(retired.pages.bytes);
        let rest = retired.pages.after(bytes);
        *place = (rest.bytes > 0).then_some(Retired { pages: rest, is_tail: true, ..retired });
        Some(Pages { bytes, ..retired.pages })
    }

    /// Extends `pages` by up to `bytes` of their tail.
    fn extend(&mut self, pages: Pages, bytes: usize) -> Pages {
        let tail = self.take(bytes, |it| (it.is_tail && it.pages.start == pages.end()).then_some(()));
        Pages { bytes: pages.bytes + tail.map_or(0, |tail| tail.bytes), ..pages }
    }

    /// Adds a range. Returns a range that the caller must release: the shortest, if the list is full.
    fn add(&mut self, pages: Pages, is_tail: bool) -> Option<Pages> {
        if self.wake.is_none() {
            return Some(pages);
        }
        let pages = self.extend(pages, usize::MAX);
        let length = |place: &Option<Retired>| place.map_or(0, |retired| retired.pages.bytes);
        let place = self.places.iter_mut().min_by_key(|place| length(place))?;
        let surplus = if length(place) < pages.bytes {
            place.replace(Retired { pages, is_tail, since: None }).map(|retired| retired.pages)
        } else {
            Some(pages)
        };
        if let Some(wake) = self.wake.as_ref().filter(|_| self.bytes() > RETIRED_BYTES_KEPT) {
            wake();
        }
        surplus
    }
}

impl Mappings {
    const fn new() -> Self {
        Self(Mutex::new(RetiredList { places: [None; RETIRED_MAX], wake: None }))
    }

    fn list(&self) -> MutexGuard<'_, RetiredList> {
        self.0.lock().unpoisoned()
    }

    /// Retires freed ranges from now on. The caller calls [`release_due`](Self::release_due) regularly, and soon after
    /// `wake`, which must not allocate.
    pub fn begin_retiring(&self, wake: impl Fn() + Send + 'static) {
        self.list().wake = Some(Box::new(wake));
    }

    /// Releases all retired ranges, and from now on every range when it is freed.
    pub fn end_retiring(&self) {
        self.list().wake = None;
        self.release_while(|list| list.take(usize::MAX, |_| Some(())));
    }

    /// Releases the ranges that no allocation has wanted for a while, and the longest ones while too much is retired.
    pub fn release_due(&self, now: Timestamp) {
        self.release_while(|list| {
            list.places.iter_mut().flatten().for_each(|retired| _ = retired.since.get_or_insert(now));
            let is_crowded = list.bytes() > RETIRED_BYTES_KEPT;
            list.take(usize::MAX, |retired| {
                let is_old = retired.since.is_some_and(|since| now >= since.after(RETIRED_FOR));
                (is_old || is_crowded).then_some((!is_old, usize::MAX - retired.pages.bytes))
            })
        });
    }

    fn release_while(&self, take: impl Fn(&mut RetiredList) -> Option<Pages>) {
        for _ in 0..RETIRED_MAX {
            let Some(pages) = take(&mut self.list()) else { return };
            // SAFETY: the list owned the pages, and has given them up.
            unsafe { pages.release() };
        }
    }

    /// Bytes of the retired ranges; not all of them need to be resident.
    #[must_use]
    pub fn retired_bytes(&self) -> u64 {
        self.list().bytes() as u64
    }

    /// Allocates `bytes` of zeros in a new mapping, which takes no memory until it is written.
    pub(crate) fn allocate_zeroed(bytes: usize) -> Option<NonNull<u8>> {
        let rights = libc::PROT_READ | libc::PROT_WRITE;
        let flags = libc::MAP_PRIVATE | libc::MAP_ANONYMOUS;
        // SAFETY: the kernel chooses an unused range.
        mapped(unsafe { libc::mmap(null_mut(), bytes.next_multiple_of(GRAIN_BYTES), rights, flags, -1, 0) })
    }

    /// Allocates `bytes`, aligned to a page: in the shortest retired range that is long enough, or else in the longest.
    pub(crate) fn allocate(&self, bytes: usize) -> Option<NonNull<u8>> {
        let wanted = bytes.next_multiple_of(GRAIN_BYTES);
        let rank = |it: &Retired| Some((it.pages.bytes < wanted, it.pages.bytes.abs_diff(wanted)));
        let Some(pages) = self.list().take(wanted, rank) else { return Self::allocate_zeroed(bytes) };
        // SAFETY: the list owned the pages, and has given them up. After a failure nothing uses them.
        unsafe {
            Self::fit(pages, bytes).or_else(|| {
                pages.release();
                Self::allocate_zeroed(bytes)
            })
        }
    }

    /// Makes an allocation of `bytes` from pages that are not longer than it needs. After a failure they are unchanged.
    ///
    /// # Safety
    /// The caller owns the pages, and does not need what they hold after `bytes`.
    unsafe fn fit(pages: Pages, bytes: usize) -> Option<NonNull<u8>> {
        let wanted = bytes.next_multiple_of(GRAIN_BYTES);
        // SAFETY: the caller's promises are passed on.
        unsafe {
            if pages.bytes < wanted {
                return mapped(libc::mremap(pages.start.cast(), pages.bytes, wanted, libc::MREMAP_MAYMOVE));
            }
            // An earlier use may have left the rest of the last grain resident.
            pages.discard(bytes + bytes / SPARE_SHARE, wanted);
        }
        NonNull::new(pages.start)
    }

    /// Changes the size of an allocation without copying it. After a failure it is unchanged.
    ///
    /// # Safety
    /// It was allocated here with `bytes`, and the caller owns it.
    pub(crate) unsafe fn resize(
        &self,
        start: *mut u8,
        bytes: usize,
        new_bytes: usize,
    ) -> Option<NonNull<u8>> {
        let pages = Pages::of(start, bytes);
        let wanted = new_bytes.next_multiple_of(GRAIN_BYTES);
        // SAFETY: the caller owns the pages, the list has given up what extends them, and what is retired lies behind
        // the bytes that the caller keeps.
        unsafe {
            if wanted <= pages.bytes {
                self.retire(pages.after(wanted), true);
                return Self::fit(Pages::of(start, wanted), new_bytes);
            }
            let extended = self.list().extend(pages, wanted - pages.bytes);
            let resized = Self::fit(extended, new_bytes);
            if resized.is_none() {
                self.retire(extended.after(pages.bytes), true);
            }
            resized
        }
    }

    /// Frees an allocation.
    ///
    /// # Safety
    /// It was allocated here with `bytes`, and nothing uses it any more.
    pub(crate) unsafe fn free(&self, start: *mut u8, bytes: usize) {
        // SAFETY: the caller's promises are passed on.
        unsafe { self.retire(Pages::of(start, bytes), false) }
    }

    /// # Safety
    /// The caller owns the pages, and nothing uses them any more.
    unsafe fn retire(&self, pages: Pages, is_tail: bool) {
        if pages.bytes == 0 {
            return;
        }
        let surplus = self.list().add(pages, is_tail);
        if let Some(pages) = surplus {
            // SAFETY: they are the caller's, or the list has given them up.
            unsafe { pages.release() }
        }
    }
}

#[cfg(all(test, not(miri)))]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicUsize, Ordering};

    use super::*;

    const MIB: usize = 1 << 20;

    /// An allocation that is freed when it is dropped.
    struct Block<'m>(&'m Mappings, *mut u8, usize);

    impl<'m> Block<'m> {
        fn new(mappings: &'m Mappings, bytes: usize) -> Self {
            Self(mappings, mappings.allocate(bytes).expect("memory").as_ptr(), bytes)
        }

        fn bytes(&mut self) -> &mut [u8] {
            // SAFETY: the block is ours, and mapped pages are initialized.
            unsafe { std::slice::from_raw_parts_mut(self.1, self.2) }
        }

        fn resize(&mut self, bytes: usize) {
            // SAFETY: the block is ours and has so many bytes.
            self.1 = unsafe { self.0.resize(self.1, self.2, bytes) }.expect("memory").as_ptr();
            self.2 = bytes;
        }
    }

    impl Drop for Block<'_> {
        fn drop(&mut self) {
            // SAFETY: as in `resize`; it is not used again.
            unsafe { self.0.free(self.1, self.2) }
        }
    }

    /// Mappings that retire, and the number of times that they woke their thread.
    fn retiring() -> (Mappings, Arc<AtomicUsize>) {
        let mappings = Mappings::new();
        let wakes = Arc::new(AtomicUsize::new(0));
        let counted = Arc::clone(&wakes);
        mappings.begin_retiring(move || _ = counted.fetch_add(1, Ordering::Relaxed));
        (mappings, wakes)
    }

    fn page_faults() -> i64 {
        // SAFETY: the structure consists of numbers, and the call fills it.
        unsafe {
            let mut usage: libc::rusage = std::mem::zeroed();
            assert_eq!(libc::getrusage(libc::RUSAGE_THREAD, &raw mut usage), 0);
            usage.ru_minflt
        }
    }

    #[test]
    fn growth_touches_no_page() {
        let mappings = Mappings::new();
        let mut block = Block::new(&mappings, 64 * MIB);
        block.bytes().fill(7);
        let before = page_faults();
        (65..128).for_each(|mib| block.resize(mib * MIB));
        let faults = page_faults() - before;
        assert!(faults < 16, "{faults} page faults; a copy takes 32 even in huge pages");
        assert_eq!(block.bytes()[64 * MIB - 1..][..2], [7, 0]);
    }

    #[test]
    fn a_buffer_that_grows_in_stages_reuses_all_pages_of_the_last_one() {
        let (mappings, _) = retiring();
        Block::new(&mappings, 16 * MIB).bytes().fill(7);
        for _ in 0..3 {
            let mut block = Block::new(&mappings, 3 * MIB);
            assert_eq!(mappings.retired_bytes(), 12 << 20);
            drop(block);
            block = Block::new(&mappings, 4 * MIB);
            block.resize(16 * MIB);
            // New pages would hold zeros. Only the unused rest of a grain was discarded.
            assert!([0, 4 * MIB, 16 * MIB - 1].iter().all(|at| block.bytes()[*at] == 7));
            assert_eq!((block.bytes()[4 * MIB - 1], mappings.retired_bytes()), (0, 0));
        }
        mappings.end_retiring();
    }

    #[test]
    fn a_little_is_kept_for_a_while_and_much_is_released_at_the_next_call() {
        let (mappings, wakes) = retiring();
        let now = Timestamp::default();
        let mut long = Block::new(&mappings, 2 * RETIRED_BYTES_KEPT);
        drop(Block::new(&mappings, 4 * MIB));
        assert_eq!(wakes.load(Ordering::Relaxed), 0);
        long.resize(2 * MIB);
        assert_eq!(wakes.load(Ordering::Relaxed), 1);
        mappings.release_due(now);
        assert_eq!(mappings.retired_bytes(), 4 << 20);
        mappings.release_due(now.after(RETIRED_FOR));
        assert_eq!(mappings.retired_bytes(), 0);
        mappings.end_retiring();
        drop(long);
        assert_eq!(mappings.retired_bytes(), 0, "nothing is retired without a thread that releases it");
    }

    #[test]
    fn a_full_list_keeps_the_longest_ranges() {
        let (mappings, _) = retiring();
        let long = Block::new(&mappings, 10 * GRAIN_BYTES);
        drop((0..2 * RETIRED_MAX).map(|_| Block::new(&mappings, GRAIN_BYTES)).collect::<Vec<_>>());
        drop(long);
        assert_eq!(mappings.retired_bytes(), ((RETIRED_MAX + 9) * GRAIN_BYTES) as u64);
        mappings.end_retiring();
        assert_eq!(mappings.retired_bytes(), 0);
    }

    #[test]
    fn no_allocation_overlaps_another_or_loses_its_bytes() {
        let (mappings, _) = retiring();
        let mut random = fastrand::Rng::with_seed(1);
        let marks = |bytes: usize| (0..bytes).step_by(MIB);
        let mut blocks: Vec<(Block<'_>, u8)> = Vec::new();
        for step in 0..2000 {
            let bytes = random.usize(GRAIN_BYTES..20 * MIB);
            if blocks.len() < 8 {
                let mut block = Block::new(&mappings, bytes);
                let mark = random.u8(1..);
                marks(bytes).for_each(|at| block.bytes()[at] = mark);
                blocks.push((block, mark));
                continue;
            }
            let (mut block, mark) = blocks.swap_remove(random.usize(..blocks.len()));
            let kept = block.2.min(bytes);
            block.resize(bytes);
            assert!(marks(kept).all(|at| block.bytes()[at] == mark), "step {step}");
            marks(bytes).for_each(|at| block.bytes()[at] = mark);
            blocks.extend(random.bool().then_some((block, mark)));
            if step % 50 == 0 {
                mappings.release_due(Timestamp::default());
            }
        }
        mappings.end_retiring();
    }
}
