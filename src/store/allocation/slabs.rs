//! Allocates blocks for cells, each of exactly its size class: small ones, of up to 8 KiB, from slabs of 64 KiB, and
//! larger ones from slabs of 512 KiB.
//!
//! Invariant: a slab has blocks of one size class, for one domain, and only the thread that holds the lock of that
//! class and domain changes it. If a lock is taken, a thread allocates from another domain, and defers a block that it
//! frees; it waits only if all domains are busy. Likewise each pool of empty slabs has a spare one, so no single thread
//! that stands still holds up another. The memory of empty slabs is returned to the system, their address space is not.
//! The hash tables of the shards are allocated here too. Small ones have a domain and spans of their own, because they
//! are replaced often, and would leave holes in the spans of the cells.
//!
//! Allocations fill the first open slab of their class until it is full. So a block that is allocated anew leaves a
//! sparse slab for one that becomes dense, and [`destination`] says where that is worthwhile.
//!
//! ```text
//! span, 2 MiB, so that it fits a huge page: | records of its slabs | blocks of slab 0 | slab 1 | ... |
//! ```
#![allow(unsafe_code)]

use std::alloc::{GlobalAlloc, Layout, System, handle_alloc_error};
use std::cell::Cell;
use std::ptr::{NonNull, null_mut};
use std::sync::atomic::{AtomicPtr, AtomicU8, AtomicU32, AtomicUsize, Ordering};
use std::sync::{Mutex, MutexGuard, OnceLock};
use std::thread::Thread;

use crossbeam::utils::CachePadded;

use crate::allocation::domain::own_domain;
use crate::allocation::guest::has_guest;
use crate::allocation::pages::discard;
use crate::config::DOMAINS;
use annulus_core::cell_size::{
    SIZE_CLASSES, SLAB_BLOCK_BYTES_MAX, SMALL_BLOCK_BYTES_MAX, size_class, size_class_bytes,
};
use annulus_core::unpoisoned::Unpoisoned;

/// A slab is sparse if its holes are at least its touched bytes divided by this.
const SPARSE_SHARE: u32 = 10;

/// Longer blocks than this come from only [`LONG_BLOCK_DOMAINS`]. Each domain has a partly used slab for each of their
/// many size classes, and to fill such a block takes much longer than to allocate it.
const SHORT_BLOCK_BYTES_MAX: usize = 512;

/// See [`SHORT_BLOCK_BYTES_MAX`].
const LONG_BLOCK_DOMAINS: usize = 4;

/// Bytes of the empty slabs of each size that are kept for reuse.
const IDLE_SLAB_BYTES_MAX: usize = 4 << 20;

const SMALL_SLAB_BYTES: usize = 64 << 10;
const LARGE_SLAB_BYTES: usize = 512 << 10;
const SPAN_BYTES: usize = 2 << 20;
/// Address space that is requested from the system at once. Untouched pages take no memory.
const REGION_BYTES: usize = if cfg!(miri) { SPAN_BYTES } else { 16 * SPAN_BYTES };
/// Bytes of the slab records at the start of a span, in whole cache lines.
const RECORDS_BYTES: usize = (SPAN_BYTES / SMALL_SLAB_BYTES * size_of::<Slab>()).next_multiple_of(64);

/// The most slabs that are idle at one time.
pub(crate) const IDLE_SLABS_MAX: usize =
    2 * IDLE_SLAB_BYTES_MAX / SMALL_SLAB_BYTES + IDLE_SLAB_BYTES_MAX / LARGE_SLAB_BYTES;

/// The domain of the hash tables, whichever thread makes them.
const TABLE_DOMAIN: usize = DOMAINS;

/// Marks the end of a list of free blocks.
const NONE: u32 = u32::MAX;

/// How often a thread tries the lock of a class or a pool, which is held only for a moment.
const LOCK_TRIES: usize = 64;

/// A thread that takes the lock of a class releases at most so many deferred blocks.
const RELEASED_DEFERRED_MAX: usize = 16;

const _: () = assert!(SMALL_BLOCK_BYTES_MAX * 4 <= SMALL_SLAB_BYTES - RECORDS_BYTES);
const _: () = assert!(SLAB_BLOCK_BYTES_MAX * 4 <= LARGE_SLAB_BYTES - RECORDS_BYTES);
const _: () = assert!(TABLE_DOMAIN <= u8::MAX as usize);

/// The size of the slabs that have blocks of `bytes`.
#[inline]
const fn slab_bytes(bytes: usize) -> usize {
    if bytes <= SMALL_BLOCK_BYTES_MAX { SMALL_SLAB_BYTES } else { LARGE_SLAB_BYTES }
}

/// A number that is changed under a lock, and that measurements read without it.
#[derive(Default)]
struct Gauge(AtomicU32);

