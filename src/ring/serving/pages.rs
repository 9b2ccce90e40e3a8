//! Serves pages of cells to nodes that recover or receive keys, and lists of keys for scans.
//!
//! Invariant: a page is sent only after every worker of this node has finished a turn in the epoch of the request, so
//! no write of an earlier epoch is acknowledged afterwards. Pages wait until the budget for background work allows
//! them.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;

use crate::serving::busy_values::Noted;
use crate::serving::inbound_links::InboundLinks;
use crate::serving::requests::LocalReplica;
use annulus_cluster::background::{Background, Job};
use annulus_cluster::config::{BUSY_VALUE_BYTES_MIN, QUIET_PAGE_BYTES};
use annulus_cluster::replica::{Replica, ReplicaRole};
use annulus_cluster::view::RoutingView;
use annulus_command::config::PAGE_KEYS_MAX;
use annulus_core::seeded_bug::seeded_bug;
use annulus_core::space::Space;
use annulus_core::types::{Epoch, NodeNumber, Timestamp, Token, Version};
use annulus_machine::clock::Clock;
use annulus_protocol::codec::page::PageWriter;
use annulus_protocol::codec::peer::encode_answer;
use annulus_protocol::message::peer::{
    Fetch, List, ReplicaRefusal, ReplicaResponse, ReplicaResult, SpanDigest, Summary,
};
use annulus_shared::cluster::ClusterHandle;
use annulus_store::Store;
use annulus_store::config::RECOVERY_PAGE_BYTES;

/// A request for a page, and the link that it came from.
pub(crate) struct WantedPage {
    pub(crate) slot: usize,
    pub(crate) serial: u64,
    pub(crate) fetch: Fetch,
    pub(crate) held: Vec<SpanDigest>,
    pub(crate) busy: Option<Version>,
}

/// The requests for pages that were not answered yet: of each node the latest, because it waits for no other.
#[derive(Default)]
pub(crate) struct WantedPages(BTreeMap<NodeNumber, WantedPage>, BTreeMap<NodeNumber, Noted>);

impl WantedPages {
    pub(crate) fn add(&mut self, requester: NodeNumber, wanted: WantedPage) {
        self.0.insert(requester, wanted);
    }

    /// Answers those requests that the budget for background work allows now; returns how long it took, in nanoseconds.
    pub(crate) fn serve(
        &mut self,
        clock: Clock,
        LocalReplica { cluster, replica, store, wall }: LocalReplica<'_>,
        view: &RoutingView,
        inbound_links: &mut InboundLinks,
    ) -> u64 {
        if self.0.is_empty() {
            return 0;
        }
        let begun = clock.now();
        let mut now = begun;
        self.0.retain(|&requester, wanted| {
            let job = Job::Deliver(requester);
            if cluster.background.next(job, now) > now {
                return true;
            }
            let mut noted = self.1.get(&requester).copied().filter(|noted| noted.is_next(&wanted.fetch));
            if noted.is_some_and(|noted| noted.waits(wanted.busy, now)) {
                return false;
            }
            let local = LocalReplica { cluster, replica, store, wall };
            let page = page_for(requester, wanted, &mut noted, &local, view, now);
            self.1.extend(noted.map(|noted| (requester, noted)));
            inbound_links.send_answer(store.journal().take_awaited(), wanted.slot, wanted.serial, page);
            let ended = clock.now();
            cluster.background.spent(job, ended, ended.nanos_since(now));
            now = ended;
            false
        });
        now.nanos_since(begun)
    }

    /// When the next page may be served, or `latest` if that is earlier.
    pub(crate) fn next_timeout(
        &self,
        latest: Timestamp,
        now: Timestamp,
        cluster: &ClusterHandle,
    ) -> Timestamp {
        let next = |requester| cluster.background.next(Job::Deliver(requester), now);
        self.0.keys().map(|requester| next(*requester)).fold(latest, Timestamp::min)
    }
}

