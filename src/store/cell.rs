//! A cell: version, key and value of one entry, in one allocation behind a thin pointer.
//!
//! Invariant: the flags and lengths in the header and in the wide part determine the size of the allocation and the
//! offsets of key and value. They are written before the cell becomes visible, and never changed while it is shared. A
//! cell is changed in place only through `&mut`, which the table returns under a shard's exclusive lock. Readers
//! without that lock [copy](copying) a narrow cell in atomic words, and share a wide one unless it is *edited*.
//!
//! ```text
//! header 16 | wide: references, lengths 16 | expires_at 8 | key | value
//!             only if long                   only if set        or, if the value is outside the cell: padding | handle
//! ```
//! A long value may stay in the buffer in which it was received, shared by the cell and the messages that contain it.
//! This file does not know hashes, locks or memory accounting.

#![allow(unsafe_code)]

pub(crate) mod background_bytes;
pub(crate) mod copying;
pub(crate) mod in_place;
pub(crate) mod peer_cell;
pub(crate) mod relocating;
pub(crate) mod segments;
mod shape;
pub(crate) mod sharing;
pub(crate) mod unresolved;

use std::alloc::{Layout, alloc, dealloc, handle_alloc_error};
use std::marker::PhantomData;
use std::mem::ManuallyDrop;
use std::num::NonZeroUsize;
use std::ptr::NonNull;
use std::sync::atomic::{AtomicU32, Ordering, fence};

use bytes::Bytes;

use crate::allocation::guest::copy_long;
use crate::allocation::slabs;
use crate::cell::segments::ExternalValue;
use crate::cell::sharing::Shareable;
use crate::lock_free::slots::{ADDRESS_BITS, FINGERPRINT_BITS};
use crate::lock_free::word::{address, pointer};
use annulus_core::cell_size::{
    EXPIRY_BYTES, HEADER_BYTES, INLINE_VALUE_BYTES_MAX, SLAB_BLOCK_BYTES_MAX, WIDE_BYTES,
};
use annulus_core::config::LONG_VALUE_BYTES_MIN;
use annulus_core::space::Space;
use annulus_core::types::{Stamp, ValueType, Version, WallTime, WriterId};
use shape::Shape;

const ALIGNMENT: usize = 8;

const WIDE: u8 = 1;
const EXPIRES: u8 = 2;
const HELD: u8 = 4;
/// Two bits tell why a dead cell has no value.
const REMOVED: u8 = 8;
const EXPIRED: u8 = 16;
const HOLLOW: u8 = REMOVED | EXPIRED;
/// The bits above the flags are the number of the value's type.
const TYPE_SHIFT: u32 = 5;

/// Low bit of the pointer: the cell may expire. A sweep reads it without touching the cell.
const EXPIRES_TAG: usize = 1;
/// Low bit of the pointer: the cell has no value. If neither bit is set, the cell is always live.
const DEAD_TAG: usize = 2;
/// Low bit of the pointer: the key does not belong to database 0.
const PREFIXED_TAG: usize = 4;
const TAGS: usize = EXPIRES_TAG | DEAD_TAG | PREFIXED_TAG;
const _: () = assert!(TAGS < ALIGNMENT);

/// The bits of the pointer above the address belong to its slot. The top ones count the uses of the key in cache mode.
const USES_SHIFT: u32 = 61;
pub(crate) const USES_MAX: u8 = (usize::MAX >> USES_SHIFT) as u8;
/// The two below them count the [passes](crate::expiry::idle) since its last use.
const AGE_SHIFT: u32 = ADDRESS_BITS + FINGERPRINT_BITS;
pub(crate) const AGE_MAX: u8 = (1 << (USES_SHIFT - AGE_SHIFT)) - 1;
pub(crate) const AGE_UNIT: u64 = 1 << AGE_SHIFT;
const ADDRESS: usize = ((1 << ADDRESS_BITS) - 1) & !TAGS;

