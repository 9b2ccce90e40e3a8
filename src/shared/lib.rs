//! State that all threads of a node share, and messages between them.
//!
//! Invariant: the state is lock-free or constant; the few locks are for rare events, and for channels.

#![expect(missing_docs, reason = "no user sees this crate, and its fields and accessors name themselves")]

pub mod addressed;
pub mod background;
pub mod channels;
pub mod clients;
pub mod cluster;
pub mod config;
pub mod description;
pub mod found_store;
pub mod freeing;
mod kept_settings;
mod measured_memory;
pub mod messages;
pub mod mirror;
pub mod offload;
pub mod program_memory;
pub mod programs;
pub mod run;
pub mod saving;
pub mod session;
pub mod statistics;
mod stopping;
pub mod time;
pub mod users;
pub mod waiters;
pub mod write_count;

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use crate::channels::Channels;
use crate::clients::monitors::Monitors;
use crate::clients::tracking::SharedTracking;
use crate::session::Session;
use crate::statistics::stalls::Stalls;
use crate::statistics::traces::Traces;
use crate::users::registry::UserRegistry;
use crate::waiters::Waiters;
use crate::write_count::WriteCount;
use annulus_cluster::mirror::BacklogSizes;
use annulus_command::CommandError;
use annulus_core::notification::EventClasses;
use annulus_core::types::{Timestamp, WallTime};
use annulus_machine::clock::Clock;
use annulus_machine::threads;
use annulus_program::evaluate::Question;
use annulus_protocol::message::address::Address;
use annulus_protocol::message::description::Cluster;
use annulus_protocol::message::member::{MemberAnswer, MemberQuestion};
use annulus_protocol::message::settings::of_node::NodeSettings;
use annulus_protocol::message::topology::{RedisMode, UserTable};
use annulus_protocol::message::trace::Culprit;
use annulus_protocol::node::{LatencyConfig, Limits, UnixConfig};
use annulus_protocol::tls::CurrentIdentity;
use annulus_reactor::net::account::LinkBuffers;
use annulus_reactor::net::mailbox::Mailbox;
use annulus_store::{Garbage, Store};

use background::BackgroundBudget;
use cluster::ClusterHandle;
use freeing::Freeing;
use messages::{ToWorker, wake_all};
use saving::Saving;

/// Cells that FLUSHALL frees in the event loop; takes about 100 microseconds.
const FREED_AT_ONCE_MAX: usize = 4096;

/// Of a larger flush, as many cells are freed at once, or about so many bytes.
const FLUSHED_BYTES_FREED_AT_ONCE: usize = 8 << 20;

