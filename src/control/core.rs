//! State shared by the parts of the control thread: the topology log, the metadata on disk, and the links to other
//! nodes.
//!
//! Invariant: the effects of the log are carried out in order, and state is on disk before any message that depends on
//! it is sent.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use crate::file::MetadataFile;
use crate::lines::Lines;
use annulus_cluster::clock::ClusterClock;
use annulus_cluster::membership::Liveness;
use annulus_cluster::membership::connectivity::Apart;
use annulus_cluster::topology::{ChangeStatus, RaftEffect, RejectReason, TopologyLog};
use annulus_core::seeded_bug::seeded_bug;
use annulus_core::types::{NodeNumber, Timestamp, WallTime};
use annulus_durability::config::SPACE_INTERVAL;
use annulus_durability::is_full;
use annulus_machine::clock::{Clock, pause};
use annulus_machine::shortage::outlast;
use annulus_protocol::message::consensus::{Metadata, PersistentState};
use annulus_protocol::message::control::{ChangeResponse, ClockReadings, ControlMessage};
use annulus_reactor::net::limited_log::LimitedLog;
use annulus_shared::Shared;
use annulus_shared::cluster::ClusterHandle;
use annulus_shared::cluster::events::ClusterEvent;

/// How long most machines must agree on a time later than the one in use before all nodes step to it.
const CLOCK_AGREED_FOR: Duration = Duration::from_secs(10);

/// The time without a leader after which that is a warning. An election or a hand-over takes less.
const LEADERLESS_WARNED_MIN: Duration = Duration::from_secs(2);

/// When changes of the topology log are written.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Writing {
    AtOnce,
    Deferred,
    /// The same, and there are some.
    Owed,
}

/// The shared state.
pub(super) struct Core {
    pub(super) clock: Clock,
    pub(super) time: ClusterClock,
    /// The cluster's time at the start of this turn.
    pub(super) wall: WallTime,
    /// Whether `wall` is the cluster's time; until then no other thread gets it.
    pub(super) knows_time: bool,
    pub(super) cluster: Arc<ClusterHandle>,
    pub(super) shared: Arc<Shared>,
    pub(super) file: MetadataFile,
    /// Whether the last write of that file has found space.
    has_space: bool,
    writing: Writing,
    pub(super) metadata: Metadata,
    pub(super) log: TopologyLog,
    pub(super) lines: Lines,
    /// Nodes that are suspected or dead.
    pub(super) suspected_or_dead: BTreeMap<NodeNumber, Liveness>,
    /// Pairs of live nodes that do not reach each other.
    pub(super) apart: Apart,
    /// Whether the topology log has this process's incarnation.
    pub(super) admitted: bool,
    /// Whether there are changes to publish to other threads.
    pub(super) changed: bool,
    knows_leader: bool,
    /// When the loss of the leader becomes a warning, unless another one is known by then.
    warns_of_leader_at: Option<WallTime>,
    /// Rate-limited log lines about invalid messages.
    pub(super) limited_log: LimitedLog,
}

impl Core {
    pub(super) fn new(
        clock: Clock,
        cluster: Arc<ClusterHandle>,
        shared: Arc<Shared>,
        file: MetadataFile,
        metadata: Metadata,
        listens: SocketAddr,
        seed: u64,
    ) -> Self {
        cluster.set_clock_bound(metadata.clock_bound);
        let log = TopologyLog::new(&metadata.persistent_state, metadata.number, seed, clock.now());
        let lines = Lines::new((metadata.number, listens));
        let mut core = Self {
            clock,
            time: ClusterClock::new(CLOCK_AGREED_FOR),
            wall: WallTime(0),
            knows_time: false,
            cluster,
            shared,
            file,
            has_space: true,
            writing: Writing::AtOnce,
            metadata,
            log,
            lines,
            suspected_or_dead: BTreeMap::new(),
            apart: Apart::new(),
            admitted: false,
            changed: true,
            knows_leader: false,
            warns_of_leader_at: None,
            limited_log: LimitedLog::default(),
        };
        core.time.resume(core.metadata.clock_bound);
        core.read_clocks();
        core
    }

    /// Reads the machine's clock, and publishes the cluster's time to all threads.
    pub(super) fn read_clocks(&mut self) -> ClockReadings {
        let machine = self.clock.wall();
        self.wall = self.time.show(self.clock.now(), machine);
        if self.knows_time {
            self.cluster.time.set(self.time.slewed_ns(), self.time.machine_ahead_ms());
        }
        ClockReadings { machine, in_use: self.admitted.then_some(self.wall) }
    }