impl Gauge {
    #[inline]
    fn get(&self) -> u32 {
        self.0.load(Ordering::Relaxed)
    }

    #[inline]
    fn set(&self, number: u32) {
        self.0.store(number, Ordering::Relaxed);
    }
}

/// The record of a slab.
struct Slab {
    blocks: NonNull<u8>,
    /// Bytes that are available for blocks.
    room: u32,
    domain: AtomicU8,
    /// Whether a spare pool has made it. It returns there, or that pool would have to make ever more.
    is_spare: bool,
    next: Cell<Option<&'static Slab>>,
    previous: Cell<Option<&'static Slab>>,
    /// Offset of the first free block; it contains the offset of the next one.
    free: Cell<u32>,
    /// Offset of the first block that was never used.
    fresh: Gauge,
    /// Bytes of the blocks in use.
    used: Gauge,
}

// SAFETY: the cells are read and written under one lock at a time, which orders them: that of the slab's class, or that
// of the pool. The rest is constant or atomic.
unsafe impl Sync for Slab {}

impl Slab {
    /// The slab of `slab_bytes` that `block` lies in.
    #[inline]
    fn of(block: NonNull<u8>, slab_bytes: usize) -> &'static Self {
        let address = block.addr().get();
        let span = address & !(SPAN_BYTES - 1);
        let slab = address % SPAN_BYTES / slab_bytes;
        let record = block.as_ptr().with_addr(span + slab * size_of::<Self>()).cast::<Self>();
        // SAFETY: callers pass addresses in slabs of this size, with the provenance of their whole region. The record
        // was written before the first block of the slab was taken. Regions are never freed.
        unsafe { &*record }
    }

    /// Bytes of the blocks that were used and are free now. An empty slab has none, because it is in the pool.
    fn hole_bytes(&self) -> u32 {
        let used = self.used.get();
        if used == 0 { 0 } else { self.fresh.get().saturating_sub(used) }
    }

    #[inline]
    fn is_full(&self, bytes: usize) -> bool {
        self.free.get() == NONE && self.fresh.get() + bytes as u32 > self.room
    }

    /// Returns the memory of an unused slab to the system.
    fn purge(&self) {
        // SAFETY: no block is in use, and the room holds nothing but blocks.
        unsafe { discard(self.blocks.as_ptr(), self.room as usize) }
    }
}

/// Slabs of one class and domain with free blocks.
struct Open {
    first: Option<&'static Slab>,
    /// The slab that was opened last, if it was idle, so that its pages from `fresh` on may be resident.
    untrimmed: Option<&'static Slab>,
}

impl Open {
    #[inline]
    fn link(&mut self, slab: &'static Slab) {
        slab.previous.set(None);
        slab.next.set(self.first);
        if let Some(next) = self.first {
            next.previous.set(Some(slab));
        }
        self.first = Some(slab);
    }

    #[inline]
    fn unlink(&mut self, slab: &'static Slab) {
        let previous = slab.previous.get();
        let next = slab.next.get();
        match previous {
            Some(previous) => previous.next.set(next),
            None => self.first = next,
        }
        if let Some(next) = next {
            next.previous.set(previous);
        }
    }

    #[inline]
    fn allocate(&mut self, domain: usize, bytes: usize) -> NonNull<u8> {
        let slab = match self.first {
            Some(slab) => slab,
            None => self.open(domain, bytes),
        };
        let free = slab.free.get();
        let offset = if free == NONE { slab.fresh.get() } else { free };
        // SAFETY: the slab is open, so that the offset is one of a block within it.
        let block = unsafe { slab.blocks.add(offset as usize) };
        if free == NONE {
            slab.fresh.set(offset + bytes as u32);
        } else {
            // SAFETY: the block is free: `release` wrote the offset of the next there.
            slab.free.set(unsafe { block.cast::<u32>().read() });
        }
        slab.used.set(slab.used.get() + bytes as u32);
        if slab.is_full(bytes) {
            self.unlink(slab);
        }
        block
    }

