//! The state of a mirror that all threads of a node share.
//!
//! Invariant: only the thread `mirror` changes the role. It applies groups of another primary only when every worker
//! has adopted a role in which it changes nothing. The lease changes only under the lock of the heartbeats.

mod awaited;
pub mod handover;
pub mod kills;
pub mod listing;
pub mod mux_link_places;
pub mod sessions;

use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, AtomicUsize, Ordering};

use crate::messages::{ToWorker, wake_all};
use annulus_cluster::mirror::Lease;
use annulus_core::types::{NodeNumber, ProcessId, Timestamp, WallTime};
use annulus_machine::clock::Clock;
use annulus_protocol::config::LEASE;
use annulus_protocol::message::topology::{GroupPosition, MirrorChange, Standing};
use annulus_reactor::net::mailbox::Mailbox;

use awaited::AwaitedMembers;
use handover::Handover;
use parking_lot::Mutex;
use sessions::MovingSessions;

/// What the workers do with requests that need the primary.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub enum WorkerRole {
    /// No primary is within reach, so they wait.
    #[default]
    Waits,
    /// This node is the primary, and runs them.
    Serves,
    /// This node is handing over. It runs no further one, and sends the replies to those that it has run.
    Drains,
    /// All that it has run in this term is done. It gives each session back to the node of its client.
    HandsBack(u64),
    /// This node is the next primary, and runs nothing until the sessions of this term are back.
    Gathers(u64),
    /// They go to the primary.
    Passes(PrimaryAddress),
}

/// Where a follower reaches its primary, or a node of a ring the one to which it relays a client.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct PrimaryAddress {
    pub node: NodeNumber,
    pub process_id: ProcessId,
    /// Its address for other nodes.
    pub peers: SocketAddr,
}

/// What a primary knows of a connected follower.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct FollowerStatus {
    pub node: NodeNumber,
    pub standing: Standing,
    /// The last group that it holds, and the bytes of the later ones.
    pub held: u64,
    pub lag_bytes: u64,
    /// How long ago the latest heartbeat that it has answered was sent.
    pub lag_ms: u64,
}

/// The state of this node for operators, renewed with each heartbeat.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct MemberStatus {
    pub standing: Standing,
    pub position: GroupPosition,
    /// Whether it is the primary of an open term, or a whole follower that hears its primary.
    pub is_ready: bool,
    /// On the primary, its followers.
    pub followers: Vec<FollowerStatus>,
}

/// The shared state.
pub struct MirrorHandle {
    /// The role, and the number of its changes.
    role: Mutex<WorkerRole>,
    role_changes: AtomicU64,
    /// The number of changes that each worker has carried out.
    adopted: Box<[AtomicU64]>,
    /// Whether the workers have had a role of a primary since they last proxied clients on.
    has_served: AtomicBool,
    /// The parts of the [`Lease`].
    lease_until_ns: AtomicU64,
    lease_uptime_ns: AtomicU64,
    lease_time_ms: AtomicU64,
    /// Whether this follower's store is that of some position, so that it may answer reads at `one`.
    pub is_readable: AtomicBool,
    /// How often the store has ceased to be that of a position.
    pub tears: AtomicU64,
    /// Whether this primary keeps groups from some followers, and whether a worker has waited too long for a commit.
    pub is_paced: AtomicBool,
    pub is_commit_late: AtomicBool,
    /// The time of the last group that this follower has applied; 0 while it applies one.
    pub applied_ms: AtomicU64,
    /// Whether a majority saves the groups of this primary.
    pub is_durable: AtomicBool,
    /// Whether this member's disk has long saved nothing of what waits for it.
    pub disk_hangs: AtomicBool,
    /// Whether a node that is told to stop has nothing more to hand over.
    pub may_stop: AtomicBool,
    /// The steps of the cluster's time since the process started.
    pub clock_stepped_ms: AtomicI64,
    /// A time up to which earlier processes of this node may have let a primary count, until that no longer matters.
    pub earlier_time_ms: AtomicU64,
    /// Bytes of the groups in the backlog.
    pub backlog_bytes: AtomicU64,
    /// Bytes of memory in the backlog and in the buffers of streams.
    pub allocated_bytes: AtomicU64,
    /// How many more they were a moment ago. The allocator may not have returned those yet.
    pub freed_bytes: AtomicU64,
    /// Whole copies that this node has received, repairs of its own groups, and differences from its primary.
    pub copies: AtomicU64,
    pub rewinds: AtomicU64,
    pub differences: AtomicU64,
    /// The last group of the journal that all members hold, and whether a reply waits for a later one.
    held_by_all: AtomicU64,
    awaits_all: AtomicBool,
    /// Who was the last of a majority to hold each of the latest groups, and who was the last of all.
    pub last_of_majority: AwaitedMembers,
    pub last_of_all: AwaitedMembers,
    /// How many members are whole and connected, times 256, plus the number of all members.
    in_step: AtomicUsize,
    /// What this node wants of the topology log.
    wish: Mutex<Option<MirrorChange>>,
    status: Mutex<MemberStatus>,
    pub handover: Handover,
    pub sessions: MovingSessions,
    mailbox: Mailbox<()>,
}

