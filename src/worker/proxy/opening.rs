//! Opens a follower's mux link to the primary, and proxies the clients that wait.
//!
//! Invariant: no byte of a client is sent before the process that the role names has shown that it lives, after the
//! client began to wait. Until then a failure costs the client nothing but time, and it can reach the next primary.

use std::io::{self, ErrorKind};
use std::sync::atomic::Ordering;

use mio::Token;

use crate::proxy::idle_timeout::send_idle_timeout;
use crate::proxy::kills::send_kept_kills;
use crate::proxy::sessions::encode_proxied;
use crate::proxy::sockets::{OPENING, add_mux_link, next_mux_link_token};
use crate::state::features::Connections;
use crate::state::proxying::{Opening, Outbound, Proxying, Side, Upstream};
use annulus_cluster::link::GrantedLease;
use annulus_core::seeded_bug::seeded_bug;
use annulus_core::types::Timestamp;
use annulus_execute::worker_context::WorkerContext;
use annulus_link::config::HANDSHAKE_TIMEOUT;
use annulus_link::mux_link::Transport;
use annulus_link::{LinkError, Wire};
use annulus_machine::process::spares_files_and_links;
use annulus_machine::sockets::{Registry, TcpStream};
use annulus_protocol::codec::handshake::{
    Handshake, LinkRefusal, Purpose, decode_handshake, encode_handshake,
};
use annulus_protocol::codec::mux_link::MuxFrame;
use annulus_reactor::connection::BOTH_WAYS;
use annulus_reactor::net::stream::Stream;
use annulus_shared::cluster::ClusterHandle;
use annulus_shared::mirror::{PrimaryAddress, WorkerRole};
use annulus_shared::session::readiness::Readiness;

impl Opening {
    pub(crate) fn begin(
        now: Timestamp,
        cluster: &ClusterHandle,
        primary: PrimaryAddress,
        registry: &Registry,
        token: Token,
    ) -> io::Result<Self> {
        let mut socket = TcpStream::connect(primary.peers)?;
        let purpose = if token == Token(OPENING) { Purpose::MuxLink } else { Purpose::Pass };
        if purpose == Purpose::Pass && !spares_files_and_links(&socket) {
            return Err(io::Error::other("a relayed client takes two files: raise the limit of open files"));
        }
        registry.register(&mut socket, token, BOTH_WAYS)?;
        let mut wire = Wire::new(Stream::connect(socket, cluster.identity.get())?);
        wire.output().extend(encode_handshake(&Handshake { purpose, ..cluster.own }));
        Ok(Self { wire, primary, deadline: now.after(HANDSHAKE_TIMEOUT) })
    }

    /// Goes on with the handshake, and returns whether it is complete.
    pub(crate) fn is_welcomed(&mut self, cluster: &ClusterHandle) -> Result<bool, LinkError> {
        let wire = &mut self.wire;
        if let Some(error) = wire.socket().take_error()? {
            return Err(error.into());
        }
        match wire.flush() {
            // An event follows when the socket is connected.
            Err(error) if error.kind() == ErrorKind::NotConnected => return Ok(false),
            result => _ = result?,
        }
        let ended = wire.receive();
        let Some((bytes, _)) = wire.take_handshake() else { return Ok(ended.map(|_| false)?) };
        let theirs = decode_handshake(&bytes)?;
        match theirs.purpose {
            Purpose::Welcome => cluster.accept(&theirs, &wire.principal()).map_err(LinkError::Refused)?,
            Purpose::Refused(reason) => return Err(LinkError::Refused(reason)),
            _ => return Err(LinkError::Misplaced),
        }
        if (theirs.node, theirs.process_id) != (self.primary.node, self.primary.process_id) {
            return Err(LinkError::Refused(LinkRefusal::OtherProcess));
        }
        ended?;
        wire.socket().set_nodelay(true)?;
        Ok(true)
    }
}

/// Sees to it that a follower's worker has a mux link. It needs one without clients too, to learn of kills.
pub(super) fn keep_mux_link(connections: &mut Connections, worker: &WorkerContext, registry: &Registry) {
    let (WorkerRole::Passes(primary), Some(cluster)) =
        (connections.service.proxy.role, &worker.shared.cluster)
    else {
        return;
    };
    let is_stopping = worker.shared.run.stopping.load(Ordering::Relaxed);
    if connections.service.proxy.outbound().is_some() || is_stopping {
        return;
    }
    if worker.now < connections.service.proxy.retry_at {
        connections.service.proxy.poll_by(connections.service.proxy.retry_at);
    } else if let Err(error) = open_mux_link(connections, worker, cluster, registry, primary) {
        pause_after(connections, worker.now, &error);
    }
}

