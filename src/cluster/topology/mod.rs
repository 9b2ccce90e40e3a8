//! The topology log: the nodes of a cluster elect a leader, and agree on the members and on the owners of keys.
//!
//! Invariants: every node applies the same commands in the same order; there is at most one leader per term; state is
//! on disk before a message that depends on it is sent, because effects are carried out in order. The state machine
//! does no I/O: messages and the time are arguments. Which nodes are dead is an input, and only influences who votes.
//!
//! ```text
//! message, time, command ──► plausible ──► Raft library ──► Persist, then Send ──► apply: rules ──► Changed
//!                                               ▲                                    │
//!                            voters: who is to vote ◄────────────────────────────────┘
//! ```

mod confirming;
mod convert;
mod effects;
mod election_grace;
mod invariants;
mod log;
mod losses;
mod moving;
mod plausible;
mod term_limit;
mod upgrade;
mod voters;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use raft::eraftpb;
use raft::{INVALID_ID, ProgressState, RawNode, SnapshotStatus, StateRole};

use crate::config::{
    ELECTION_TICKS_MAX, ELECTION_TICKS_MIN, HEARTBEAT_TICKS, MIRROR_HEARTBEAT_TICKS, PROPOSALS_MAX,
    RAFT_MESSAGE_BYTES_MAX, RAFT_TICK, TERM_JUMP_MAX,
};
use crate::rate_limit::RateLimit;
use annulus_core::seeded_bug::seeded_bug;
use annulus_core::types::{Epoch, NodeNumber, Timestamp, WallTime};
use annulus_protocol::config::UNCOMMITTED_ENTRIES_MAX;
use annulus_protocol::message::consensus::{Change, Message, MessageKind, PersistentState, Term, VoterSet};
use annulus_protocol::message::topology::{Denial, MirrorChange, Topology, TopologyChange};

pub use annulus_protocol::topology::validate::PersistentStateError;
pub use effects::{ChangeStatus, Leadership, RaftEffect};
pub use plausible::RejectReason;

use confirming::Unconfirmed;
use election_grace::ElectionGrace;
use invariants::Before;
use log::Log;
use term_limit::TermLimit;

/// Maximum delay of an event loop that still counts toward the election timeout. After a longer one, the process was
/// paused itself, and heartbeats may be waiting in its socket.
const LATE_TICKS_MAX: u64 = 75;

/// Maximum size of a leader's uncommitted commands.
const UNCOMMITTED_BYTES_MAX: u64 = 1 << 20;

/// Interval of the rate limit for commands that a leader proposes on request. Each command is written to disk, and the
/// leader must send heartbeats meanwhile.
const PROPOSAL_INTERVAL: Duration = Duration::from_millis(20);

/// Burst of the rate limit for snapshots that advance a node …
const SNAPSHOTS_MAX: u32 = 8;

/// … and its interval.
const SNAPSHOT_INTERVAL: Duration = Duration::from_secs(2);

/// Maximum number of unacknowledged messages to one node.
const INFLIGHT_MAX: usize = 64;

/// One node's state.
pub struct TopologyLog {
    raft: RawNode<Log>,
    own: NodeNumber,
    random: fastrand::Rng,
    /// Up to which time ticks were counted.
    counted: Timestamp,
    /// When the next call of `handle_timeout` is due.
    due: Timestamp,
    election_grace: ElectionGrace,
    /// Nodes that were declared dead.
    dead: BTreeSet<NodeNumber>,
    leadership: Leadership,
    term_limit: TermLimit,
    /// When snapshots are sent again to nodes that have not confirmed them.
    snapshots_again: Timestamp,
    /// As a leader that leaves, when it may pass leadership on again.
    passes_on_again: Timestamp,
    /// Limits how often a snapshot may advance this node.
    snapshots: RateLimit,
    /// Limits how often commands are proposed.
    proposals: RateLimit,
    /// Term and index of the last proposal about a rebalance.
    moved: (Term, u64),
    /// The rebalance whose last pending node has reported to this leader: it ends once no leaving node votes.
    ending: Option<Epoch>,
    /// The last rebalance in which a node leaves, and when this leader got the first report of it.
    leaving: Option<(Epoch, Timestamp)>,
    /// The nodes of a mirror that this leader has been asked to let leave, and until when each request stands.
    departing: BTreeMap<NodeNumber, Timestamp>,
    /// See [`Self::take_applied_settings`].
    applied_settings: Vec<TopologyChange>,
    /// See [`Self::clocks_at_least`].
    clocks_at_least: WallTime,
    unconfirmed: Vec<Unconfirmed>,
}