    #[cold]
    fn open(&mut self, domain: usize, bytes: usize) -> &'static Slab {
        let (slab, was_idle) = pool_of(domain, bytes).take();
        self.untrimmed = was_idle.then_some(slab);
        slab.domain.store(domain as u8, Ordering::Relaxed);
        self.link(slab);
        slab
    }

    #[inline]
    fn release(&mut self, slab: &'static Slab, block: NonNull<u8>, bytes: usize) {
        if slab.is_full(bytes) {
            self.link(slab);
        }
        // SAFETY: the caller gives the block up; it is aligned to 8 bytes and longer than the offset.
        unsafe { block.cast::<u32>().write(slab.free.get()) };
        slab.free.set((block.addr().get() - slab.blocks.addr().get()) as u32);
        let used = slab.used.get() - bytes as u32;
        slab.used.set(used);
        if used == 0 {
            self.close(slab, bytes);
        }
    }

    /// Returns an empty slab, which had blocks of `bytes`, to the pool.
    #[cold]
    fn close(&mut self, slab: &'static Slab, bytes: usize) {
        self.unlink(slab);
        self.untrimmed.take_if(|untrimmed| std::ptr::eq(*untrimmed, slab));
        let pool = pool_of(slab.domain.load(Ordering::Relaxed).into(), bytes);
        let has_room = |stock: &Stock| stock.idle_count * pool.slab_bytes < IDLE_SLAB_BYTES_MAX;
        match pool.try_lock().filter(|stock| !slab.is_spare && has_room(stock)) {
            Some(mut stock) => stock.add_idle(slab),
            None => purge_into(pool, slab),
        }
    }
}

/// Blocks of one size class in one domain.
struct Class {
    open: Mutex<Open>,
    /// Blocks that were freed while another thread held the lock: each contains the address of the next one.
    deferred: AtomicPtr<u8>,
}

impl Class {
    /// Takes the lock if it is free, and releases some deferred blocks first.
    #[inline]
    fn try_lock(&self, bytes: usize) -> Option<MutexGuard<'_, Open>> {
        let mut open = self.open.try_lock().ok()?;
        if !self.deferred.load(Ordering::Relaxed).is_null() {
            self.release_deferred(&mut open, bytes);
        }
        Some(open)
    }

    /// Any number of blocks may have been deferred while a holder of the lock stood still, so this takes only a few.
    #[cold]
    fn release_deferred(&self, open: &mut Open, bytes: usize) {
        let purges_before = purges();
        for _ in (0..RELEASED_DEFERRED_MAX).take_while(|_| purges() == purges_before) {
            // SAFETY: `defer` wrote the address of the next block there. Only the holder of the lock takes blocks from
            // the list, so the first one stays in it meanwhile.
            let next = |first| NonNull::new(first).map(|block| unsafe { block.cast::<*mut u8>().read() });
            let taken = self.deferred.try_update(Ordering::Acquire, Ordering::Acquire, next);
            let Some(block) = taken.ok().and_then(NonNull::new) else { return };
            open.release(Slab::of(block, slab_bytes(bytes)), block, bytes);
        }
    }

    #[cold]
    fn defer(&self, block: NonNull<u8>) {
        let mut first = self.deferred.load(Ordering::Relaxed);
        loop {
            // SAFETY: the caller gives the block up; it is aligned to 8 bytes and longer than an address.
            unsafe { block.cast::<*mut u8>().write(first) };
            let pushed = self.deferred.compare_exchange_weak(
                first,
                block.as_ptr(),
                Ordering::Release,
                Ordering::Relaxed,
            );
            match pushed {
                Ok(_) => return,
                Err(now) => first = now,
            }
        }
    }
}

static CLASSES: [CachePadded<[Class; SIZE_CLASSES]>; DOMAINS + 1] = [const {
    CachePadded::new(
        [const {
            Class {
                open: Mutex::new(Open { first: None, untrimmed: None }),
                deferred: AtomicPtr::new(null_mut()),
            }
        }; SIZE_CLASSES],
    )
}; DOMAINS + 1];

/// Address space that a pool has got from the system.
struct Region {
    first: &'static Slab,
    /// Bytes of the slabs that were made of it.
    carved_bytes: AtomicUsize,
    next: Box<OnceLock<Region>>,
}

/// Makes slabs of one size, and keeps empty ones, which another pool may have made.
struct Pool {
    slab_bytes: usize,
    /// Its first region. Measurements follow the list without a lock.
    regions: OnceLock<Region>,
    stock: Mutex<Stock>,
    /// The pool that serves while the lock is taken. A spare one keeps no slab that has memory.
    spare: Option<&'static Self>,
}

/// What a pool has to give.
struct Stock {
    /// Slabs that still have memory, and their number.
    idle: Option<&'static Slab>,
    idle_count: usize,
    /// Slabs whose memory was returned to the system.
    purged: Option<&'static Slab>,
    /// The last region, and the start and the size of the part of it that was never used.
    last_region: Option<&'static Region>,
    region: *mut u8,
    region_bytes: usize,
}

// SAFETY: the region is the pool's own.
unsafe impl Send for Stock {}

