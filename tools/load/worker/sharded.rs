//! How a worker sends requests to a Redis Cluster.
//!
//! Invariant: its connections form groups with one to each primary, and a group acts as so many clients that share
//! them. A request that is redirected keeps its times, so its latency includes the detour.

use std::time::Instant;

use super::Worker;
use crate::Sending;
use crate::load::connection::{Times, UnderWay};
use crate::load::dialect::Dialect;
use crate::load::shards::Shards;

/// A worker's view of the cluster.
pub(super) struct Sharded {
    pub(super) shards: Shards,
    /// The requests that MOVED has answered in the last read, each with its primary.
    pub(super) moved: Vec<(UnderWay, usize)>,
}

impl Sharded {
    /// Returns whether an error reply has redirected its request.
    pub(super) fn redirects(&mut self, request: UnderWay, error: &str) -> bool {
        self.shards.follow(error).map(|owner| self.moved.push((request, owner))).is_some()
    }
}

impl<D: Dialect> Worker<'_, D> {
    /// Encodes a request on the connection `number`, or on that of its group to the primary of the key or to `owner`.
    pub(super) fn enqueue(&mut self, mut number: usize, request: UnderWay, owner: Option<usize>) {
        if let Some(Sharded { shards, .. }) = &self.sharded {
            let owner = owner.or_else(|| Some(shards.owner(self.requests.slot(&request)?)));
            number = owner.map_or(number, |owner| number - number % shards.count() + owner);
        }
        if let Some(connection) = &mut self.connections[number] {
            self.requests.encode(connection, request);
            self.outstanding += 1;
            self.touched.push(number);
        }
    }

    /// Encodes the redirected requests of a connection's group, and in a closed loop its next ones.
    pub(super) fn fill_group(&mut self, number: usize) {
        let Some(Sharded { shards, moved }) = &mut self.sharded else { return };
        let size = shards.count();
        let first = number - number % shards.count();
        for (request, owner) in std::mem::take(moved) {
            self.enqueue(number, request, Some(owner));
        }
        let outstanding =
            self.connections[first..first + size].iter().flatten().map(|it| it.outstanding).sum();
        let Some(leader) = self.connections[first].as_ref().filter(|_| self.schedule.is_none()) else {
            return;
        };
        // Clients without a pipeline do not wait for each other.
        let sending = (self.requests.pipeline() == 1).then_some(Sending::Window);
        let batch = self.requests.batch(leader, outstanding, size, sending);
        let times = Times::both(Instant::now());
        for _ in 0..batch {
            let Some(leader) = &mut self.connections[first] else { return };
            let request = self.requests.choose(leader, times);
            self.enqueue(number, request, None);
        }
    }
}