impl TopologyLog {
    /// Returns the state of the node `own`, restored from `persistent_state`. `seed` determines its election timeouts.
    ///
    /// # Panics
    /// If it is invalid: see [`PersistentState::fault`].
    #[must_use]
    pub fn new(persistent_state: &PersistentState, own: NodeNumber, seed: u64, now: Timestamp) -> Self {
        let is_mirror = persistent_state.snapshot.topology.mirror.is_some();
        let config = raft::Config {
            id: convert::id(own),
            election_tick: ELECTION_TICKS_MIN,
            min_election_tick: ELECTION_TICKS_MIN,
            max_election_tick: ELECTION_TICKS_MAX,
            heartbeat_tick: if is_mirror { MIRROR_HEARTBEAT_TICKS } else { HEARTBEAT_TICKS },
            applied: persistent_state.snapshot.index,
            max_size_per_msg: RAFT_MESSAGE_BYTES_MAX,
            max_inflight_msgs: INFLIGHT_MAX,
            max_uncommitted_size: UNCOMMITTED_BYTES_MAX,
            check_quorum: true,
            pre_vote: true,
            ..raft::Config::default()
        };
        let silent = slog::Logger::root(slog::Discard, slog::o!());
        let raft = RawNode::new(&config, Log::new(persistent_state), &silent).expect("it is valid");
        let leadership = Leadership { leader: None, term: persistent_state.term, since: now };
        let random = fastrand::Rng::with_seed(seed);
        let mut log = Self {
            raft,
            own,
            random,
            counted: now,
            due: now,
            election_grace: ElectionGrace::default(),
            dead: BTreeSet::new(),
            leadership,
            term_limit: TermLimit::new(now),
            snapshots_again: now,
            passes_on_again: now,
            snapshots: RateLimit::new(SNAPSHOTS_MAX, SNAPSHOT_INTERVAL, now),
            proposals: RateLimit::new(PROPOSALS_MAX, PROPOSAL_INTERVAL, now),
            moved: (0, 0),
            ending: None,
            leaving: None,
            departing: BTreeMap::new(),
            applied_settings: Vec::new(),
            clocks_at_least: WallTime(0),
            unconfirmed: Vec::new(),
        };
        log.draw();
        if persistent_state.snapshot.voter_set.voters == [own] {
            // There is no other voter to wait for.
            log.raft.campaign().expect("a follower may call an election");
        }
        log
    }

    /// The committed topology as this node knows it, after the effects so far are carried out.
    #[must_use]
    pub fn topology(&self) -> &Topology {
        &self.raft.store().applied.topology
    }

    /// The voters and learners as this node knows them.
    #[must_use]
    pub fn voter_set(&self) -> &VoterSet {
        &self.raft.store().applied.voter_set
    }

    /// Index of the last applied entry.
    #[must_use]
    pub fn applied(&self) -> u64 {
        self.raft.store().applied.index
    }

    /// The time ordered by the last clock step that was applied in this process.
    #[must_use]
    pub const fn clocks_at_least(&self) -> WallTime {
        self.clocks_at_least
    }

    /// The leader as this node knows it.
    #[must_use]
    pub fn leadership(&self) -> Leadership {
        self.leadership
    }

    /// Whether this node leads.
    #[must_use]
    pub fn leads(&self) -> bool {
        self.raft.raft.state == StateRole::Leader
    }