/// A bit of a wide cell's references, which is never cleared: it may be changed in place, so only a thread that holds
/// its shard's lock adds a reference.
const EDITED: u32 = 1 << 31;

/// The word of a cell with another count of uses.
#[inline]
pub(crate) const fn with_uses(word: u64, uses: u8) -> u64 {
    word & ((1 << USES_SHIFT) - 1) | (uses as u64) << USES_SHIFT
}

/// The word of a cell that is used now, with its new count of uses.
#[inline]
pub(crate) const fn just_used(word: u64, uses: u8) -> u64 {
    word & (AGE_UNIT - 1) | (uses as u64) << USES_SHIFT
}

/// Why a cell has no value.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum DeadCellKind {
    /// The key was removed.
    Tombstone,
    /// Expiry mark: the value of this version has expired.
    Expired,
    /// This node has freed the value after its expiry; the rank is still that of the value.
    Hollow {
        /// The expiry time.
        expires_at: WallTime,
    },
}

#[repr(C, align(8))]
struct Header {
    stamp: u64,
    writer: u32,
    flags: u8,
    key_bytes: u8,
    value_bytes: u16,
}

#[repr(C, align(8))]
struct Wide {
    references: AtomicU32,
    key_bytes: u32,
    value_bytes: u32,
    reserved: u32,
}

const _: () = assert!(HEADER_BYTES == size_of::<Header>() && WIDE_BYTES == size_of::<Wide>());
const _: () = assert!(EXPIRY_BYTES == size_of::<u64>() && align_of::<ExternalValue>() <= ALIGNMENT);
const _: () = assert!(INLINE_VALUE_BYTES_MAX <= u16::MAX as usize);
const _: () = assert!(LONG_VALUE_BYTES_MIN > INLINE_VALUE_BYTES_MAX);

/// A memory checker sees the end of a cell only if that has an allocation of its own.
#[inline]
const fn is_in_slab(bytes: usize) -> bool {
    bytes <= SLAB_BLOCK_BYTES_MAX && !cfg!(feature = "memory-checker")
}

#[inline]
fn allocate(bytes: usize) -> NonNull<u8> {
    if is_in_slab(bytes) {
        return slabs::allocate(bytes);
    }
    let layout = layout(bytes);
    // SAFETY: the layout is not empty.
    NonNull::new(unsafe { alloc(layout) }).unwrap_or_else(|| handle_alloc_error(layout))
}

/// Frees an allocation.
///
/// # Safety
/// `allocate` returned it for as many bytes, and nothing uses it any more.
#[inline]
unsafe fn free(base: NonNull<u8>, bytes: usize) {
    if is_in_slab(bytes) {
        // SAFETY: the caller's promises are passed on.
        unsafe { slabs::free(base, bytes) }
    } else {
        // SAFETY: as above.
        unsafe { dealloc(base.as_ptr(), layout(bytes)) }
    }
}

fn layout(bytes: usize) -> Layout {
    Layout::from_size_align(bytes, ALIGNMENT).expect("lengths of 32 bits stay below isize::MAX")
}

/// The tag that tells the space of `key`.
#[inline]
fn space_tag(key: &[u8]) -> usize {
    if Space::of(key).0 == Space::DEFAULT { 0 } else { PREFIXED_TAG }
}

/// One entry.
#[repr(transparent)]
pub(crate) struct Cell {
    tagged: NonNull<u8>,
}

// SAFETY: a cell owns its allocation; what is shared of it is immutable, atomic or behind a lock.
unsafe impl Send for Cell {}
// SAFETY: as above; any other writing needs `&mut Cell`.
unsafe impl Sync for Cell {}

