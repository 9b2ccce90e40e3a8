//! Changes cells in place.
//!
//! Invariant: the caller has exclusive access to the cell. A value that a reply or message shares is not changed.
#![allow(unsafe_code)]

use std::sync::atomic::Ordering;

use bytes::Bytes;

use super::{Cell, HEADER_BYTES, Header, Shape, Wide, pointer_to};
use crate::config::store::SPARE_SHARE;
use crate::types::{Version, WallTime};

impl Cell {
    /// Replaces version, expiry time and value in place; the new value is the first `kept_bytes` of the old one
    /// followed by `added`. Returns `false`, with nothing changed, if this needs another allocation or a reader may
    /// share the cell.
    #[inline(always)]
    pub(in crate::store) fn change_in_place(
        &mut self,
        version: Version,
        expires_at: Option<WallTime>,
        kept_bytes: usize,
        added: &[u8],
    ) -> bool {
        let before = self.shape();
        assert!(kept_bytes <= before.value_bytes, "no more can be kept than there is");
        let after = Shape::new(before.key_bytes, kept_bytes + added.len(), expires_at.is_some());
        let fits = after.allocated_bytes() == before.allocated_bytes();
        if before.wide || after.wide || after.expires != before.expires || !fits || self.dead_kind().is_some()
        {
            return false;
        }
        let base = self.base();
        // SAFETY: `&mut self`, and a narrow cell is never shared. Both shapes have the same size and the same
        // offsets, so the writes stay within the allocation; `added` borrows from elsewhere.
        unsafe {
            let header = base.cast::<Header>().as_mut();
            header.stamp = version.stamp.0;
            header.writer = version.writer.0;
            header.value_bytes = after.value_bytes as u16;
            if let Some(at) = expires_at {
                base.add(after.expiry_offset()).cast::<u64>().write(at.0);
            }
            let tail = base.add(after.value_offset() + kept_bytes);
            tail.copy_from_nonoverlapping(pointer_to(added), added.len());
        }
        true
    }