    /// Handles a message of another node.
    pub fn handle(&mut self, now: Timestamp, message: &Message, out: &mut Vec<RaftEffect>) {
        self.election_grace.record(now, self.due);
        self.count_time_before(now);
        let judged = plausible::judge(message, &self.raft, self.own);
        if let Err(reason) = judged.and_then(|()| self.term_limit.admit(now, message, &self.raft.raft)) {
            if reason == RejectReason::Ahead {
                out.push(RaftEffect::Send(Box::new(self.lacks(message))));
            }
            return out.push(RaftEffect::Rejected { from: message.from, reason });
        }
        self.resend_lost(message);
        self.raft.mut_store().note_answer(message);
        let further = message.snapshot.as_ref().map_or(0, |snapshot| snapshot.index);
        if further > self.raft.raft.raft_log.last_index() && !self.snapshots.admit(now) {
            return out.push(RaftEffect::Rejected { from: message.from, reason: RejectReason::Snapshot });
        }
        if message.term > self.raft.raft.term.saturating_add(TERM_JUMP_MAX) {
            // The term is too far ahead for one message: this node advances part of the way for now.
            let term = self.raft.raft.term + TERM_JUMP_MAX;
            self.raft.raft.become_follower(term, INVALID_ID);
        } else {
            // The library rejects messages that it cannot use, such as answers of removed nodes.
            let _ = self.raft.step(convert::to_message(message));
        }
        // A leader that asks for votes has stepped down.
        if self.leadership.leader == Some(message.from) && message.kind != MessageKind::RequestPreVote {
            self.election_grace.begin();
        }
        self.draw();
        self.resume(now, out);
    }

    /// Records that a node is alive or dead. Nodes are alive until reported dead.
    pub fn set_alive(&mut self, now: Timestamp, node: NodeNumber, alive: bool, out: &mut Vec<RaftEffect>) {
        let changed = if alive { self.dead.remove(&node) } else { self.dead.insert(node) };
        if changed && !alive {
            self.raft.report_unreachable(convert::id(node));
        }
        self.resume(now, out);
    }

    /// Requests a command. Repeated requests have no further effect.
    pub fn ask(
        &mut self,
        now: Timestamp,
        command: &TopologyChange,
        out: &mut Vec<RaftEffect>,
    ) -> ChangeStatus {
        let topology = self.topology();
        if topology.is_behind(command) {
            // The report is about an epoch or incarnation that only a later leader knows.
            return ChangeStatus::NotLeader(None);
        }
        if topology.has(command) {
            return ChangeStatus::Done;
        }
        // The leader may run a release that cannot read a newer command: that is denied here.
        if !self.leads() && command.protocol() <= topology.protocol {
            return ChangeStatus::NotLeader(self.leadership.leader);
        }
        let holder = match command {
            // A process that has a node number returns as that node, whatever its options say.
            TopologyChange::Join(join) if join.replaces && join.previous_number.is_none() => {
                topology.node_named(&join.name)
            }
            _ => None,
        };
        let denial = match holder {
            Some((number, node)) if !self.dead.contains(&number) => {
                Err(Denial::HolderAlive(node.name.clone()))
            }
            _ if let Some(denial) = self.missing_for(command) => Err(denial),
            _ => topology.judge(command),
        };
        if let Err(denial) = denial {
            return ChangeStatus::Denied(denial);
        }
        if matches!(command, TopologyChange::Recover { node, .. } if self.dead.contains(node)) {
            // It would be revoked again. It repeats the request until the leader considers it alive.
            return ChangeStatus::InProgress;
        }
        if let TopologyChange::Transferred { node, .. } = command
            && topology.ends_too_early(*node, |owner| owner == node || self.is_reachable(*owner))
        {
            // The node repeats its report until then.
            return ChangeStatus::InProgress;
        }
        let must_wait = match command {
            TopologyChange::Transferred { .. } => self.is_leave_too_recent(now) || self.must_take_votes(),
            TopologyChange::Mirror(MirrorChange::Leave { node }) => self.must_take_vote_of(now, *node),
            _ => false,
        };
        if must_wait {
            self.resume(now, out);
            return ChangeStatus::InProgress;
        }
        let is_urgent = matches!(command, TopologyChange::Flushed { .. } | TopologyChange::Mirror(_));
        self.propose(now, convert::command_bytes(&Change::Topology(command.clone())), is_urgent);
        self.resume(now, out);
        ChangeStatus::InProgress
    }

    /// Proposes an entry, and returns whether it did. If too many are in progress, the request will be repeated.
    fn propose(&mut self, now: Timestamp, bytes: Vec<u8>, is_urgent: bool) -> bool {
        let log = &self.raft.raft.raft_log;
        log.last_index() - log.committed < UNCOMMITTED_ENTRIES_MAX / 2
            && (is_urgent || self.proposals.admit(now))
            && self.raft.propose(Vec::new(), bytes).is_ok()
    }