fn open_mux_link(
    connections: &mut Connections,
    worker: &WorkerContext,
    cluster: &ClusterHandle,
    registry: &Registry,
    primary: PrimaryAddress,
) -> Result<(), LinkError> {
    let mut opening = match connections.service.proxy.opening.take() {
        Some(opening) => opening,
        None => Box::new(Opening::begin(worker.now, cluster, primary, registry, Token(OPENING))?),
    };
    if !opening.is_welcomed(cluster)? {
        if worker.now >= opening.deadline {
            return Err(LinkError::Kernel(ErrorKind::TimedOut.into()));
        }
        connections.service.proxy.poll_by(opening.deadline);
        connections.service.proxy.opening = Some(opening);
        return Ok(());
    }
    let mut stream = opening.wire.into_stream().ok_or(LinkError::Hasty)?;
    let now = worker.now;
    registry.deregister(stream.socket())?;
    registry.register(stream.socket(), next_mux_link_token(connections), BOTH_WAYS)?;
    let outbound = Outbound {
        primary,
        knocked: now,
        admitted: None,
        lease: GrantedLease::default(),
        gathers: None,
        monitor_relay: None,
        idle_timeout_s: None,
    };
    let key = add_mux_link(connections, stream, Side::Follower(outbound));
    connections.service.proxy.mux_links[key].end.send(&MuxFrame::Knock(now));
    send_kept_kills(connections, worker, key);
    send_idle_timeout(connections, worker);
    Ok(())
}

/// Proxies a client that has waited `since` then, or knocks for it. Returns whether it is proxied.
pub(super) fn pass_on_mux_link(
    connections: &mut Connections,
    worker: &WorkerContext,
    slot: usize,
    since: Timestamp,
    is_overdue: bool,
) -> bool {
    let is_admitted = is_admitted(connections, worker, since, is_overdue);
    if let Some((end, outbound)) = connections.service.proxy.outbound().filter(|_| is_admitted) {
        let mux_stream = end.open(slot);
        let primary = outbound.primary;
        pass_on(connections, worker, slot, Transport::MuxStream(mux_stream), primary);
    }
    is_admitted
}

/// Whether the primary takes a client that has waited `since` then. If not, it is asked.
pub(super) fn is_admitted(
    connections: &mut Connections,
    worker: &WorkerContext,
    since: Timestamp,
    is_overdue: bool,
) -> bool {
    let Some((end, outbound)) = connections.service.proxy.outbound() else { return false };
    // If the heartbeats go on, the primary's worker is only busy, and the client waits for it as a direct one does.
    let is_heard = || worker.shared.mirror.as_ref().is_some_and(|mirror| mirror.status().is_ready);
    let is_admitted = outbound.admitted.is_some_and(|knock| since <= knock || is_overdue && is_heard());
    seeded_bug!(ProxiedWithoutAdmission => let is_admitted = true);
    if !is_admitted && outbound.knocked < since {
        outbound.knocked = worker.now.max(since);
        end.send(&MuxFrame::Knock(outbound.knocked));
    }
    is_admitted
}

pub(crate) fn pass_on(
    connections: &mut Connections,
    worker: &WorkerContext,
    slot: usize,
    transport: Transport,
    primary: PrimaryAddress,
) {
    connections.leave_task(worker.now, slot);
    let connection = &mut connections.slab[slot];
    if let Some(tap) = connection.stream.tap() {
        let unwritten_bytes = connection.output.as_ref().map_or(0, |output| output.waiting_bytes());
        tap.record_proxied(connection.input.len(), unwritten_bytes);
    }
    let session = encode_proxied(connection, worker);
    let upstream = Upstream::new(transport, primary, session, connection);
    connection.attachment.proxying = Some(Box::new(Proxying::Open(upstream)));
    connection.session.readiness = Readiness::PassedOn;
}

fn pause_after(connections: &mut Connections, now: Timestamp, error: &LinkError) {
    connections.service.proxy.pause_opening(now);
    let is_usual_in_failover = match error {
        LinkError::Kernel(kernel) => error.is_goodbye() || kernel.kind() == ErrorKind::ConnectionRefused,
        other => matches!(other, LinkError::Refused(LinkRefusal::OtherProcess)),
    };
    if !is_usual_in_failover && let WorkerRole::Passes(primary) = connections.service.proxy.role {
        connections.limited_log.log(now, "the primary", Some(primary.peers), error);
    }
}
