//! Unsent bytes of a connection, with references to long values in between.
//!
//! Invariant: bytes are sent in order, each once, however few the socket accepts at a time. Long values are not
//! copied here, except those that are being edited: of such a value, a few segments are read when their turn has come.

use std::collections::{HashMap, VecDeque};
use std::io::{self, ErrorKind, IoSlice, Write};

use bytes::Bytes;

use annulus_protocol::config::COMPACTED_BYTES_MIN;
use annulus_store::{LiveCell, SharedCell, UnreadValue};

/// Maximum number of slices in one vectored write.
const SLICES_MAX: usize = 32;

/// An output buffer that has grown larger is not kept for the next turn.
const OUTPUT_KEPT_BYTES_MAX: usize = 256 << 10;

/// Minimum length of a value that a growing reply refers to instead of copying.
const SET_ASIDE_BYTES_MIN: usize = 256 << 10;

/// Capacity kept for references to long values.
const KEPT_SHARED_MAX: usize = 64;

/// Number of segments of an unread value that one write to the socket gets.
const SEGMENTS_PER_WRITE: usize = 4;

/// A long value, and its position among the bytes.
struct Shared {
    before: usize,
    value: Held,
    /// Bytes charged for it.
    charged_bytes: usize,
}

/// The reference to a long value.
enum Held {
    Cell(SharedCell),
    Bytes(Bytes),
    Unread(Box<UnreadValue>),
}

impl Held {
    fn len(&self) -> usize {
        if let Self::Unread(unread) = self { unread.bytes() } else { self.bytes().len() }
    }

    /// The bytes that can be written now.
    fn bytes(&self) -> &[u8] {
        match self {
            Self::Cell(cell) => cell.value(),
            Self::Bytes(bytes) => bytes,
            Self::Unread(_) => &[],
        }
    }

    /// The length divided by the number of references, so that all holders together are charged once; `None` if the
    /// other holders are unknown.
    fn part(&self) -> Option<usize> {
        match self {
            Self::Cell(cell) => Some(cell.value().len().div_ceil(cell.references() as usize)),
            Self::Bytes(_) => None,
            Self::Unread(unread) => Some(unread.allocated_bytes()),
        }
    }
}

/// Output that waits to be written.
#[derive(Default)]
pub struct Output {
    bytes: Vec<u8>,
    /// Bytes of `bytes` that were written.
    bytes_written: usize,
    shared: VecDeque<Shared>,
    /// Bytes of the first long value that were written.
    shared_written: usize,
    /// Bytes of all long values, including the written part of the first.
    shared_bytes: usize,
    /// Bytes charged for them.
    charged_bytes: usize,
    /// The groups of the commit log that the last bytes wait for, in ascending order, each with its number of bytes.
    unsaved: VecDeque<(u64, usize)>,
    /// The released bytes before them that were not written yet, and the sum of their own.
    free_bytes: usize,
    unsaved_bytes: usize,
}

impl Output {
    /// The buffer to append to.
    #[inline]
    pub fn bytes(&mut self) -> &mut Vec<u8> {
        &mut self.bytes
    }

    /// Appends a long value of the store.
    pub fn share_cell(&mut self, cell: SharedCell) {
        self.put_long(Held::Cell(cell));
    }

    /// Appends a long value of the store that is read as it is sent.
    pub fn read_later(&mut self, value: UnreadValue) {
        self.put_long(Held::Unread(Box::new(value)));
    }

    /// Appends a long value in shared bytes.
    pub fn share(&mut self, value: Bytes) {
        self.put_long(Held::Bytes(value));
    }

    /// Appends these bytes; if they are many, without copying.
    pub fn give(&mut self, bytes: Vec<u8>) {
        if bytes.len() >= SET_ASIDE_BYTES_MIN {
            self.share(Bytes::from(bytes));
        } else {
            self.bytes.extend_from_slice(&bytes);
        }
    }

    /// Appends a long part of a value; returns how many bytes were copied.
    pub fn share_part(&mut self, value: LiveCell<'_>, part: &[u8]) -> usize {
        let bytes = value.share_value(part);
        let copied = if bytes.as_ptr() == part.as_ptr() { 0 } else { 2 * part.len() };
        self.share(bytes);
        copied
    }

