//! Reads of bulky values that wait until their link has room, while other requests pass them.
//!
//! Invariant: their memory is bounded, a repeated request waits once, and none is served after its time has passed. So
//! however much is requested, a link has no more to send than its clients still wait for. A read changes nothing, so
//! to its coordinator this is a delay in the network.

use std::collections::{HashSet, VecDeque};
use std::time::Duration;

use annulus_core::types::Timestamp;
use annulus_protocol::message::peer::{OperationId, ReplicaRequest, ReplicaTask};

/// Memory of the postponed reads of a link, in bytes; further ones are refused.
const POSTPONED_BYTES_MAX: usize = 4 << 20;

/// A read that waits.
pub struct PostponedRead {
    /// The request without its key.
    head: ReplicaRequest<'static>,
    key: Box<[u8]>,
    deadline: Timestamp,
}

impl PostponedRead {
    /// The request, with the time that remains at `now`.
    #[must_use]
    pub fn request(&self, now: Timestamp) -> ReplicaRequest<'_> {
        let remaining_ms = (self.deadline.nanos_since(now) / 1_000_000) as u16;
        ReplicaRequest { remaining_ms, key: &self.key, ..self.head }
    }

    fn allocated_bytes(&self) -> usize {
        size_of::<Self>() + size_of::<OperationId>() + self.key.len()
    }
}

/// The postponed reads of a link, the oldest first.
#[derive(Default)]
pub struct PostponedReads {
    queue: VecDeque<PostponedRead>,
    operations: HashSet<OperationId>,
    allocated_bytes: usize,
}

impl PostponedReads {
    /// Whether no read waits.
    #[inline]
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.queue.is_empty()
    }

    /// Bytes of memory that they take.
    #[inline]
    #[must_use]
    pub const fn allocated_bytes(&self) -> usize {
        self.allocated_bytes
    }

    /// Postpones a read; returns `false` if there is no room for it.
    pub fn add(&mut self, now: Timestamp, request: &ReplicaRequest<'_>) -> bool {
        let ReplicaRequest { operation, remaining_ms, key, .. } = *request;
        if self.allocated_bytes >= POSTPONED_BYTES_MAX {
            return self.operations.contains(&operation);
        }
        if self.operations.insert(operation) {
            let deadline = now.after(Duration::from_millis(remaining_ms.into()));
            let head = ReplicaRequest { key: &[], task: ReplicaTask::Read, ..*request };
            let read = PostponedRead { head, key: key.into(), deadline };
            self.allocated_bytes += read.allocated_bytes();
            self.queue.push_back(read);
        }
        true
    }

    /// Takes the oldest read whose coordinator still waits.
    pub fn take(&mut self, now: Timestamp) -> Option<PostponedRead> {
        loop {
            let read = self.queue.pop_front()?;
            self.operations.remove(&read.head.operation);
            self.allocated_bytes -= read.allocated_bytes();
            if self.is_empty() {
                // Frees the capacity.
                *self = Self::default();
            }
            if now < read.deadline {
                return Some(read);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(slot: u32, remaining_ms: u16, key: &[u8]) -> ReplicaRequest<'_> {
        let operation = OperationId::Operation { slot, round: 1 };
        ReplicaRequest { remaining_ms, key, ..ReplicaRequest::example(operation, ReplicaTask::Read) }
    }

    #[test]
    fn a_read_waits_once_and_no_longer_than_its_coordinator() {
        let mut reads = PostponedReads::default();
        let later = Timestamp(20_000_000);
        for request in [read(1, 10, b"late"), read(2, 50, b"twice"), read(2, 40, b"twice")] {
            assert!(reads.add(Timestamp(0), &request));
        }
        assert_eq!(reads.take(later).expect("one has time").request(later), read(2, 30, b"twice"));
        assert!(reads.take(later).is_none() && reads.allocated_bytes() == 0);
    }

    #[test]
    fn their_memory_is_bounded() {
        let mut reads = PostponedReads::default();
        let key = [0; 64 << 10];
        let added = (0..1000).filter(|slot| reads.add(Timestamp(0), &read(*slot, 10, &key))).count();
        assert_eq!(added, POSTPONED_BYTES_MAX / key.len());
        assert!(reads.add(Timestamp(0), &read(0, 10, &key)), "it waits already");
    }
}
