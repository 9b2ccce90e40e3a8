//! The state of proxying clients to another node. The folder `proxy` acts on it.

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use slab::Slab;

use crate::state::proxy_meter::ProxyMeter;
use annulus_cluster::link::{GrantedLease, PrimaryLease};
use annulus_core::types::Timestamp;
use annulus_link::Wire;
use annulus_link::mux_link::{MuxLinkEnd, Transport};
use annulus_protocol::codec::handshake::Handshake;
use annulus_reactor::connection::ConnectionId;
use annulus_reactor::scheduler::WaitList;
use annulus_shared::Shared;
use annulus_shared::mirror::kills::Kill;
use annulus_shared::mirror::listing::Listing;
use annulus_shared::mirror::mux_link_places::MuxLinkPlace;
use annulus_shared::mirror::{PrimaryAddress, WorkerRole};
use annulus_shared::session::moved::MovedSession;
use annulus_shared::session::proxied::Credentials;

/// The pause after a worker has failed to open a connection to the primary.
const RETRY_INTERVAL: Duration = Duration::from_millis(20);

/// The pause after a worker has failed to open its mux link while no client waits for it.
const IDLE_RETRY_INTERVAL: Duration = Duration::from_millis(200);

/// No step of a hand-over waits longer for one connection. The margin is for commands that have waited for large ones.
const CONNECTION_WAIT_MAX: Duration = Duration::from_millis(500);

pub(crate) const NEVER: Timestamp = Timestamp(u64::MAX);

/// A connection's part in proxying a client.
pub(crate) enum Proxying {
    /// On a follower, while the client waits for a connection of its own to a primary that has no mux links. A ring
    /// relays a client in the same three states.
    Opening(Box<Opening>),
    /// On a follower, once the client is proxied.
    Open(Upstream),
    /// On the primary, with what the follower has seen of the client, and the last kill that it had applied.
    Arrived { credentials: Credentials, last_kill: u64 },
    /// On the primary, until a session that has moved has arrived.
    Resuming,
    /// On a primary that hands over, until the follower has marked the end of the client's bytes.
    HandedBack(Box<MovedSession>, Timestamp),
    /// On the node of the client, with the session that a primary has handed back at this time.
    Held(Box<MovedSession>, Timestamp),
}

/// What a worker knows of the primary, and its clients that depend on it.
pub(crate) struct Proxy {
    /// The role that the worker acts on, and the number of the change that brought it.
    pub(crate) role: WorkerRole,
    pub(crate) change: u64,
    /// When the worker has begun to act on it.
    pub(crate) role_since: Timestamp,
    /// The bytes of the bulky sessions that it has handed back since.
    pub(crate) bulky_bytes: usize,
    /// The number of the last change that has closed the bound connections.
    pub(crate) closed_in: u64,
    /// Whether the worker has yet to report that it has carried out this change.
    pub(crate) is_adopting: bool,
    /// Whether commands of bound sessions may be under way.
    pub(crate) has_served: bool,
    /// The tasks of the connections whose next request waits for a primary.
    pub(crate) waiting: WaitList,
    /// The clients whose proxying this node or their primary is ending.
    pub(crate) ending: Vec<ConnectionId>,
    /// The clients whose sessions wait for the next primary.
    pub(crate) held: Vec<ConnectionId>,
    pub(crate) mux_links: Slab<MuxLink>,
    /// The connection that becomes this worker's mux link to the primary.
    pub(crate) opening: Option<Box<Opening>>,
    /// The number of the last kill that the worker has applied and sent on.
    pub(crate) last_kill: u64,
    /// No connection to the primary is opened before this time, because one has failed.
    pub(crate) retry_at: Timestamp,
    /// When the worker polls all this without an event.
    pub(crate) next_at: Timestamp,
}

impl Default for Proxy {
    fn default() -> Self {
        Self {
            role: WorkerRole::default(),
            change: 0,
            role_since: Timestamp::default(),
            bulky_bytes: 0,
            closed_in: 0,
            is_adopting: false,
            has_served: false,
            waiting: WaitList::default(),
            ending: Vec::new(),
            held: Vec::new(),
            mux_links: Slab::new(),
            opening: None,
            last_kill: 0,
            retry_at: Timestamp::default(),
            next_at: NEVER,
        }
    }
}

impl Proxy {
    /// The last change of roles and the last kill that the worker has applied.
    pub(crate) const fn applied(&self) -> (u64, u64) {
        (self.change, self.last_kill)
    }

    /// Whether this worker may change the store on its own account.
    pub(crate) fn serves(&self) -> bool {
        self.role == WorkerRole::Serves
    }

    /// Whether blocked clients must take nothing, because sessions are moving.
    pub(crate) const fn holds_tries(&self) -> bool {
        matches!(self.role, WorkerRole::HandsBack(_) | WorkerRole::Gathers(_))
    }

    /// Whether this node is a primary that hands over.
    pub(crate) const fn hands_over(&self) -> bool {
        matches!(self.role, WorkerRole::Drains | WorkerRole::HandsBack(_))
    }

    /// Whether the present step of a hand-over has waited long enough for single connections.
    pub(crate) fn is_overdue(&self, now: Timestamp) -> bool {
        now >= self.role_since.after(CONNECTION_WAIT_MAX)
    }

