//! How a worker sends requests to a Redis Cluster.
//!
//! Invariant: its connections form groups with a place for each node that has been a primary, and a group acts as so
//! many clients as there were primaries at the start. So the load stays the same while the cluster grows or shrinks. A
//! request that is redirected keeps its times, so its latency includes the detour, and no command runs twice.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::{Duration, Instant};

use super::Worker;
use super::parked::Pending;
use crate::Sending;
use crate::load::cluster::{Cluster, SlotMap};
use crate::load::connection::{Connection, Source, Times, UnderWay};
use crate::load::dialect::{Dialect, Expected, Redirection, repeated, turned_away};
use crate::load::plan::{Plan, Requests};
use crate::load::routes::Route;

/// The pause before a request is repeated that has met a slot in motion.
pub(super) const RETRY_PAUSE: Duration = Duration::from_millis(2);

/// A worker's view of the cluster.
pub(super) struct Sharded {
    pub(super) cluster: Arc<Cluster>,
    /// The slots of that version, and what MOVED has taught since.
    pub(super) map: SlotMap,
    pub(super) version: u64,
    routes: Vec<Option<Route>>,
    /// The clients, group by group, and the number of those in a group.
    pub(super) sources: Vec<Source>,
    size: usize,
    /// For each group of a closed loop, the client that has drawn the last operation.
    drawers: Vec<usize>,
    /// The primary of the last operation without keys.
    turn: usize,
    /// The requests that the last read has redirected, and those to repeat at a time, each with its last place.
    redirected: Vec<(usize, Pending)>,
    retries: VecDeque<(Instant, usize, Pending)>,
    /// Room for the commands of the next operation, whose primary is known only when they are encoded.
    spare: Vec<u8>,
}

impl Sharded {
    /// The view of a worker whose connections will go to the first `size` nodes in turn.
    pub(super) fn new(cluster: Arc<Cluster>, routes: Vec<Option<Route>>, size: usize) -> Self {
        Self {
            version: cluster.version(),
            map: cluster.map(),
            cluster,
            routes,
            sources: Vec::new(),
            size,
            drawers: Vec::new(),
            turn: 0,
            redirected: Vec::new(),
            retries: VecDeque::new(),
            spare: Vec::new(),
        }
    }

    pub(super) fn add_client(&mut self, source: Source) {
        self.sources.push(source);
        self.drawers.resize(self.groups(), 0);
    }

    /// The first client of each group, which has its preload.
    pub(super) fn leaders(&self) -> impl Iterator<Item = &Source> {
        self.sources.iter().step_by(self.size)
    }

    pub(super) const fn groups(&self) -> usize {
        self.sources.len() / self.size
    }

    /// The place of a group's connection to a node. The first ones lie group by group, and later ones node by node.
    pub(super) const fn place(&self, group: usize, node: usize) -> usize {
        if node < self.size { group * self.size + node } else { node * self.groups() + group }
    }

    pub(super) const fn group_of(&self, place: usize) -> usize {
        if place < self.sources.len() { place / self.size } else { place % self.groups() }
    }

    pub(super) const fn node_of(&self, place: usize) -> usize {
        if place < self.sources.len() { place % self.size } else { place / self.groups() }
    }

    pub(super) fn has_slots(&self, node: usize) -> bool {
        self.map.primaries.contains(&node)
    }

    pub(super) fn has_retries(&self) -> bool {
        !self.retries.is_empty()
    }

    /// Follows the error in the `replies` to a request on the connection `number`; `None` if it counts as an error.
    #[cold]
    pub(super) fn redirect<D: Dialect>(
        &mut self,
        number: usize,
        connection: &Connection<D>,
        requests: &mut Requests<'_>,
        request: UnderWay,
        replies: &[u8],
    ) -> Option<()> {
        let error = connection.dialect.describe(replies);
        let redirection = Redirection::of(&error)?;
        let mut pending = Pending::new(request);
        if let Some((command, _)) = requests.commands(&request) {
            let sent = connection.last_answered()?;
            let has_run = connection.dialect.has_run_in_part();
            pending.commands = if has_run { turned_away(sent, replies)? } else { sent.to_vec() };
            let route = self.routes[command].filter(|_| !has_run);
            pending.slot = route.map(|route| route.slot(&repeated(sent, false).0));
        } else {
            pending.slot = Some(requests.slot(&request));
        }
        match redirection {
            Redirection::Moved { slot, host, port } => {
                let owner = self.cluster.number_of(host, port, connection.target)?;
                if std::mem::replace(&mut self.map.owners[usize::from(slot)], owner) != owner {
                    self.cluster.doubt();
                }
                pending.slot = Some(slot);
                self.redirected.push((number, pending));
            }
            Redirection::Ask { slot, host, port } => {
                pending.importer = Some(self.cluster.number_of(host, port, connection.target)?);
                pending.slot = Some(slot);
                self.redirected.push((number, pending));
            }
            // A node that has left the cluster knows no slots, although the cluster has them all.
            Redirection::Unserved if !self.map.is_whole => return None,
            Redirection::TryAgain | Redirection::Unserved | Redirection::ReadOnly => {
                if redirection != Redirection::TryAgain {
                    self.cluster.doubt();
                }
                // Without a slot, it goes to any primary, which names the right one.
                self.retries.push_back((Instant::now() + RETRY_PAUSE, number, pending));
            }
        }
        Some(())
    }

