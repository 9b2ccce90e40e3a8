//! Pages of cells that nodes send to others that recover or receive keys.
//!
//! Invariant: a node sends a page only after all its workers have adopted the epoch of the request.

use annulus::cluster::background::{ClientTurns, Job};
use annulus::cluster::recovery::MergedPage;
use annulus::message::peer::{Fetch, ReplicaRefusal, ReplicaResponse, ReplicaResult as Said};
use annulus::message::topology::ProtocolVersions;
use annulus::protocol::page::{HeldSpans, Page, PageWriter, encode_fetch};
use annulus::protocol::peer::encode_answer;
use annulus::seeded_bug::seeded_bug;
use annulus::types::{NodeNumber, Timestamp, WallTime};

use crate::links::Origin;
use crate::world::{MS, World};

/// Size of a page; small, so that recovery needs several.
const PAGE_BYTES: usize = 200;

/// Time that merging a page takes.
const PAGE_NS: u64 = MS / 5;
/// Number of pages in whose time clients wait too long, or do not.
const PAGES_ALIKE: u64 = 16;

impl World {
    /// Requests a page.
    pub(crate) fn fetch(&mut self, number: usize, source: NodeNumber, fetch: &Fetch) {
        let (store, view, mut bytes) = (&self.nodes[number].store, self.nodes[number].view(), Vec::new());
        let held = || store.held_spans(fetch.from, |token| view.sends(source, view.own, token));
        encode_fetch(
            fetch,
            (view.protocol >= ProtocolVersions::V13).then(held).unwrap_or_default(),
            &mut bytes,
        );
        // The request does not wait for the disk.
        store.journal().take_awaited();
        let source = self.index_of(source).expect("it is in the topology");
        self.send_request(number, 0, source, &bytes, Some(0));
    }

    /// Sends a page to a recovering node, or the reason for a refusal.
    pub(crate) fn hand_over(
        &mut self,
        number: usize,
        worker: usize,
        origin: Origin,
        fetch: &Fetch,
        held: HeldSpans<'_>,
    ) {
        let (node, wants) = (&self.nodes[number], self.nodes[origin.node].number);
        let mut bytes = Vec::new();
        // Otherwise, writes that a worker accepts later in an earlier epoch would be missing.
        let early = node.adopted() < fetch.epoch;
        seeded_bug!(HandedOverTooEarly => let early = false);
        let own = &node.workers[worker];
        let early = (early || own.view.is_revoked(wants)).then_some(ReplicaRefusal::NotServing);
        if let Some(refusal) = own.replica.refuses_page(fetch.epoch).or(early) {
            let result = Said::Refused(refusal);
            encode_answer(&ReplicaResponse { operation: fetch.operation, result }, &mut bytes);
        } else {
            let mut page = PageWriter::begin(fetch.operation, &mut bytes);
            let held: Vec<_> = held.iter().collect();
            let wanted = |token| own.view.sends(node.number, wants, token);
            let next = node.store.stream_missing(fetch.from, &held, wanted, |key, cell| {
                page.push(key, &cell);
                page.bytes() < PAGE_BYTES
            });
            page.finish(next, node.wanted);
        }
        self.send_answer(number, origin, &bytes);
    }

    /// Merges a received page.
    pub(crate) fn take_page(&mut self, number: usize, from: usize, page: &Page<'_>) {
        let from = self.nodes[from].number;
        let node = &mut self.nodes[number];
        let Some(recovery) = &mut node.recovery else { return };
        let latest = page.cells.iter().map(|(_, cell)| cell.version.stamp.wall()).max().unwrap_or_default();
        node.wanted = node.wanted.max(latest);
        if !recovery.awaits(from, page.operation) || latest > node.clock_bound {
            return;
        }
        let now = WallTime(0);
        let take = |(key, cell)| node.store.merge_streamed(node.store.hash(key), key, cell, now).is_ok();
        if page.cells.iter().all(take) {
            let Page { operation, next, .. } = *page;
            let latest = latest.max(page.latest);
            node.wanted = node.wanted.max(latest);
            // Clients wait too long in the time of some pages, so recoveries go on at different speeds.
            let (now, late) = (Timestamp(self.now_ns), self.count.pages / PAGES_ALIKE % 2);
            let turns = ClientTurns { turns: 1, late, queued_ns: 0 };
            node.background.served(now, turns, MS);
            let next_at = node.background.spent(Job::Receive, now, PAGE_NS);
            recovery.page(next_at, from, &MergedPage { operation, next, latest });
            self.count.pages += 1;
        }
        self.recover(number);
    }
}