impl Cell {
    /// Creates a cell whose value is `kept` followed by `added`.
    pub(crate) fn new(
        version: Version,
        expires_at: Option<WallTime>,
        key: &[u8],
        kept: &[u8],
        added: &[u8],
    ) -> Self {
        let shape = Shape::new(key.len(), kept.len() + added.len(), expires_at.is_some());
        if shape.value_bytes >= LONG_VALUE_BYTES_MIN {
            return Self::holding(version, expires_at, key, copy_long(&[kept, added]));
        }
        let allocated_bytes = shape.allocated_bytes();
        let base = allocate(allocated_bytes);
        // SAFETY: the allocation holds the whole shape, is aligned for its parts, and is ours alone until it is
        // returned; `shape` gives offsets within it, and the sources cannot overlap fresh memory.
        unsafe {
            if !shape.wide {
                // Readers copy whole words, and the value may grow in place.
                let unused = (shape.value_offset() + shape.value_bytes) / 8..allocated_bytes / 8;
                unused.for_each(|word| base.cast::<u64>().add(word).write_volatile(0));
            }
            base.cast::<Header>().write(Header {
                stamp: version.stamp.0,
                writer: version.writer.0,
                flags: if shape.wide { WIDE } else { 0 } | if shape.expires { EXPIRES } else { 0 },
                key_bytes: if shape.wide { 0 } else { shape.key_bytes as u8 },
                value_bytes: if shape.wide { 0 } else { shape.value_bytes as u16 },
            });
            if shape.wide {
                base.add(HEADER_BYTES).cast::<Wide>().write(Wide {
                    references: AtomicU32::new(1),
                    key_bytes: u32::try_from(shape.key_bytes).expect("keys are bounded far below 4 GiB"),
                    value_bytes: u32::try_from(shape.value_bytes).expect("values are bounded below 4 GiB"),
                    reserved: 0,
                });
            }
            if let Some(at) = expires_at {
                base.add(shape.expiry_offset()).cast::<u64>().write(at.0);
            }
            let value = base.add(shape.value_offset());
            base.add(shape.key_offset()).copy_from_nonoverlapping(pointer_to(key), key.len());
            if !kept.is_empty() {
                value.copy_from_nonoverlapping(pointer_to(kept), kept.len());
            }
            value.add(kept.len()).copy_from_nonoverlapping(pointer_to(added), added.len());
        }
        let tag = if shape.expires { EXPIRES_TAG } else { 0 };
        Self { tagged: base.map_addr(|address| address | tag | space_tag(key)) }
    }

    /// Creates a cell with a shared value.
    #[cold]
    pub(crate) fn holding(version: Version, expires_at: Option<WallTime>, key: &[u8], value: Bytes) -> Self {
        Self::taking_over(version, expires_at, key, value.into())
    }

    /// Creates a cell with a value that may have readers already.
    pub(crate) fn taking_over(
        version: Version,
        expires_at: Option<WallTime>,
        key: &[u8],
        value: ExternalValue,
    ) -> Self {
        let value_bytes = value.bytes().len();
        assert!(value_bytes > INLINE_VALUE_BYTES_MAX, "only long values are held");
        let shape = Shape { held: true, ..Shape::new(key.len(), value_bytes, expires_at.is_some()) };
        let base = allocate(shape.allocated_bytes());
        // SAFETY: the allocation holds the whole shape, is aligned for its parts (a long value is in a wide cell), and
        // is ours alone until it is returned; `shape` gives offsets within it.
        unsafe {
            base.cast::<Header>().write(Header {
                stamp: version.stamp.0,
                writer: version.writer.0,
                flags: WIDE | HELD | if shape.expires { EXPIRES } else { 0 },
                key_bytes: 0,
                value_bytes: 0,
            });
            base.add(HEADER_BYTES).cast::<Wide>().write(Wide {
                references: AtomicU32::new(1),
                key_bytes: u32::try_from(shape.key_bytes).expect("keys are bounded far below 4 GiB"),
                value_bytes: u32::try_from(shape.value_bytes).expect("values are bounded below 4 GiB"),
                reserved: 0,
            });
            if let Some(at) = expires_at {
                base.add(shape.expiry_offset()).cast::<u64>().write(at.0);
            }
            base.add(shape.key_offset()).copy_from_nonoverlapping(pointer_to(key), key.len());
            base.add(shape.handle_offset()).cast::<ExternalValue>().write(value);
        }
        let tag = if shape.expires { EXPIRES_TAG } else { 0 };
        Self { tagged: base.map_addr(|address| address | tag | space_tag(key)) }
    }

