//! Passes a client of a ring on to the node that it has named with CAPTURE VIA, as a follower does to its primary.
//!
//! Invariant: the client gets `OK` only after the process that the topology log names has answered the handshake.
//! Otherwise it gets an error, and stays on this node.

use mio::Token;

use crate::clients::task_context::reply_plainly;
use crate::proxy::opening::pass_on;
use crate::proxy::sockets::{PROXY_SOCKETS, tolerate_full_buffers};
use crate::state::features::{Connections, Features, TaskContext};
use crate::state::proxying::{Opening, Proxying};
use annulus_command::Dialect;
use annulus_command::saving_error::SavingError;
use annulus_execute::worker_context::WorkerContext;
use annulus_link::mux_link::Transport;
use annulus_protocol::codec::resp::{RespVersion, reply};
use annulus_protocol::message::trace::WaitReason;
use annulus_reactor::task::{Poll, Task, WhenSilent};
use annulus_shared::mirror::PrimaryAddress;

/// The task of such a client, until it is proxied. It has the other node until it has begun to connect.
pub(crate) struct Relay(Option<PrimaryAddress>);

impl Relay {
    pub(crate) const fn new(member: PrimaryAddress) -> Self {
        Self(Some(member))
    }
}

impl Task<Features> for Relay {
    fn poll(&mut self, context: &mut TaskContext<'_>) -> Poll {
        context.watch_connection();
        let Some(client) = context.client() else { return Poll::Done };
        let now = context.worker.now;
        let proxying = &mut context.connections.slab[client.slot].attachment.proxying;
        if let (Some(member), Some(cluster)) = (self.0.take(), &context.worker.shared.cluster) {
            let registry = context.registry.expect("only blocking commands are polled between requests");
            let opening = Opening::begin(now, cluster, member, registry, Token(PROXY_SOCKETS + client.slot));
            *proxying = opening.ok().map(|opening| Box::new(Proxying::Opening(Box::new(opening))));
        }
        if let Some(Proxying::Opening(opening)) = proxying.as_deref()
            && now < opening.deadline
        {
            let deadline = opening.deadline;
            return context.sleep_until(deadline, WaitReason::Cluster);
        }
        *proxying = None;
        reply_plainly(context, Dialect::Resp(RespVersion::Two), &Err(SavingError::MemberUnreached.into()))
    }

    fn uses_store(&self) -> bool {
        false
    }

    fn when_silent(&self) -> WhenSilent {
        WhenSilent::Skipped
    }
}

/// Goes on with the handshake, and proxies the client when that is complete. After a failure it is not proxied.
pub(crate) fn greet_member(connections: &mut Connections, worker: &mut WorkerContext, slot: usize) {
    let connection = &mut connections.slab[slot];
    let (Some(Proxying::Opening(opening)), Some(cluster)) =
        (connection.attachment.proxying.as_deref_mut(), &worker.shared.cluster)
    else {
        return;
    };
    match opening.is_welcomed(cluster) {
        Ok(false) => return,
        Ok(true) if !connection.session.closing && connection.session.is_authenticated() => {}
        _ => connection.attachment.proxying = None,
    }
    let Some(Proxying::Opening(opening)) = connection.attachment.proxying.take().map(|proxying| *proxying)
    else {
        return;
    };
    let Opening { wire, primary: member, .. } = *opening;
    let Some(mut stream) = wire.into_stream() else { return };
    tolerate_full_buffers(&mut stream);
    pass_on(connections, worker, slot, Transport::Socket(stream), member);
    let mut output = connections.take_output(slot);
    reply::ok(output.bytes());
    connections.send_unless_pending(worker, slot, output);
}