    fn destination(&mut self, pending: &Pending) -> usize {
        pending.importer.or_else(|| Some(self.map.owners[usize::from(pending.slot?)])).unwrap_or_else(|| {
            self.turn = (self.turn + 1) % self.map.primaries.len();
            self.map.primaries[self.turn]
        })
    }
}

impl<D: Dialect> Worker<'_, D> {
    /// Encodes a new request of the client `number` on the connection of its group to the primary of its key.
    pub(super) fn route(&mut self, number: usize, request: UnderWay) {
        let Some(sharded) = &mut self.sharded else { return };
        let mut pending = Pending::new(request);
        let Some((command, template)) = self.requests.commands(&request) else {
            pending.slot = Some(self.requests.slot(&request));
            return self.dispatch(number, pending, None);
        };
        pending.commands = std::mem::take(&mut sharded.spare);
        pending.commands.clear();
        let stream = &mut sharded.sources[number].stream;
        self.requests.write_commands(template, &request, stream, &mut pending.commands);
        pending.slot = sharded.routes[command].map(|route| route.slot(&pending.commands));
        self.dispatch(number, pending, Some(&template.expected));
    }

    /// Encodes a request on a connection in the group of the place `beside`, or parks it until that is open. The
    /// replies to its commands are `expected`, unless they may have been changed.
    pub(super) fn dispatch(&mut self, beside: usize, mut pending: Pending, expected: Option<&Expected>) {
        let Some(sharded) = &mut self.sharded else { return };
        let node = sharded.destination(&pending);
        let number = sharded.place(sharded.group_of(beside), node);
        let Some(Some(connection)) = self.connections.get_mut(number) else {
            self.open_place(number);
            return self.park(number, pending);
        };
        let was_idle = connection.outstanding == 0;
        if pending.commands.is_empty() {
            if pending.importer.is_some() {
                connection.dialect.push_asking(connection.outstanding, &mut connection.output);
            }
            self.requests.encode(connection, pending.request);
        } else {
            if let Some(expected) = expected {
                connection.dialect.expect(expected);
            } else {
                let (commands, expected) = repeated(&pending.commands, pending.importer.is_some());
                connection.dialect.expect(&expected);
                pending.commands = commands;
            }
            connection.output.extend_from_slice(&pending.commands);
            sharded.spare = connection.remember(pending.commands);
            connection.push(pending.request);
        }
        if was_idle {
            // The time for which the request has waited elsewhere is no silence of this connection.
            connection.heard_at = connection.heard_at.max(self.active_at);
        }
        self.outstanding += 1;
        self.touched.push(number);
    }

    /// Encodes the requests whose pause has ended.
    pub(super) fn retry(&mut self, now: Instant) {
        while let Some((_, number, pending)) =
            self.sharded.as_mut().and_then(|it| it.retries.pop_front_if(|(at, ..)| *at <= now))
        {
            self.dispatch(number, pending, None);
        }
    }

    /// Parks the requests that are still to be redirected or repeated at the end of a stage.
    pub(super) fn end_redirections(&mut self) {
        let Some(sharded) = &mut self.sharded else { return };
        let retries = sharded.retries.drain(..).map(|(_, number, pending)| (number, pending));
        let all: Vec<_> = sharded.redirected.drain(..).chain(retries).collect();
        all.into_iter().for_each(|(number, pending)| self.park(number, pending));
    }

    /// Encodes the redirected requests, and in a closed loop the next ones of the group of the place `number`.
    pub(super) fn fill_group(&mut self, number: usize) {
        let Some(sharded) = &mut self.sharded else { return };
        for (beside, pending) in std::mem::take(&mut sharded.redirected) {
            self.dispatch(beside, pending, None);
        }
        let Some(sharded) = self.sharded.as_ref().filter(|_| self.schedule.is_none()) else { return };
        let group = sharded.group_of(number);
        let size = sharded.size;
        let is_own = |place: usize| sharded.group_of(place) == group;
        let places = (0..self.places / sharded.groups()).map(|node| sharded.place(group, node));
        let sent: usize =
            places.filter_map(|place| Some(self.connections[place].as_ref()?.outstanding)).sum();
        let parked: usize =
            self.parked.iter().filter(|(place, _)| is_own(**place)).map(|(_, it)| it.len()).sum();
        let retried = sharded.retries.iter().filter(|(_, place, _)| is_own(*place)).count();
        // Clients without a pipeline do not wait for each other.
        let sending = (self.requests.pipeline() == 1).then_some(Sending::Window);
        let first = group * size;
        let batch = self.requests.batch(&sharded.sources[first], sent + parked + retried, size, sending);
        let times = Times::both(Instant::now());
        for _ in 0..batch {
            let Some(sharded) = &mut self.sharded else { return };
            // The first client of a group has its preload.
            let drawer = &mut sharded.drawers[group];
            *drawer = if self.requests.plan == Plan::Preload { 0 } else { (*drawer + 1) % size };
            let client = first + *drawer;
            let request = self.requests.choose::<D>(&mut sharded.sources[client], times);
            self.route(client, request);
        }
    }
}