impl MirrorHandle {
    pub fn new(workers: usize, mailbox: Mailbox<()>) -> Self {
        let standing = Standing::Recovering;
        let position = GroupPosition::default();
        Self {
            role: Mutex::default(),
            role_changes: AtomicU64::new(0),
            adopted: (0..workers).map(|_| AtomicU64::new(0)).collect(),
            has_served: AtomicBool::new(false),
            lease_until_ns: AtomicU64::new(0),
            lease_uptime_ns: AtomicU64::new(0),
            lease_time_ms: AtomicU64::new(0),
            is_readable: AtomicBool::new(false),
            tears: AtomicU64::new(0),
            is_paced: AtomicBool::new(false),
            is_commit_late: AtomicBool::new(false),
            applied_ms: AtomicU64::new(0),
            is_durable: AtomicBool::new(false),
            disk_hangs: AtomicBool::new(false),
            may_stop: AtomicBool::new(false),
            clock_stepped_ms: AtomicI64::new(0),
            earlier_time_ms: AtomicU64::new(0),
            backlog_bytes: AtomicU64::new(0),
            allocated_bytes: AtomicU64::new(0),
            freed_bytes: AtomicU64::new(0),
            copies: AtomicU64::new(0),
            rewinds: AtomicU64::new(0),
            differences: AtomicU64::new(0),
            held_by_all: AtomicU64::new(0),
            awaits_all: AtomicBool::new(false),
            last_of_majority: AwaitedMembers::default(),
            last_of_all: AwaitedMembers::default(),
            in_step: AtomicUsize::new(0),
            wish: Mutex::default(),
            status: Mutex::new(MemberStatus { standing, position, is_ready: false, followers: Vec::new() }),
            handover: Handover::default(),
            sessions: MovingSessions::new(workers),
            mailbox,
        }
    }

    /// Has the thread `mirror` take a turn.
    pub fn wake(&self) {
        // If the mailbox is full, the thread is awake.
        let _ = self.mailbox.send(());
    }

    /// Lets the next call of [`wake`](Self::wake) take effect.
    pub fn take_woken(&self) {
        while self.mailbox.receive().is_some() {}
    }

    /// Whether all members hold this group of the journal. If not, the workers that wait are woken when they hold more.
    pub fn is_held_by_all(&self, group: u64) -> bool {
        self.awaits_all.store(true, Ordering::SeqCst);
        group <= self.held_by_all.load(Ordering::SeqCst)
    }

    pub fn awaits_all(&self) -> bool {
        self.awaits_all.load(Ordering::Relaxed)
    }