    /// Replaces version and expiry time, and overwrites the value from `offset` on with `part`, in place. A value
    /// outside the cell may grow. Returns `false`, with nothing changed, if this needs another cell, or if a reply or
    /// message shares the value.
    pub(in crate::store) fn splice(
        &mut self,
        version: Version,
        expires_at: Option<WallTime>,
        offset: usize,
        part: &[u8],
    ) -> bool {
        let (shape, end) = (self.shape(), offset + part.len());
        let is_alone = !shape.wide || self.wide().references.load(Ordering::Acquire) == 1;
        let fits = shape.held || end <= shape.value_bytes;
        if !is_alone || !fits || shape.expires != expires_at.is_some() || self.dead_kind().is_some() {
            return false;
        }
        let base = self.base();
        if shape.held {
            // SAFETY: the shape says that a handle was written there; `&mut self` is the only reference to the cell.
            let handle = unsafe { base.add(shape.handle_offset()).cast::<Bytes>().as_mut() };
            if !handle.is_unique() {
                return false;
            }
            // This does not copy, because nothing else refers to the bytes.
            let mut value = Vec::from(std::mem::take(handle));
            if end > value.capacity() {
                // Reserves space for further appends, so that the value is not moved each time.
                value.reserve_exact(end - value.len() + end / SPARE_SHARE);
            }
            if end > value.len() {
                value.resize(end, 0);
            }
            value[offset..end].copy_from_slice(part);
            let length = u32::try_from(value.len()).expect("values are bounded below 4 GiB");
            *handle = Bytes::from(value);
            // SAFETY: as above; a wide part follows the header of every cell that holds its value elsewhere.
            unsafe { base.add(HEADER_BYTES).cast::<Wide>().as_mut() }.value_bytes = length;
        } else {
            // SAFETY: `&mut self` is the only reference to the cell, and the range is within its value; `part` borrows
            // from elsewhere.
            unsafe {
                let place = base.add(shape.value_offset() + offset);
                place.copy_from_nonoverlapping(pointer_to(part), part.len());
            }
        }
        // SAFETY: as above; the cell has an expiry if it is given one, and keeps its shape.
        unsafe {
            let header = base.cast::<Header>().as_mut();
            (header.stamp, header.writer) = (version.stamp.0, version.writer.0);
            if let Some(at) = expires_at {
                base.add(shape.expiry_offset()).cast::<u64>().write(at.0);
            }
        }
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cell_size::cell_bytes;
    use crate::config::link::LONG_VALUE_BYTES_MIN;
    use crate::types::{Stamp, WriterId};

    fn version(stamp: u64) -> Version {
        Version { stamp: Stamp(stamp), writer: WriterId(7) }
    }

    #[test]
    fn changes_in_place_only_within_its_allocation() {
        let mut cell = Cell::new(version(1), None, b"key", b"", &[b'a'; 50]);
        assert!(cell.change_in_place(version(2), None, 0, &[b'b'; 52]));
        assert_eq!((cell.version(), cell.value()), (version(2), &[b'b'; 52][..]));
        assert!(cell.change_in_place(version(3), None, 50, b"cc"));
        assert_eq!(&cell.value()[48..], b"bbcc");
        assert!(!cell.change_in_place(version(4), None, 0, &[b'd'; 100]), "another size class");
        assert!(!cell.change_in_place(version(4), Some(WallTime(1)), 52, b""), "another shape");
        assert_eq!(cell.version(), version(3));
    }

    #[test]
    fn a_part_of_a_value_is_overwritten_where_it_lies_while_no_reader_holds_it() {
        for (key_bytes, value_bytes) in [(3, 50), (3, 3000), (300, 3000), (3, LONG_VALUE_BYTES_MIN)] {
            for expires_at in [None, Some(WallTime(77))] {
                let (key, mut expected) = (vec![b'k'; key_bytes], vec![b'v'; value_bytes]);
                let mut cell = Cell::new(version(1), expires_at, &key, b"", &expected);
                expected[7..9].copy_from_slice(b"ab");
                let before = cell.value().as_ptr();
                assert!(cell.splice(version(2), expires_at, 7, b"ab"), "{value_bytes}");
                assert_eq!((cell.value(), cell.value().as_ptr()), (&expected[..], before), "{value_bytes}");
                assert_eq!(
                    (cell.version(), cell.expires_at(), cell.key()),
                    (version(2), expires_at, &key[..])
                );
                assert!(!cell.splice(version(3), Some(WallTime(8)), 0, b"c") || expires_at.is_some());
                let Some(shared) = cell.share() else { continue };
                assert!(!cell.splice(version(4), cell.expires_at(), 0, b"x"), "a reader holds it");
                drop(shared);
                let longer = value_bytes >= LONG_VALUE_BYTES_MIN;
                assert_eq!(cell.splice(version(5), cell.expires_at(), value_bytes + 1, b"yz"), longer);
                if longer {
                    assert_eq!(&cell.value()[value_bytes..], b"\0yz");
                    let told = cell_bytes(key_bytes, value_bytes + 3, expires_at.is_some());
                    assert_eq!(cell.charged_bytes(), told);
                }
            }
        }
        let received = Bytes::from(vec![b'v'; LONG_VALUE_BYTES_MIN]);
        let mut cell = Cell::holding(version(1), None, b"key", received.clone());
        assert!(!cell.splice(version(2), None, 0, b"x"), "what it was received in is held elsewhere");
        assert!(received.iter().all(|byte| *byte == b'v'));
    }

    #[test]
    fn a_shared_value_is_not_changed_in_place() {
        let mut cell = Cell::new(version(1), None, b"key", b"", &[b'a'; 2000]);
        assert!(!cell.change_in_place(version(2), None, 0, &[b'b'; 2000]));
        assert_eq!(cell.value(), &[b'a'; 2000]);
    }
}