    /// Gives a cell that was just made another type than string.
    #[inline]
    pub(crate) fn of_type(self, value_type: ValueType) -> Self {
        // SAFETY: a header begins every cell, and this one is owned and in no table: no other reference exists.
        unsafe { self.base().cast::<Header>().as_mut() }.flags |= (value_type as u8) << TYPE_SHIFT;
        if value_type.is_collection() { self.edited() } else { self }
    }

    /// Seals a long cell that was just made, because it is likely to be changed in place.
    #[inline]
    pub(crate) fn edited(self) -> Self {
        if self.shape().value_bytes > INLINE_VALUE_BYTES_MAX {
            self.wide().references.store(1 | EDITED, Ordering::Relaxed);
        }
        self
    }

    /// The cell for a slot, which then owns it.
    #[inline]
    pub(crate) fn into_word(self) -> u64 {
        let cell = ManuallyDrop::new(self);
        assert!(
            cell.tagged.addr().get() << (u64::BITS - AGE_SHIFT) >> (u64::BITS - AGE_SHIFT + ADDRESS_BITS)
                == 0
        );
        cell.lend().word()
    }

    /// # Safety
    /// The word came from [`into_word`](Self::into_word), apart from the bits above the address, and nothing else owns
    /// its cell any more.
    #[inline(always)]
    pub(crate) unsafe fn of_word(word: u64) -> Self {
        // SAFETY: no cell is at address 0.
        Self { tagged: unsafe { NonNull::new_unchecked(pointer(word)) } }
    }