    fn put_long(&mut self, value: Held) {
        let charged_bytes = value.part().unwrap_or(value.len());
        self.shared_bytes += value.len();
        self.charged_bytes += charged_bytes;
        self.shared.push_back(Shared { before: self.bytes.len(), value, charged_bytes });
    }

    /// Appends the content of another output.
    pub fn append(&mut self, other: Self) {
        if self.waiting_bytes() == 0 && other.bytes_written == 0 {
            // If this output is empty, nothing is copied.
            *self = other;
            return;
        }
        let before = self.bytes.len();
        self.bytes.extend_from_slice(&other.bytes);
        self.shared_bytes += other.shared_bytes;
        self.charged_bytes += other.charged_bytes;
        let moved =
            other.shared.into_iter().map(|shared| Shared { before: before + shared.before, ..shared });
        self.shared.extend(moved);
    }

    /// Removes and returns what was appended since the mark; none of it may have been written.
    pub fn split_off(&mut self, mark: OutputOffset) -> Self {
        let mut rest = Self { bytes: self.bytes.split_off(mark.bytes), ..Self::default() };
        for shared in self.shared.split_off(mark.shared) {
            let bytes = shared.value.len();
            self.shared_bytes -= bytes;
            rest.shared_bytes += bytes;
            self.charged_bytes -= shared.charged_bytes;
            rest.charged_bytes += shared.charged_bytes;
            rest.shared.push_back(Shared { before: shared.before - mark.bytes, ..shared });
        }
        rest
    }

    /// Marks the present end, for [`Output::rewind`].
    #[inline]
    pub fn mark(&self) -> OutputOffset {
        OutputOffset { bytes: self.bytes.len(), shared: self.shared.len() }
    }

    /// Removes what was appended since the mark; none of it may have been written.
    pub fn rewind(&mut self, mark: OutputOffset) {
        self.bytes.truncate(mark.bytes);
        for dropped in self.shared.drain(mark.shared..) {
            self.shared_bytes -= dropped.value.len();
            self.charged_bytes -= dropped.charged_bytes;
        }
    }

    /// Bytes that were not written yet.
    #[inline]
    pub fn waiting_bytes(&self) -> usize {
        self.bytes.len() - self.bytes_written + self.shared_bytes - self.shared_written
    }

    /// Has the bytes that were appended since the last call wait for a group. Returns how many bytes may be written.
    pub(crate) fn hold(&mut self, group: u64) -> usize {
        let new_bytes = self.waiting_bytes() - self.free_bytes - self.unsaved_bytes;
        self.unsaved_bytes += new_bytes;
        match self.unsaved.back_mut() {
            Some((last, bytes)) if *last >= group => *bytes += new_bytes,
            _ if new_bytes > 0 => self.unsaved.push_back((group, new_bytes)),
            _ => {}
        }
        self.free_bytes
    }

    /// Lets the bytes be written that wait for groups up to `saved`.
    pub fn release(&mut self, saved: u64) {
        while let Some((_, bytes)) = self.unsaved.pop_front_if(|(group, _)| *group <= saved) {
            self.free_bytes += bytes;
            self.unsaved_bytes -= bytes;
        }
    }

    /// Whether none of the held bytes may be written yet.
    pub(crate) const fn is_all_pending(&self) -> bool {
        self.free_bytes == 0
    }

    /// Bytes of long values that were not written yet.
    pub fn shared_bytes(&self) -> usize {
        self.shared_bytes
    }

    /// Memory that it takes: its own, and its share of long values. The share is computed when a value is appended, and
    /// by `charge_anew`.
    pub fn allocated_bytes(&self) -> usize {
        self.bytes.capacity() + self.shared.capacity() * size_of::<Shared>() + self.charged_bytes
    }

    /// Computes its share of long values again.
    pub(crate) fn charge_anew(&mut self) {
        for shared in &mut self.shared {
            shared.charged_bytes = shared.value.part().unwrap_or(shared.charged_bytes);
        }
        self.charged_bytes = self.shared.iter().map(|shared| shared.charged_bytes).sum();
    }