/// Answers a script's command about the node. That code is in a layer above the one that evaluates scripts.
type AnswerScript = fn(&Shared, Clock, Question<'_>, &mut Vec<u8>) -> Result<usize, CommandError>;

/// Answers what another member of a mirror asks for its client. That code is in a layer above the control thread.
type AnswerMember = fn(&Shared, Timestamp, &MemberQuestion) -> MemberAnswer;

/// Where clients reach the node, and what all their connections share.
pub struct Clients {
    pub address: SocketAddr,
    pub unix: Option<UnixConfig>,
    /// The certificate that is presented to clients.
    pub identity: CurrentIdentity,
    /// The memory account of clients' buffers.
    pub buffers: LinkBuffers,
    pub pause: clients::pause::ClientPause,
    /// Number of connections of each worker, including those that are being passed to it.
    pub loads: Box<[AtomicUsize]>,
    /// How many of them are mux streams, whose sockets other members of a mirror have.
    pub proxied: AtomicUsize,
    pub moves: clients::moves::Moves,
    /// The id of the next connection.
    pub next_id: AtomicU64,
}

impl Clients {
    /// Where a client has connected from. One without an address of its own has that of the Unix socket.
    pub fn origin_of(&self, peer: Option<SocketAddr>) -> Address {
        match (peer, self.unix) {
            (None, Some(unix)) => Address::Unix(unix.path),
            _ => peer.unwrap_or(self.address).into(),
        }
    }

    /// Both ends of a client's connection as CLIENT LIST shows them: the client's, and the node's. The latter is
    /// `local` if the client has not connected to the address that this node listens on.
    pub fn ends_of(&self, peer: Option<SocketAddr>, local: Option<&str>) -> [String; 2] {
        if let Some(local) = local {
            return [peer.map_or_else(|| local.into(), |peer| peer.to_string()), local.into()];
        }
        match self.origin_of(peer) {
            Address::Tcp(peer) => [peer, self.address].map(|end| end.to_string()),
            Address::Unix(path) => [path; 2].map(|end| format!("{end}:0")),
        }
    }

    /// Number of connections.
    pub fn count(&self) -> usize {
        self.loads.iter().map(|load| load.load(Ordering::Relaxed)).sum()
    }

    /// Number of connections that count toward this node's limit. A proxied client counts on its follower.
    pub fn own_count(&self) -> usize {
        self.count().saturating_sub(self.proxied.load(Ordering::Relaxed))
    }
}

/// The shared state.
pub struct Shared {
    pub store: Store,
    pub limits: Limits,
    pub latency: LatencyConfig,
    /// How long a worker polls after an event.
    pub spin: Duration,
    pub settings: NodeSettings,
    pub kept_settings: kept_settings::KeptSettings,
    pub run: run::Run,
    pub clients: Clients,
    pub users: UserRegistry,
    pub channels: Channels,
    pub tracking: SharedTracking,
    pub waiters: Waiters,
    pub monitors: Monitors,
    pub write_count: WriteCount,
    pub traces: Traces,
    pub stalls: Stalls,
    pub stall_reasons: statistics::stall_reasons::StallReasons,
    pub large_writes: statistics::large_writes::LargeWrites,
    pub frequent_keys: statistics::frequent_keys::FrequentKeys,
    pub freeing: Freeing,
    pub helpers: offload::Helpers,
    pub programs: programs::Programs,
    pub answer_script: AnswerScript,
    pub answer_member: AnswerMember,
    pub saving: Saving,
    pub background: Arc<BackgroundBudget>,
    pub kills: mirror::kills::Kills,
    pub mux_link_places: mirror::mux_link_places::MuxLinkPlaces,
    pub time: time::NodeTime,
    pub turns: Arc<statistics::turns::Turns>,
    /// The cluster, unless the node is standalone.
    pub cluster: Option<Arc<ClusterHandle>>,
    /// The mirror, if that is the cluster's layout.
    pub mirror: Option<mirror::MirrorHandle>,
    pub mailboxes: Box<[Mailbox<ToWorker>]>,
}

impl Shared {
    /// The cluster, if it is a ring.
    pub fn ring(&self) -> Option<&ClusterHandle> {
        self.cluster.as_deref().filter(|_| self.mirror.is_none())
    }

    /// Whether commands run on the local store, as on a standalone node and in a mirror.
    #[inline]
    pub fn has_all_keys(&self) -> bool {
        self.ring().is_none()
    }

    /// Whether a change in the journal counts only when a majority of the nodes holds it, as in a mirror.
    #[inline]
    pub const fn commits_by_majority(&self) -> bool {
        self.mirror.is_some()
    }

    /// What this node is for Redis clients.
    pub fn redis_mode(&self) -> RedisMode {
        self.ring().map_or(RedisMode::Standalone, |ring| ring.snapshot().topology.settings.redis_mode.into())
    }

    /// Whether Redis clients are told that they have reached a single server.
    pub fn is_one_server(&self) -> bool {
        self.redis_mode() == RedisMode::Standalone
    }

    /// Whether the node has all the data that it is to serve, so that another one may be restarted; or its cluster
    /// still waits for its first nodes.
    pub fn is_ready(&self) -> bool {
        match (&self.cluster, &self.mirror) {
            (None, _) => true,
            (Some(cluster), None) => cluster.is_ready(),
            (Some(cluster), Some(mirror)) => {
                let snapshot = cluster.snapshot();
                snapshot.admitted && (!snapshot.topology.open || mirror.status().is_ready)
            }
        }
    }

    /// Advances the time of a store that has all keys, and returns it. A mirror goes by the time of its cluster.
    #[inline]
    pub fn advance_time(&self, clock: Clock) -> WallTime {
        let Some((mirror, cluster)) = self.mirror.as_ref().zip(self.cluster.as_ref()) else {
            return self.time.advance(&self.store, clock);
        };
        let wall = cluster.time.at(clock.now(), mirror.clock_stepped_ms.load(Ordering::Relaxed));
        if wall > self.store.time() { self.store.advance_time(wall) } else { self.store.time() }
    }

    /// Whether commands about keys get -LOADING.
    pub fn is_loading(&self) -> bool {
        self.ring().is_some_and(ClusterHandle::is_loading)
    }

    /// Whether the node stops, or serves only until a recovery does not need it any more.
    pub fn is_told_to_stop(&self) -> bool {
        self.run.stopping.load(Ordering::Relaxed)
            || self.cluster.as_ref().is_some_and(|cluster| cluster.is_told_to_stop.load(Ordering::Relaxed))
    }

    /// Frees the cells of a cleared store; many of them on a thread of their own, because that takes long.
    pub fn free(self: &Arc<Self>, garbage: Garbage) {
        self.free_after(garbage, |_| {});
    }

    /// The same after a client's flush, behind which a full node must take writes. Some cells are freed at once, and
    /// the accounts lose the others faster than writes can come.
    pub fn free_flushed(self: &Arc<Self>, mut garbage: Garbage) {
        garbage.free_some(FREED_AT_ONCE_MAX, FLUSHED_BYTES_FREED_AT_ONCE);
        self.free_after(garbage, Garbage::uncharge);
    }

    fn free_after(self: &Arc<Self>, mut garbage: Garbage, prepare: fn(&mut Garbage)) {
        if garbage.cells() <= FREED_AT_ONCE_MAX {
            return;
        }
        let shared = Arc::clone(self);
        let free = move || {
            prepare(&mut garbage);
            shared.freeing.free(garbage, &shared.run.stopping);
        };
        if let Err(error) = threads::spawn("free", free) {
            tracing::warn!(%error, "no thread to free memory in: freed in the event loop");
        }
    }

    /// The Unix time of the last snapshot, in seconds. As in Redis, the start counts as one.
    pub fn saved_at_s(&self, clock: Clock) -> u64 {
        match self.saving.snapshots.load(Ordering::Relaxed) {
            0 => self.run.started_at(clock).0 / 1000,
            _ => self.saving.snapshot_at_s.load(Ordering::Relaxed),
        }
    }

    pub fn begin_write_count(&self, session: &mut Session) {
        self.write_count.begin(Arc::downgrade(session.capture.count_owner.insert(Arc::default())));
        self.users.review_sessions();
    }

    pub fn end_write_count(&self) {
        if self.write_count.end() {
            self.users.review_sessions();
        }
    }

    pub fn count_write(&self, session: &Session) {
        let has_ended = self.write_count.add(session.capture.own_count);
        if has_ended {
            self.users.review_sessions();
        }
    }

    /// The bounds of a mirror's backlog in memory.
    pub fn backlog_sizes(&self) -> BacklogSizes {
        let kept_bytes = self.settings.backlog_bytes() as u64;
        let behind_bytes = self.settings.backlog_bytes_max() as u64;
        BacklogSizes { kept_bytes, behind_bytes }.within(self.store.memory().bytes_max())
    }

    /// Replaces the users, and tells the workers. A starting member's users may lag behind those of its cluster.
    pub fn set_users(&self, table: UserTable, are_up_to_date: bool) {
        let has_changed = self.users.replace(table);
        if has_changed && !self.users.are_up_to_date() {
            // Passwords that were refused under outdated users may be valid now.
            self.users.wrong_passwords.forget();
        }
        if has_changed | self.users.set_up_to_date(are_up_to_date) {
            wake_all(&self.mailboxes);
        }
    }

    /// Sets which keyspace notifications are published. While any are, no command takes a shortcut.
    pub fn set_notifications(&self, classes: EventClasses) {
        self.store.listeners().set_announced(classes);
    }

    /// Begins or extends a pause of clients, and tells the workers.
    pub fn pause_clients(
        &self,
        now: Timestamp,
        paused: clients::pause::Paused,
        until: Timestamp,
        culprit: Culprit,
    ) {
        self.clients.pause.begin(now, paused, until, culprit);
        self.announce_pause();
    }

    /// Ends the pause of clients if it lasts no longer than until `time`, and tells the workers.
    pub fn end_client_pause(&self, time: Timestamp) {
        if self.clients.pause.end_by(time) {
            self.announce_pause();
        }
    }

    /// Tells the workers if the room in the log has changed.
    pub fn poll_audit_room(&self) {
        if self.clients.pause.adopt_audit_room() {
            self.announce_pause();
        }
    }

    fn announce_pause(&self) {
        self.users.review_sessions();
        wake_all(&self.mailboxes);
    }

    /// A description of the cluster at `now`; `None` if the node is standalone.
    pub fn described(&self, now: Timestamp) -> Option<Cluster> {
        self.cluster.as_ref().map(|cluster| description::describe(self, cluster, now))
    }
}