    #[inline(always)]
    pub(crate) const fn lend(&self) -> CellRef<'_> {
        CellRef { tagged: self.tagged, cell: PhantomData }
    }

    #[inline]
    pub(crate) fn value_type(&self) -> ValueType {
        ValueType::of(self.header().flags >> TYPE_SHIFT).unwrap_or(ValueType::Stream)
    }

    /// Returns `part` of its value; a large part of a long value is not copied.
    pub(crate) fn share_value(&self, part: &[u8]) -> Bytes {
        self.shareable().share(part)
    }

    /// The shared bytes of the value, if it is outside the cell.
    #[inline]
    pub(crate) fn shareable(&self) -> Shareable<'_> {
        Shareable(self.external_value().map(ExternalValue::bytes))
    }

    /// The value, if it is outside the cell.
    #[inline]
    pub(crate) fn external_value(&self) -> Option<&ExternalValue> {
        let shape = self.shape();
        // SAFETY: the shape says that a handle was written there, and only `&mut self` writes it again.
        shape.held.then(|| unsafe { self.base().add(shape.handle_offset()).cast().as_ref() })
    }

    /// Creates a cell without a value.
    pub(crate) fn dead(version: Version, dead_kind: DeadCellKind, key: &[u8]) -> Self {
        let (flag, expires_at) = match dead_kind {
            DeadCellKind::Tombstone => (REMOVED, None),
            DeadCellKind::Expired => (EXPIRED, None),
            DeadCellKind::Hollow { expires_at } => (HOLLOW, Some(expires_at)),
        };
        let mut cell = Self::new(version, expires_at, key, &[], &[]);
        // SAFETY: a header begins every cell, and this one was just made: no other reference exists.
        unsafe { cell.base().cast::<Header>().as_mut() }.flags |= flag;
        // A hollow cell keeps its expiry time, but needs no further sweep.
        cell.tagged = cell.base().map_addr(|address| address | DEAD_TAG | space_tag(key));
        cell
    }

    /// Why the cell has no value; `None` if it has one.
    #[inline]
    pub(crate) fn dead_kind(&self) -> Option<DeadCellKind> {
        if self.tagged.addr().get() & DEAD_TAG == 0 {
            return None;
        }
        Some(match self.header().flags & HOLLOW {
            REMOVED => DeadCellKind::Tombstone,
            HOLLOW => DeadCellKind::Hollow { expires_at: self.read_expiry() },
            _ => DeadCellKind::Expired,
        })
    }

    /// Whether it has no value. Reads only the pointer.
    #[inline]
    pub(crate) fn is_dead(&self) -> bool {
        self.tagged.addr().get() & DEAD_TAG != 0
    }

    /// Whether it has a value without an expiry time. Reads only the pointer.
    #[inline]
    pub(crate) fn never_expires(&self) -> bool {
        self.tagged.addr().get() & (EXPIRES_TAG | DEAD_TAG) == 0
    }

    /// Whether its key belongs to another space than database 0. Reads only the pointer.
    #[inline]
    pub(crate) fn is_prefixed(&self) -> bool {
        self.tagged.addr().get() & PREFIXED_TAG != 0
    }

    /// The space of its key. Reads only the pointer if that is database 0.
    #[inline]
    pub(crate) fn space(&self) -> Space {
        if self.is_prefixed() { Space::of(self.key()).0 } else { Space::DEFAULT }
    }

    /// How often its key was used, up to [`USES_MAX`]. Reads only the pointer.
    #[inline]
    pub(crate) fn uses(&self) -> u8 {
        (self.tagged.addr().get() >> USES_SHIFT) as u8
    }

    /// The number of passes since the last use of its key, up to [`AGE_MAX`]. Reads only the pointer.
    #[inline]
    pub(crate) fn age(&self) -> u8 {
        (self.tagged.addr().get() >> AGE_SHIFT) as u8 & AGE_MAX
    }

    /// Whether a further use would change neither that nor its count of uses.
    #[inline]
    pub(crate) fn is_fully_used(&self) -> bool {
        self.tagged.addr().get() >> AGE_SHIFT == usize::from(USES_MAX) << (USES_SHIFT - AGE_SHIFT)
    }

    /// Sets its count of uses. Writes only the pointer.
    #[inline]
    pub(crate) fn set_uses(&mut self, uses: u8) {
        let counted =
            |address: NonZeroUsize| NonZeroUsize::new(with_uses(address.get() as u64, uses) as usize);
        self.tagged = self.tagged.map_addr(|address| counted(address).expect("an allocation is not at 0"));
    }

    #[inline(always)]
    fn base(&self) -> NonNull<u8> {
        // SAFETY: an aligned allocation is not at 1, and its address has no bit above those of the mask.
        self.tagged.with_addr(unsafe { NonZeroUsize::new_unchecked(self.tagged.addr().get() & ADDRESS) })
    }

    /// The address of the cell, to prefetch it.
    #[inline]
    pub(crate) fn address(&self) -> usize {
        self.base().addr().get()
    }

    #[inline]
    fn header(&self) -> &Header {
        // SAFETY: every cell begins with a header, and `&self` excludes a writer.
        unsafe { self.base().cast().as_ref() }
    }

    #[inline]
    fn wide(&self) -> &Wide {
        // SAFETY: called for wide cells only, where this part follows the header.
        unsafe { self.base().add(HEADER_BYTES).cast().as_ref() }
    }

    #[inline(always)]
    fn shape(&self) -> Shape {
        let header = self.header();
        let expires = header.flags & EXPIRES != 0;
        if header.flags & WIDE == 0 {
            let key_bytes = usize::from(header.key_bytes);
            let value_bytes = usize::from(header.value_bytes);
            return Shape { wide: false, expires, held: false, key_bytes, value_bytes };
        }
        let wide = self.wide();
        Shape {
            wide: true,
            expires,
            held: header.flags & HELD != 0,
            key_bytes: wide.key_bytes as usize,
            value_bytes: wide.value_bytes as usize,
        }
    }

    #[inline]
    fn bytes(&self, offset: usize, length: usize) -> &[u8] {
        // SAFETY: callers take offset and length from the cell's own shape, so the range was written by `new`.
        unsafe { std::slice::from_raw_parts(self.base().add(offset).as_ptr(), length) }
    }

    #[inline]
    pub(crate) fn version(&self) -> Version {
        let header = self.header();
        Version { stamp: Stamp(header.stamp), writer: WriterId(header.writer) }
    }

    #[inline]
    pub(crate) fn key(&self) -> &[u8] {
        let shape = self.shape();
        self.bytes(shape.key_offset(), shape.key_bytes)
    }

    /// Whether the cell belongs to `key`. Most keys are short, and for them a call of `memcmp` would cost more than
    /// this comparison.
    #[inline(always)]
    pub(crate) fn has_key(&self, key: &[u8]) -> bool {
        let own = self.key();
        if own.len() != key.len() {
            return false;
        }
        let ends = |key: &[u8]| {
            let first = key.first_chunk()?;
            let last = key.last_chunk()?;
            Some((u64::from_le_bytes(*first), u64::from_le_bytes(*last)))
        };
        // The two reads cover the whole key.
        if let (..=16, Some(own), Some(given)) = (key.len(), ends(own), ends(key)) {
            return own == given;
        }
        own == key
    }

    #[inline(always)]
    pub(crate) fn value(&self) -> &[u8] {
        let shape = self.shape();
        if shape.held {
            return self.shareable().0.map_or(&[], |value| value);
        }
        self.bytes(shape.value_offset(), shape.value_bytes)
    }

    /// Whether it has a value with an expiry time. Reads only the pointer.
    #[inline]
    pub(crate) fn expires(&self) -> bool {
        self.tagged.addr().get() & EXPIRES_TAG != 0
    }

    #[inline]
    pub(crate) fn expires_at(&self) -> Option<WallTime> {
        if !self.expires() {
            return None;
        }
        Some(self.read_expiry())
    }

    /// The expiry time of a cell whose header says that it has one.
    #[inline]
    fn read_expiry(&self) -> WallTime {
        let shape = self.shape();
        assert!(shape.expires, "only a cell with an expiry is asked for it");
        // SAFETY: the header says that this aligned part was written.
        WallTime(unsafe { self.base().add(shape.expiry_offset()).cast::<u64>().read() })
    }

    /// The bytes charged to the memory limit: as many as if the value were inside the cell.
    #[inline]
    pub(crate) fn charged_bytes(&self) -> usize {
        Shape { held: false, ..self.shape() }.allocated_bytes()
    }

    /// A handle that keeps a long value alive after its read; `None` if the value should be copied.
    #[inline]
    pub(crate) fn share(&self) -> Option<SharedCell> {
        let shape = self.shape();
        if !shape.wide || shape.value_bytes <= INLINE_VALUE_BYTES_MAX {
            return None;
        }
        let before = self.wide().references.fetch_add(1, Ordering::Relaxed);
        // Each reference except the table's belongs to a reply in flight of more than 1 KiB, and the limits of buffers
        // allow far fewer of these.
        assert!(before & !EDITED < EDITED / 2, "a billion references to one value");
        Some(SharedCell(Self { tagged: self.tagged }))
    }
}