    /// If this node is the leader, transfers leadership to another voter. Called before it stops.
    pub fn hand_over(&mut self, now: Timestamp, out: &mut Vec<RaftEffect>) {
        let heir = self.voter_set().voters.iter().find(|&&it| it != self.own && !self.dead.contains(&it));
        if self.leads()
            && let Some(&heir) = heir
        {
            self.raft.transfer_leader(convert::id(heir));
            self.resume(now, out);
        }
    }

    /// When [`handle_timeout`](Self::handle_timeout) must be called next.
    #[must_use]
    pub fn next_timeout(&self) -> Timestamp {
        self.due
    }

    /// Advances the time.
    ///
    /// If the call comes much later than requested, this process was suspended, and messages of the leader may be
    /// waiting. The delay therefore does not count toward an election.
    pub fn handle_timeout(&mut self, now: Timestamp, out: &mut Vec<RaftEffect>) {
        let tick_ns = RAFT_TICK.as_nanos() as u64;
        self.election_grace.record(now, self.due);
        let counts_until = self.due.0.saturating_add(LATE_TICKS_MAX * tick_ns).min(now.0);
        let ticks = counts_until.saturating_sub(self.counted.0) / tick_ns;
        let late = counts_until < now.0;
        self.counted = if late { now } else { Timestamp(self.counted.0 + ticks * tick_ns) };
        for _ in 0..ticks {
            self.tick();
            self.draw();
        }
        if self.leads() && now >= self.snapshots_again {
            self.send_snapshots_again();
            self.snapshots_again = now.after(RAFT_TICK * ELECTION_TICKS_MIN as u32);
        }
        self.resume(now, out);
    }

    /// Counts the ticks before a message that arrived at `now`, except the last one before a timeout: the message may
    /// make the timeout unnecessary.
    fn count_time_before(&mut self, now: Timestamp) {
        let elapsed = now.nanos_since(self.counted) / RAFT_TICK.as_nanos() as u64;
        let ticks = elapsed.min(u64::from(self.ticks_to_wait() - 1));
        for _ in 0..ticks {
            self.tick();
        }
        self.counted = if elapsed > ticks { now } else { self.counted.after(RAFT_TICK * ticks as u32) };
    }

    /// Counts one tick.
    fn tick(&mut self) {
        seeded_bug!(LateAndImpatient => {
            self.raft.tick();
            return;
        });
        self.election_grace.hold(&mut self.raft.raft);
        self.raft.tick();
    }

    /// Replaces the election timeout whenever the library has drawn one, because its random numbers have no seed.
    fn draw(&mut self) {
        if self.raft.raft.election_elapsed == 0 {
            let ticks = self.random.usize(ELECTION_TICKS_MIN..ELECTION_TICKS_MAX);
            self.raft.raft.set_randomized_election_timeout(ticks);
        }
    }

    /// Resends snapshots that were not confirmed: they may have been lost.
    fn send_snapshots_again(&mut self) {
        let waiting = |(&id, progress): (&u64, &raft::Progress)| {
            (progress.state == ProgressState::Snapshot).then_some(id)
        };
        let waiting: Vec<u64> = self.raft.raft.prs().iter().filter_map(waiting).collect();
        for id in waiting {
            self.raft.report_snapshot(id, SnapshotStatus::Failure);
        }
    }

    /// Carries out what the library has ready, and corrects the set of voters.
    fn resume(&mut self, now: Timestamp, out: &mut Vec<RaftEffect>) {
        let applied = self.applied();
        let epoch = self.topology().epoch;
        let before = Before { applied, epoch, leadership: self.leadership };
        self.carry_out(out);
        self.departing.retain(|_, until| now < *until);
        let has_proposed = self.keep_voters() | self.keep_moving() | self.pass_on(now);
        if has_proposed | self.raise_protocol() | self.propose_confirmed(now) {
            self.carry_out(out);
        }
        let leader = convert::node(self.raft.raft.leader_id);
        let term = self.raft.raft.term;
        if (leader, term) != (self.leadership.leader, self.leadership.term) {
            self.leadership = Leadership { leader, term, since: now };
            out.push(RaftEffect::Elected(self.leadership));
        }
        self.check_invariants(&before);
        if (self.applied(), self.topology().epoch) != (applied, epoch) {
            out.push(RaftEffect::Changed);
        }
        self.due = self.counted.after(RAFT_TICK * self.ticks_to_wait());
    }

