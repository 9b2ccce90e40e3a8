//! Carries CLIENT KILL to the connections that other members have not proxied.
//!
//! Invariant: every mux link carries every kept kill once in each direction, and before the admission of a later
//! client. A session that was on its way meanwhile is checked when it arrives. So a connection is closed wherever it
//! is.

use std::mem;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use crate::clients::killing::kill_clients;
use crate::state::features::Connections;
use crate::state::layout::Layout;
use crate::state::proxying::{MuxLink, SentKill, Side};
use annulus_core::seeded_bug::seeded_bug;
use annulus_core::types::Timestamp;
use annulus_execute::worker_context::WorkerContext;
use annulus_link::LinkError;
use annulus_protocol::codec::mux_link::MuxFrame;
use annulus_shared::messages::wake_all;
use annulus_shared::mirror::kills::Kill;
use annulus_shared::session::client_filter::ClientFilter;

/// Makes a kill known to all workers. It has an age if another node has sent it.
fn publish(worker: &WorkerContext, id: u64, filter: ClientFilter, age_ns: Option<u64>) -> Arc<Kill> {
    let shared = &worker.shared;
    let now = worker.time.now();
    let before = shared.kills.last();
    let kill = shared.kills.add(Kill::new(id, filter, now, age_ns, shared.mailboxes.len()), now);
    if shared.kills.last() != before {
        wake_all(&shared.mailboxes);
    }
    kill
}

impl Layout {
    /// Has the other nodes carry out a kill, if they act as one server. This must precede the scatter-gather on this
    /// node.
    pub(crate) fn spread_kill(&self, worker: &WorkerContext, filter: &ClientFilter) -> Option<Arc<Kill>> {
        seeded_bug!(KillStaysOnPrimary => return None);
        matches!(self, Self::Mirror(_)).then(|| publish(worker, fastrand::u64(..), filter.clone(), None))
    }
}

impl SentKill {
    pub(super) fn end_wait(self) {
        self.kill.outstanding.fetch_sub(self.is_awaited.into(), Ordering::AcqRel);
    }
}

impl MuxLink {
    fn send_kill(&mut self, now: Timestamp, number: u64, kill: &Arc<Kill>) {
        let Some(unanswered) = &mut self.kills else { return };
        // The reply does not wait for a follower that has been silent already.
        let is_awaited = matches!(&self.side, Side::Primary(inbound) if now < inbound.lease.until());
        kill.outstanding.fetch_add(is_awaited.into(), Ordering::AcqRel);
        unanswered.push_back(SentKill { number, kill: Arc::clone(kill), is_awaited });
        let filter = postcard::to_vec(&kill.filter).expect("a vector has room");
        self.end.send(&MuxFrame::Kill { id: kill.id, age_ns: kill.age_ns(now), filter: &filter });
    }
}

/// Applies the kills that this worker has not seen, and sends them on.
pub(super) fn catch_up_on_kills(connections: &mut Connections, worker: &WorkerContext) {
    let kills = &worker.shared.kills;
    let last = worker.shared.kills.last();
    for (number, kill) in kills.between(mem::replace(&mut connections.service.proxy.last_kill, last), last) {
        if !kill.is_own {
            let closed = kill_clients(connections, worker, &kill.filter, |session| {
                kill.concerns(session.details.connected_at)
            });
            kill.closed[connections.index].fetch_add(closed, Ordering::Relaxed);
        }
        connections
            .service
            .proxy
            .mux_links
            .iter_mut()
            .for_each(|(_, mux_link)| mux_link.send_kill(worker.now, number, &kill));
        kill.outstanding.fetch_sub(1, Ordering::AcqRel);
    }
}

/// Sends all kept kills on a mux link, unless it has had them.
pub(super) fn send_kept_kills(connections: &mut Connections, worker: &WorkerContext, key: usize) {
    let mux_link = &mut connections.service.proxy.mux_links[key];
    if mux_link.kills.is_none() {
        mux_link.kills.get_or_insert_default();
        seeded_bug!(MissedKillForgotten => return);
        for (number, kill) in worker.shared.kills.between(0, connections.service.proxy.last_kill) {
            mux_link.send_kill(worker.now, number, &kill);
        }
    }
}

pub(super) fn handle_kill(
    connections: &mut Connections,
    worker: &WorkerContext,
    key: usize,
    id: u64,
    age_ns: u64,
    filter: &[u8],
) -> Result<(), LinkError> {
    let filter = postcard::from_bytes(filter).map_err(|_| LinkError::Misplaced)?;
    let kill = publish(worker, id, filter, Some(age_ns));
    catch_up_on_kills(connections, worker);
    let closed = if kill.is_own { 0 } else { kill.closed[connections.index].swap(0, Ordering::Relaxed) };
    connections.service.proxy.mux_links[key].end.send(&MuxFrame::Killed(closed));
    Ok(())
}

pub(super) fn handle_killed(connections: &mut Connections, key: usize, count: u64) -> Result<(), LinkError> {
    let unanswered = connections.service.proxy.mux_links[key].kills.as_mut().ok_or(LinkError::Misplaced)?;
    let sent = unanswered.pop_front().ok_or(LinkError::Misplaced)?;
    sent.kill.closed[connections.index].fetch_add(count, Ordering::Relaxed);
    sent.end_wait();
    Ok(())
}

/// The number of the last kill that the other end of a mux link has applied before its present frame.
pub(super) fn last_answered_kill(connections: &Connections, key: usize) -> u64 {
    let first = connections.service.proxy.mux_links[key].kills.iter().flatten().next();
    first.map_or(connections.service.proxy.last_kill, |sent| sent.number - 1)
}
