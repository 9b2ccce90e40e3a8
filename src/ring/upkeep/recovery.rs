//! Receives the data that this node lacks: one worker requests pages of cells from other nodes and merges them.
//!
//! Invariant: a page is merged once, if it was requested and has no impossible version.

mod doubted;

use std::sync::atomic::Ordering;
use std::time::Duration;

use crate::RingWorker;
use crate::coordinating::operations::Operations;
use annulus_cluster::background::Job;
use annulus_cluster::config::WAIT_LOG_INTERVAL;
use annulus_cluster::coordinator::Effects;
use annulus_cluster::recovery::{MergedPage, Recovery};
use annulus_cluster::replica::ReplicaRole;
use annulus_core::config::CLOCK_AHEAD_MAX;
use annulus_core::seeded_bug::seeded_bug;
use annulus_core::types::{Epoch, NodeNumber, Timestamp, Version, WallTime};
use annulus_machine::clock::Clock;
use annulus_protocol::codec::page::{Page, encode_fetch, encode_fetch_beside};
use annulus_reactor::net::limited_log::LimitedLog;
use annulus_shared::cluster::ClusterHandle;
use annulus_shared::cluster::events::ClusterEvent;
use annulus_shared::cluster::published_view::PublishedView;
use annulus_shared::messages::{ToControl, Whole};
use annulus_shared::saving::Doubt;
use annulus_store::{Shareable, Store};

use doubted::{Doubted, Verdict};

/// How long a page may take before it is requested again.
const PAGE_TIMEOUT: Duration = Duration::from_millis(500);

/// Shards of the store in which a worker looks for old cells of the keys that it receives, in one turn.
const LEFTOVER_SHARDS: usize = 8;

/// A recovery or rebalance in progress.
pub(crate) struct Recovering {
    machine: Recovery,
    /// The rebalance that it belongs to; `None` for a recovery.
    receiving: Option<Epoch>,
    /// The next shard from which old cells of the keys that it receives are dropped; `None` when all are.
    leftovers: Option<usize>,
    /// The values that the node has loaded, if it cannot trust them, and when a wait for the operator is logged next.
    doubted: Option<Doubted>,
    wait_logged_at: Timestamp,
    /// The rebalance is paused: no further pages are requested.
    paused: bool,
    since: Timestamp,
    cells: u64,
    limited_log: LimitedLog,
    /// Time that merging took in this turn.
    worked_ns: u64,
}

/// A page with its source, and the bytes that its long value may be a part of.
#[derive(Clone, Copy)]
pub(crate) struct ReceivedPage<'a> {
    pub(crate) from: NodeNumber,
    pub(crate) page: &'a Page<'a>,
    pub(crate) long: Shareable<'a>,
}

impl Recovering {
    /// Whether it has something to do.
    fn is_due(&self, now: Timestamp) -> bool {
        self.machine.next_timeout().is_none_or(|at| at <= now)
    }

    /// Whether it is not known yet what becomes of the loaded values.
    fn is_undecided(&self) -> bool {
        self.doubted.as_ref().is_some_and(|doubted| doubted.verdict != Verdict::Known)
    }

    /// Finds out what becomes of them. Requests for pages show which replicas are intact.
    fn decide(&mut self, now: Timestamp, Operations { outbox, view, .. }: &mut Operations) {
        let Some(doubted) = &mut self.doubted else { return };
        doubted.judge();
        if doubted.verdict == Verdict::Unknown {
            return self.machine.resume(now, view, |node, fetch| {
                encode_fetch(&fetch, Vec::new(), outbox.messages.staged[usize::from(node.0)].urgent());
            });
        }
        // Each source begins again.
        view.holders_of_what_is_lacking()
            .into_iter()
            .flatten()
            .for_each(|node| self.machine.link_lost(*node));
        if doubted.verdict == Verdict::NeedsAcceptance && now >= self.wait_logged_at {
            self.wait_logged_at = now.after(WAIT_LOG_INTERVAL);
            tracing::error!(
                "this node's files are damaged, and too few other replicas are intact: it waits, and keeps what can be \
                 read; restart it with --accept-loss to go on with that"
            );
        }
    }