impl Drop for Cell {
    #[inline]
    fn drop(&mut self) {
        let shape = self.shape();
        if shape.wide {
            if self.wide().references.fetch_sub(1, Ordering::Release) & !EDITED != 1 {
                return;
            }
            fence(Ordering::Acquire);
        }
        if shape.held {
            // SAFETY: the last owner; the shape says that a handle was written there, and it is not used again.
            unsafe { self.base().add(shape.handle_offset()).cast::<ExternalValue>().drop_in_place() }
        }
        // SAFETY: the last owner, and the size class is the one it was allocated with: the lengths of a wide cell
        // change only if its value lies elsewhere, those of a narrow one only within the same class.
        unsafe { free(self.base(), shape.allocated_bytes()) }
    }
}

/// A borrowed cell, as a copy of its pointer.
#[derive(Clone, Copy)]
#[repr(transparent)]
pub(crate) struct CellRef<'c> {
    tagged: NonNull<u8>,
    cell: PhantomData<&'c Cell>,
}

// SAFETY: it is a shared reference to a cell.
unsafe impl Send for CellRef<'_> {}
// SAFETY: as above.
unsafe impl Sync for CellRef<'_> {}

impl<'c> CellRef<'c> {
    /// # Safety
    /// The word is that of a cell, which is neither freed nor changed by another thread while it is read.
    #[inline(always)]
    pub(crate) unsafe fn of_word(word: u64) -> Self {
        // SAFETY: no cell is at address 0.
        Self { tagged: unsafe { NonNull::new_unchecked(pointer(word)) }, cell: PhantomData }
    }

