//! The task of a query: a request that needs data of all workers, or acts on all of them.
//!
//! Invariant: a query is answered once, by the worker of its client. A kill is answered when no request of its victims
//! can take effect any more: it waits for the commits that helpers have begun, and for nothing else of them.

use std::sync::atomic::Ordering;
use std::sync::{Arc, OnceLock};

use crate::clients::killing::answer_kill;
use crate::config::{KILL_CHECK_INTERVAL, KILL_WAIT_MAX};
use crate::local::context::Context;
use crate::proxy::listing::list_others;
use crate::queries::info;
use crate::queries::query::Query;
use crate::state::features::{Features, TaskContext};
use crate::state::gather_rounds::Merged;
use annulus_command::{Reply, write_resp};
use annulus_core::config::LONG_VALUE_BYTES_MIN;
use annulus_core::seeded_bug::seeded_bug;
use annulus_core::types::Timestamp;
use annulus_execute::worker_context::WorkerContext;
use annulus_program::config::STEPS_PER_ANSWER;
use annulus_protocol::codec::resp::{RespVersion, reply};
use annulus_protocol::message::trace::WaitReason;
use annulus_protocol::metrics::Histograms;
use annulus_reactor::net::output::Output;
use annulus_reactor::task::{Cancellation, Poll, Task, WhenSilent};
use annulus_shared::clients::scatter_gather::Wanted;
use annulus_shared::mirror::kills::Kill;
use annulus_shared::mirror::listing::AwaitedListing;
use annulus_shared::statistics::slow_log;

/// Maximum number of concurrent CLIENT LIST or CLIENT KILL requests with different filters.
const FILTERS_AT_ONCE_MAX: usize = 4;

impl Context<'_> {
    /// Has the command wait for all workers.
    pub(crate) fn ask(&mut self, query: Query) {
        self.spawn(QueryTask::new(query));
    }
}

/// Such a task.
pub(crate) struct QueryTask {
    query: Query,
    is_new: bool,
    /// The result of its scatter-gather, once it has joined one.
    merged: Option<Arc<OnceLock<Merged>>>,
    /// Index of its list, or of its number of closed connections.
    place: usize,
    /// Its kill, if other nodes carry that out too, and until when the reply waits for them.
    spread: Option<Arc<Kill>>,
    spread_until: Option<Timestamp>,
    /// The connections of other nodes, if its list has those too.
    others: Option<AwaitedListing>,
}

impl QueryTask {
    pub(crate) const fn new(query: Query) -> Self {
        Self { query, is_new: true, merged: None, place: 0, spread: None, spread_until: None, others: None }
    }

    /// Goes on until the query can be answered, and until then returns the poll of its task.
    pub(crate) fn wait(&mut self, context: &mut TaskContext<'_>) -> Option<Poll> {
        let now = context.worker.now;
        if std::mem::take(&mut self.is_new)
            && let (Query::Clients(filter), Some(client)) = (&self.query, context.client())
        {
            self.others = list_others(context.connections, context.worker, client, filter);
        }
        if self.others.as_ref().is_some_and(|others| !others.is_over(now)) {
            return Some(context.wait_for_worker(WaitReason::Cluster));
        }
        if self.merged.is_none() {
            self.join_round(context);
        }
        let Some(Merged { known, .. }) = self.merged.as_ref().and_then(|merged| merged.get()) else {
            return Some(Poll::Wait(WaitReason::Workers));
        };
        let awaits_members =
            self.spread.as_ref().is_some_and(|kill| kill.outstanding.load(Ordering::Acquire) > 0)
                && now < *self.spread_until.get_or_insert(now.after(KILL_WAIT_MAX));
        let closes = matches!(self.query, Query::Kill { .. } | Query::UsersKnown);
        let awaits_commits = closes && known.commits.iter().any(|commit| commit.is_under_way());
        seeded_bug!(KillOvertakesCommit => let awaits_commits = false);
        let reason = if awaits_members { WaitReason::Cluster } else { WaitReason::Workers };
        (awaits_members || awaits_commits)
            .then(|| context.sleep_until(now.after(KILL_CHECK_INTERVAL), reason))
    }