    /// Runs `act` on the topology log, and carries out the effects.
    pub(super) fn act<R>(
        &mut self,
        act: impl FnOnce(&mut TopologyLog, &mut Vec<RaftEffect>) -> R,
    ) -> io::Result<R> {
        let mut orders = Vec::new();
        let result = act(&mut self.log, &mut orders);
        for order in orders {
            match order {
                RaftEffect::Persist(persistent_state) => {
                    self.metadata.persistent_state = *persistent_state;
                    match self.writing {
                        Writing::AtOnce => self.persist()?,
                        Writing::Deferred | Writing::Owed => self.writing = Writing::Owed,
                    }
                }
                RaftEffect::Send(message) => {
                    let to = message.to;
                    let _ = self.lines.send_to(to, &ControlMessage::Consensus(message));
                }
                RaftEffect::Changed => self.changed = true,
                RaftEffect::Rejected { from, reason } => {
                    self.cluster.events.record(ClusterEvent::ConsensusRejected);
                    if reason != RejectReason::Useless {
                        let now = self.clock.now();
                        self.limited_log
                            .warn(now, &format_args!("rejected a Raft message of node {}: {reason}", from.0));
                    }
                }
                RaftEffect::Elected(leadership) => {
                    let leader = leadership.leader.and_then(|leader| self.log.topology().nodes.get(&leader));
                    let leader = leader.map_or("?", |node| node.name.text());
                    let term = leadership.term;
                    let knew = std::mem::replace(&mut self.knows_leader, leadership.leader.is_some());
                    match (knew, self.knows_leader) {
                        (_, true) => {
                            tracing::info!(leader, term, "a leader was elected");
                            self.warns_of_leader_at = None;
                            self.cluster.events.record(ClusterEvent::LeaderElected);
                        }
                        (true, false) => {
                            tracing::info!(term, "a leader is being elected");
                            self.warns_of_leader_at = Some(self.wall.after(LEADERLESS_WARNED_MIN));
                            self.cluster.events.record(ClusterEvent::LeaderLost);
                        }
                        (false, false) => {}
                    }
                    self.changed = true;
                }
            }
        }
        if self.warns_of_leader_at.take_if(|at| *at <= self.wall).is_some() {
            tracing::warn!(term = self.log.leadership().term, "no leader is known");
        }
        Ok(result)
    }

    /// Has the next changes of the log share one write: on a slow disk, a write for each message of a turn would keep a
    /// leader silent for longer than its followers wait. Until [`write_deferred`](Self::write_deferred), messages may
    /// only be queued, and no other thread may learn of the log.
    pub(super) fn defer_writes(&mut self) {
        seeded_bug!(EachEntryHasItsWrite => return);
        self.writing = Writing::Deferred;
    }

    pub(super) fn write_deferred(&mut self) -> io::Result<()> {
        match std::mem::replace(&mut self.writing, Writing::AtOnce) {
            Writing::Owed => self.persist(),
            Writing::AtOnce | Writing::Deferred => Ok(()),
        }
    }

    /// Writes the metadata to disk. If that is full, it waits for space: no message may be sent before.
    pub(super) fn persist(&mut self) -> io::Result<()> {
        while !self.try_persist()? {
            if self.shared.run.stopping.load(Ordering::Relaxed) {
                return Err(io::ErrorKind::StorageFull.into());
            }
            pause(SPACE_INTERVAL);
            self.cluster.on_turn();
        }
        Ok(())
    }

    /// The same, but returns `false` if the disk is full.
    pub(super) fn try_persist(&mut self) -> io::Result<bool> {
        if let Some(fault) = self.metadata.persistent_state.fault() {
            // The state on disk is valid; this one is not.
            tracing::error!("the metadata are not written, so the node stops: {fault}");
            return Err(io::Error::other(fault));
        }
        let is_stopping = || self.shared.run.stopping.load(Ordering::Relaxed);
        let write = || {
            self.cluster.on_turn();
            self.file.write(&self.metadata)
        };
        let has_space = match outlast("write the metadata", is_stopping, write) {
            Ok(()) => true,
            Err(error) if is_full(&error) => false,
            Err(error) => {
                tracing::error!("the metadata cannot be written, so the node stops: {error}");
                return Err(error);
            }
        };
        match (std::mem::replace(&mut self.has_space, has_space), has_space) {
            (true, false) => {
                tracing::error!("the disk has no space for the metadata: this node takes no writes");
            }
            (false, true) => tracing::info!("the disk has space for the metadata again"),
            _ => {}
        }
        Ok(has_space)
    }

    /// Replaces the topology log by a new one.
    pub(super) fn begin_anew(&mut self, now: Timestamp, persistent_state: PersistentState) -> io::Result<()> {
        self.metadata.persistent_state = persistent_state;
        self.persist()?;
        self.log =
            TopologyLog::new(&self.metadata.persistent_state, self.metadata.number, fastrand::u64(..), now);
        self.changed = true;
        // The new log does not know which nodes are dead.
        for node in self.dead() {
            self.act(|log, out| log.set_alive(now, node, false, out))?;
        }
        self.act(|log, out| log.handle_timeout(now, out))
    }

    /// The nodes that were declared dead.
    pub(super) fn dead(&self) -> Vec<NodeNumber> {
        let dead = self.suspected_or_dead.iter().filter(|(_, liveness)| **liveness == Liveness::Dead);
        dead.map(|(&node, _)| node).collect()
    }

    /// Converts the outcome of a command into an answer for another process.
    pub(super) fn response(&self, verdict: ChangeStatus) -> ChangeResponse {
        match verdict {
            ChangeStatus::Done => ChangeResponse::Done(self.log.topology().clone()),
            ChangeStatus::Denied(denial) => ChangeResponse::Denied(denial),
            ChangeStatus::NotLeader(Some(leader)) => {
                let node = self.log.topology().nodes.get(&leader);
                node.map_or(ChangeResponse::Retry, |node| ChangeResponse::NotLeader(node.peer_address))
            }
            ChangeStatus::NotLeader(None) | ChangeStatus::InProgress => ChangeResponse::Retry,
        }
    }
}
