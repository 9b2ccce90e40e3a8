//! How a worker sends requests to a Redis Cluster.
//!
//! Invariant: its connections form groups with one to each primary, and a group acts as so many clients that share
//! them. A request that is redirected keeps its times, so its latency includes the detour. No command runs twice: an
//! operation of which a part has run is not redirected, and counts as an error.

use std::time::Instant;

use super::Worker;
use super::parked::Parked;
use crate::Sending;
use crate::load::connection::{Connection, Times, UnderWay};
use crate::load::dialect::Dialect;
use crate::load::plan::Plan;
use crate::load::shards::{Moved, Shards};

/// A worker's view of the cluster.
pub(super) struct Sharded {
    shards: Shards,
    /// The requests that MOVED has answered in the last read, each with its primary.
    moved: Vec<(UnderWay, usize)>,
    /// The commands of an operation, whose primary is known only when they are encoded.
    encoded: Vec<u8>,
    /// The primary of the last operation without keys.
    turn: usize,
    keeps_going: bool,
    pub(super) parked: Parked,
}

impl Sharded {
    pub(super) fn new(shards: Shards, keeps_going: bool) -> Self {
        Self {
            shards,
            moved: Vec::new(),
            encoded: Vec::new(),
            turn: 0,
            keeps_going,
            parked: Parked::default(),
        }
    }

    pub(super) const fn count(&self) -> usize {
        self.shards.count()
    }

    /// The shard of the connection `number`.
    pub(super) const fn shard_of(&self, number: usize) -> usize {
        number % self.count()
    }

    /// Returns where an error reply on this connection has redirected its request, if it has.
    #[cold]
    pub(super) fn redirect<D: Dialect>(
        &mut self,
        connection: &Connection<D>,
        request: UnderWay,
        error: &[u8],
    ) -> Option<Moved> {
        let moved =
            self.shards.follow(&connection.dialect.describe(error), connection.target, self.keeps_going);
        let moved = moved.filter(|_| !connection.dialect.has_run_in_part())?;
        self.moved.push((request, if let Moved::To(owner) = moved { owner } else { connection.target }));
        Some(moved)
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
                // A request that was redirected may have lost the connection that had drawn it.
                let Some(connection) = self.connections[number..].iter_mut().flatten().next() else {
                    return sharded.parked.add(number, request);
                };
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
        let Some(connection) = &mut self.connections[number] else {
            return self.sharded.iter_mut().for_each(|sharded| sharded.parked.add(number, request));
        };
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
        if self.schedule.is_some() {
            return;
        }
        let group = first..first + size;
        let mut outstanding = self.connections[group.clone()].iter().flatten().map(|it| it.outstanding).sum();
        let mut first = first;
        if self.live < self.places {
            outstanding += self.sharded.as_ref().map_or(0, |sharded| sharded.parked.count(group.clone()));
            // Only the first connection of a group knows how far its preload is.
            let can_lead =
                |number: &usize| self.connections[*number].is_some() && self.requests.plan != Plan::Preload;
            first = group.into_iter().find(can_lead).unwrap_or(first);
        }
        let Some(leader) = &self.connections[first] else { return };
        // Clients without a pipeline do not wait for each other.
        let sending = (self.requests.pipeline() == 1).then_some(Sending::Window);
        let batch = self.requests.batch(leader, outstanding, size, sending);
        let times = Times::both(Instant::now());
        for _ in 0..batch {
            let Some(leader) = &mut self.connections[first] else { return };
            let request = self.requests.choose(leader, times);
            self.enqueue(first, request, None);
        }
    }
}
