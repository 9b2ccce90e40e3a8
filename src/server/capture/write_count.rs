//! Counts the requests that may change keys or libraries, while `annulus import` or `annulus export` fills this node.
//!
//! Invariant: every such request that is sent after the reply to `CAPTURE COUNT` is counted before its own reply,
//! unless its connection has said `CAPTURE OWN` during this count. A request counts whether it changes anything or not.
//! The sessions of a node that counts are observed, as under MONITOR, so other nodes test nothing for it.

use std::sync::Arc;

use crate::execute::engine::Engine;
use crate::session::Session;
use crate::session::transaction::Stage;
use crate::shared::Shared;
use crate::shared::client_pause::Paused;
use crate::worker::batch::{Ran, Request};

impl Shared {
    pub(super) fn begin_write_count(&self, session: &mut Session) {
        self.write_count.begin(Arc::downgrade(session.capture.count_owner.insert(Arc::default())));
        self.users.review_sessions();
    }

    pub(crate) fn end_write_count(&self) {
        if self.write_count.end() {
            self.users.review_sessions();
        }
    }

    pub(crate) fn count_write(&self, session: &Session) {
        let has_ended = self.write_count.add(session.capture.own_count);
        if has_ended {
            self.users.review_sessions();
        }
    }
}

impl Ran<'_> {
    /// Whether a request that is about to run must be counted, as are all that a pause of writes would hold back.
    #[cold]
    pub(crate) fn is_counted(&self, engine: &Engine, session: &Session, request: &Request) -> bool {
        // An EXEC that is replying has run.
        session.are_writes_counted()
            && session.stage() != Stage::Replying
            && self.weakest_pause(&engine.shared, session, request) == Some(Paused::Writes)
    }
}