    /// Merges a page if it was requested.
    pub(crate) fn take(
        &mut self,
        clock: Clock,
        ReceivedPage { from, page, long }: ReceivedPage<'_>,
        cluster: &ClusterHandle,
        store: &Store,
        wall: WallTime,
    ) {
        if !self.machine.awaits(from, page.operation) {
            return;
        }
        if self.leftovers.is_some() {
            return self.doubted.iter_mut().for_each(|doubted| doubted.record_answered(from));
        }
        let now = clock.now();
        let mut lowering = self.doubted.as_mut().filter(|doubted| doubted.doubt.is_ahead_since.is_some());
        // What is further ahead will be lowered before this node counts toward quorums.
        let latest_max = if lowering.is_some() { doubted::limit(wall).wall() } else { WallTime(u64::MAX) };
        let latest = page.cells.iter().map(|(_, cell)| cell.version.stamp.wall()).max();
        let latest = latest.filter(|_| lowering.is_none());
        if lowering.is_none() && is_beyond_clocks(page, wall) {
            // The page will be requested again, so this node continues when the clocks are corrected.
            cluster.events.record(ClusterEvent::StampRejected);
            let ahead_s = page.latest.0.saturating_sub(wall.0) / 1000;
            let line = format!(
                "rejected a page of node {}: its versions or its clock bound are {ahead_s} s ahead of this node's \
                 clock: correct the clock that is wrong, or start that node with --lower-clock-bound",
                from.0
            );
            return self.limited_log.warn(now, &line);
        }
        if let Some(latest) = latest.filter(|latest| *latest > cluster.clock_bound()) {
            // The page will be requested again, when the clock bound is high enough.
            return cluster.want_clock_bound(latest);
        }
        for (key, cell) in page.cells.iter() {
            let merged = match &mut lowering {
                Some(doubted) => doubted.merge(store, from, key, cell, wall),
                None => store.replica().merge_of_page(store.hash(key), key, (cell, long), wall),
            };
            if merged.is_err() {
                let line = "this node cannot recover: its memory limit is reached, raise --memory-max";
                return self.limited_log.warn(now, &line);
            }
            self.cells += 1;
        }
        // The source may have determined its latest time before it stored the last of these cells.
        let Page { operation, next, .. } = *page;
        let latest = page.latest.max(latest.unwrap_or_default()).min(latest_max);
        cluster.want_clock_bound(latest);
        let merged_at = clock.now();
        let worked_ns = merged_at.nanos_since(now);
        self.worked_ns += worked_ns;
        let next_at = cluster.background.spent(Job::Receive, merged_at, worked_ns);
        self.machine.page(next_at, from, &MergedPage { operation, next, latest });
        cluster.events.record(ClusterEvent::PageMerged);
        cluster.events.add(ClusterEvent::ByteMoved, page.cells.bytes());
        cluster.events.record_recovery(self.cells, self.machine.share(), now.nanos_since(self.since));
    }
}

/// Whether a page has times that are impossible; no cell is later than the time in its header.
fn is_beyond_clocks(page: &Page<'_>, wall: WallTime) -> bool {
    page.latest > wall.after(CLOCK_AHEAD_MAX)
}

/// The worker's recovery or rebalance, if the node needs one and this worker does it.
#[derive(Default)]
pub(crate) struct Recoveries {
    present: Option<Recovering>,
    /// Why the node cannot trust the values that it has loaded, if so.
    doubt: Option<Doubt>,
}

impl RingWorker {
    /// Records that, before a view is adopted in which the node recovers.
    pub const fn set_doubt(&mut self, doubt: Option<Doubt>) {
        self.recoveries.doubt = doubt;
    }
}