static SMALL_SPARE: Pool = Pool::new(SMALL_SLAB_BYTES, None);
static LARGE_SPARE: Pool = Pool::new(LARGE_SLAB_BYTES, None);
static SMALL_POOL: Pool = Pool::new(SMALL_SLAB_BYTES, Some(&SMALL_SPARE));
static LARGE_POOL: Pool = Pool::new(LARGE_SLAB_BYTES, Some(&LARGE_SPARE));
static TABLE_POOL: Pool = Pool::new(SMALL_SLAB_BYTES, Some(&SMALL_SPARE));
static POOLS: [&Pool; 3] = [&LARGE_POOL, &TABLE_POOL, &SMALL_POOL];

/// The pool of the slabs that have blocks of `bytes` in a domain.
fn pool_of(domain: usize, bytes: usize) -> &'static Pool {
    match domain {
        _ if bytes > SMALL_BLOCK_BYTES_MAX => &LARGE_POOL,
        TABLE_DOMAIN => &TABLE_POOL,
        _ => &SMALL_POOL,
    }
}

impl Pool {
    const fn new(slab_bytes: usize, spare: Option<&'static Self>) -> Self {
        let stock = Stock {
            idle: None,
            idle_count: 0,
            purged: None,
            last_region: None,
            region: null_mut(),
            region_bytes: 0,
        };
        Self { slab_bytes, regions: OnceLock::new(), stock: Mutex::new(stock), spare }
    }

    fn spare(&'static self) -> &'static Self {
        self.spare.unwrap_or(self)
    }

    fn try_lock(&self) -> Option<MutexGuard<'_, Stock>> {
        spin_for(|| self.stock.try_lock().ok())
    }

    /// The first of two pools that is free, with its stock. It sleeps on neither, because its holder may stand still.
    fn lock_either(pools: [&'static Self; 2]) -> (&'static Self, MutexGuard<'static, Stock>) {
        loop {
            match pools.into_iter().find_map(|pool| Some((pool, pool.try_lock()?))) {
                Some(free) => return free,
                None => std::thread::yield_now(),
            }
        }
    }

    /// An empty slab, and whether it was idle.
    fn take(&'static self) -> (&'static Slab, bool) {
        let (pool, mut stock) = Self::lock_either([self, self.spare()]);
        let idle = stock.take_idle();
        let was_idle = idle.is_some();
        let of_spare = || pool.spare?.stock.try_lock().ok()?.take_purged();
        let slab =
            idle.or_else(|| stock.take_purged()).or_else(of_spare).unwrap_or_else(|| stock.carve(pool));
        drop(stock);
        slab.free.set(NONE);
        slab.fresh.set(0);
        (slab, was_idle)
    }

    /// The regions that it has made so far, each with the bytes of its slabs.
    fn regions(&self) -> impl Iterator<Item = (&'static Slab, usize)> {
        let regions = std::iter::successors(self.regions.get(), |region| region.next.get());
        regions.map(|region| (region.first, region.carved_bytes.load(Ordering::Acquire)))
    }
}

impl Stock {
    fn take_idle(&mut self) -> Option<&'static Slab> {
        let slab = self.idle?;
        self.idle = slab.next.get();
        self.idle_count -= 1;
        Some(slab)
    }

    fn add_idle(&mut self, slab: &'static Slab) {
        slab.next.set(self.idle.replace(slab));
        self.idle_count += 1;
    }

    fn take_purged(&mut self) -> Option<&'static Slab> {
        self.purged.inspect(|slab| self.purged = slab.next.get())
    }

    /// Creates a slab from unused address space. This is the stock of `pool`.
    fn carve(&mut self, pool: &'static Pool) -> &'static Slab {
        let slab_bytes = pool.slab_bytes;
        let begins_region = self.region_bytes == 0;
        if begins_region {
            let layout =
                Layout::from_size_align(REGION_BYTES, SPAN_BYTES).expect("a power of two, and small");
            // SAFETY: the layout is not empty.
            self.region = unsafe { System.alloc(layout) };
            if self.region.is_null() {
                handle_alloc_error(layout);
            }
            if has_guest() {
                // SAFETY: the region is new. A host that has called `mlockall` gets all of it resident.
                unsafe { discard(self.region, REGION_BYTES) };
            }
            self.region_bytes = REGION_BYTES;
        }
        let start = self.region;
        let is_first = start.addr().is_multiple_of(SPAN_BYTES);
        let span = start.map_addr(|address| address & !(SPAN_BYTES - 1));
        let index = (start.addr() - span.addr()) / slab_bytes;
        self.region = start.wrapping_add(slab_bytes);
        self.region_bytes -= slab_bytes;
        let records_bytes = if is_first { RECORDS_BYTES } else { 0 };
        let record = span.cast::<Slab>().wrapping_add(index);
        // SAFETY: slab and record lie within the region, the record where blocks never are; nothing refers to them.
        let slab = unsafe {
            record.write(Slab {
                blocks: NonNull::new_unchecked(start.add(records_bytes)),
                room: (slab_bytes - records_bytes) as u32,
                domain: AtomicU8::new(0),
                is_spare: pool.spare.is_none(),
                next: Cell::new(None),
                previous: Cell::new(None),
                free: Cell::new(NONE),
                fresh: Gauge::default(),
                used: Gauge::default(),
            });
            &*record
        };
        let region = self.last_region.filter(|_| !begins_region).unwrap_or_else(|| {
            let place = self.last_region.map_or(&pool.regions, |last| &last.next);
            place.get_or_init(|| Region { first: slab, carved_bytes: 0.into(), next: Box::default() })
        });
        region.carved_bytes.store(REGION_BYTES - self.region_bytes, Ordering::Release);
        self.last_region = Some(region);
        if is_first && std::ptr::eq(pool, &SMALL_POOL) {
            FRONTIER_WATCHER.get().into_iter().for_each(Thread::unpark);
        }
        slab
    }
}

