//! How a worker follows a Redis Cluster whose primaries come and go.
//!
//! Invariant: every group has a connection to each node with slots, or is opening it. A node without slots is no server
//! of the run any more, so its idle connections are closed, and neither their end nor its absence is a loss.

use std::time::{Duration, Instant};

use super::Worker;
use super::vacancies::{Cause, Vacancy};
use crate::load::connection::Broken;
use crate::load::dialect::Dialect;
use crate::load::stage::Failed;

/// A connection to a node without slots stays for so long after its last use, because ASK may name that node again.
const IDLE_MAX: Duration = Duration::from_secs(1);

impl<D: Dialect> Worker<'_, D> {
    /// Repeats the requests that are due, and acts on a new map of the slots.
    pub(super) fn follow_cluster(&mut self, now: Instant) -> Result<(), Failed> {
        let Some(sharded) = &mut self.sharded else { return Ok(()) };
        let version = sharded.cluster.version();
        if std::mem::replace(&mut sharded.version, version) != version {
            sharded.map = sharded.cluster.map();
            self.adopt_map(now)?;
        }
        self.retry(now);
        Ok(())
    }

    #[cold]
    fn adopt_map(&mut self, now: Instant) -> Result<(), Failed> {
        let Some(sharded) = &self.sharded else { return Ok(()) };
        let asked_at = sharded.map.asked_at;
        let primaries = sharded.map.primaries.clone();
        let places =
            |node: &usize| Vec::from_iter((0..sharded.groups()).map(|group| sharded.place(group, *node)));
        let needed: Vec<usize> = primaries.iter().flat_map(places).collect();
        needed.into_iter().for_each(|number| self.open_place(number));
        for number in 0..self.places {
            let has_slots = primaries.contains(&self.target_of(number));
            match self.connections[number].as_ref().filter(|it| !has_slots && now >= it.heard_at + IDLE_MAX) {
                Some(unused) if unused.outstanding == 0 => drop(self.take_out(number)),
                // The clients of a closed loop would wait for a node that hangs, although it has a successor.
                Some(_) if self.connection_limits.keeps_going => self.lose(number, Broken::Demoted),
                _ => {}
            }
            if self.vacancies.get(&number).is_some_and(|vacancy| vacancy.since <= asked_at) {
                self.judge_vacancy(number, has_slots)?;
            }
        }
        for (number, queue) in std::mem::take(&mut self.parked) {
            let has_importer_failed = self.vacancies.get(&number).is_none_or(|it| it.why.is_some());
            for mut pending in queue {
                // The owner of the slot says anew where the key is.
                pending.importer.take_if(|_| has_importer_failed);
                self.dispatch(number, pending, None);
            }
        }
        Ok(())
    }

    /// Decides what the vacancy of a node means, now that the cluster has said whether it `has_slots`.
    fn judge_vacancy(&mut self, number: usize, has_slots: bool) -> Result<(), Failed> {
        let Some(mut vacancy) = self.vacancies.remove(&number) else { return Ok(()) };
        match std::mem::replace(&mut vacancy.cause, Cause::Planned) {
            Cause::Closed(_) if !has_slots => return Ok(()),
            Cause::Closed(reason) if !self.connection_limits.keeps_going => {
                return Err(Failed::Target(vacancy.target, reason));
            }
            Cause::Closed(reason) => {
                let why = Some(reason.to_string());
                self.count_loss(vacancy.target, reason, 0);
                self.vacancies.insert(number, Vacancy { cause: Cause::Lost, why, ..vacancy });
                self.ask_for(number, false);
                return Ok(());
            }
            Cause::Lost if !has_slots => self.end_outage(&vacancy),
            cause => vacancy.cause = cause,
        }
        self.vacancies.insert(number, vacancy);
        Ok(())
    }

    /// Asks for a connection in the place `number`, unless it has one or is waiting for one.
    #[cold]
    pub(super) fn open_place(&mut self, number: usize) {
        let Some(sharded) = &self.sharded else { return };
        let node = sharded.node_of(number);
        self.places = self.places.max((node + 1) * sharded.groups());
        self.connections.resize_with(self.places, || None);
        self.counters.widen(node + 1);
        if self.connections[number].is_none() && !self.vacancies.contains_key(&number) {
            let client = &sharded.sources[sharded.place(sharded.group_of(number), 0)];
            self.vacancies.insert(number, Vacancy::new(Cause::Planned, node, client.without_preload()));
            self.ask_for(number, false);
        }
    }

    /// Removes an idle connection that its node has closed, and asks the cluster whether that node has left.
    pub(super) fn doubt_shard(&mut self, number: usize, reason: Broken) {
        let connection = self.take_out(number);
        self.vacancies.insert(number, Vacancy::after(&connection, Cause::Closed(reason)));
        self.sharded.iter().for_each(|sharded| sharded.cluster.doubt());
    }
}