    /// Returns whether a worker must be told.
    pub fn set_held_by_all(&self, group: u64) -> bool {
        self.held_by_all.swap(group, Ordering::SeqCst) < group
            && self.awaits_all.swap(false, Ordering::SeqCst)
    }

    /// On the primary, how many members are whole and connected, and how many there are.
    pub fn members_in_step(&self) -> (usize, usize) {
        let both = self.in_step.load(Ordering::Relaxed);
        (both / 256, both % 256)
    }

    pub fn set_members_in_step(&self, in_step: usize, members: usize) {
        self.in_step.store(in_step * 256 + members, Ordering::Relaxed);
    }

    /// How often the role has changed. Workers compare this in each turn.
    #[inline]
    pub fn role_changes(&self) -> u64 {
        self.role_changes.load(Ordering::Acquire)
    }

    /// The role, with that number.
    pub fn role(&self) -> (WorkerRole, u64) {
        let role = self.role.lock();
        (*role, self.role_changes())
    }

    /// Changes the role, and wakes the workers. A worker may miss a role, but not [`WorkerRole::Waits`], which lasts
    /// until [all have adopted](Self::is_adopted) it, and which lies between serving and proxying clients.
    pub fn set_role(&self, new: WorkerRole, workers: &[Mailbox<ToWorker>]) {
        let mut role = self.role.lock();
        *role = new;
        if new != WorkerRole::Waits {
            self.has_served.store(!matches!(new, WorkerRole::Passes(_)), Ordering::Relaxed);
        }
        self.role_changes.fetch_add(1, Ordering::AcqRel);
        drop(role);
        wake_all(workers);
    }

    /// Records that a worker has carried out this change. If its node is no primary, it changes nothing
    /// in the store any more, and holds no reply that tells of a change.
    pub fn record_adopted(&self, worker: usize, change: u64) {
        self.adopted[worker].store(change, Ordering::Release);
        self.wake();
    }

    /// Whether all workers have carried out the last change.
    pub fn is_adopted(&self) -> bool {
        self.adopted.iter().all(|adopted| adopted.load(Ordering::Acquire) == self.role_changes())
    }

    /// Whether a worker that has not adopted its role may still change the store, so that this node cannot follow.
    pub fn has_served(&self) -> bool {
        self.has_served.load(Ordering::Relaxed)
    }

    /// Whether no other node can have become the primary by now, or will begin before the store's `time`.
    #[inline]
    pub fn has_lease(&self, clock: Clock, time: WallTime) -> bool {
        clock.now().0 < self.lease_until_ns.load(Ordering::SeqCst)
            && clock.uptime().0 < self.lease_uptime_ns.load(Ordering::SeqCst)
            && time.0 <= self.lease_time_ms.load(Ordering::SeqCst)
    }

    /// When the heartbeat of the last lease was sent. No other node was the primary before, even if the answers came
    /// too late for that lease to be of use.
    pub fn confirmed_at(&self) -> Timestamp {
        Timestamp(self.lease_until_ns.load(Ordering::SeqCst).saturating_sub(LEASE.as_nanos() as u64))
    }

    pub fn set_lease(&self, Lease { until, until_uptime, time }: Lease) {
        self.lease_time_ms.store(time.0, Ordering::SeqCst);
        self.lease_uptime_ns.store(until_uptime.0, Ordering::SeqCst);
        self.lease_until_ns.store(until.0, Ordering::SeqCst);
    }

    pub fn wish(&self) -> Option<MirrorChange> {
        *self.wish.lock()
    }

    /// Returns whether the wish is a new one.
    pub fn set_wish(&self, wish: Option<MirrorChange>) -> bool {
        std::mem::replace(&mut *self.wish.lock(), wish) != wish
    }

    pub fn status(&self) -> MemberStatus {
        self.status.lock().clone()
    }

    pub fn set_status(&self, status: MemberStatus) {
        *self.status.lock() = status;
    }
}
