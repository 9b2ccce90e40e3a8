//! Received bytes of a client that were not executed.
//!
//! Invariant: processed bytes are dropped when they are half of the buffer, so each byte is moved about once, however
//! many turns a long pipeline takes.

use bytes::{Buf, Bytes};

use annulus_core::config::buffers::{INPUT_KEPT_BYTES_MAX, ROOM_FACTOR};
use annulus_core::config::turn::READ_BYTES;
use annulus_core::protocol::resp::request::ParseProgress;

/// The unprocessed bytes of a connection.
#[derive(Default)]
pub(crate) struct Input {
    bytes: Vec<u8>,
    /// Bytes of `bytes` that were processed.
    used: usize,
    /// The highest number of bytes that the buffer has held. Capacity beyond it was never touched and takes no memory.
    touched: usize,
    /// Number of bytes that must be present before parsing is worthwhile.
    pub(crate) needed: usize,
    /// How far the first request was parsed.
    pub(crate) progress: ParseProgress,
}

impl Input {
    /// Returns an empty input that reuses `buffer`.
    pub(crate) fn over(buffer: Vec<u8>) -> Self {
        Self { touched: buffer.capacity(), bytes: buffer, ..Self::default() }
    }

    #[inline]
    pub(crate) fn bytes(&self) -> &[u8] {
        &self.bytes[self.used..]
    }

    #[inline]
    pub(crate) fn len(&self) -> usize {
        self.bytes.len() - self.used
    }

    #[inline]
    pub(crate) fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Whether the bytes may contain a request.
    #[inline]
    pub(crate) fn has_requests(&self) -> bool {
        !self.is_empty() && self.len() >= self.needed
    }

    /// Bytes of memory that it takes.
    #[inline]
    pub(crate) fn held_bytes(&self) -> usize {
        self.touched
    }

    /// Appends received bytes. When a part of a long request has arrived, space for all of it is reserved, so that it
    /// is not moved.
    pub(crate) fn extend(&mut self, bytes: &[u8]) {
        let (length, whole) = (self.bytes.len() + bytes.len(), self.used.saturating_add(self.needed));
        if length > self.bytes.capacity() && whole > length {
            let room = whole.saturating_add(READ_BYTES).min(length * ROOM_FACTOR);
            self.bytes.reserve_exact(room - self.bytes.len());
        }
        self.bytes.extend_from_slice(bytes);
        self.touched = self.touched.max(self.bytes.len());
    }

    /// Drops the first `count` bytes.
    pub(crate) fn use_up(&mut self, count: usize) {
        self.used += count;
        if self.used >= self.bytes.len() - self.used {
            self.bytes.drain(..std::mem::take(&mut self.used));
        }
    }

    /// The unprocessed bytes, as shared bytes.
    pub(crate) fn into_bytes(self) -> Bytes {
        let mut bytes = Bytes::from(self.bytes);
        bytes.advance(self.used);
        bytes
    }

    /// Returns the buffer, unless it is too large to keep for another connection.
    pub(crate) fn into_buffer(mut self) -> Option<Vec<u8>> {
        self.bytes.clear();
        (self.bytes.capacity() <= INPUT_KEPT_BYTES_MAX).then_some(self.bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_are_used_in_order_and_moved_about_once() {
        let mut input = Input::default();
        let text: Vec<u8> = (0..100_000_u32).map(|byte| byte as u8).collect();
        input.extend(&text);
        let (mut at, mut moved) = (0, 0);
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