thread_local!(static PURGES: Cell<u64> = const { Cell::new(0) });

/// The number of slabs whose memory this thread has returned to the system. Each takes a system call, and after a mass
/// removal every freed block may be the last one of its slab. So a thread that frees many blocks watches this number.
#[inline]
pub(crate) fn purges() -> u64 {
    PURGES.get()
}

/// Returns the memory of an empty slab, which is in no list, to the system, and the slab to its pool.
fn purge_into(pool: &'static Pool, slab: &'static Slab) {
    slab.purge();
    PURGES.set(purges() + 1);
    let (_, mut stock) =
        Pool::lock_either(if slab.is_spare { [pool.spare(), pool] } else { [pool, pool.spare()] });
    slab.next.set(stock.purged.replace(slab));
}

/// Returns the memory of one idle slab to the system; `false` if there is none in the pools that are free.
pub(crate) fn purge_idle() -> bool {
    POOLS.into_iter().any(|pool| {
        let slab = pool.try_lock().and_then(|mut stock| stock.take_idle());
        slab.map(|slab| purge_into(pool, slab)).is_some()
    })
}

/// Each class of each domain, with the size of its blocks.
fn classes() -> impl Iterator<Item = (&'static Class, usize)> {
    let next = |bytes: &usize| (*bytes < SLAB_BLOCK_BYTES_MAX).then(|| size_class_bytes(bytes + 1));
    let sizes = std::iter::successors(Some(size_class_bytes(1)), next);
    sizes.flat_map(|bytes| CLASSES.iter().map(move |domain| (&domain[size_class(bytes)], bytes)))
}

/// Returns the pages that open slabs have not reached yet to the system, those of one slab in each step.
pub(crate) fn trim_open() -> impl Iterator<Item = ()> + Send {
    classes().filter_map(|(class, bytes)| {
        let mut open = class.try_lock(bytes)?;
        let slab = open.untrimmed.take()?;
        let fresh = slab.fresh.get() as usize;
        // SAFETY: no block from `fresh` on is in use, and none is taken while this thread has the lock.
        unsafe { discard(slab.blocks.as_ptr().add(fresh), slab.room as usize - fresh) };
        Some(())
    })
}

/// Returns the memory of all empty slabs to the system, also of those whose last blocks were deferred.
pub(super) fn purge_all() {
    for (class, bytes) in classes() {
        while !class.deferred.load(Ordering::Relaxed).is_null() && class.try_lock(bytes).is_some() {}
    }
    // Other stores may go on emptying slabs.
    let _ = (0..IDLE_SLABS_MAX).all(|_| purge_idle());
}

/// Touches the pages of one more slab and makes it idle, unless each pool has half of the idle slabs that it may have.
pub fn touch_next_slab() -> bool {
    POOLS.into_iter().any(|pool| {
        let mut stock = lock(&pool.stock);
        if stock.idle_count * pool.slab_bytes >= IDLE_SLAB_BYTES_MAX / 2 {
            return false;
        }
        let slab = stock.take_purged().unwrap_or_else(|| stock.carve(pool));
        drop(stock);
        // SAFETY: the slab is empty and in no list, so only this thread has its blocks.
        unsafe { slab.blocks.write_bytes(0, slab.room as usize) };
        lock(&pool.stock).add_idle(slab);
        true
    })
}

/// Tries a lock that is held only for a moment.
fn spin_for<G>(try_lock: impl Fn() -> Option<G>) -> Option<G> {
    (0..LOCK_TRIES).find_map(|_| {
        try_lock().or_else(|| {
            std::hint::spin_loop();
            None
        })
    })
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unpoisoned()
}

/// Allocates a block of `bytes`, which must be the size of a size class, aligned to 8 bytes.
#[inline]
pub(crate) fn allocate(bytes: usize) -> NonNull<u8> {
    let own = own_domain();
    allocate_in(if bytes <= SHORT_BLOCK_BYTES_MAX { own } else { own % LONG_BLOCK_DOMAINS }, bytes)
}

