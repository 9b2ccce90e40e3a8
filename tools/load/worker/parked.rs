//! How a worker keeps the requests that wait for a connection: to a shard, to a new primary, or of a preload.
//!
//! Invariant: such a request keeps its times, so its latency includes the wait. It is given up after the reply timeout,
//! or at the end of the stage.

use std::collections::{BTreeMap, VecDeque};
use std::time::Instant;

use super::Worker;
use super::sharded::Sharded;
use crate::load::connection::UnderWay;
use crate::load::dialect::Dialect;
use crate::load::plan::Plan;

/// A request that is on no connection.
pub(super) struct Pending {
    pub(super) request: UnderWay,
    /// In a Redis Cluster: the commands that are still to run, unless it is an operation of the mix.
    pub(super) commands: Vec<u8>,
    /// There also its slot if that is known, and the node to which ASK has sent it.
    pub(super) slot: Option<u16>,
    pub(super) importer: Option<usize>,
}

impl Pending {
    pub(super) const fn new(request: UnderWay) -> Self {
        Self { request, commands: Vec::new(), slot: None, importer: None }
    }
}

/// The requests by the places of their connections. No queue is empty.
pub(super) type Parked = BTreeMap<usize, VecDeque<Pending>>;

impl<D: Dialect> Worker<'_, D> {
    /// Keeps a request for the next connection in the place `number`.
    #[cold]
    pub(super) fn park(&mut self, number: usize, pending: Pending) {
        self.parked.entry(number).or_default().push_back(pending);
    }

    /// Encodes the requests that have waited for the place `number`.
    pub(super) fn unpark(&mut self, number: usize) {
        for pending in self.parked.remove(&number).unwrap_or_default() {
            if self.sharded.is_some() {
                self.dispatch(number, pending, None);
            } else {
                self.enqueue(number, pending.request);
            }
        }
        // The time for which they were parked is no silence of the new connection.
        self.connections[number].iter_mut().for_each(|connection| connection.heard_at = Instant::now());
    }

    /// Whether something is still to be done or decided that is on no connection.
    pub(super) fn has_parked(&self) -> bool {
        !self.parked.is_empty()
            || self.sharded.as_ref().is_some_and(Sharded::has_retries)
            || self.is_in_doubt()
    }

    /// Counts the parked requests that were to be sent `before` a time as unanswered. A closed loop then sends others.
    pub(super) fn give_up_parked(&mut self, before: Instant, now: Instant) {
        // A preload gives up no key, but fails.
        if self.requests.plan == Plan::Preload && before < now {
            return;
        }
        for (number, mut queue) in std::mem::take(&mut self.parked) {
            while let Some(pending) = queue.pop_front_if(|it| it.request.times.sent <= before) {
                self.requests.settle(&pending.request);
                if self.measurement.counts(pending.request.times.due) {
                    self.counters.record_unanswered(self.target_of(number), &pending.request, now);
                }
            }
            queue.extend(self.parked.remove(&number).unwrap_or_default());
            if !queue.is_empty() {
                self.parked.insert(number, queue);
            }
            self.touched.extend((before < now).then_some(number));
        }
    }
}
