//! A worker's part in client-side caching, which it does at the end of a turn: it switches tracking on for clients,
//! and passes the changes of all stores to its [`Tracker`](crate::server::execute::tracking::Tracker).
//!
//! Invariant: a client is answered when its own node and every node with a link report their changes to this worker.
//! While the store's feed is on, every worker empties it at the end of each turn.

mod coverage;
mod delivery;
mod requests;

use std::collections::{BTreeMap, BTreeSet};
use std::mem;
use std::sync::atomic::Ordering;
use std::sync::{Arc, OnceLock};

use super::{Asked, WorkerChannels};
use crate::command::tracking_error::TrackingError;
use crate::server::execute::engine::Engine;
use crate::server::execute::publishing::ChannelQuery;
use crate::server::replication::Replication;
use crate::server::session::tracking::Tracking;
use crate::server::session::transaction::Stage;
use crate::server::shared::tracking::{Recipient, Search};
use crate::server::worker::connections::Connections;

use coverage::Coverage;

/// The state of a worker, apart from its tracker.
#[derive(Default)]
pub(super) struct WorkerTracking {
    pub(super) coverage: Coverage,
    /// Whether the worker has an inbox for the changes of this node's store.
    follows: bool,
    /// The slots of clients that have tracked and were closed.
    closed: Vec<usize>,
    /// The queries that wait until all workers have searched for their recipients.
    searching: Vec<(Asked, Arc<Search>)>,
    /// The connections to which invalidations are redirected, and those among them for which some wait.
    recipients: BTreeMap<usize, Arc<Recipient>>,
    due_recipients: BTreeSet<usize>,
}

impl WorkerTracking {
    /// Has all workers search for the recipient that a query names; returns the query if it names none.
    pub(super) fn search(&mut self, engine: &Engine, mut asked: Asked) -> Option<Asked> {
        let ChannelQuery::Track(tracking, search) = &mut asked.query else { return Some(asked) };
        if tracking.redirection == 0 {
            return Some(asked);
        }
        let workers = engine.shared.mailboxes.len();
        let search = Arc::clone(search.insert(Arc::new(Search {
            session: tracking.redirection,
            asker: engine.publishing.worker as u16,
            unanswered: workers.into(),
            found: OnceLock::new(),
        })));
        (0..workers)
            .for_each(|worker| engine.shared.tracking.notices(worker).searches.push(Arc::clone(&search)));
        engine.wake_for_messages(0..workers as u16);
        self.searching.push((asked, search));
        None
    }

    /// Records that a connection is closed.
    pub(super) fn forget(&mut self, engine: &Engine, slot: usize) {
        if engine.tracker.has(slot) {
            self.closed.push(slot);
        }
        if let Some(recipient) = self.recipients.remove(&slot) {
            recipient.is_gone.store(true, Ordering::Relaxed);
        }
    }
}

impl Connections {
    /// Removes closed clients, answers the searches of all workers, and lets the queries go on whose search has ended.
    pub(super) fn prepare_tracking(&mut self, engine: &mut Engine) {
        let WorkerChannels { tracking, asked, .. } = &mut self.channels;
        tracking.closed.drain(..).for_each(|slot| engine.tracker.remove(slot));
        let searches = mem::take(&mut engine.shared.tracking.notices(self.index).searches);
        for search in searches {
            let mut open = self.slab.iter().filter(|(_, connection)| connection.half_closed_since.is_none());
            if let Some((slot, _)) = open.find(|(_, connection)| connection.session.id == search.session) {
                let new = || Arc::new(Recipient { worker: self.index as u16, slot, ..Recipient::default() });
                search.found.get_or_init(|| Arc::clone(tracking.recipients.entry(slot).or_insert_with(new)));
            }
            if search.unanswered.fetch_sub(1, Ordering::AcqRel) == 1 {
                engine.wake_for_messages([search.asker]);
            }
        }
        let ended =
            tracking.searching.extract_if(.., |(_, search)| search.unanswered.load(Ordering::Acquire) == 0);
        asked.extend(ended.map(|(asked, _)| asked));
    }

    /// Switches tracking on for a client, or gives it other options.
    ///
    /// # Errors
    /// The recipient does not exist, or the worker has too many prefixes.
    pub(super) fn begin_tracking(
        &mut self,
        engine: &mut Engine,
        slot: usize,
        tracking: Box<Tracking>,
        search: Option<&Search>,
    ) -> Result<(), TrackingError> {
        let recipient = search.map(|search| search.found.get().cloned().ok_or(TrackingError::NoRecipient));
        let session = &mut self.slab[slot].session;
        engine.tracker.add((slot, session.id), &tracking, recipient.transpose()?)?;
        // The reads of the same transaction have run already, and were not recorded.
        if session.stage() == Stage::Replying {
            engine.tracker.invalidate_client(slot);
        }
        session.set_tracking(Some(tracking));
        self.channels.tracking.coverage.tell(engine);
        Ok(())
    }

    /// Handles the changes of this node and of others, and reports the former to other nodes.
    pub(super) fn follow_changes(&mut self, engine: &mut Engine, replication: Option<&mut Replication>) {
        let (tracking, changes) = (&mut self.channels.tracking, engine.collect_changes());
        let mut follows = engine.tracker.has_clients();
        if let Some(replication) = replication {
            follows |= replication.report_changes(&changes);
            engine.tracker.report(&replication.take_reported());
            tracking.coverage.check(engine, replication.epoch_and_protocol());
        }
        tracking.coverage.tell(engine);
        if mem::replace(&mut tracking.follows, follows) != follows {
            engine.shared.tracking.set_follows(&engine.shared.store, self.index, follows);
            engine.wake_for_messages(0..engine.shared.mailboxes.len() as u16);
        }
        engine.count_tracked();
    }
}