/// The same for a hash table. It lies among the cells only if another thread holds the lock of its class just now.
pub(super) fn allocate_table(bytes: usize) -> NonNull<u8> {
    allocate_in(TABLE_DOMAIN, bytes)
}

#[inline(always)]
fn allocate_in(own: usize, bytes: usize) -> NonNull<u8> {
    let class = size_class(bytes);
    if let Some(mut open) = CLASSES[own][class].try_lock(bytes) {
        return open.allocate(own, bytes);
    }
    allocate_elsewhere(own, class, bytes)
}

#[cold]
fn allocate_elsewhere(own: usize, class: usize, bytes: usize) -> NonNull<u8> {
    for domain in (own + 1..DOMAINS).chain(0..own) {
        if let Some(mut open) = CLASSES[domain][class].try_lock(bytes) {
            return open.allocate(domain, bytes);
        }
    }
    lock(&CLASSES[own][class].open).allocate(own, bytes)
}

/// Frees a block of `bytes`.
///
/// # Safety
/// `allocate` returned it for as many bytes, and nothing uses it any more.
#[inline]
pub(crate) unsafe fn free(block: NonNull<u8>, bytes: usize) {
    // Two calls, so that each divides by a constant.
    let slab = match bytes <= SMALL_BLOCK_BYTES_MAX {
        true => Slab::of(block, SMALL_SLAB_BYTES),
        false => Slab::of(block, LARGE_SLAB_BYTES),
    };
    let class = &CLASSES[usize::from(slab.domain.load(Ordering::Relaxed))][size_class(bytes)];
    match class.try_lock(bytes) {
        Some(mut open) => open.release(slab, block, bytes),
        None => class.defer(block),
    }
}

/// Another thread holds a lock that a move needs.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct InUse;

/// The domain in which a block in a sparse slab should be allocated anew; `None` if it should stay. It is a domain that
/// has an open slab, so that moving takes no more memory.
///
/// # Safety
/// `allocate` returned the block for as many bytes, and it is in use.
pub(crate) unsafe fn destination(block: NonNull<u8>, bytes: usize) -> Result<Option<usize>, InUse> {
    let slab = Slab::of(block, slab_bytes(bytes));
    if slab.hole_bytes() * SPARSE_SHARE < slab.fresh.get() {
        return Ok(None);
    }
    let own = usize::from(slab.domain.load(Ordering::Relaxed));
    let class = size_class(bytes);
    let open = spin_for(|| CLASSES[own][class].try_lock(bytes)).ok_or(InUse)?;
    let Some(first) = open.first.filter(|_| !slab.is_full(bytes)) else { return Ok(None) };
    if !std::ptr::eq(first, slab) {
        // A table stays in the domain of tables, whichever domain its thread has.
        return Ok(Some(own % DOMAINS));
    }
    if slab.next.get().is_some() || own == TABLE_DOMAIN {
        return Ok(None);
    }
    drop(open);
    // The last open slabs of the domains are merged too: downwards, so that no block moves back and forth.
    Ok((0..own)
        .find(|domain| CLASSES[*domain][class].try_lock(bytes).is_some_and(|open| open.first.is_some())))
}

/// What the slabs of the process hold.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct SlabUsage {
    /// Bytes of the blocks in use.
    pub used_bytes: u64,
    /// Bytes of the freed blocks between them, which only blocks of the same size can reuse.
    pub hole_bytes: u64,
}

impl SlabUsage {
    /// Reads the record of every slab, while other threads go on: about 16,000 records for each GiB.
    #[must_use]
    pub fn measure() -> Self {
        Self::of_regions().fold(Self::default(), Self::and)
    }

    /// The same in steps, each of which reads at most 512 records.
    pub(crate) fn of_regions() -> impl Iterator<Item = Self> + Send {
        POOLS.into_iter().chain([&SMALL_SPARE, &LARGE_SPARE]).flat_map(|pool| {
            pool.regions().map(|(first, carved_bytes)| {
                let usages = (0..carved_bytes).step_by(pool.slab_bytes).map(|offset| {
                    // SAFETY: the address lies in a slab of this region, whose record was written before its bytes
                    // were counted.
                    let slab = Slab::of(unsafe { first.blocks.add(offset) }, pool.slab_bytes);
                    Self { used_bytes: slab.used.get().into(), hole_bytes: slab.hole_bytes().into() }
                });
                usages.fold(Self::default(), Self::and)
            })
        })
    }

    /// The sum of both.
    pub(crate) const fn and(self, other: Self) -> Self {
        Self {
            used_bytes: self.used_bytes + other.used_bytes,
            hole_bytes: self.hole_bytes + other.hole_bytes,
        }
    }
}

