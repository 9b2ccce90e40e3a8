//! Scans of the whole cluster: SCAN, KEYS, DBSIZE and RANDOMKEY.
//!
//! Invariant: in a turn a worker handles at most one page of each scan, and matches keys only within the turn's budget,
//! so a large scan does not delay others. [`PageInProgress`] merges the answers of nodes into a page. The client's
//! worker does the matching; other nodes send all their keys. If the client is gone, the scan is cancelled.

use std::collections::BTreeSet;

use slab::Slab;

use crate::coordinating::operations::Operations;
use crate::coordinating::outbox::Outbox;
use crate::operation::reply_to::{KeptReply, Recipient, ReplyTo};
use crate::serving::pages::list;
use crate::serving::requests::next_message;
use annulus_cluster::scan::{ClusterPage, PageInProgress, ScanEntry, ScanPart, TooFew};
use annulus_command::keyspace::scan::{Listing, Needs};
use annulus_command::{CommandError, Dialect, Reply, Scan, ScanEnd};
use annulus_core::space::Space;
use annulus_core::types::{CURSOR_SHIFT, NodeNumber, Timestamp, Version, WallTime};
use annulus_link::config::TICK_INTERVAL;
use annulus_program::config::{DRAWN_FROM, PAGE_KEYS};
use annulus_protocol::codec::page::{self, encode_list};
use annulus_protocol::codec::peer::PeerMessage;
use annulus_protocol::message::peer::{List, OperationId};
use annulus_reactor::connection::{ConnectionId, Presence};
use annulus_shared::Shared;
use annulus_shared::cluster::slots::ListedSlots;
use annulus_shared::config::AFTER_CLOSE;
use annulus_store::Store;
use annulus_value::budget::Budget;

/// The purpose of a scan.
enum Purpose {
    /// List keys.
    List(Box<Listing>),
    /// Count keys.
    Count,
    /// Draw a random key; `turned` if the scan has started again at 0.
    Draw { turned: bool },
}

impl Purpose {
    /// Approximate number of keys per page.
    fn page_keys(&self) -> usize {
        match self {
            Self::List(listing) => listing.missing().unwrap_or(PAGE_KEYS),
            Self::Count => 0,
            Self::Draw { .. } => DRAWN_FROM,
        }
    }
}

/// A scan in progress.
struct Task {
    reply_to: ReplyTo,
    purpose: Purpose,
    space: Space,
    slots: ListedSlots,
    page_in_progress: PageInProgress,
    /// Distinguishes its pages from those of earlier scans in the same slot.
    round: u32,
    /// When its page was last requested, and when first.
    asked: Timestamp,
    since: Timestamp,
    /// The least number of cells that are requested; it doubles after each page without a live key.
    cells_min: usize,
    /// The locks that its page had when it was first answered, that page's last cursor, and when to ask for it again.
    locks: Vec<(Box<[u8]>, Version)>,
    locks_until: u64,
    ask_again_at: Option<Timestamp>,
    /// The cursor of the next page.
    next: Option<u64>,
    /// When the client was first seen to have closed its sending side.
    closed_since: Option<Timestamp>,
}

impl Task {
    /// Whether a page still has a lock that it had at first. Its transaction may have been acknowledged before the scan
    /// began. What is under any later lock was true during the scan.
    fn waits_for_locks(&mut self, page: &ClusterPage) -> bool {
        // A page that is asked for again may reach further, to locks that are as old.
        let last = page.next.wrapping_sub(1);
        if self.locks.is_empty() || last > self.locks_until {
            self.locks.clone_from(&page.locked);
            self.locks_until = last;
        } else {
            let locked: BTreeSet<_> = page.locked.iter().collect();
            self.locks.retain(|lock| locked.contains(lock));
        }
        !self.locks.is_empty()
    }
}

/// The scans of one worker.
#[derive(Default)]
pub(crate) struct ClusterScans {
    tasks: Slab<Task>,
    rounds: u32,
    /// Scans that may be able to continue.
    ready: Vec<usize>,
    /// Number of turns with scans.
    turns: usize,
}

impl ClusterScans {
    /// Whether a scan can continue.
    pub(crate) fn is_ready(&self) -> bool {
        !self.ready.is_empty()
    }