    #[inline(always)]
    pub(crate) fn word(self) -> u64 {
        address(self.tagged.as_ptr())
    }

    /// # Safety
    /// The caller holds the exclusive lock of its shard, and has no other reference into the cell.
    #[inline(always)]
    pub(crate) const unsafe fn as_mut(&mut self) -> &mut Cell {
        // SAFETY: both are the pointer alone.
        unsafe { &mut *std::ptr::from_mut(self).cast() }
    }

    #[inline(always)]
    pub(crate) fn key(self) -> &'c [u8] {
        // SAFETY: the bytes belong to the cell, and not to this copy of its pointer.
        unsafe { &*std::ptr::from_ref(Cell::key(&self)) }
    }

    #[inline(always)]
    pub(crate) fn value(self) -> &'c [u8] {
        // SAFETY: as above.
        unsafe { &*std::ptr::from_ref(Cell::value(&self)) }
    }
}

impl std::ops::Deref for CellRef<'_> {
    type Target = Cell;

    #[inline(always)]
    fn deref(&self) -> &Cell {
        // SAFETY: both are the pointer alone.
        unsafe { &*std::ptr::from_ref(self).cast() }
    }
}

/// A long value that remains valid after it was replaced in the table. Immutable.
pub struct SharedCell(Cell);

impl SharedCell {
    /// The value.
    #[must_use]
    pub fn value(&self) -> &[u8] {
        self.0.value()
    }

    /// Number of references to the value, including that of the table; at least 1.
    #[must_use]
    pub fn references(&self) -> u32 {
        self.0.wide().references.load(Ordering::Relaxed) & !EDITED
    }
}

impl AsRef<[u8]> for SharedCell {
    fn as_ref(&self) -> &[u8] {
        self.value()
    }
}

impl std::fmt::Debug for SharedCell {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(formatter, "SharedCell({} bytes)", self.value().len())
    }
}

#[inline]
fn pointer_to(bytes: &[u8]) -> NonNull<u8> {
    NonNull::from(bytes).cast()
}

#[cfg(test)]
mod tests {
    use super::*;
    use annulus_core::cell_size::cell_bytes;

    fn version(stamp: u64) -> Version {
        Version { stamp: Stamp(stamp), writer: WriterId(7) }
    }