    /// The addresses of long values whose other holders are unknown.
    pub fn held(&self) -> impl Iterator<Item = *const u8> {
        let unknown = self.shared.iter().filter(|shared| shared.value.part().is_none());
        unknown.map(|shared| shared.value.bytes().as_ptr())
    }

    /// Computes its share of those values from the number of outputs that hold each.
    pub(crate) fn share_charges(&mut self, holders: &HashMap<*const u8, usize>) {
        for shared in &mut self.shared {
            if let Some(&count) = holders.get(&shared.value.bytes().as_ptr()) {
                shared.charged_bytes = shared.value.len().div_ceil(count);
            }
        }
        self.charged_bytes = self.shared.iter().map(|shared| shared.charged_bytes).sum();
    }

    /// All bytes that wait.
    pub fn into_bytes(mut self) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(self.waiting_bytes());
        while self.waiting_bytes() > 0 {
            self.write_to(&mut bytes, usize::MAX).expect("a vector takes all");
        }
        bytes
    }

    /// Writes to the socket, at most `bytes_max` bytes; returns the number of bytes written. A full socket is not an
    /// error.
    ///
    /// # Errors
    /// Any other I/O error; the connection cannot be used any more.
    #[inline]
    pub fn write_to(&mut self, socket: &mut impl Write, bytes_max: usize) -> io::Result<usize> {
        let mut total = 0;
        let mut waiting_bytes = self.waiting_bytes();
        while waiting_bytes > 0 && total < bytes_max {
            let (offered, result) = if self.shared.is_empty() {
                let rest = &self.bytes[self.bytes_written..];
                let rest = &rest[..rest.len().min(bytes_max - total)];
                (rest.len(), socket.write(rest))
            } else {
                self.read_segments();
                self.write_slices(socket, bytes_max - total)
            };
            match result {
                Ok(0) => return Err(ErrorKind::WriteZero.into()),
                Ok(written) => {
                    if self.shared.is_empty() {
                        self.bytes_written += written;
                    } else {
                        self.advance(written);
                    }
                    total += written;
                    waiting_bytes -= written;
                    if written < offered {
                        break;
                    }
                }
                Err(error) if error.kind() == ErrorKind::WouldBlock => break,
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        self.free_bytes = self.free_bytes.saturating_sub(total);
        if waiting_bytes == 0 {
            self.bytes.clear();
            self.bytes_written = 0;
            if self.bytes.capacity() > OUTPUT_KEPT_BYTES_MAX || self.shared.capacity() > KEPT_SHARED_MAX {
                self.shrink();
            }
        } else if self.bytes_written >= COMPACTED_BYTES_MIN.max(self.bytes.len() / 2) {
            self.compact();
        }
        Ok(total)
    }

    /// If the first long value is unread, puts its next segments before the rest of it.
    fn read_segments(&mut self) {
        let Some(Shared { before, value: Held::Unread(unread), charged_bytes }) = self.shared.front_mut()
        else {
            return;
        };
        let before = *before;
        let segments = [(); SEGMENTS_PER_WRITE].map(|()| unread.next_segment());
        if unread.bytes() == 0 {
            self.charged_bytes -= *charged_bytes;
            self.shared.pop_front();
        }
        for segment in segments.into_iter().flatten().rev() {
            self.charged_bytes += segment.len();
            self.shared.push_front(Shared {
                before,
                charged_bytes: segment.len(),
                value: Held::Bytes(segment),
            });
        }
    }

    fn write_slices<'s>(&'s self, socket: &mut impl Write, bytes_max: usize) -> (usize, io::Result<usize>) {
        let mut slices = [IoSlice::new(&[]); SLICES_MAX];
        let mut count = 0;
        let mut offered = 0;
        let mut from = self.bytes_written;
        let mut skip = self.shared_written;
        let mut add = |slice: &'s [u8]| {
            let slice = &slice[..slice.len().min(bytes_max - offered)];
            slices[count] = IoSlice::new(slice);
            count += 1;
            offered += slice.len();
        };
        // Each long value takes two slices, the bytes before it and itself; the last slice is for the tail.
        let mut reaches_tail = self.shared.len() < SLICES_MAX / 2;
        for shared in self.shared.iter().take(SLICES_MAX / 2 - 1) {
            add(&self.bytes[from..shared.before]);
            if matches!(shared.value, Held::Unread(_)) {
                reaches_tail = false;
                break;
            }
            add(&shared.value.bytes()[skip..]);
            from = shared.before;
            skip = 0;
        }
        if reaches_tail {
            add(&self.bytes[from..]);
        }
        (offered, socket.write_vectored(&slices[..count]))
    }

    fn advance(&mut self, mut written: usize) {
        while let Some(first) = self.shared.front() {
            let bytes = (first.before - self.bytes_written).min(written);
            self.bytes_written += bytes;
            written -= bytes;
            let rest = first.value.len() - self.shared_written;
            if self.bytes_written < first.before || written < rest {
                self.shared_written += written;
                return;
            }
            written -= rest;
            self.shared_bytes -= first.value.len();
            self.charged_bytes -= first.charged_bytes;
            self.shared_written = 0;
            self.shared.pop_front();
        }
        self.bytes_written += written;
    }

    /// Drops written bytes, so that the buffer does not grow for ever if the client never catches up. At least as many
    /// bytes were written as are moved.
    #[cold]
    fn compact(&mut self) {
        self.bytes.drain(..self.bytes_written);
        for shared in &mut self.shared {
            shared.before -= self.bytes_written;
        }
        self.bytes_written = 0;
    }

    /// Frees the capacity of an unusually long reply when it is sent.
    #[cold]
    fn shrink(&mut self) {
        if self.bytes.capacity() > OUTPUT_KEPT_BYTES_MAX {
            self.bytes = Vec::new();
        }
        self.shared.shrink_to(KEPT_SHARED_MAX);
    }
}

