//! Answers queries that need data of all workers.
//!
//! Invariant: a query is answered once, by the worker of its client, with data that every worker has collected after
//! the request. Meanwhile the connection waits, and the order of its replies is kept. A worker runs one census at a
//! time; further queries wait for the next one and share equal lists of connections. A turn answers a bounded number of
//! queries. A worker with a full mailbox is skipped. If the message that all data is present is lost, the next
//! housekeeping notices it.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;

use crate::admin::info;
use crate::capture::worker::RdbCopies;
use crate::execute::engine::Engine;
use crate::execute::pause::Pause;
use crate::execute::query::Query;
use crate::layout::Layout;
use crate::layout::changes::Changes;
use crate::machine::sockets::Registry;
use crate::net::output::Output;
use crate::session::ConnectionId;
use crate::shared::census::{Census, Collected, Wanted};
use crate::shared::kills::Kill;
use crate::shared::listing::AwaitedListing;
use crate::shared::messages::{Requester, ToWorker};
use crate::shared::moves::Survey;
use crate::shared::slow_log;
use crate::users::shared::{Actor, UserTask};
use crate::users::worker::Denied;
use crate::worker::connection::{BySession, Connection};
use crate::worker::connections::Connections;
use crate::worker::intake::Asked;
use crate::worker::killing::answer_kill;
use crate::worker::snapshot_waits::SnapshotWaits;
use crate::worker::unfinished::UnfinishedCommands;
use annulus_command::{CommandError, Dialect, Reply, write_resp};
use annulus_core::config::link::LONG_VALUE_BYTES_MIN;
use annulus_core::config::work;
use annulus_core::metrics::{ErrorKind, Histograms};
use annulus_core::protocol::resp::{RespVersion, reply};
use annulus_value::budget::Budget;

/// A waiting client and its query.
struct PendingQuery {
    client: ConnectionId,
    query: Query,
    /// Index of its list, or of its number of closed connections.
    place: usize,
    /// Its kill, if other nodes carry that out too.
    spread: Option<Arc<Kill>>,
    /// The connections of other nodes, if its list has those too.
    others: Option<AwaitedListing>,
}

impl PendingQuery {
    /// Adds the data that the query needs to `wanted`; returns `false` if one census cannot have more.
    fn add_to(&mut self, wanted: &mut Wanted) -> bool {
        let has_room =
            wanted.lists.len() + wanted.kills.len() + wanted.unblocks.len() < work::FILTERS_AT_ONCE_MAX;
        match &self.query {
            Query::Info { sections, .. } => {
                info::want_histograms(sections, wanted.counters.get_or_insert_default());
            }
            Query::Stats { .. } => {
                wanted.counters = Some(Histograms { stages: true, ..Histograms::OF_REQUESTS });
            }
            Query::Latencies { operations } => {
                let histograms = wanted.counters.get_or_insert_default();
                histograms.all |= operations.is_empty();
                histograms.operations.extend(operations);
            }
            Query::SlowLog { .. } => wanted.slow_log = true,
            Query::Clients(filter) => match wanted.lists.iter().position(|listed| listed == filter) {
                Some(place) => self.place = place,
                None if has_room => {
                    self.place = wanted.lists.len();
                    wanted.lists.push(filter.clone());
                }
                None => return false,
            },
            Query::Kill { .. } | Query::Unblock(..) if !has_room => return false,
            Query::Kill { filter, .. } => {
                self.place = wanted.kills.len();
                wanted.kills.push(filter.clone());
            }
            Query::Unblock(id, unblocking) => {
                self.place = wanted.unblocks.len();
                wanted.unblocks.push((*id, *unblocking));
            }
            Query::ForgetStatistics => wanted.forgets_statistics = true,
            Query::PauseKnown => {}
        }
        true
    }
}

/// The merged data of all workers.
struct Merged {
    known: Collected,
    /// The encoded lists of connections.
    lists: Vec<Bytes>,
}

impl Merged {
    fn of(mut known: Collected) -> Self {
        known.slow.sort_unstable_by_key(|entry| std::cmp::Reverse(entry.id));
        let told = |mut list: Vec<(u64, String)>| {
            list.sort_unstable_by_key(|(id, _)| *id);
            list.iter().map(|(_, line)| line.as_str()).collect::<String>().into()
        };
        let lists = std::mem::take(&mut known.lists).into_iter().map(told).collect();
        Self { known, lists }
    }
}

