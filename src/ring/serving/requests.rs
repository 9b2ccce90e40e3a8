//! Serves single requests on the replica of this node.

use annulus_cluster::replica::Replica;
use annulus_cluster::view::RoutingView;
use annulus_core::types::WallTime;
use annulus_protocol::codec::FrameLimits;
use annulus_protocol::codec::frame::{Split, split_frame};
use annulus_protocol::codec::peer::{PeerMessage, decode_peer};
use annulus_protocol::message::peer::{ReplicaRefusal, ReplicaRequest, ReplicaResponse, ReplicaResult};
use annulus_shared::cluster::ClusterHandle;
use annulus_store::replica::for_request::SharingCells;
use annulus_store::{Shareable, Store};

/// The state that is needed to serve requests.
#[derive(Clone, Copy)]
pub(crate) struct LocalReplica<'r> {
    pub(crate) cluster: &'r ClusterHandle,
    pub(crate) replica: &'r Replica,
    pub(crate) store: &'r Store,
    pub(crate) wall: WallTime,
}

/// Serves a request. If its version is close to the persisted clock bound, has the bound raised; never for a refused
/// request. Request and answer each come with the bytes that their value may be a part of.
#[inline]
pub(crate) fn serve_request(
    request: &ReplicaRequest<'_>,
    shareable: Shareable<'_>,
    LocalReplica { cluster, replica, store, wall }: LocalReplica<'_>,
    view: &RoutingView,
    reply: impl FnOnce(&ReplicaResponse<'_>, Shareable<'_>),
) {
    if view.receiving.is_some() && view.may_show_leftover(request, cluster.cleaned(), store) {
        // The coordinator asks again, as it does when a node is late.
        let result = ReplicaResult::Refused(ReplicaRefusal::Epoch(replica.epoch));
        return reply(&ReplicaResponse { operation: request.operation, result }, Shareable(None));
    }
    let later =
        request.task.version().is_some_and(|version| version.stamp.wall() > cluster.wanted_clock_bound());
    let cells = SharingCells::new(store, shareable);
    let (refused, waits) = replica.serve(request, &cells, wall, |answer| {
        reply(&answer, cells.found());
        match answer.result {
            ReplicaResult::Refused(refusal) => (true, refusal == ReplicaRefusal::ClockBound),
            ReplicaResult::Superseded { .. } => (true, false),
            _ => (false, false),
        }
    });
    let needed = if waits || later && !refused { replica.bound_needed(request, wall) } else { None };
    match needed {
        Some(time) if waits => cluster.request_clock_bound_now(time),
        Some(time) => cluster.want_clock_bound(time),
        None => {}
    }
}

/// Decodes the message at the beginning of `bytes`, which this node has encoded itself; also returns its length.
pub(crate) fn next_message<'a>(bytes: &'a [u8], limits: &FrameLimits) -> Option<(PeerMessage<'a>, usize)> {
    let Ok(Split::Frame(frame)) = split_frame(bytes, limits) else { return None };
    let message = decode_peer(frame, limits).expect("the coordinator's limits are the replica's");
    Some((message, frame.bytes_total()))
}