    /// Handles the list of keys of a node.
    pub(crate) fn handle_listing(&mut self, node: NodeNumber, listing: &page::Listing<'_>, store: &Store) {
        let Some((slot, task)) = self.asked(listing.operation) else { return };
        let entry = |(key, cell): (&[u8], annulus_protocol::message::peer::Cell<'_>)| ScanEntry {
            token: store.hash(key).token(),
            key: key.into(),
            rank: cell.rank(),
            kind: cell.summary().kind,
        };
        let entries = listing.cells.iter().map(entry).collect();
        task.page_in_progress.add(node, ScanPart { next: listing.next, live_keys: listing.keys, entries });
        self.ready.push(slot);
    }

    /// Handles a refusal of a node.
    pub(crate) fn refused(&mut self, node: NodeNumber, operation: OperationId) {
        if let Some((slot, task)) = self.asked(operation) {
            task.page_in_progress.exclude(node);
            self.ready.push(slot);
        }
    }

    /// Handles a broken link.
    pub(crate) fn link_lost(&mut self, node: NodeNumber) {
        for (slot, task) in &mut self.tasks {
            task.page_in_progress.exclude(node);
            self.ready.push(slot);
        }
    }

    /// Checks all scans, because time has passed.
    pub(crate) fn look_at_all(&mut self) {
        self.ready.extend(self.tasks.iter().map(|(slot, _)| slot));
    }

    fn asked(&mut self, operation: OperationId) -> Option<(usize, &mut Task)> {
        let OperationId::Keys { slot, round } = operation else { return None };
        let slot = slot as usize;
        let task = self.tasks.get_mut(slot).filter(|task| task.round == round)?;
        Some((slot, task))
    }

    /// Starts a scan.
    pub(crate) fn begin(
        &mut self,
        operations: &mut Operations,
        shared: &Shared,
        reply_to: ReplyTo,
        scan: Scan,
    ) {
        let dialect = (reply_to.recipient != Recipient::Listing).then_some(reply_to.dialect);
        let (space, purpose, cursor) = match scan {
            Scan::Page { space, filter, count, cursor } => {
                // Clients may send any cursor; one beyond the ring means its end.
                let cursor = cursor.min(u64::MAX >> CURSOR_SHIFT);
                let listing = Listing::of_page(dialect, filter, cursor, count);
                (space, Purpose::List(Box::new(listing)), cursor)
            }
            Scan::Keys(space, filter) => {
                let bytes_max = shared.settings.output_bytes_max();
                (space, Purpose::List(Box::new(Listing::of_all(dialect, filter, bytes_max))), 0)
            }
            Scan::Count(space) => (space, Purpose::Count, 0),
            Scan::Random(space) => {
                (space, Purpose::Draw { turned: false }, fastrand::u64(..) >> CURSOR_SHIFT)
            }
            Scan::Flush(_) => unreachable!("the topology log carries it out"),
        };
        let page_in_progress = PageInProgress::begin(&operations.view, cursor);
        // Programs and native clients do not ask the other nodes for the rest.
        let slots = match (reply_to.recipient, reply_to.dialect) {
            (Recipient::Part(_), Dialect::Resp(_)) => ListedSlots::of_node(shared, reply_to.begun),
            _ => ListedSlots::ALL,
        };
        let task = Task {
            reply_to,
            purpose,
            space,
            slots,
            page_in_progress,
            round: 0,
            asked: reply_to.begun,
            since: reply_to.begun,
            next: None,
            cells_min: 0,
            locks: Vec::new(),
            locks_until: 0,
            ask_again_at: None,
            closed_since: None,
        };
        let slot = self.tasks.insert(task);
        self.turn_page(operations, shared, slot, cursor, reply_to.begun);
    }

