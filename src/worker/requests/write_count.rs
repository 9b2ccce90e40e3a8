//! Counts the requests that may change keys or libraries, while `annulus import` or `annulus export` fills this node.
//!
//! Invariant: every such request that is sent after the reply to `CAPTURE COUNT` is counted before its own reply,
//! unless its connection has said `CAPTURE OWN` during this count. A request counts whether it changes anything or not.
//! The sessions of a node that counts are observed, as under MONITOR, so other nodes test nothing for it.

use crate::requests::batch::{Pipeline, Request};
use annulus_execute::worker_context::WorkerContext;
use annulus_shared::clients::pause::Paused;
use annulus_shared::session::Session;
use annulus_shared::session::transaction::Stage;

impl Pipeline<'_> {
    /// Whether a request that is about to run must be counted, as are all that a pause of writes would hold back.
    #[cold]
    pub(crate) fn is_counted(&self, worker: &WorkerContext, session: &Session, request: &Request) -> bool {
        // An EXEC that is replying has run.
        session.are_writes_counted()
            && session.stage() != Stage::Replying
            && self.weakest_pause(&worker.shared, session, request) == Some(Paused::Writes)
    }
}