static FRONTIER_WATCHER: OnceLock<Thread> = OnceLock::new();

/// How far the slabs of short cells have grown into their address space.
#[derive(Clone, Copy, Debug)]
pub struct Frontier {
    /// The bytes of these slabs.
    pub bytes: usize,
    /// The number of spans that were begun.
    pub spans: usize,
    /// The address of the next one, if that is known, and the cells have lately left hardly a page untouched.
    pub next_span: Option<usize>,
}

impl Frontier {
    /// Has this thread unparked whenever a span is begun. Only the first call has an effect.
    pub fn watch(thread: Thread) {
        FRONTIER_WATCHER.get_or_init(|| thread);
    }

    /// The present one. This takes no lock.
    #[must_use]
    pub fn read() -> Self {
        let carved = Carved::of(&SMALL_POOL);
        let spans = carved.bytes.div_ceil(SPAN_BYTES);
        // The last two spans may have slabs that are still being filled.
        let is_dense = spans > 2 && carved.touched_bytes(spans - 3) >= SPAN_BYTES / 64 * 63;
        let is_known = !(spans * SPAN_BYTES).is_multiple_of(REGION_BYTES);
        let next_span = (is_dense && is_known).then(|| carved.start(spans - 1).addr() + SPAN_BYTES);
        Self { bytes: carved.bytes, spans, next_span }
    }

    /// Returns the memory behind the frontier to the system.
    pub fn trim() {
        let stock = lock(&SMALL_POOL.stock);
        // SAFETY: no slab was made of these bytes, and none is while this thread has the lock.
        unsafe { discard(stock.region, stock.region_bytes) }
    }
}

/// The part of a pool's address space that is slabs.
struct Carved {
    regions: Vec<(&'static Slab, usize)>,
    bytes: usize,
    slab_bytes: usize,
}

impl Carved {
    fn of(pool: &Pool) -> Self {
        let regions: Vec<_> = pool.regions().collect();
        // A region may have been filled, and the next one begun, while they were read.
        let whole = regions.iter().take_while(|(_, bytes)| *bytes == REGION_BYTES).count();
        let bytes = whole * REGION_BYTES + regions.get(whole).map_or(0, |(_, bytes)| *bytes);
        Self { regions, bytes, slab_bytes: pool.slab_bytes }
    }

    fn block_at(&self, offset: usize) -> NonNull<u8> {
        assert!(offset < self.bytes, "only a slab has a record");
        // SAFETY: the offset is that of a slab, whose record was written before its bytes were counted.
        unsafe { self.regions[offset / REGION_BYTES].0.blocks.add(offset % REGION_BYTES) }
    }

    fn start(&self, span: usize) -> *mut u8 {
        self.block_at(span * SPAN_BYTES).as_ptr().map_addr(|address| address & !(SPAN_BYTES - 1))
    }

    /// Holes have memory already, so a huge page adds only the pages that were never touched or were returned.
    fn touched_bytes(&self, span: usize) -> usize {
        let slabs = (span * SPAN_BYTES..(span + 1) * SPAN_BYTES).step_by(self.slab_bytes);
        let slabs = slabs.map(|offset| Slab::of(self.block_at(offset), self.slab_bytes));
        slabs.map(|slab| (slab.used.get() + slab.hole_bytes()).next_multiple_of(4096) as usize).sum()
    }
}

/// The bytes of the hash tables among the large blocks.
pub(super) static LARGE_TABLE_BYTES: AtomicUsize = AtomicUsize::new(0);

/// Has the kernel back the first dense span from this number on by a huge page, which spares reads a miss of the TLB.
/// Returns the number of the next span; `None` after the last one. Threads that touch the span wait for about a
/// millisecond, unless it is such a page already.
pub fn collapse_next_span(from: usize) -> Option<usize> {
    /// Each pool has so many numbers for its spans.
    const SPANS: usize = 1 << 32;
    // To copy a long value takes much longer than such a miss, so only tables make large blocks worth the effort.
    let has_large_tables = LARGE_TABLE_BYTES.load(Ordering::Relaxed) >= 4 * SPAN_BYTES;
    let first = (from / SPANS).max(usize::from(!has_large_tables));
    (first..POOLS.len()).find_map(|pool| {
        collapse_next_of(POOLS[pool], from.saturating_sub(pool * SPANS)).map(|next| pool * SPANS + next)
    })
}

fn collapse_next_of(pool: &Pool, from: usize) -> Option<usize> {
    let carved = Carved::of(pool);
    let is_dense = |span: &usize| carved.touched_bytes(*span) >= SPAN_BYTES / 8 * 7;
    let span = (from..carved.bytes / SPAN_BYTES).find(is_dense)?;
    let start = carved.start(span);
    #[cfg(all(target_os = "linux", not(miri)))]
    // SAFETY: the call changes physical pages, and neither addresses nor contents. A failure leaves them as they are.
    unsafe {
        libc::madvise(start.cast(), SPAN_BYTES, annulus_core::config::MADV_COLLAPSE);
    }
    let _ = start;
    Some(span + 1)
}

#[cfg(test)]
mod tests {
    use std::thread;

