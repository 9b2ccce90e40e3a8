//! Received bytes of a client that were not executed.
//!
//! Invariant: processed bytes are dropped when they are half of the buffer, so each byte is moved about once, however
//! many turns a long pipeline takes.

use bytes::{Buf, Bytes};

use annulus_protocol::codec::resp::request::ParseProgress;
use annulus_protocol::config::ROOM_FACTOR;

/// An input buffer that has grown larger is not reused.
const INPUT_KEPT_BYTES_MAX: usize = 64 << 10;

/// So much more may always be reserved.
const ROOM_BYTES_LEAST: usize = 256 << 10;

/// If so many bytes of an argument are still to come, they are read into the connection's own buffer, …
const LONG_ARGUMENT_BYTES_MIN: usize = 16 << 10;

/// … with at most so many behind it: enough for the options of its command, and for the head of the next one.
const TRAILING_BYTES: usize = 1 << 10;

/// The unprocessed bytes of a connection.
#[derive(Default)]
pub struct Input {
    bytes: Vec<u8>,
    /// Bytes of `bytes` that were processed.
    used: usize,
    /// The highest number of bytes that the buffer has held. Capacity beyond it was never touched and takes no memory.
    touched: usize,
    /// Number of bytes that must be present before parsing is worthwhile.
    pub needed: usize,
    /// Where the last long argument ends in `bytes`, or 0.
    long_end: usize,
    /// Whether another long argument lies before that one.
    follows_long: bool,
    /// How far the first request was parsed.
    pub progress: ParseProgress,
}

impl Input {
    /// Returns an empty input that reuses `buffer`.
    pub fn over(buffer: Vec<u8>) -> Self {
        Self { touched: buffer.capacity(), bytes: buffer, ..Self::default() }
    }

    #[inline]
    pub fn bytes(&self) -> &[u8] {
        &self.bytes[self.used..]
    }

    #[inline]
    pub fn len(&self) -> usize {
        self.bytes.len() - self.used
    }

    #[inline]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Whether the bytes may contain a request.
    #[inline]
    pub fn has_requests(&self) -> bool {
        !self.is_empty() && self.len() >= self.needed
    }

    /// Bytes of memory that it takes.
    #[inline]
    pub fn allocated_bytes(&self) -> usize {
        self.touched
    }

    /// Appends received bytes.
    pub fn extend(&mut self, bytes: &[u8]) {
        self.reserve_for_long(bytes.len(), bytes.len());
        self.bytes.extend_from_slice(bytes);
        self.touched = self.touched.max(self.bytes.len());
    }

    /// Whether a long argument has begun to arrive, whose rest should be read in place.
    #[inline]
    pub fn awaits_long(&self) -> bool {
        let end = self.used.saturating_add(self.needed);
        let arrived = self.bytes.len();
        end > arrived && (end - arrived >= LONG_ARGUMENT_BYTES_MIN || end == self.long_end)
    }

    /// Has `read` append a number of bytes, which is at most `bytes_max`. Few of them lie behind the long argument, so
    /// the store can keep the buffer as the value.
    pub(crate) fn read_long<R>(
        &mut self,
        bytes_max: usize,
        read: impl FnOnce(&mut Vec<u8>, usize) -> R,
    ) -> R {
        let wanted = (self.needed - self.len()).saturating_add(TRAILING_BYTES).min(bytes_max);
        self.reserve_for_long(0, 1);
        let room = wanted.min(self.bytes.capacity() - self.bytes.len());
        let result = read(&mut self.bytes, room);
        self.touched = self.touched.max(self.bytes.len());
        result
    }

    /// Makes room for so many `added` bytes of a long argument, of which some have `arrived` already. The sizes are
    /// counted down from its end, so that the last move is a small part of it.
    fn reserve_for_long(&mut self, arrived: usize, added: usize) {
        if !self.awaits_long() {
            return;
        }
        let length = self.bytes.len();
        let end = self.used.saturating_add(self.needed);
        if end != self.long_end {
            self.follows_long = self.long_end != 0;
            self.long_end = end;
        }
        if length + added <= self.bytes.capacity() {
            return;
        }
        let mut room = end.saturating_add(TRAILING_BYTES);
        while room > (length + arrived) * ROOM_FACTOR + ROOM_BYTES_LEAST {
            room /= ROOM_FACTOR;
        }
        if length == 0 {
            // A spare buffer would be moved with all of its capacity.
            (self.bytes, self.touched) = Default::default();
        }
        // A request with many long arguments must not be moved for each of them.
        let least = if self.follows_long { 2 * length } else { 0 };
        self.bytes.reserve_exact(room.max(least).max(length + added) - length);
    }

    /// Drops the first `count` bytes.
    pub fn use_up(&mut self, count: usize) {
        self.used += count;
        if self.used >= self.bytes.len() - self.used {
            self.long_end = self.long_end.saturating_sub(self.used);
            self.bytes.drain(..std::mem::take(&mut self.used));
        }
    }

    /// The unprocessed bytes, as shared bytes.
    pub fn into_bytes(self) -> Bytes {
        let mut bytes = Bytes::from(self.bytes);
        bytes.advance(self.used);
        bytes
    }

    /// Returns the buffer, unless it is too large to keep for another connection.
    pub fn into_buffer(mut self) -> Option<Vec<u8>> {
        self.bytes.clear();
        (self.bytes.capacity() <= INPUT_KEPT_BYTES_MAX).then_some(self.bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Reads arguments of these lengths as one request; returns the bytes that were moved, and the final capacity.
    fn moved_for(arguments: &[usize]) -> (usize, usize) {
        let mut input = Input::default();
        let mut moved = 0;
        input.extend(&[0; 20]);
        for bytes in arguments {
            input.needed += bytes;
            while input.awaits_long() {
                let length = input.len();
                let capacity = input.bytes.capacity();
                input.read_long(256 << 10, |buffer, room| buffer.resize(length + room.min(50_000), 0));
                moved += if input.bytes.capacity() > capacity { length } else { 0 };
                assert!(input.bytes.capacity() <= ROOM_FACTOR * length + ROOM_BYTES_LEAST);
            }
            assert!((input.needed..=input.needed + TRAILING_BYTES).contains(&input.len()));
        }
        (moved, input.bytes.capacity())
    }

    #[test]
    fn little_of_a_long_argument_is_moved_and_little_room_is_left_over() {
        for bytes in [100 << 10, 1 << 20, 3 << 20, 40 << 20] {
            let (moved, capacity) = moved_for(&[bytes]);
            assert!(moved <= bytes / 8 && capacity == bytes + TRAILING_BYTES, "{bytes}: {moved}, {capacity}");
        }
        assert!(moved_for(&[100_000; 100]).0 <= 20_000_000);
    }

    #[test]
    fn bytes_are_used_in_order_and_moved_about_once() {
        let mut input = Input::default();
        let text: Vec<u8> = (0..100_000_u32).map(|byte| byte as u8).collect();
        input.extend(&text);
        let mut at = 0;
        let mut moved = 0;
        while at < text.len() {
            assert_eq!(input.bytes(), &text[at..]);
            let count = (text.len() - at).min(7);
            let before = input.used;
            input.use_up(count);
            at += count;
            if input.used <= before {
                moved += input.len();
            }
        }
        assert!(input.is_empty());
        assert!(moved <= text.len(), "{moved} bytes moved");
    }
}