/// A position in an output.
#[derive(Clone, Copy)]
pub struct OutputOffset {
    bytes: usize,
    shared: usize,
}

#[cfg(test)]
mod tests {
    use super::*;
    use annulus_core::config::StoreConfig;
    use annulus_core::hybrid_clock::HybridClock;
    use annulus_core::types::{WallTime, WriterId};
    use annulus_store::Store;
    use annulus_value::mutation::{Mutation, NewValue};

    #[test]
    fn each_pending_reply_leaves_with_its_own_group() {
        let mut output = Output::default();
        let mut sent = Vec::new();
        for (reply, group) in [("a", 1), ("bb", 1), ("", 2), ("ccc", 3), ("d", 4)] {
            output.bytes().extend_from_slice(reply.as_bytes());
            assert_eq!(output.hold(group), 0);
        }
        // The socket takes two bytes at a time.
        for (saved, expected) in [(0, ""), (1, "ab"), (1, "abb"), (2, "abb"), (3, "abbcc"), (4, "abbcccd")] {
            output.release(saved);
            let free_bytes = output.hold(5);
            output.write_to(&mut sent, free_bytes.min(2)).unwrap();
            assert_eq!(String::from_utf8_lossy(&sent), expected, "after group {saved}");
        }
    }

    /// A socket that accepts a few bytes, and blocks every other time.
    struct Slow {
        taken: Vec<u8>,
        portion: usize,
        full: bool,
    }

    impl Write for Slow {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            self.full = !self.full;
            if self.full {
                return Err(ErrorKind::WouldBlock.into());
            }
            let count = bytes.len().min(self.portion);
            self.taken.extend_from_slice(&bytes[..count]);
            Ok(count)
        }

