//! Where the requests of a session run: on this node's store, at the replicas of their keys, or on a primary.

use bytes::Bytes;

use crate::requests::batch::{Kind, Pipeline, Request};
use crate::requests::outlook::outlook;
use crate::state::features::{Attachment, Connection};
use crate::state::layout::Layout;
use annulus_core::types::KeyHash;
use annulus_execute::worker_context::WorkerContext;
use annulus_reactor::net::output::Output;
use annulus_ring::{Client, Dispatch, begin_native};
use annulus_shared::mirror::WorkerRole;
use annulus_shared::session::binding::Binding;
use annulus_shared::session::{Replies, Session};

impl Layout {
    /// Reads the clock, if the following requests will wait for their replicas.
    #[inline]
    pub(crate) fn begin_batch(&self, worker: &mut WorkerContext) {
        if let Self::Ring(_) = self {
            worker.batch_at = worker.time.now();
        }
    }

    /// Lets the requests that run next share the long values in `input`.
    #[cold]
    pub(crate) fn share_input(&mut self, worker: &mut WorkerContext, input: Option<&Bytes>) {
        worker.long_input = input.cloned();
        if let Some(ring) = self.ring_mut() {
            ring.share_input(input);
        }
    }

    #[inline]
    pub(crate) fn apply_default_level(&self, session: &mut Session) {
        if let Some(ring) = self.ring() {
            session.follow_default(ring.default_level);
        }
    }

    /// Whether this node runs the session's next requests itself.
    #[cold]
    pub(crate) fn serves_here(&self, session: &Session) -> bool {
        match (self, session.binding()) {
            (Self::Mirror(mirror), Binding::Unbound | Binding::Refused(_)) => {
                mirror.handle().role().0 == WorkerRole::Serves
            }
            (_, binding) => binding != Binding::Draining,
        }
    }

    /// Starts an admitted request at the replicas of its keys, unless it runs on this worker.
    #[inline]
    pub(crate) fn dispatch(
        &mut self,
        worker: &mut WorkerContext,
        pipeline: &Pipeline<'_>,
        connection: &mut Connection,
        output: &mut Output,
        request: &Request,
    ) -> Dispatch {
        let Some(ring) = self.ring_mut().filter(|_| connection.session.is_authenticated()) else {
            return Dispatch::Local;
        };
        let silent = connection.session.replies() != Replies::All;
        let hash = request.hash.unwrap_or(KeyHash(0));
        let input = &pipeline.input[request.start..];
        let Connection { session, attachment: Attachment { pending_replies, .. }, received_at, .. } =
            connection;
        let received = *received_at;
        let outlook = &|| {
            let requests = &pipeline.batch.requests[pipeline.requests.clone()];
            outlook(&requests[requests.partition_point(|it| it.start < request.start)..])
        };
        let mut client =
            Client { slot: pipeline.slot, session, pending_replies, received, out: output, silent, outlook };
        let mut dispatcher = ring.dispatcher(worker, &mut client);
        let begun = match request.kind {
            Kind::Command(id) => dispatcher.begin(id, &pipeline.arguments(request), hash),
            Kind::Frame => begin_native(&mut dispatcher, input, &pipeline.batch.frame_limits, hash),
            Kind::UnknownCommand | Kind::Preamble => dispatcher.begin_other(),
        };
        // Work on a long value may have been done at once.
        worker.yields_connection |= ring.charge(&mut worker.budget);
        begun
    }
}