    fn ticks_to_wait(&self) -> u32 {
        let raft = &self.raft.raft;
        let ticks = if raft.state == StateRole::Leader {
            let heartbeat = raft.heartbeat_timeout().saturating_sub(raft.heartbeat_elapsed());
            let check = raft.election_timeout().saturating_sub(raft.election_elapsed);
            heartbeat.min(check + self.election_grace.ticks_left() as usize)
        } else {
            raft.randomized_election_timeout().saturating_sub(raft.election_elapsed)
        };
        ticks.max(1) as u32
    }

    fn carry_out(&mut self, out: &mut Vec<RaftEffect>) {
        while self.raft.has_ready() {
            let voter_set = self.voter_set().clone();
            let users = self.topology().users.revision;
            let mut ready = self.raft.ready();
            let log = self.raft.mut_store();
            if !ready.snapshot().is_empty() {
                log.restore(convert::from_own_snapshot(ready.snapshot()));
            }
            log.append(ready.entries());
            if let Some(state) = ready.hs() {
                log.set_hard_state(state);
            }
            let persistent_state = ready.must_sync().then(|| Box::new(log.persistent_state()));
            seeded_bug!(VoteForgotten => let persistent_state =
                persistent_state.map(|state| Box::new(PersistentState { vote: None, ..*state })));
            seeded_bug!(AnsweredBeforePersisted => {
                self.send(&ready.take_messages(), out);
                self.send(&ready.take_persisted_messages(), out);
            });
            out.extend(persistent_state.map(RaftEffect::Persist));
            self.send(&ready.take_messages(), out);
            self.send(&ready.take_persisted_messages(), out);
            let committed = ready.take_committed_entries();
            self.apply(&committed);
            let mut light = self.raft.advance(ready);
            if let Some(commit) = light.commit_index() {
                self.raft.mut_store().set_commit(commit);
            }
            self.send(&light.take_messages(), out);
            self.apply(light.committed_entries());
            self.raft.advance_apply();
            let log = self.raft.mut_store();
            log.compact();
            seeded_bug!(UsersForgottenByRestart => let users = log.applied.topology.users.revision);
            if log.applied.voter_set != voter_set || log.applied.topology.users.revision != users {
                // A restarted node that did not know of the new voters could wait for ones that are gone for good,
                // and it judges clients by its users before it hears from a leader.
                out.push(RaftEffect::Persist(Box::new(log.persistent_state())));
            }
        }
    }

    fn apply(&mut self, entries: &[eraftpb::Entry]) {
        for entry in entries {
            let change = convert::from_own_entry(entry).change;
            let voter_set = match &change {
                // An impossible change of voters has no effect, on any node. A correct leader never proposes one.
                Change::Voters(roles) if self.raft.store().applied.may_change_voters(roles) => {
                    self.raft.apply_conf_change(&convert::conf_change(entry)).ok()
                }
                _ => None,
            };
            let applied = &mut self.raft.mut_store().applied;
            applied.index = entry.index;
            applied.term = entry.term;
            if let Some(state) = voter_set {
                applied.voter_set = convert::from_conf_state(&state);
            } else if let Change::Topology(command) = change {
                // A denied command was checked against an older state when it was proposed, and has no effect.
                let done = applied.topology.apply(&command).is_ok();
                if let (true, TopologyChange::StepClocks { to, .. }) = (done, &command) {
                    self.clocks_at_least = *to;
                }
                if done
                    && command.is_setting()
                    && self.applied_settings.len() < UNCOMMITTED_ENTRIES_MAX as usize
                {
                    self.applied_settings.push(command);
                }
            }
        }
    }

    /// The changes of settings that were applied since the last call, up to a bound. The topology does not show one
    /// that a later entry has overwritten.
    pub fn take_applied_settings(&mut self) -> Vec<TopologyChange> {
        std::mem::take(&mut self.applied_settings)
    }

    /// As the leader, whether a node is alive and has answered recently.
    fn is_reachable(&self, node: NodeNumber) -> bool {
        let progress = self.raft.raft.prs().get(convert::id(node));
        let answers = progress.is_some_and(|progress| progress.recent_active);
        node == self.own || answers && !self.dead.contains(&node)
    }

    fn send(&mut self, messages: &[eraftpb::Message], out: &mut Vec<RaftEffect>) {
        for mut message in messages.iter().filter_map(convert::from_message) {
            self.term_limit.stamp(&mut message, &mut self.random);
            out.push(RaftEffect::Send(Box::new(message)));
        }
    }
}