/// The queries of one worker.
pub(super) struct Queries {
    /// Index of the worker.
    index: usize,
    /// The present or last census.
    census: Option<(Arc<Census>, Survey)>,
    merged: Option<Merged>,
    served: VecDeque<PendingQuery>,
    /// Queries that wait for the next census.
    waiting: VecDeque<PendingQuery>,
    /// Those that wait for other nodes before that.
    listing: Vec<PendingQuery>,
    /// Changes of the cluster, and surveys of its nodes.
    pub(super) changes: Changes,
    pub(super) snapshots: SnapshotWaits,
    rdb_copies: RdbCopies,
}

impl Queries {
    pub(super) fn new(index: usize) -> Self {
        Self {
            index,
            census: None,
            merged: None,
            served: VecDeque::new(),
            waiting: VecDeque::new(),
            listing: Vec::new(),
            changes: Changes::default(),
            snapshots: SnapshotWaits::default(),
            rdb_copies: RdbCopies::default(),
        }
    }

    /// Whether there are more queries to answer than fit into a turn.
    #[inline]
    pub(super) const fn has_more(&self) -> bool {
        self.merged.is_some()
    }

    /// Passes a pause, whose connection already waits, to the part of the worker that ends it.
    pub(super) fn ask(
        &mut self,
        asked: Asked,
        engine: &mut Engine,
        connections: &mut Connections,
        unfinished: &mut UnfinishedCommands,
        registry: &Registry,
    ) {
        let Asked { client, peer, is_provisional, pause } = asked;
        let requester = Requester { worker: self.index, client, count: None, is_provisional };
        let actor = |connections: &Connections| {
            let user = connections.slab.client(client).map_or("", |it| it.session.user_name());
            Actor { user: user.to_owned(), peer }
        };
        match pause {
            Pause::Denied { at, user, reply, error } => {
                connections.deny(engine, &user, Denied { at, client, dialect: reply.dialect(), error });
            }
            Pause::Login(mut login) => {
                if let Some(connection) = connections.slab.client_mut(client) {
                    login.client = connection.session.readiness.log_in();
                }
                engine.recorder.totals.wrong_passwords += engine.shared.users.drop_abandoned_logins() as u64;
                engine.shared.users.send(UserTask::Login(login, requester));
            }
            Pause::ChangeUsers(change) => {
                let (actor, dialect) = (actor(connections), Dialect::Resp(RespVersion::Two));
                let audited = Changes::of_users(&change, actor.clone());
                if engine.shared.users.send(UserTask::Change(change, requester, actor)) {
                    self.changes.expect(requester, audited);
                } else {
                    let error = CommandError::ControlOverloaded;
                    engine.recorder.error(ErrorKind::Overloaded, None);
                    connections.users.denied.push(Denied { at: engine.now, client, dialect, error });
                }
            }
            Pause::Channels(query) => connections.ask_behind_messages(engine, client, query),
            Pause::Blocked(wait) => connections.park(engine, client, wait),
            Pause::Deferred(request) => connections.defer_request(engine, client, request),
            Pause::Rest(rest) => unfinished.add(client, rest, engine),
            Pause::ChangeTopology(command) => {
                self.changes.request(engine, connections, (requester, actor(connections)), command, false);
            }
            Pause::ForceTopology(command) => {
                self.changes.request(engine, connections, (requester, actor(connections)), command, true);
            }
            Pause::Silent(pause) => {
                self.ask(Asked { pause: *pause, ..asked }, engine, connections, unfinished, registry);
            }
            Pause::Snapshot(request) => self.snapshots.add(client, request),
            Pause::RdbCopy(copy) => self.rdb_copies.add(client, copy),
            Pause::Relay(member) => connections.open_relay(engine, registry, client, member),
            Pause::Survey => self.changes.survey(engine, connections, requester, None),
            Pause::Errand(errand) => {
                self.changes.errands.begin(engine, connections, (requester, actor(connections)), *errand);
            }
            Pause::Query(query) => self.add(engine, connections, client, query),
        }
    }