/// The page that `requester` has requested, or the reason for a refusal. It begins with the busy value that was
/// `noted`, if any, and ends before the next one, which is noted then.
fn page_for(
    requester: NodeNumber,
    WantedPage { fetch, held, busy, .. }: &WantedPage,
    noted: &mut Option<Noted>,
    &LocalReplica { cluster, replica, store, wall }: &LocalReplica<'_>,
    view: &RoutingView,
    now: Timestamp,
) -> Vec<u8> {
    let mut frame = Vec::new();
    let has_earlier_epoch = cluster.adopted() < fetch.epoch;
    seeded_bug!(HandedOverTooEarly => let has_earlier_epoch = false);
    // The worker that recovers sets the flag before it has adopted the epoch.
    let is_early = has_earlier_epoch
        || replica.role == ReplicaRole::Recovering && cluster.has_leftovers.load(Ordering::SeqCst);
    let left_out = is_early || view.is_revoked(requester);
    let left_out = left_out.then_some(ReplicaRefusal::NotServing);
    if let Some(refusal) = replica.refuses_page(fetch.epoch).or(left_out) {
        let result = ReplicaResult::Refused(refusal);
        encode_answer(&ReplicaResponse { operation: fetch.operation, result }, &mut frame);
        return frame;
    }
    let mut page = PageWriter::begin(fetch.operation, &mut frame);
    let wants = |token| view.sends(view.own, requester, token);
    let quiet = cluster.background.read(Background::is_quiet);
    let bytes_max = if quiet { QUIET_PAGE_BYTES } else { RECOVERY_PAGE_BYTES };
    let first = *noted;
    let mut last = None;
    let next = store.bulk().stream_missing(fetch.from, held, wants, |key, cell| {
        let token = (cell.value().len() >= BUSY_VALUE_BYTES_MIN).then(|| store.hash(key).token());
        let first = first.filter(|first| Some(first.token) == token);
        if last.is_none() && first.is_none() {
            last = token.and_then(|token| Noted::of((token, &cell), requester, view, (now, wall)));
        }
        if last.is_none() && !first.is_some_and(|first| first.is_covered(*busy)) {
            page.push(key, &cell);
        }
        last.is_none() && page.bytes() < bytes_max
    });
    *noted = last.or(first);
    page.finish(last.map(|last| last.token).or(next), cluster.wanted_clock_bound());
    frame
}

/// The locked keys of a space, as many as fill a page.
fn locks_of(space: Space, holds: impl Fn(Token) -> bool, store: &Store) -> Vec<(Vec<u8>, Summary)> {
    let mut locks = Vec::new();
    let mut bytes = 0;
    seeded_bug!(CountPassesLocks => return locks);
    store.replica().for_each_unresolved(|key, cell| {
        if Space::of(key).0 == space && bytes < RECOVERY_PAGE_BYTES && holds(store.hash(key).token()) {
            bytes += key.len() + size_of::<Summary>();
            locks.push((key.to_vec(), cell.summary()));
        }
    });
    locks
}

/// Appends the list of keys that another node has requested to `out`.
pub(crate) fn list(list: &List, holds: impl Fn(Token) -> bool, store: &Store, out: &mut Vec<u8>) {
    // A count is wrong while a transaction that was acknowledged has its locks, so the asker waits for those. They are
    // looked for first, because the count would miss the changes of locks that are released in between.
    let locks = if list.count == 0 { locks_of(list.space, &holds, store) } else { Vec::new() };
    let mut listing = PageWriter::begin_listing(list.operation, store.counts(list.space).keys() as u64, out);
    if list.count == 0 {
        locks.iter().for_each(|(key, cell)| listing.push_key(key, &cell.with(&[])));
        return listing.finish_listing(0);
    }
    let count = (list.count as usize).min(PAGE_KEYS_MAX);
    let page = store.list(list.space.into(), list.cursor, count, holds, |key, cell| {
        listing.push_key(key, &cell);
        listing.bytes() < RECOVERY_PAGE_BYTES
    });
    listing.finish_listing(page.next);
}

/// Like [`list`], if this node may answer; otherwise returns the reason.
pub(crate) fn list_for(
    asks: &List,
    latest: Epoch,
    replica: &Replica,
    view: &RoutingView,
    store: &Store,
    out: &mut Vec<u8>,
) {
    if let Some(refusal) = replica.refuses_list(asks.epoch, latest) {
        let answer = ReplicaResponse { operation: asks.operation, result: ReplicaResult::Refused(refusal) };
        return encode_answer(&answer, out);
    }
    list(asks, |token| view.owns(view.own, token), store, out);
}
