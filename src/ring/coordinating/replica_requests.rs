//! The queue of requests from a worker's coordinator to the local replica.
//!
//! Invariant: requests are returned unchanged and in order. Keys and values are copied once, and nothing is encoded,
//! because the requests stay on this thread.

use std::ops::Range;

use annulus_cluster::config::KEPT_BYTES_MAX;
use annulus_protocol::message::peer::ReplicaRequest;

/// The queue.
#[derive(Default)]
pub(crate) struct ReplicaRequests {
    list: Vec<Kept>,
    /// Keys and values of all requests.
    bytes: Vec<u8>,
}

/// A request without its key and value.
struct Kept {
    head: ReplicaRequest<'static>,
    key: Range<usize>,
    /// End of the value, which follows the key.
    end: usize,
}

impl ReplicaRequests {
    pub(crate) fn is_empty(&self) -> bool {
        self.list.is_empty()
    }

    pub(crate) fn len(&self) -> usize {
        self.list.len()
    }

    #[inline]
    pub(crate) fn push(&mut self, request: &ReplicaRequest<'_>) {
        let ReplicaRequest { key, task, .. } = *request;
        let start = self.bytes.len();
        self.bytes.extend_from_slice(key);
        let key = start..self.bytes.len();
        self.bytes.extend_from_slice(task.value());
        let head = ReplicaRequest { key: &[], task: task.with_value(&[]), ..*request };
        self.list.push(Kept { head, key, end: self.bytes.len() });
    }

    /// The request at this index.
    #[inline]
    pub(crate) fn get(&self, place: usize) -> Option<ReplicaRequest<'_>> {
        let Kept { head, key, end } = self.list.get(place)?;
        let task = head.task.with_value(&self.bytes[key.end..*end]);
        Some(ReplicaRequest { key: &self.bytes[key.clone()], task, ..*head })
    }

    /// Inserts the requests of `earlier` from index `served` on at the front, and reuses its buffers.
    pub(crate) fn follow(&mut self, mut earlier: Self, served: usize) {
        if served == earlier.len() {
            if self.is_empty() {
                earlier.list.clear();
                earlier.bytes.clear();
                earlier.bytes.shrink_to(KEPT_BYTES_MAX);
                *self = earlier;
            }
            return;
        }
        let gone = earlier.list[served].key.start;
        earlier.bytes.drain(..gone);
        earlier.list.drain(..served);
        for Kept { key, end, .. } in &mut earlier.list {
            *key = key.start - gone..key.end - gone;
            *end -= gone;
        }
        (0..self.len()).filter_map(|place| self.get(place)).for_each(|request| earlier.push(&request));
        *self = earlier;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use annulus_core::types::{Epoch, Version};
    use annulus_protocol::message::peer::{Cell, Content, OperationId, ReplicaTask};

    #[test]
    fn what_was_asked_comes_out_as_it_went_in() {
        let write = |value| {
            ReplicaTask::Write(Cell { version: Version::default(), content: Content::string(value, None) })
        };
        let request = |slot: u32, key, task| {
            let operation = OperationId::Operation { slot, round: 1 };
            ReplicaRequest { operation, epoch: Epoch(3), remaining_ms: 7, key, task, durable: false }
        };
        let asked = [
            request(0, &b"a"[..], write(b"one")),
            request(1, b"", ReplicaTask::Read),
            request(2, b"ccc", write(b"")),
        ];
        let mut replica_requests = ReplicaRequests::default();
        let mut later = ReplicaRequests::default();
        asked.iter().for_each(|request| replica_requests.push(request));
        let all = |replica_requests: &ReplicaRequests| {
            let slot = |request: ReplicaRequest<'_>| match request.operation {
                OperationId::Operation { slot, .. } => slot,
                _ => unreachable!(),
            };
            (0..replica_requests.len())
                .map(|place| slot(replica_requests.get(place).unwrap()))
                .collect::<Vec<_>>()
        };
        for (place, request) in asked.iter().enumerate() {
            assert_eq!(replica_requests.get(place).as_ref(), Some(request));
        }
        later.push(&request(3, b"d", write(b"four")));
        later.follow(replica_requests, 1);
        assert_eq!(all(&later), [1, 2, 3]);
        assert_eq!(later.bytes, b"cccdfour", "what was served takes no room");
        assert_eq!(later.get(2), Some(request(3, b"d", write(b"four"))));
        let mut last = ReplicaRequests::default();
        last.push(&asked[0]);
        last.follow(later, 3);
        assert_eq!((all(&last), last.get(1)), (vec![0], None));
        let mut none = ReplicaRequests::default();
        none.follow(last, 1);
        assert!(none.is_empty() && none.bytes.is_empty() && none.bytes.capacity() > 0);
    }
}
