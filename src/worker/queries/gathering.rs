//! Collects the data of all workers for the [queries](super::task) of one of them.
//!
//! Invariant: a query gets data that every worker has collected after its request. A worker runs one scatter-gather at
//! a time; further queries share the next one, which begins when those of the last have their answers. A worker with a
//! full mailbox is skipped. If the message that all data is present is lost, the next housekeeping notices it.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use crate::blocking::delivery::unblock;
use crate::clients::killing::{kill_clients, list_clients, list_line};
use crate::clients::moving::take_arrivals;
use crate::clients::users::adopt_users;
use crate::queries::info;
use crate::state::features::{Connection, Connections, Features, Running};
use crate::state::gather_rounds::Merged;
use crate::state::layout::Layout;
use annulus_execute::worker_context::WorkerContext;
use annulus_protocol::message::trace::WaitReason;
use annulus_shared::clients::scatter_gather::{Collected, ScatterGather, Wanted};
use annulus_shared::messages::wake;

/// Maximum number of connections of a worker that are compared to find those with the largest buffers.
const CONNECTIONS_COMPARED_MAX: usize = 4 << 10;

/// The state of a worker from which data is collected.
pub(crate) struct Collector<'w> {
    pub(crate) worker: &'w mut WorkerContext,
    pub(crate) connections: &'w mut Connections,
    pub(crate) layout: &'w mut Layout,
}

impl Collector<'_> {
    /// Begins the scatter-gather that is due, and wakes the tasks of one that is complete.
    #[cold]
    pub(crate) fn advance(&mut self) {
        let shared = &self.worker.shared;
        let Connections { service: Features { gather_rounds, .. }, tasks, index, .. } =
            &mut *self.connections;
        if gather_rounds.is_due()
            && let Some((wanted, round)) = gather_rounds.next.take()
        {
            let survey = shared.clients.moves.begin_survey();
            gather_rounds.running =
                Some((ScatterGather::begin(Some(*index), wanted, &shared.mailboxes), survey, round));
            tasks.wake_all(&mut gather_rounds.crowded);
        }
        if let Some((gather, _survey, mut round)) =
            gather_rounds.running.take_if(|(gather, ..)| gather.is_complete())
        {
            let own = self.look_up(&gather.wanted);
            round.merged.get_or_init(|| Merged::of(gather.merged(own)));
            self.connections.service.gather_rounds.last = Arc::downgrade(&round.merged);
            self.connections.tasks.wake_all(&mut round.tasks);
        }
    }

    /// Adds this worker's data to another worker's scatter-gather.
    pub(crate) fn contribute(&mut self, gather: &ScatterGather) {
        let known = self.look_up(&gather.wanted);
        if gather.add(known)
            && let Some(pending) = gather.requester
        {
            wake(&self.worker.shared.mailboxes[pending]);
        }
    }

    /// Collects this worker's data, and closes the requested connections.
    fn look_up(&mut self, wanted: &Wanted) -> Collected {
        take_arrivals(self.connections, self.worker);
        adopt_users(self.connections, self.worker);
        info::sample(self.worker);
        if wanted.forgets_statistics {
            self.worker.forget_statistics();
            self.layout.forget_counts();
        }
        let first_slow_entry = self.worker.shared.run.first_slow_entry.load(Ordering::Relaxed);
        let recorder = &mut self.worker.recorder;
        recorder.totals.buffered_bytes = self.connections.buffered_bytes() as u64;
        recorder.totals.requests_per_second = recorder.requests_per_second(self.worker.now);
        recorder.totals.bytes_per_second = recorder.bytes_per_second(self.worker.now);
        let is_unfinished =
            |it: &Running| it.is_request() && it.uses_store() && it.reason() != WaitReason::Blocked;
        let unfinished = self.connections.tasks.iter().filter(|(_, running)| is_unfinished(running));
        recorder.totals.unfinished_commands = unfinished.count() as u64;
        self.layout.add_counts(recorder);
        Collected {
            counters: wanted.counters.as_ref().map(|histograms| recorder.copy(histograms)),
            slow: if wanted.slow_log {
                self.worker.slow_log.entries_from(first_slow_entry)
            } else {
                Vec::new()
            },
            key_samples: if wanted.key_samples {
                self.worker.key_samples.hashes().to_vec()
            } else {
                Vec::new()
            },
            heaviest: if wanted.heaviest > 0 { self.heaviest(wanted.heaviest) } else { Vec::new() },
            lists: wanted
                .lists
                .iter()
                .map(|filter| list_clients(self.connections, self.worker, filter))
                .collect(),
            killed: wanted
                .kills
                .iter()
                .map(|filter| kill_clients(self.connections, self.worker, filter, |_| true))
                .collect(),
            unblocked: wanted.unblocks.iter().map(|(id, how)| unblock(self.connections, *id, *how)).collect(),
            commits: self.connections.cancelled_commits().cloned().collect(),
        }
    }

    /// The `count` connections with the largest buffers, of a bounded number from a random one on.
    fn heaviest(&self, count: usize) -> Vec<(usize, String)> {
        let slab = &self.connections.slab;
        let slots = slab.capacity();
        let first = fastrand::usize(..slots.max(1));
        let slots = (first..slots).chain(0..first).take(CONNECTIONS_COMPARED_MAX);
        let mut found: Vec<(usize, &Connection)> = slots
            .filter_map(|slot| slab.get(slot))
            .map(|connection| (connection.allocated_bytes(), connection))
            .collect();
        found.sort_unstable_by_key(|(bytes, _)| std::cmp::Reverse(*bytes));
        found
            .into_iter()
            .take(count)
            .map(|(bytes, connection)| (bytes, list_line(connection, self.worker)))
            .collect()
    }
}