    fn join_round(&mut self, context: &mut TaskContext<'_>) {
        let gather_rounds = &mut context.connections.service.gather_rounds;
        let (wanted, round) = gather_rounds.next.get_or_insert_default();
        if !self.add_to(wanted) {
            return gather_rounds.crowded.add(context.id);
        }
        round.tasks.add(context.id);
        self.merged = Some(Arc::clone(&round.merged));
        if let Query::Kill { filter, .. } = &self.query {
            self.spread = context.layout.spread_kill(context.worker, filter);
        }
    }

    /// Adds the data that the query needs to `wanted`; returns `false` if one scatter-gather cannot have more.
    fn add_to(&mut self, wanted: &mut Wanted) -> bool {
        let has_room = wanted.lists.len() + wanted.kills.len() + wanted.unblocks.len() < FILTERS_AT_ONCE_MAX;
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
            Query::PauseKnown | Query::UsersKnown => {}
        }
        true
    }
}

impl Task<Features> for QueryTask {
    fn poll(&mut self, context: &mut TaskContext<'_>) -> Poll {
        if let Some(waits) = self.wait(context) {
            return waits;
        }
        let merged = self.merged.as_ref().and_then(|merged| merged.get()).expect("it has waited for it");
        context.worker.budget.charge(STEPS_PER_ANSWER);
        context.reply(|worker, session, output| answer(worker, self, merged, session.resp, output))
    }

    fn cancel(&mut self, _: &WorkerContext) -> Cancellation {
        // A client may kill itself.
        Cancellation::Continues
    }

    fn outlives_connection(&self) -> bool {
        self.query.has_effect()
    }

    fn uses_store(&self) -> bool {
        false
    }

    fn when_silent(&self) -> WhenSilent {
        if self.query.has_effect() { WhenSilent::Runs } else { WhenSilent::Skipped }
    }
}

/// Answers a query with the data of all workers.
fn answer(
    worker: &mut WorkerContext,
    pending: &QueryTask,
    merged: &Merged,
    version: RespVersion,
    output: &mut Output,
) {
    let Merged { known, lists } = merged;
    let out = output.bytes();
    match (&pending.query, &known.counters) {
        (Query::Info { sections, session }, Some(merged)) => {
            reply::verbatim(out, version, &info::info(worker, merged, sections, *session));
        }
        (Query::Stats { id }, Some(merged)) => info::answer_stats(worker, merged, *id, out),
        (Query::Latencies { operations }, Some(merged)) => {
            write_resp(&info::latencies(merged, operations), version, out);
        }
        (Query::SlowLog { count, before }, _) => {
            let entries = known.slow.iter().filter(|entry| entry.id < *before);
            let entries = entries.take(worker.shared.settings.slow_entries_max());
            let Some(count) = *count else { return reply::integer(out, entries.count() as i64) };
            let entries = entries.take(count);
            let entries = entries
                .map(|entry| slow_log::describe(entry, worker.shared.clients.ends_of(entry.peer, None)));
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
        (Query::Kill { counted, .. }, _) => {
            let here = known.killed.get(pending.place).copied().unwrap_or(0);
            let others = pending.spread.iter().flat_map(|kill| &kill.closed);
            let killed = others.fold(here, |sum, count| sum.saturating_add(count.load(Ordering::Relaxed)));
            answer_kill(worker, killed, *counted, version, out);
        }
        (Query::Unblock(..), _) => {
            reply::integer(out, (known.unblocked.get(pending.place) == Some(&true)).into());
        }
        (Query::ForgetStatistics | Query::PauseKnown | Query::UsersKnown, _) => reply::ok(out),
        (Query::Info { .. } | Query::Stats { .. } | Query::Latencies { .. }, None) => {}
    }
}
