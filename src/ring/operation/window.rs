//! Limits the operations of a connection by the size of their replies.
//!
//! Invariant: the size of a value is not known before it is read, so the last replies stand for the next ones. A client
//! that pipelines reads of large values then waits in its socket, and not in the links that all clients share.

/// Bytes of the replies that one connection may wait for, approximately.
const WINDOW_BYTES: usize = 1 << 20;

/// Operations that a connection may start before the size of any reply is known.
const WINDOW_FIRST: usize = 64;

/// The window of a connection.
pub(crate) struct Window {
    /// A moving average of the size of replies.
    reply_bytes: usize,
}

impl Default for Window {
    fn default() -> Self {
        Self { reply_bytes: WINDOW_BYTES / WINDOW_FIRST }
    }
}

impl Window {
    /// Number of operations that may be in progress.
    #[inline]
    pub(crate) const fn operations(&self) -> usize {
        2 + WINDOW_BYTES / self.reply_bytes.next_power_of_two()
    }

    /// Records the size of a reply.
    #[inline]
    pub(crate) const fn record_reply(&mut self, bytes: usize) {
        self.reply_bytes = (self.reply_bytes * 7 + bytes) / 8;
    }
}
