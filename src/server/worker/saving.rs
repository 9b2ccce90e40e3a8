//! Replies that wait until the changes that they depend on are saved.
//!
//! Invariant: a reply leaves the node only when everything is saved that its request has changed or seen. Until then
//! its connection executes nothing further. Without a commit log no reply waits.

use std::collections::VecDeque;

use crate::server::execute::engine::Engine;
use crate::server::worker::connections::Connections;

/// A connection that waits.
struct Held {
    /// The group of changes that must be saved.
    group: u64,
    slot: usize,
    session: u64,
}

/// The connections of a worker that wait, in the order of their groups.
#[derive(Default)]
pub(super) struct HeldReplies {
    queue: VecDeque<Held>,
}

impl Connections {
    /// Has the replies of a connection wait for what this thread has changed or seen since the last call.
    #[inline]
    pub(super) fn hold(&mut self, engine: &Engine, slot: usize) {
        let journal = engine.shared.store.journal();
        if !journal.is_on() {
            return;
        }
        let session = &mut self.slab[slot].session;
        if session.awaits_sync {
            journal.note_all_relied_on();
            // A long command makes further changes.
            session.awaits_sync = session.waiting;
        }
        if let Some(group) = journal.take_awaited() {
            self.hold_until(slot, group);
        }
    }

    #[cold]
    fn hold_until(&mut self, slot: usize, group: u64) {
        let connection = &mut self.slab[slot];
        // A later one of the others may have come first: then this one waits a little longer.
        let group = self.held.queue.back().map_or(group, |last| last.group.max(group));
        if group > connection.unsaved {
            connection.unsaved = group;
            self.held.queue.push_back(Held { group, slot, session: connection.session.id });
        }
    }

    /// Whether some need not wait any more.
    #[inline]
    fn has_saved(&self, engine: &Engine) -> bool {
        self.held.queue.front().is_some_and(|held| held.group <= engine.shared.store.journal().saved())
    }

    /// Sends the replies that need not wait any more.
    #[inline]
    pub(super) fn release_saved(&mut self, engine: &mut Engine) {
        while self.has_saved(engine) {
            self.release_first(engine);
        }
    }

    fn release_first(&mut self, engine: &mut Engine) {
        let Some(Held { group, slot, session }) = self.held.queue.pop_front() else { return };
        let connection = self.slab.get_mut(slot);
        let Some(connection) = connection.filter(|at| at.session.id == session && at.unsaved == group) else {
            return;
        };
        connection.unsaved = 0;
        self.write(engine, slot);
        self.settle(engine, slot);
    }

    /// Asks to be woken when changes are saved, if a reply waits for them, or `others` do.
    #[inline]
    pub(super) fn ask_to_save(&self, engine: &Engine, others: bool) {
        if !self.held.queue.is_empty() || others {
            engine.shared.saving.ask(self.index);
        }
    }
}