impl Recoveries {
    /// Starts or ends the recovery, according to a new view.
    pub(crate) fn consider(
        &mut self,
        now: Timestamp,
        &PublishedView { receiving, paused, role, .. }: &PublishedView,
        operations: &mut Operations,
        cluster: &ClusterHandle,
        store: &Store,
    ) {
        // Cells of a cancelled rebalance do not count for the next one.
        if self.present.as_ref().is_some_and(|recovering| recovering.receiving != receiving) {
            self.present = None;
        }
        let wall = WallTime(operations.outbox.turn.wall_ms);
        let fills = receiving.is_some() && role == ReplicaRole::Active;
        if !fills && role != ReplicaRole::Recovering {
            self.present = None;
            return;
        }
        let recovering = self.present.get_or_insert_with(|| {
            // It may lack cells below the floors that it has.
            store.replica().forget_floors();
            cluster.has_leftovers.store(true, Ordering::SeqCst);
            cluster.events.record_recovery(0, 0.0, 0);
            Recovering {
                machine: Recovery::new(PAGE_TIMEOUT).salvaging(store.journal().is_on()),
                receiving,
                leftovers: Some(0),
                doubted: self
                    .doubt
                    .filter(|_| {
                        role == ReplicaRole::Recovering && cluster.keeps_values.load(Ordering::SeqCst)
                    })
                    .map(|doubt| Doubted::new(doubt, &operations.view, wall)),
                wait_logged_at: now,
                paused: false,
                since: now,
                cells: 0,
                limited_log: LimitedLog::default(),
                worked_ns: 0,
            }
        });
        recovering.doubted.iter_mut().for_each(|doubted| doubted.adopt(&operations.view, wall));
        recovering.paused = paused && receiving.is_some();
        self.resume(now, operations, cluster, store);
    }

    /// The recovery in progress.
    pub(crate) fn as_mut(&mut self) -> Option<&mut Recovering> {
        self.present.as_mut()
    }

    /// Returns the time that merging took since the last call, in nanoseconds.
    pub(crate) fn take_worked_ns(&mut self) -> u64 {
        self.present.as_mut().map_or(0, |recovering| std::mem::take(&mut recovering.worked_ns))
    }

    /// When it has something to do next.
    pub(crate) fn next_timeout(&self) -> Option<Timestamp> {
        let running = self.present.as_ref().filter(|recovering| !recovering.paused);
        running.and_then(|recovering| recovering.machine.next_timeout())
    }

    /// Whether it has work that waits for nothing.
    pub(crate) fn has_more(&self) -> bool {
        self.present
            .as_ref()
            .is_some_and(|recovering| recovering.leftovers.is_some() && !recovering.is_undecided())
    }

    /// Continues, if it is time to.
    pub(crate) fn poll(
        &mut self,
        now: Timestamp,
        operations: &mut Operations,
        cluster: &ClusterHandle,
        store: &Store,
    ) {
        if self.present.as_ref().is_some_and(|recovering| recovering.is_due(now)) {
            let begins = self.present.as_ref().is_some_and(|recovering| recovering.leftovers.is_some());
            self.fetch(now, operations, cluster, store);
            // Without other replicas, nothing is missing from the beginning.
            if begins {
                self.report_if_complete(operations, cluster, store);
            }
        }
    }

    /// Continues after pages have arrived.
    pub(crate) fn resume(
        &mut self,
        now: Timestamp,
        operations: &mut Operations,
        cluster: &ClusterHandle,
        store: &Store,
    ) {
        self.fetch(now, operations, cluster, store);
        self.report_if_complete(operations, cluster, store);
    }

    /// Handles a broken link.
    pub(crate) fn link_lost(&mut self, node: NodeNumber) {
        if let Some(recovering) = &mut self.present {
            recovering.machine.link_lost(node);
        }
    }