    /// Requests a page.
    fn turn_page(
        &mut self,
        operations: &mut Operations,
        shared: &Shared,
        slot: usize,
        cursor: u64,
        now: Timestamp,
    ) {
        self.rounds = self.rounds.wrapping_add(1);
        let round = self.rounds;
        let Some(task) = self.tasks.get_mut(slot) else { return };
        let again = task.next.is_none() && task.page_in_progress.cursor() == cursor;
        task.since = if again { task.since } else { now };
        task.page_in_progress = PageInProgress::begin(&operations.view, cursor);
        task.round = round;
        task.asked = now;
        task.next = None;
        let space = task.space;
        let operation = OperationId::Keys { slot: slot as u32, round };
        let epoch = operations.view.epoch;
        let count = task.purpose.page_keys().max(task.cells_min) as u32;
        let asks = List { operation, epoch, space, cursor, count };
        let own = operations.view.own;
        for &node in task.page_in_progress.expected().iter().filter(|node| **node != own) {
            encode_list(&asks, operations.outbox.messages.staged[usize::from(node.0)].urgent());
        }
        if shared.cluster.as_ref().is_some_and(|cluster| {
            cluster.latest_epoch() > epoch || cluster.snapshot().topology.flush.pending.contains(&own)
        }) {
            // Other workers may serve other owners already, as this one will soon; or the keys were flushed.
            task.page_in_progress.exclude(own);
        } else if task.page_in_progress.expected().contains(&own) {
            let mut listing = Vec::new();
            list(&asks, |token| operations.view.owns(own, token), &shared.store, &mut listing);
            if let Some((PeerMessage::Listing(listing), _)) = next_message(&listing, &operations.limits) {
                self.handle_listing(own, &listing, &shared.store);
            }
        }
        self.ready.push(slot);
    }

    /// Number of scans.
    pub(crate) fn len(&self) -> usize {
        self.tasks.len()
    }

    /// Bytes held by each scan, with its client.
    pub(crate) fn held(&self) -> Vec<(ConnectionId, usize)> {
        let held = |task: &Task| {
            let bytes =
                if let Purpose::List(listing) = &task.purpose { listing.allocated_bytes() } else { 0 };
            (task.reply_to.client, bytes)
        };
        self.tasks.iter().map(|(_, task)| held(task)).collect()
    }

    /// Cancels the scans of clients that are gone; `client_at` returns the state of a client.
    pub(crate) fn look_at_clients(
        &mut self,
        operations: &mut Operations,
        now: Timestamp,
        client_at: impl Fn(ConnectionId) -> Presence,
    ) {
        let mut given_up = Vec::new();
        for (slot, task) in &mut self.tasks {
            let client = client_at(task.reply_to.client);
            let since = |task: &mut Task| *task.closed_since.get_or_insert(now);
            if client == Presence::Gone
                || client == Presence::Finished && now >= since(task).after(AFTER_CLOSE)
            {
                given_up.push(slot);
            }
        }
        for slot in given_up {
            self.refuse(operations, slot, ScanEnd::GivenUp);
        }
    }

    /// Continues each scan by at most one page.
    pub(crate) fn resume(
        &mut self,
        operations: &mut Operations,
        shared: &Shared,
        now: Timestamp,
        wall: WallTime,
        budget: &mut Budget,
    ) {
        let mut ready = std::mem::take(&mut self.ready);
        ready.sort_unstable();
        ready.dedup();
        // The scans take turns in using the budget first.
        let first = self.turns.checked_rem(ready.len()).unwrap_or(0);
        self.turns = self.turns.wrapping_add(1);
        ready.rotate_left(first);
        for slot in ready {
            self.look_at(operations, shared, slot, now, wall, budget);
        }
    }

    fn look_at(
        &mut self,
        operations: &mut Operations,
        shared: &Shared,
        slot: usize,
        now: Timestamp,
        wall: WallTime,
        budget: &mut Budget,
    ) {
        let Some(task) = self.tasks.get_mut(slot) else { return };
        if task.next.is_some() {
            return self.resume_listing(operations, shared, slot, now, budget);
        }
        if task.ask_again_at.is_some_and(|at| now < at) {
            return;
        }
        if task.ask_again_at.take().is_some() || task.page_in_progress.is_outdated(&operations.view) {
            let cursor = task.page_in_progress.cursor();
            return self.turn_page(operations, shared, slot, cursor, now);
        }
        let accept_majority = now > task.asked.after(TICK_INTERVAL);
        let overdue =
            now.nanos_since(task.since) > u64::from(operations.coordinator.timeout_ms()) * 1_000_000;
        match task.page_in_progress.conclude(&operations.view, accept_majority, wall) {
            Some(Ok(page)) if !task.waits_for_locks(&page) => {
                self.take_page(operations, shared, slot, &page, now);
            }
            Some(Ok(_)) if overdue => self.refuse(operations, slot, ScanEnd::Locked),
            // Most locks are gone after one more round trip. Others are looked for at each tick.
            Some(Ok(_)) => {
                let is_first = task.asked == task.since;
                task.ask_again_at = Some(if is_first { now } else { now.after(TICK_INTERVAL / 10) });
                self.ready.extend(is_first.then_some(slot));
            }
            None if !overdue => {}
            Some(Err(TooFew)) if accept_majority && !overdue => {
                let cursor = task.page_in_progress.cursor();
                self.turn_page(operations, shared, slot, cursor, now);
            }
            Some(Err(TooFew)) if !overdue => {}
            None | Some(Err(TooFew)) => {
                self.refuse(operations, slot, ScanEnd::TooFewReachable);
            }
        }
    }

