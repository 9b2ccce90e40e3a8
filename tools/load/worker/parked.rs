//! How a worker keeps the requests for a shard of a Redis Cluster whose connection is lost, with `--keep-going`.
//!
//! Invariant: such a request keeps its times, and is sent when the connection is replaced, so its latency includes the
//! outage. It is given up after the reply timeout, or at the end of the stage.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::time::Instant;

use super::Worker;
use crate::load::connection::{Connection, UnderWay};
use crate::load::dialect::Dialect;

/// The place of a lost connection.
struct Vacancy {
    /// When its shard was last heard of, or was not yet waited for.
    since: Instant,
    requests: VecDeque<UnderWay>,
}

/// The lost connections of a worker, by their numbers.
#[derive(Default)]
pub(super) struct Parked {
    vacancies: BTreeMap<usize, Vacancy>,
    /// The numbers of those that were replaced in this stage, and the times without them.
    ended: Vec<(usize, Range<Instant>)>,
}

impl Parked {
    /// Keeps a request for the lost connection `number`.
    #[cold]
    pub(super) fn add(&mut self, number: usize, request: UnderWay) {
        if let Some(vacancy) = self.vacancies.get_mut(&number) {
            vacancy.requests.push_back(request);
        }
    }

    /// Number of the requests for these connections.
    #[cold]
    pub(super) fn count(&self, numbers: Range<usize>) -> usize {
        self.vacancies.range(numbers).map(|(_, vacancy)| vacancy.requests.len()).sum()
    }
}

impl<D: Dialect> Worker<'_, D> {
    /// Lets the requests for a connection that was just lost wait for its replacement.
    pub(super) fn vacate(&mut self, number: usize, lost: &Connection<D>) {
        let Some(sharded) = &mut self.sharded else { return };
        let since = if lost.outstanding > 0 { lost.heard_at } else { Instant::now() };
        sharded.parked.vacancies.insert(number, Vacancy { since, requests: VecDeque::new() });
        self.fill_group(number);
    }

    /// Encodes the requests that have waited for the connection `number`.
    pub(super) fn unpark(&mut self, number: usize) {
        let Some(sharded) = &mut self.sharded else { return };
        let Some(Vacancy { since, requests }) = sharded.parked.vacancies.remove(&number) else { return };
        let now = Instant::now();
        sharded.parked.ended.push((number, since..now));
        let shard = sharded.shard_of(number);
        requests.into_iter().for_each(|request| self.enqueue(number, request, Some(shard)));
        // The time for which they were parked is no silence of the new connection.
        self.connections[number].iter_mut().for_each(|connection| connection.heard_at = now);
    }

    pub(super) fn has_parked(&self) -> bool {
        self.sharded.as_ref().is_some_and(|sharded| sharded.parked.count(0..self.places) > 0)
    }

    /// Counts the parked requests that were to be sent `before` a time as unanswered. A closed loop then sends others.
    pub(super) fn give_up_parked(&mut self, before: Instant, now: Instant) {
        let Some(sharded) = &mut self.sharded else { return };
        let shards = sharded.count();
        let mut freed = Vec::new();
        for (number, Vacancy { requests, .. }) in &mut sharded.parked.vacancies {
            while let Some(request) = requests.pop_front_if(|request| request.times.sent <= before) {
                self.requests.settle(&request);
                if self.measurement.counts(request.times.due) {
                    self.counters.record_unanswered(number % shards, &request, now);
                }
            }
            freed.extend((before < now).then_some(*number));
        }
        freed.into_iter().for_each(|number| self.fill_group(number));
    }

    /// The shard and the time of each connection that was missing in the stage which has `ended` then.
    pub(crate) fn take_vacancies(&mut self, ended: Instant) -> Vec<(usize, Range<Instant>)> {
        let Some(sharded) = &mut self.sharded else { return Vec::new() };
        let mut times = std::mem::take(&mut sharded.parked.ended);
        times
            .extend(sharded.parked.vacancies.iter().map(|(number, vacancy)| (*number, vacancy.since..ended)));
        times.into_iter().map(|(number, time)| (sharded.shard_of(number), time)).collect()
    }
}