    fn fetch(&mut self, now: Timestamp, operations: &mut Operations, cluster: &ClusterHandle, store: &Store) {
        let Some(recovering) = self.present.as_mut() else { return };
        if recovering.is_undecided() {
            recovering.decide(now, operations);
            if recovering.is_undecided() {
                return;
            }
        }
        if let Some(first) = recovering.leftovers {
            // The keys may have been removed since, and the removals forgotten.
            let view = &operations.view;
            let keeps_values = view.in_quorum(view.own) || cluster.keeps_values.load(Ordering::SeqCst);
            seeded_bug!(LeftoversKept => let keeps_values = true);
            let is_used = |token| recovering.doubted.as_ref().is_none_or(|doubted| doubted.keeps(token));
            let owns = |token| view.ring.preference_list(token).contains(&view.own);
            let keeps = |token| keeps_values && owns(token) && is_used(token);
            recovering.leftovers = store.replica().drop_unowned(first, LEFTOVER_SHARDS, keeps);
            if recovering.leftovers.is_some() {
                return;
            }
            cluster.record_cleaned(recovering.receiving);
        }
        if recovering.paused {
            return;
        }
        let Operations { outbox, view, .. } = operations;
        let is_doubted = recovering.doubted.is_some();
        recovering.machine.resume(now, view, |node, fetch| {
            if outbox.is_in_transfer(node, fetch.operation) {
                return;
            }
            // A version that is doubted may be above that of a later write.
            let busy =
                if is_doubted { Some(Version::default()) } else { store.bulk().version_at(fetch.from) };
            let held = store.bulk().span_digests(fetch.from, |token| view.sends(node, view.own, token));
            cluster.events.add(ClusterEvent::ByteMoved, size_of_val(held.as_slice()));
            encode_fetch_beside(&fetch, held, busy, outbox.messages.staged[usize::from(node.0)].urgent());
        });
    }

    fn report_if_complete(&mut self, operations: &Operations, cluster: &ClusterHandle, store: &Store) {
        let recovering = self.present.as_mut().filter(|recovering| recovering.leftovers.is_none());
        let Some(Recovering { machine, receiving, cells, doubted, .. }) = recovering else { return };
        let view = &operations.view;
        let wall = WallTime(operations.outbox.turn.wall_ms);
        machine.report(machine.is_recovered(view), |machine| {
            let mut latest = machine.latest();
            let mut complete = machine.is_complete(view);
            if let Some(doubted) = doubted.as_mut().filter(|doubted| doubted.doubt.is_ahead_since.is_some()) {
                let Ok(lowered) = doubted.lower(store, wall) else { return false };
                if lowered > 0 {
                    tracing::warn!("lowered the versions of {lowered} keys to the present time");
                }
                latest = latest.max(doubted::limit(wall).wall());
                complete |= doubted.doubt.is_whole;
            }
            if machine.is_open() {
                tracing::info!("received all missing keys (cells={cells})");
                cluster.events.record_recovery(*cells, 1.0, 0);
            }
            let whole = Whole { latest, receiving: *receiving, epoch: view.epoch, complete };
            // If the control thread's mailbox is full, the report is repeated after the next change.
            cluster.control.send(ToControl::Whole(whole)).is_ok()
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::serving::requests::next_message;
    use annulus_core::types::{Stamp, Version, WriterId};
    use annulus_protocol::codec::FrameLimits;
    use annulus_protocol::codec::page::PageWriter;
    use annulus_protocol::codec::peer::PeerMessage;
    use annulus_protocol::message::peer::{Cell, Content, OperationId};

    #[test]
    fn a_page_is_rejected_if_a_version_or_what_is_told_is_beyond_the_bound() {
        let wall = WallTime(1_000_000);
        let bound = WallTime(1_000_000).after(CLOCK_AHEAD_MAX);
        let operation = OperationId::Operation { slot: 1, round: 1 };
        for (version, reported, rejected) in
            [(bound.0, 0, false), (0, bound.0, false), (bound.0 + 1, 0, true), (0, bound.0 + 1, true)]
        {
            let mut bytes = Vec::new();
            let content = Content::Tombstone;
            let mut page = PageWriter::begin(operation, &mut bytes);
            let version = Version { stamp: Stamp::at(WallTime(version)), writer: WriterId(1) };
            page.push(b"key", &Cell { version, content });
            page.finish(None, WallTime(reported));
            let Some((PeerMessage::Page(page), _)) = next_message(&bytes, &FrameLimits::default()) else {
                panic!("it is a page")
            };
            assert_eq!(is_beyond_clocks(&page, wall), rejected, "{version:?} {reported}");
        }
    }
}