    use super::*;

    const BLOCKS: usize = if cfg!(miri) { 200 } else { 30_000 };

    /// A block filled with a byte, to detect overlaps.
    struct Filled(NonNull<u8>, usize, u8);

    // SAFETY: nothing else refers to the block.
    unsafe impl Send for Filled {}

    impl Filled {
        fn new(bytes: usize, byte: u8) -> Self {
            let block = allocate(bytes);
            assert!(block.addr().get().is_multiple_of(8));
            // SAFETY: the block is ours and has so many bytes.
            unsafe { block.write_bytes(byte, bytes) };
            Self(block, bytes, byte)
        }
    }

    impl Drop for Filled {
        fn drop(&mut self) {
            let Self(block, bytes, byte) = *self;
            // SAFETY: as in `new`; it is not used again.
            let whole = unsafe { std::slice::from_raw_parts(block.as_ptr(), bytes) };
            let is_whole = whole == vec![byte; bytes];
            // SAFETY: as above.
            unsafe { free(block, bytes) };
            assert!(is_whole, "{bytes} bytes at {block:?} were another's too");
        }
    }

    #[test]
    fn no_block_overlaps_another_whichever_thread_frees_it() {
        let work = |seed: u64| {
            let mut random = fastrand::Rng::with_seed(seed);
            let mut blocks: Vec<Filled> = Vec::new();
            for step in 0..BLOCKS {
                // Few sizes, so that threads compete; sometimes any size.
                let bytes = match step % 64 {
                    0 => random.usize(16..=SLAB_BLOCK_BYTES_MAX),
                    1..8 => random.usize(16..=SMALL_BLOCK_BYTES_MAX),
                    _ => 4000,
                };
                blocks.push(Filled::new(size_class_bytes(bytes), random.u8(..)));
                if step % 3 > 0 {
                    blocks.swap_remove(random.usize(..blocks.len()));
                }
            }
            blocks
        };
        let left: Vec<_> = thread::scope(|scope| {
            let threads: Vec<_> = (0..4).map(|seed| scope.spawn(move || work(seed))).collect();
            threads.into_iter().map(|thread| thread.join().expect("it does not panic")).collect()
        });
        thread::scope(|scope| {
            left.into_iter().for_each(|blocks| drop(scope.spawn(move || drop(blocks))));
        });
    }

    #[test]
    fn slabs_are_opened_closed_and_measured_while_a_thread_stands_still_in_their_pool() {
        let (done, is_done) = std::sync::mpsc::channel();
        thread::scope(|scope| {
            let _stopped = lock(&LARGE_POOL.stock);
            scope.spawn(|| {
                let blocks: Vec<_> = (0..20).map(|byte| Filled::new(SLAB_BLOCK_BYTES_MAX, byte)).collect();
                let used_bytes = SlabUsage::measure().used_bytes;
                drop(blocks);
                purge_idle();
                done.send(used_bytes).unwrap();
            });
            let used_bytes = is_done.recv_timeout(std::time::Duration::from_secs(20)).expect("it waits");
            assert!(used_bytes >= 20 * SLAB_BLOCK_BYTES_MAX as u64);
        });
    }

    #[test]
    fn a_block_that_is_freed_while_its_class_is_locked_is_released_later() {
        // No cell has this size, so that no other test allocates it.
        let bytes = 8;
        let blocks = [allocate(bytes), allocate(bytes), allocate(bytes)];
        let slab = Slab::of(blocks[0], SMALL_SLAB_BYTES);
        let domain = usize::from(slab.domain.load(Ordering::Relaxed));
        let class = &CLASSES[domain][size_class(bytes)];
        let open = class.open.lock().unwrap();
        for block in &blocks[..2] {
            // SAFETY: allocated above, and not used.
            unsafe { free(*block, bytes) };
        }
        let elsewhere = allocate(bytes);
        assert_ne!(usize::from(Slab::of(elsewhere, SMALL_SLAB_BYTES).domain.load(Ordering::Relaxed)), domain);
        assert_eq!(slab.used.get(), 3 * 8);
        drop(open);
        assert!([blocks[0], blocks[1]].contains(&allocate(bytes)));
        assert_eq!(slab.used.get(), 2 * 8);
    }
}