    /// Ends a scan with an error.
    fn refuse(&mut self, operations: &mut Operations, slot: usize, reason: ScanEnd) {
        let Some(task) = self.tasks.try_remove(slot) else { return };
        operations.outbox.replies.finish(
            task.reply_to,
            CommandError::ScanEnded(reason).into(),
            &operations.outbox.turn,
        );
    }

    /// Matches the keys of a page, then continues with the next page.
    fn resume_listing(
        &mut self,
        operations: &mut Operations,
        shared: &Shared,
        slot: usize,
        now: Timestamp,
        budget: &mut Budget,
    ) {
        let Some(Task { purpose: Purpose::List(listing), .. }) = self.tasks.get_mut(slot) else { return };
        let needs = listing.resume(budget);
        match needs {
            Ok(Needs::Turn) => return self.ready.push(slot),
            Ok(Needs::Keys(cursor)) => return self.turn_page(operations, shared, slot, cursor, now),
            Ok(Needs::Nothing) | Err(_) => {}
        }
        let Task { reply_to, purpose, .. } = self.tasks.remove(slot);
        let Outbox { replies, turn, .. } = &mut operations.outbox;
        match (needs, purpose) {
            (Err(error), _) => replies.finish(reply_to, error.into(), turn),
            (_, Purpose::List(listing)) => replies.finish(reply_to, KeptReply::Keys(listing), turn),
            _ => {}
        }
    }

    /// Replies to the client, and ends the scan.
    fn finish(&mut self, operations: &mut Operations, slot: usize, reply: Reply<'_>) {
        let Some(task) = self.tasks.try_remove(slot) else { return };
        let Outbox { replies, turn, .. } = &mut operations.outbox;
        replies.write_reply(task.reply_to, reply, Version::default(), None, None, turn);
    }

    /// Uses a page for the purpose of its scan.
    fn take_page(
        &mut self,
        operations: &mut Operations,
        shared: &Shared,
        slot: usize,
        page: &ClusterPage,
        now: Timestamp,
    ) {
        let Some(task) = self.tasks.get_mut(slot) else { return };
        if page.keys.is_empty() {
            task.cells_min = (2 * task.cells_min).clamp(1, PAGE_KEYS);
        }
        let next = match &mut task.purpose {
            Purpose::List(listing) => {
                let listed =
                    page.keys.iter().zip(&page.types).filter(|(key, _)| task.slots.contain(Space::of(key).1));
                listed.for_each(|(key, of_key)| _ = listing.add(key, *of_key));
                listing.end_page(page.next, page.keys.len());
                task.next = Some(page.next);
                return self.ready.push(slot);
            }
            Purpose::Count => {
                let keys = task.slots.part_of(page.total);
                return self.finish(operations, slot, Reply::Integer(keys as i64));
            }
            Purpose::Draw { turned } => match page.keys.as_slice() {
                [] if page.next != 0 => page.next,
                [] if !*turned => {
                    *turned = true;
                    0
                }
                [] => return self.finish(operations, slot, Reply::Nil),
                keys => {
                    let drawn = &keys[fastrand::usize(..keys.len())];
                    return self.finish(operations, slot, Reply::Value(Space::of(drawn).1));
                }
            },
        };
        self.turn_page(operations, shared, slot, next, now);
    }
}
