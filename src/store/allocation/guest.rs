//! Returns memory to the system in a process whose allocator belongs to another program.
//!
//! Such an allocator keeps freed blocks as it pleases, often for each thread apart, and slabs cannot reuse them. So the
//! pages of a long value are discarded before its buffer is freed. New pages cost more than the copy that fills them,
//! so a few buffers are kept for the next values instead.
//!
//! Invariant: no thread waits for the kept buffers to copy or to free a value.
#![allow(unsafe_code)]

use std::collections::VecDeque;
use std::ops::Deref;
use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::{Bytes, BytesMut};

use crate::allocation::pages::discard;
use crate::allocation::slabs;
use annulus_core::cell_size::size_class_bytes;
use annulus_core::unpoisoned::Unpoisoned;

/// In another program's process, buffers of long values are kept for reuse up to the memory limit divided by this, …
const KEPT_BUFFER_SHARE: u64 = 32;

/// … but at most so many bytes for each store.
const KEPT_BUFFER_BYTES_MAX: u64 = 8 << 20;

/// The bytes that the buffers may have: the sum of what each guest allows. It is 0 only if there is no guest.
static KEPT_BYTES_MAX: AtomicUsize = AtomicUsize::new(0);

/// The kept buffers, the oldest first.
static KEPT: Mutex<VecDeque<Buffer>> = Mutex::new(VecDeque::new());

/// Whether a store of this process is the guest of another program.
pub(super) fn has_guest() -> bool {
    KEPT_BYTES_MAX.load(Ordering::Relaxed) > 0
}

/// While one of these exists, the memory of freed long values goes back to the system. Drop it after its store, and
/// that of the store's slabs goes back too.
#[derive(Debug)]
pub struct GuestMemory {
    kept_bytes: usize,
}

impl GuestMemory {
    /// Begins that for a store with this memory limit.
    #[must_use]
    pub fn begin(limit_bytes: Option<u64>) -> Self {
        let share = limit_bytes.unwrap_or(u64::MAX) / KEPT_BUFFER_SHARE;
        let kept_bytes = share.clamp(1, KEPT_BUFFER_BYTES_MAX) as usize;
        KEPT_BYTES_MAX.fetch_add(kept_bytes, Ordering::Relaxed);
        Self { kept_bytes }
    }
}

impl Drop for GuestMemory {
    fn drop(&mut self) {
        let kept = std::mem::take(&mut *KEPT.lock().unpoisoned());
        drop(kept);
        slabs::purge_all();
        KEPT_BYTES_MAX.fetch_sub(self.kept_bytes, Ordering::Relaxed);
    }
}

/// An empty buffer, whose pages are discarded when it is dropped.
struct Buffer(BytesMut);

impl Drop for Buffer {
    fn drop(&mut self) {
        let spare = self.0.spare_capacity_mut();
        // SAFETY: the buffer owns its spare capacity, which holds nothing.
        unsafe { discard(spare.as_mut_ptr().cast(), spare.len()) }
    }
}

/// A copy of a long value that is offered to a store. Its memory is taken care of also if no cell keeps it.
pub struct LongCopy(Bytes);

impl LongCopy {
    /// Copies the value.
    #[must_use]
    pub fn of(value: &[u8]) -> Self {
        Self(copy_long(&[value]))
    }
}

impl Deref for LongCopy {
    type Target = Bytes;

    fn deref(&self) -> &Bytes {
        &self.0
    }
}

impl Drop for LongCopy {
    fn drop(&mut self) {
        recycle_long(&mut self.0);
    }
}

/// Copies the parts of a long value, one after another.
pub(crate) fn copy_long(parts: &[&[u8]]) -> Bytes {
    if !has_guest() {
        return parts.concat().into();
    }
    // A buffer serves only its own size class, so it has no more memory than its value is charged.
    let capacity = size_class_bytes(parts.iter().map(|part| part.len()).sum());
    let kept = KEPT.try_lock().ok().and_then(|mut kept| {
        let newest = kept.iter().rposition(|buffer| buffer.0.capacity() == capacity)?;
        kept.remove(newest)
    });
    let mut buffer =
        kept.map_or_else(|| BytesMut::with_capacity(capacity), |mut kept| std::mem::take(&mut kept.0));
    parts.iter().for_each(|part| buffer.extend_from_slice(part));
    buffer.freeze()
}

/// Takes the memory of a long value that is given up, if the process has a guest and nothing else shares it.
#[inline]
pub(crate) fn recycle_long(value: &mut Bytes) {
    let bytes_max = KEPT_BYTES_MAX.load(Ordering::Relaxed);
    if bytes_max > 0
        && let Ok(buffer) = std::mem::take(value).try_into_mut()
    {
        keep(buffer, bytes_max);
    }
}

fn keep(mut buffer: BytesMut, bytes_max: usize) {
    buffer.clear();
    let buffer = Buffer(buffer);
    let Some(mut room) = bytes_max.checked_sub(buffer.0.capacity()) else { return };
    let Ok(mut kept) = KEPT.try_lock() else { return };
    let fits = |older: &&Buffer| room.checked_sub(older.0.capacity()).map(|left| room = left).is_some();
    let surplus = kept.len() - kept.iter().rev().take_while(fits).count();
    let oldest: Vec<Buffer> = kept.drain(..surplus).collect();
    kept.push_back(buffer);
    // The system calls of the drop hold up no other thread.
    drop(kept);
    drop(oldest);
}