    pub(crate) fn poll_by(&mut self, at: Timestamp) {
        self.next_at = self.next_at.min(at);
    }

    /// The mux link on which a follower proxies further clients.
    pub(crate) fn outbound(&mut self) -> Option<(&MuxLinkEnd, &mut Outbound)> {
        self.mux_links.iter_mut().find_map(|(_, mux_link)| match &mut mux_link.side {
            Side::Follower(outbound) if !outbound.lease.is_withdrawn() => Some((&mux_link.end, outbound)),
            _ => None,
        })
    }

    /// Delays the next connection to the primary, because one has failed.
    pub(crate) fn pause_opening(&mut self, now: Timestamp) {
        self.retry_at = now.after(RETRY_INTERVAL);
        self.poll_by(if self.waiting.is_empty() { now.after(IDLE_RETRY_INTERVAL) } else { self.retry_at });
    }
}

/// The link that carries all proxied clients between one worker of a follower and one of the primary.
pub(crate) struct MuxLink {
    pub(crate) end: MuxLinkEnd,
    pub(crate) peer: Option<SocketAddr>,
    pub(crate) side: Side,
    /// The kills that the other end has not answered; `None` until the first knock, before which a primary is silent.
    pub(crate) kills: Option<VecDeque<SentKill>>,
}

/// Which end of a mux link this node is.
pub(crate) enum Side {
    Follower(Outbound),
    Primary(Inbound),
}

pub(crate) struct Outbound {
    pub(crate) primary: PrimaryAddress,
    /// The last knock that was sent, and the last one that was answered.
    pub(crate) knocked: Timestamp,
    pub(crate) admitted: Option<Timestamp>,
    /// It is withdrawn when this node begins to end the mux link.
    pub(crate) lease: GrantedLease,
    /// The term for whose sessions the primary waits, until it is answered.
    pub(crate) gathers: Option<u64>,
    /// It is there while the primary has a monitor.
    pub(crate) monitor_relay: Option<MonitorRelay>,
    /// The timeout of idle clients that the primary was last sent.
    pub(crate) idle_timeout_s: Option<u64>,
}

pub(crate) struct Inbound {
    pub(crate) follower: Handshake,
    /// Whether the topology log still had that process when the last probe was due.
    pub(crate) is_present: bool,
    /// The last knock, until it is answered.
    pub(crate) knock: Option<Timestamp>,
    pub(crate) lease: PrimaryLease,
    /// The last term for whose sessions the follower was asked, and its answer until all of them have arrived.
    pub(crate) gathers: u64,
    pub(crate) gathered: Option<(u64, (u16, u16))>,
    /// The questions for CLIENT LIST that the follower has not answered.
    pub(crate) listings: VecDeque<Arc<Listing>>,
    /// Whether the follower was told that this node has a monitor.
    pub(crate) is_monitored: bool,
    /// The follower's timeout of idle clients, where 0 means never; `None` if its release does not send it.
    pub(crate) idle_timeout_s: Option<u64>,
    /// Until when replies for its clients may be on their way.
    pub(crate) used_until: Timestamp,
    pub(crate) _place: MuxLinkPlace,
}

pub(crate) struct SentKill {
    pub(crate) number: u64,
    pub(crate) kill: Arc<Kill>,
    /// Whether the reply to the command waits for the answer.
    pub(crate) is_awaited: bool,
}

/// A connection to the primary whose handshake is not answered yet.
pub(crate) struct Opening {
    pub(crate) wire: Wire,
    pub(crate) primary: PrimaryAddress,
    /// When it is given up.
    pub(crate) deadline: Timestamp,
}

/// The state of the direction towards the primary.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Sending {
    Open,
    /// No further byte of the client is sent, and the primary has yet to learn that.
    Closing,
    Closed,
}

/// How far a primary has given a session back.
pub(crate) enum HandBack {
    None,
    /// Its last replies are arriving.
    Invocation,
    /// These bytes of the session have arrived.
    Returning(Vec<u8>),
}

/// A follower's way to the primary for one client.
pub(crate) struct Upstream {
    pub(crate) stream: Transport,
    pub(crate) primary: PrimaryAddress,
    /// The unsent part of the encoded session, which precedes the client's bytes.
    pub(crate) session: Vec<u8>,
    pub(crate) sending: Sending,
    /// Whether the socket may have bytes to read.
    pub(crate) readable: bool,
    /// Whether the primary has closed, so that a short read does not mean that the socket is empty.
    pub(crate) read_closed: bool,
    /// If this node ends the proxying, since when the primary has been silent.
    pub(crate) silent_since: Option<Timestamp>,
    pub(crate) hand_back: HandBack,
    /// The bytes that have arrived since the hand-back began.
    pub(crate) handed_back_bytes: usize,
    pub(crate) meter: Box<ProxyMeter>,
}

/// While a mux link has this, all workers of the follower make lines.
pub(crate) struct MonitorRelay(Arc<Shared>);

impl MonitorRelay {
    pub(crate) fn new(shared: &Arc<Shared>) -> Self {
        shared.monitors.relays.fetch_add(1, Ordering::Relaxed);
        shared.users.review_sessions();
        Self(Arc::clone(shared))
    }
}

impl Drop for MonitorRelay {
    fn drop(&mut self) {
        self.0.monitors.relays.fetch_sub(1, Ordering::Relaxed);
        self.0.users.review_sessions();
    }
}
