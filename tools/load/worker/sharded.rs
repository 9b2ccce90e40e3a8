//! How a worker sends requests to a Redis Cluster.
//!
//! Invariant: its connections form groups with one to each primary, and a group acts as so many clients that share
//! them. A request that is redirected keeps its times, so its latency includes the detour. No command runs twice: an
//! operation of which a part has run is not redirected, and counts as an error.

use std::time::Instant;

use super::Worker;
use crate::Sending;
use crate::load::connection::{Times, UnderWay};
use crate::load::dialect::Dialect;
use crate::load::shards::Shards;

/// A worker's view of the cluster.
pub(super) struct Sharded {
    shards: Shards,
    /// The requests that MOVED has answered in the last read, each with its primary.
    moved: Vec<(UnderWay, usize)>,
    /// The commands of an operation, whose primary is known only when they are encoded.
    encoded: Vec<u8>,
    /// The primary of the last operation without keys.
    turn: usize,
}

impl Sharded {
    pub(super) const fn new(shards: Shards) -> Self {
        Self { shards, moved: Vec::new(), encoded: Vec::new(), turn: 0 }
    }

    /// Returns whether an error reply has redirected its request.
    pub(super) fn redirects(&mut self, request: UnderWay, error: &str, has_run_in_part: bool) -> bool {
        let owner = self.shards.follow(error).filter(|_| !has_run_in_part);
        owner.map(|owner| self.moved.push((request, owner))).is_some()
    }

    /// The primary of the `encoded` operation of the command with this number, to which MOVED may have `named` one.
    fn owner(&mut self, command: usize, named: Option<usize>) -> usize {
        // An operation that is encoded anew may have other keys than the one that was redirected.
        let route = self.shards.routes[command].filter(|route| named.is_none() || !route.is_guessed);
        route.map(|route| self.shards.owner(route.slot(&self.encoded))).or(named).unwrap_or_else(|| {
            self.turn = (self.turn + 1) % self.shards.count();
            self.turn
        })
    }
}

impl<D: Dialect> Worker<'_, D> {
    /// Encodes a request on the connection `number`, or on that of its group to the primary of the key or to `owner`.
    pub(super) fn enqueue(&mut self, mut number: usize, request: UnderWay, owner: Option<usize>) {
        let mut encoded = None;
        if let Some(sharded) = &mut self.sharded {
            let owner = if let Some((command, template)) = self.requests.commands(&request) {
                let Some(connection) = &mut self.connections[number] else { return };
                sharded.encoded.clear();
                self.requests.write_commands(
                    template,
                    &request,
                    &mut connection.stream,
                    &mut sharded.encoded,
                );
                let owner = sharded.owner(command, owner);
                encoded = Some((&sharded.encoded, template));
                owner
            } else {
                owner.unwrap_or_else(|| sharded.shards.owner(self.requests.slot(&request)))
            };
            number = number - number % sharded.shards.count() + owner;
        }
        let Some(connection) = &mut self.connections[number] else { return };
        if let Some((bytes, template)) = encoded {
            connection.output.extend_from_slice(bytes);
            connection.dialect.expect(&template.expected);
            connection.push(request);
        } else {
            self.requests.encode(connection, request);
        }
        self.outstanding += 1;
        self.touched.push(number);
    }

    /// Encodes the redirected requests of a connection's group, and in a closed loop its next ones.
    pub(super) fn fill_group(&mut self, number: usize) {
        let Some(Sharded { shards, moved, .. }) = &mut self.sharded else { return };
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