    fn add(&mut self, engine: &Engine, connections: &Connections, client: ConnectionId, query: Query) {
        let others = if let Query::Clients(filter) = &query {
            connections.list_others(engine, client, filter)
        } else {
            None
        };
        let pending = PendingQuery { client, query, place: 0, spread: None, others };
        if pending.others.is_some() { self.listing.push(pending) } else { self.waiting.push_back(pending) }
    }

    /// Answers queries with the collected data, and starts the next census.
    #[inline]
    pub(super) fn attend(&mut self, worker: &mut QueryContext<'_>) {
        if !self.listing.is_empty() {
            let is_over = |it: &mut PendingQuery| it.others.iter().all(|it| it.is_over(worker.engine.now));
            self.waiting.extend(self.listing.extract_if(.., is_over));
        }
        if self.census.is_some() || self.merged.is_some() || !self.waiting.is_empty() {
            self.collect(worker);
        }
        if self.changes.has_surveys() {
            self.changes.attend(worker.engine, worker.connections);
        }
        if !self.rdb_copies.is_empty() {
            self.rdb_copies.attend(worker.engine, worker.connections);
        }
    }

    #[cold]
    fn collect(&mut self, worker: &mut QueryContext<'_>) {
        if self.census.is_none() && self.merged.is_none() {
            let (mut wanted, survey) = (Wanted::default(), worker.engine.shared.clients.moves.begin_survey());
            while let Some(pending) = self.waiting.front_mut()
                && pending.add_to(&mut wanted)
            {
                if let Query::Kill { filter, .. } = &pending.query {
                    pending.spread = worker.layout.spread_kill(worker.engine, filter);
                }
                self.served.extend(self.waiting.pop_front());
            }
            self.census =
                Some((Census::begin(Some(self.index), wanted, &worker.engine.shared.mailboxes), survey));
        }
        let complete = |(census, _): &mut (Arc<Census>, _)| census.is_complete();
        if let Some((census, _survey)) = self.census.take_if(complete) {
            let own = worker.look_up(&census.wanted);
            self.merged = Some(Merged::of(census.merged(own)));
        }
        let Some(merged) = &self.merged else { return };
        let mut budget = Budget::new(work::STEPS);
        while !budget.is_spent()
            && let Some(mut pending) = self.served.pop_front()
        {
            budget.charge(work::STEPS_PER_ANSWER);
            if let (Some(kill), Query::Kill { counted, .. }) = (pending.spread.take(), &pending.query) {
                let closed = merged.known.killed.get(pending.place).copied().unwrap_or(0);
                worker.connections.await_kill(worker.engine.now, pending.client, kill, closed, *counted);
                continue;
            }
            worker.connections.end_pause(worker.engine, pending.client, |engine, session, output| {
                answer(engine, &pending, merged, session.resp, output);
            });
        }
        if self.served.is_empty() {
            self.merged = None;
        }
    }
}

/// The state of a worker from which data is collected.
pub(super) struct QueryContext<'w> {
    pub(super) engine: &'w mut Engine,
    pub(super) connections: &'w mut Connections,
    pub(super) layout: &'w mut Layout,
    /// Number of unfinished commands.
    pub(super) unfinished: usize,
}

