//! The places of a worker that lack a connection, and for how long a stage waits for them.
//!
//! Invariant: with `--keep-going`, a stage fails only if a server that it cannot do without has stayed away for the
//! reply timeout. That is the last one, a target of a preload, or a shard of a counted closed loop.

use std::ops::Range;
use std::time::Instant;

use super::Worker;
use super::sharded::Sharded;
use crate::load::connection::{Broken, Connection, Source};
use crate::load::dialect::Dialect;
use crate::load::plan::Plan;
use crate::load::stage::Failed;

/// Why a place is vacant.
pub(super) enum Cause {
    /// Its connection is spent, or its node is new. One is being opened.
    Planned,
    /// Its connection was lost. One is being opened.
    Lost,
    /// A shard has closed an idle connection. That is no loss if it has left the cluster, which is being asked.
    Closed(Broken),
}

/// A place without a connection.
pub(super) struct Vacancy {
    pub(super) cause: Cause,
    pub(super) target: usize,
    /// What the next connection continues with.
    pub(super) source: Source,
    /// Since when the server is waited for.
    pub(super) since: Instant,
    /// When it was last heard of, or was not yet waited for.
    pub(super) heard_at: Instant,
    /// The last thing that has gone wrong.
    pub(super) why: Option<String>,
}

impl Vacancy {
    pub(super) fn new(cause: Cause, target: usize, source: Source) -> Self {
        let now = Instant::now();
        Self { cause, target, source, since: now, heard_at: now, why: None }
    }

    /// The vacancy that a connection leaves. One that has never answered has not ended the vacancy before it.
    pub(super) fn after<D: Dialect>(connection: &Connection<D>, cause: Cause) -> Self {
        let new = Self::new(cause, connection.target, connection.source.clone());
        let heard_at = if connection.outstanding > 0 { connection.heard_at } else { new.heard_at };
        Self { since: connection.unanswered_since().unwrap_or(new.since), heard_at, ..new }
    }
}

impl<D: Dialect> Worker<'_, D> {
    /// The index of the server of the place `number`.
    pub(super) fn target_of(&self, number: usize) -> usize {
        self.sharded.as_ref().map_or(number % self.requests.targets(), |sharded| sharded.node_of(number))
    }

    /// Notes that the server of a lost connection is back, or has a successor.
    pub(super) fn end_outage(&mut self, vacancy: &Vacancy) {
        self.replaced.push(vacancy.target);
        if self.sharded.is_some() {
            self.outages.push((vacancy.target, vacancy.heard_at..Instant::now()));
        }
    }

    /// The node and the time of each connection to a Redis Cluster that was missing in the stage which has `ended`.
    pub(crate) fn take_outages(&mut self, ended: Instant) -> Vec<(usize, Range<Instant>)> {
        let lost =
            self.vacancies.values().filter(|it| self.sharded.is_some() && matches!(it.cause, Cause::Lost));
        self.outages.drain(..).chain(lost.map(|vacancy| (vacancy.target, vacancy.heard_at..ended))).collect()
    }

    /// Whether it is not known yet if a connection counts as lost.
    pub(super) fn is_in_doubt(&self) -> bool {
        self.vacancies.values().any(|vacancy| matches!(vacancy.cause, Cause::Closed(_)))
    }

    /// Whether the stage must go on until a connection is back. It does not end without any, so that the next stage
    /// can begin, and a server that never returns fails the run.
    pub(super) fn awaits_connection(&self) -> bool {
        match self.requests.plan {
            Plan::Drain => self.live == 0 && self.may_give_up(),
            _ => {
                let of_shards = self.sharded.iter().flat_map(Sharded::leaders);
                self.vacancies.values().map(|it| &it.source).chain(of_shards).any(|it| self.has_preload(it))
            }
        }
    }

    fn has_preload(&self, source: &Source) -> bool {
        self.requests.plan == Plan::Preload && !source.to_preload.is_empty()
    }

    /// Without `--keep-going`, a failed attempt to connect ends the stage. The probe lasts as long as the load.
    const fn may_give_up(&self) -> bool {
        self.connection_limits.keeps_going && !self.connection_limits.is_probe
    }

    /// Fails if the stage cannot go on.
    pub(super) fn look_for_absence(&self, now: Instant) -> Result<(), Failed> {
        if !self.may_give_up() {
            return Ok(());
        }
        let timeout = self.connection_limits.reply_timeout;
        let is_overdue = |since| now.saturating_duration_since(since) >= timeout;
        let is_mute = |it: &&Connection<D>| it.lacks_reply() && it.unanswered_since().is_some_and(is_overdue);
        let open = || self.connections[..self.places].iter().flatten();
        let is_last = self.leaving.is_empty()
            && open().all(|connection| is_mute(&connection))
            && self.vacancies.values().all(|vacancy| is_overdue(vacancy.since));
        let is_preloading = self.requests.plan == Plan::Preload;
        let is_needed = |(number, vacancy): &(&usize, &Vacancy)| {
            let has_requests = self.parked.contains_key(number);
            is_overdue(vacancy.since)
                && (is_last
                    || self.has_preload(&vacancy.source)
                    || has_requests && (is_preloading || self.needs_replies && self.requests.more()))
        };
        let vacant = self
            .vacancies
            .iter()
            .find(is_needed)
            .map(|(_, it)| (it.target, it.why.as_deref().unwrap_or("it has not answered")));
        let mute = open().find(is_mute).filter(|_| is_last || is_preloading);
        let mute = mute.map(|it| (it.target, "it accepts connections, but does not answer"));
        vacant
            .or(mute)
            .map_or(Ok(()), |(target, why)| Err(Failed::Away { target, why: why.to_owned(), is_last }))
    }
}