        fn write_vectored(&mut self, slices: &[IoSlice<'_>]) -> io::Result<usize> {
            let bytes = slices.iter().flat_map(|slice| slice.iter().copied());
            let bytes: Vec<u8> = bytes.take(self.portion).collect();
            self.write(&bytes)
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    fn long_value(store: &Store, byte: u8) -> SharedCell {
        let key = [byte];
        let hash = store.hash(&[byte]);
        let value = [byte; 2000];
        let mutation = Mutation::string(NewValue::Bytes(&value), None);
        store.update(hash, &key, &mut HybridClock::new(WriterId(0)), |_| (mutation, ())).unwrap();
        store.get(hash, &key, WallTime(0), |view| view.unwrap().share_cell().unwrap())
    }

    #[test]
    fn an_edited_value_leaves_as_it_was_while_writes_copy_only_their_segments() {
        let store = Store::new(&StoreConfig::default());
        let write = |value: NewValue<'_>| {
            let mutation = Mutation::string(value, None);
            let clock = &mut HybridClock::new(WriterId(0));
            store.update(store.hash(b"k"), b"k", clock, |_| (mutation, ())).unwrap().copied_bytes
        };
        let unread = || store.get(store.hash(b"k"), b"k", WallTime(0), |view| view.unwrap().unread_value());
        let mut value = vec![0; 1_500_000];
        fastrand::Rng::with_seed(1).fill(&mut value);
        write(NewValue::Bytes(&value));
        write(NewValue::Unchanged);
        assert!(unread().is_none(), "a value that was written whole is shared whole");
        let mut output = Output::default();
        let mut expected = Vec::new();
        for before in ["", "between", ""] {
            write(NewValue::Appended(b"more"));
            value.extend_from_slice(b"more");
            output.bytes().extend_from_slice(before.as_bytes());
            output.read_later(unread().unwrap());
            expected.extend_from_slice(&[before.as_bytes(), &value].concat());
        }
        output.bytes().push(b'.');
        expected.push(b'.');
        let mut socket = Slow { taken: Vec::new(), portion: 100_001, full: false };
        for round in 0..100 {
            let offset = round * 123_457 % value.len();
            assert!(write(NewValue::Spliced { offset, part: b"!" }) < 200_000);
            output.charge_anew();
            output.write_to(&mut socket, usize::MAX).unwrap();
            output.write_to(&mut socket, usize::MAX).unwrap();
            assert_eq!(output.waiting_bytes(), expected.len() - socket.taken.len());
        }
        assert!(socket.taken == expected);
        assert_eq!((output.shared_bytes(), output.charged_bytes), (0, 0));
    }

    #[test]
    fn everything_leaves_in_order_whatever_the_socket_takes() {
        let store = Store::new(&StoreConfig::default());
        for portion in [1, 7, 1999, 2000, 2001, 100_000] {
            let mut output = Output::default();
            let mut expected = Vec::new();
            for round in 0..40u8 {
                output.bytes().extend_from_slice(&[b'<', round]);
                expected.extend_from_slice(&[b'<', round]);
                if round % 3 != 0 {
                    output.share_cell(long_value(&store, round));
                    expected.extend_from_slice(&[round; 2000]);
                }
            }
            let mut socket = Slow { taken: Vec::new(), portion, full: false };
            let mut written = 0;
            while output.waiting_bytes() > 0 {
                assert_eq!(output.waiting_bytes(), expected.len() - written);
                written += output.write_to(&mut socket, usize::MAX).unwrap();
            }
            assert!(socket.taken == expected, "portions of {portion}");
            assert_eq!((written, output.shared_bytes), (expected.len(), 0));
        }
    }

    #[test]
    fn no_more_is_written_than_may_be_however_long_the_values_are() {
        let store = Store::new(&StoreConfig::default());
        let mut output = Output::default();
        for round in 0..10 {
            output.bytes().extend_from_slice(&[b'<'; 500]);
            output.share_cell(long_value(&store, round));
        }
        output.bytes().extend_from_slice(&[b'<'; 5000]);
        let mut socket = Vec::new();
        for bytes_max in [1, 100, 499, 2000, 2001, 7000, 100_000] {
            let waiting_bytes = output.waiting_bytes();
            assert_eq!(output.write_to(&mut socket, bytes_max).unwrap(), waiting_bytes.min(bytes_max));
        }
        assert_eq!((output.waiting_bytes(), socket.len()), (0, 30_000));
    }

    #[test]
    fn rewinding_takes_back_what_was_put() {
        let store = Store::new(&StoreConfig::default());
        let mut output = Output::default();
        output.bytes().extend_from_slice(b"kept");
        let mark = output.mark();
        output.bytes().extend_from_slice(b"not");
        output.share_cell(long_value(&store, 1));
        let taken = output.split_off(mark);
        assert_eq!((output.waiting_bytes(), taken.waiting_bytes()), (4, 2003));
        output.append(taken);
        assert_eq!(output.waiting_bytes(), 2007);
        output.rewind(mark);
        assert_eq!(output.waiting_bytes(), 4);
    }
}