    #[test]
    fn holds_what_it_was_given_at_every_edge_of_its_shapes() {
        for key_bytes in [0, 1, 16, 255, 256, 4000] {
            for value_bytes in [0, 1, 64, 1023, 1024, 1025, 5000] {
                for expires_at in [None, Some(WallTime(77))] {
                    let key = vec![b'k'; key_bytes];
                    let value = vec![b'v'; value_bytes];
                    let (kept, added) = value.split_at(value_bytes / 3);
                    let cell = Cell::new(version(5), expires_at, &key, kept, added);
                    assert_eq!(cell.key(), key);
                    assert_eq!(cell.value(), value);
                    assert_eq!(cell.expires_at(), expires_at);
                    assert_eq!(cell.expires(), expires_at.is_some());
                    assert_eq!(cell.version(), version(5));
                    assert!(cell.charged_bytes() >= HEADER_BYTES + key_bytes + value_bytes);
                    let reported = cell_bytes(key_bytes, value_bytes, expires_at.is_some());
                    assert_eq!(cell.charged_bytes(), reported);
                    assert_eq!(cell.share().is_some(), value_bytes > 1024);
                }
            }
        }
    }

    #[test]
    fn a_cell_knows_its_key() {
        for key_bytes in (0..=40).chain([300]) {
            let key: Vec<u8> = (0..key_bytes).map(|at| at as u8).collect();
            let cell = Cell::new(version(1), None, &key, b"", b"value");
            assert!(cell.has_key(&key) && !cell.has_key(&[&key[..], b"v"].concat()));
            for at in 0..key_bytes {
                let mut other = key.clone();
                other[at] ^= 1;
                assert!(!cell.has_key(&other) && !cell.has_key(&key[..at]), "{key_bytes} {at}");
            }
        }
    }

    #[test]
    fn a_long_value_is_held_where_it_lies() {
        for key_bytes in [0, 1, 16, 255, 256, 4001] {
            for expires_at in [None, Some(WallTime(77))] {
                let key = vec![b'k'; key_bytes];
                let received = Bytes::from(vec![b'v'; 5000]);
                let value = received.slice(1000..4000);
                let cell = Cell::holding(version(5), expires_at, &key, value.clone());
                assert_eq!((cell.key(), cell.value()), (&key[..], &value[..]));
                assert_eq!(cell.value().as_ptr(), value.as_ptr(), "not copied");
                assert_eq!((cell.expires_at(), cell.version()), (expires_at, version(5)));
                let inline = Cell::new(version(5), expires_at, &key, b"", &value);
                assert_eq!(cell.charged_bytes(), inline.charged_bytes(), "charged alike");
                assert!(inline.shareable().0.is_none());
                let shared = cell.share().unwrap();
                drop((cell, value));
                assert!(!received.is_unique());
                assert_eq!(shared.value(), &received[1000..4000]);
                drop(shared);
                assert!(received.is_unique(), "the last owner lets go of it");
            }
        }
    }

    #[test]
    fn a_dead_cell_tells_why_and_is_not_changed_in_place() {
        let hollow = DeadCellKind::Hollow { expires_at: WallTime(77) };
        for dead_kind in [DeadCellKind::Tombstone, DeadCellKind::Expired, hollow] {
            for key_bytes in [0, 16, 300] {
                let key = vec![b'k'; key_bytes];
                let mut cell = Cell::dead(version(9), dead_kind, &key);
                assert_eq!((cell.dead_kind(), cell.version()), (Some(dead_kind), version(9)));
                assert_eq!((cell.key(), cell.value()), (&key[..], &b""[..]));
                assert!(!cell.never_expires() && !cell.expires());
                assert!(!cell.change_in_place((version(10), None), ValueType::String, (0, b""), |_| ()));
            }
        }
        let cell = Cell::new(version(9), None, b"key", b"", b"");
        assert_eq!((cell.dead_kind(), cell.never_expires()), (None, true));
    }

    #[test]
    fn a_shared_value_outlives_its_cell() {
        let cell = Cell::new(version(1), None, b"key", b"", &[b'a'; 2000]);
        let shared = cell.share().unwrap();
        let again = cell.share().unwrap();
        drop(cell);
        drop(again);
        assert_eq!(shared.value(), &[b'a'; 2000]);
    }
}