impl QueryContext<'_> {
    /// Adds this worker's data to another worker's census.
    pub(super) fn contribute(&mut self, census: &Census) {
        let known = self.look_up(&census.wanted);
        if census.add(known)
            && let Some(pending) = census.requester
        {
            // If the mailbox is full nothing is lost: the other worker checks periodically.
            let _ = self.engine.shared.mailboxes[pending].send(ToWorker::Collected);
        }
    }

    /// Collects this worker's data, and closes the requested connections.
    fn look_up(&mut self, wanted: &Wanted) -> Collected {
        self.connections.take_arrivals(self.engine);
        info::sample(self.engine);
        if wanted.forgets_statistics {
            self.engine.forget_statistics();
            self.layout.forget_counts();
        }
        let first_slow_entry = self.engine.shared.run.first_slow_entry.load(Ordering::Relaxed);
        let recorder = &mut self.engine.recorder;
        recorder.totals.buffered_bytes = self.connections.buffered_bytes as u64;
        recorder.totals.requests_per_second = recorder.requests_per_second(self.engine.now);
        recorder.totals.bytes_per_second = recorder.bytes_per_second(self.engine.now);
        recorder.totals.unfinished_commands = self.unfinished as u64;
        self.layout.add_counts(recorder);
        Collected {
            counters: wanted.counters.as_ref().map(|histograms| recorder.copy(histograms)),
            slow: if wanted.slow_log {
                self.engine.slow_log.entries_from(first_slow_entry)
            } else {
                Vec::new()
            },
            key_samples: if wanted.key_samples {
                self.engine.key_samples.hashes().to_vec()
            } else {
                Vec::new()
            },
            heaviest: if wanted.heaviest > 0 { self.heaviest(wanted.heaviest) } else { Vec::new() },
            lists: wanted.lists.iter().map(|filter| self.connections.list(self.engine, filter)).collect(),
            killed: wanted
                .kills
                .iter()
                .map(|filter| self.connections.kill(self.engine, filter, |_| true))
                .collect(),
            unblocked: wanted
                .unblocks
                .iter()
                .map(|(id, how)| self.connections.unblock(self.engine, *id, *how))
                .collect(),
        }
    }

    /// The `count` connections with the largest buffers, of a bounded number from a random one on.
    fn heaviest(&self, count: usize) -> Vec<(usize, String)> {
        let slab = &self.connections.slab;
        let slots = slab.capacity();
        let first = fastrand::usize(..slots.max(1));
        let slots = (first..slots).chain(0..first).take(work::CONNECTIONS_COMPARED_MAX);
        let mut found: Vec<(usize, &Connection)> = slots
            .filter_map(|slot| slab.get(slot))
            .map(|connection| (connection.held_bytes(), connection))
            .collect();
        found.sort_unstable_by_key(|(bytes, _)| std::cmp::Reverse(*bytes));
        found
            .into_iter()
            .take(count)
            .map(|(bytes, connection)| (bytes, connection.line(self.engine)))
            .collect()
    }
}

/// Answers a query with the data of all workers.
fn answer(
    engine: &mut Engine,
    pending: &PendingQuery,
    merged: &Merged,
    version: RespVersion,
    output: &mut Output,
) {
    let Merged { known, lists } = merged;
    let killed = known.killed.get(pending.place).copied().unwrap_or(0);
    let out = output.bytes();
    match (&pending.query, &known.counters) {
        (Query::Info { sections, session }, Some(merged)) => {
            reply::verbatim(out, version, &info::info(engine, merged, sections, *session));
        }
        (Query::Stats { id }, Some(merged)) => info::answer_stats(engine, merged, *id, out),
        (Query::Latencies { operations }, Some(merged)) => {
            write_resp(&info::latencies(merged, operations), version, out);
        }
        (Query::SlowLog { count, before }, _) => {
            let entries = known.slow.iter().filter(|entry| entry.id < *before);
            let entries = entries.take(engine.shared.settings.slow_entries_max());
            let Some(count) = *count else { return reply::integer(out, entries.count() as i64) };
            let entries = entries.take(count);
            let entries = entries
                .map(|entry| slow_log::describe(entry, engine.shared.clients.ends_of(entry.peer, None)));
            write_resp(&Reply::array(entries), version, out);
        }
        (Query::Clients(_), _) => {
            let list = lists.get(pending.place).cloned().unwrap_or_default();
            let list =
                pending.others.as_ref().map_or_else(|| list.clone(), |it| it.merged_with(&list).into());
            reply::verbatim_head(out, version, list.len());
            if list.len() < LONG_VALUE_BYTES_MIN {
                out.extend_from_slice(&list);
            } else {
                output.share(list);
            }
            output.bytes().extend_from_slice(reply::END);
        }
        (Query::Kill { counted, .. }, _) => answer_kill(engine, killed, *counted, version, out),
        (Query::Unblock(..), _) => {
            reply::integer(out, (known.unblocked.get(pending.place) == Some(&true)).into());
        }
        (Query::ForgetStatistics | Query::PauseKnown, _) => reply::ok(out),
        (Query::Info { .. } | Query::Stats { .. } | Query::Latencies { .. }, None) => {}
    }
}
