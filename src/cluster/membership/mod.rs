//! Membership: detects by gossip which nodes are alive. Which nodes exist comes from the topology log.
//!
//! ```text
//!            link lost, or no answer to a probe          no answer for the suspicion time
//!   alive ───────────────────────────────► suspected ───────────────────────────────► dead
//!     ▲ ◄─────────────────────────────────────┘                                        │
//!     │        it answers, with a higher refutation                                    │
//!     └── it returns with a newer identity: renewed by itself, or restarted ◄──────────┘
//! ```
//!
//! Invariants: messages to, from or about a node must name its incarnation in the topology. No node is declared dead
//! because of answers that were missed while this machine was suspended ([`local_health`]). A live node that was
//! declared dead returns by itself. This state machine does no I/O, and does not decide who owns keys.
//!
//! Members are probed in turn, indirectly if they do not answer. The node that finds another one silent reports it as
//! suspected, to all and to the node itself, and declares it dead if it does not refute that in time. Dead nodes are
//! probed too, so that nodes find each other after a partition.
//!
//! Sources: Das et al., "SWIM" (2002), sections 3 and 4; Dadgar et al., "Lifeguard" (2017), section IV.

pub mod connectivity;
mod filter;
mod invariants;
pub mod local_health;
mod runtime;
mod schedule;

use std::collections::BTreeMap;
use std::num::{NonZeroU8, NonZeroUsize};

use foca::{Codec, Foca, Header, Member, Message, NoCustomBroadcast, State, Timer};

use crate::config::{
    GOSSIP_BYTES_MAX, MembershipConfig, REFUTATION_INTERVAL, RENEWAL_JUMP_BY_OTHERS_MAX, RENEWAL_JUMP_MAX,
    RENEWALS_MAX,
};
use crate::rate_limit::RateLimit;
use annulus_core::seeded_bug::seeded_bug;
use annulus_core::types::{Incarnation, NodeNumber, Timestamp};
use annulus_protocol::message::gossip::Peer;

use filter::{Filter, Mention};
use local_health::LocalHealth;
use runtime::{FocaRuntime, Random};
use schedule::{Due, Schedule};

/// Number of members that are asked for an indirect probe, and that receive updates in one gossip round.
const HELPERS: NonZeroUsize = NonZeroUsize::new(3).expect("it is not 0");

/// How often each node passes on an update; more than log2 of the cluster size.
const TRANSMISSIONS_MAX: NonZeroU8 = NonZeroU8::new(10).expect("it is not 0");

/// Number of dead members that are probed at once.
const SOUGHT_MAX: usize = 3;

/// The events that it handles.
#[derive(Clone, Copy, Debug)]
pub enum Input<'a> {
    /// The nodes of the topology with their incarnations, perhaps including this node.
    Members(&'a [Peer]),
    /// A message from a node.
    Message {
        /// The node at the other end of the link.
        from: NodeNumber,
        /// What it sent.
        bytes: &'a [u8],
    },
    /// The link to a node broke, or could not be established.
    LinkLost(NodeNumber),
    /// The link to a node was established.
    LinkUp(NodeNumber),
    /// This node is about to stop, and tells the others.
    Leaving,
}

/// The effects that it requests.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum GossipEffect {
    /// Send a message, if there is a link.
    Send {
        /// The receiver.
        to: NodeNumber,
        /// The message: up to [`GOSSIP_BYTES_MAX`] bytes.
        bytes: Vec<u8>,
    },
    /// The liveness of a node has changed.
    Changed {
        /// Which node.
        node: NodeNumber,
        /// Its present liveness.
        liveness: Liveness,
    },
    /// This node was declared dead, and continues with this identity.
    Renewed(Peer),
    /// A node has sent an invalid message: close its link.
    CloseLink(NodeNumber),
}

/// The liveness of a node.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Liveness {
    /// It answers, or has not been probed yet.
    Alive,
    /// It does not answer, or another node reports so. Requests to it are likely to fail.
    Suspected,
    /// It was suspected for the suspicion time.
    Dead,
}

/// A node of the topology.
#[derive(Clone, Copy, Debug)]
struct Present {
    incarnation: Incarnation,
    /// The liveness that was last reported; `None` before the first report.
    reported: Option<Liveness>,
    /// Limits how often the node may renew its identity.
    renewals: RateLimit,
}

/// A suspicion that this node has reported.
#[derive(Clone, Copy, Debug)]
struct Suspicion {
    of: Peer,
    /// The node's refutation number at that time: a higher one refutes the suspicion.
    refutations: u16,
    since: Timestamp,
}

/// The gossip state of one node.
pub struct Membership<C> {
    foca: Foca<Peer, C, Random, NoCustomBroadcast>,
    codec: C,
    settings: MembershipConfig,
    own: NodeNumber,
    schedule: Schedule,
    present: BTreeMap<NodeNumber, Present>,
    suspicions: BTreeMap<NodeNumber, Suspicion>,
    local_health: LocalHealth,
    /// The dead node that was probed last.
    probed: NodeNumber,
    /// Limits how often this node renews itself.
    own_renewals: RateLimit,
    left: bool,
}

impl<C> Membership<C>
where
    C: Codec<Peer, Error: std::error::Error> + Clone,
{
    /// The state of the node `own`. `seed` determines the order of its probes.
    ///
    /// # Panics
    /// If a round trip is not below half the probe period, or a time is zero.
    #[must_use]
    pub fn new(own: Peer, settings: MembershipConfig, codec: C, seed: u64, now: Timestamp) -> Self {
        assert!(
            !settings.probe_round_trip.is_zero() && settings.probe_round_trip < settings.probe_period / 2,
            "a probe's period has room for those who help: {settings:?}"
        );
        let config = foca::Config {
            probe_period: settings.probe_period,
            probe_rtt: settings.probe_round_trip,
            num_indirect_probes: HELPERS,
            max_transmissions: TRANSMISSIONS_MAX,
            // Suspicions are timed here, so that a slow node waits longer.
            suspect_to_down_after: settings.suspicion,
            remove_down_after: None,
            max_packet_size: GOSSIP_BYTES_MAX,
            notify_down_members: true,
            // Replaced by what is done at every tick: the library's announcements stop when no member is alive.
            periodic_announce: None,
            periodic_announce_to_down_members: None,
            periodic_gossip: None,
        };
        let mut schedule = Schedule::default();
        schedule.put(now.after(settings.probe_period), Due::Tick);
        Self {
            foca: Foca::new(own, config, Random::new(seed), codec.clone()),
            codec,
            settings,
            own: own.node,
            schedule,
            present: BTreeMap::new(),
            suspicions: BTreeMap::new(),
            local_health: LocalHealth::new(now),
            probed: own.node,
            own_renewals: RateLimit::new(RENEWALS_MAX, REFUTATION_INTERVAL, now),
            left: false,
        }
    }

    /// The identity of this node.
    #[must_use]
    pub fn identity(&self) -> Peer {
        *self.foca.identity()
    }

    /// The liveness of each other node of the topology, in the order of their numbers.
    pub fn livenesses(&self) -> impl Iterator<Item = (NodeNumber, Liveness)> {
        self.present.iter().filter_map(|(&node, present)| Some((node, present.reported?)))
    }

    /// Timers, suspicions and updates that are stored: bounded by the number of nodes.
    #[must_use]
    pub fn backlog(&self) -> usize {
        self.schedule.len() + self.suspicions.len() + self.foca.updates_backlog()
    }

    /// When [`handle_timeout`](Self::handle_timeout) must be called next; `None` after [`Input::Leaving`].
    #[must_use]
    pub fn next_timeout(&self) -> Option<Timestamp> {
        let verdicts = self.suspicions.values().map(|suspicion| self.verdict_at(suspicion));
        verdicts.chain(self.schedule.first()).min().filter(|_| !self.left)
    }

    /// Handles an event.
    pub fn handle(&mut self, now: Timestamp, input: Input<'_>, out: &mut Vec<GossipEffect>) {
        if self.left {
            return;
        }
        self.notice_sleep(now);
        match input {
            Input::Members(peers) => self.adopt(now, peers, out),
            Input::Message { from, bytes } => self.receive(now, from, bytes, out),
            Input::LinkLost(node) => self.lose(now, node, out),
            Input::LinkUp(node) => {
                if let Some(member) = self.member(node).filter(|member| member.state() != State::Alive) {
                    self.ask(now, &member, out);
                }
            }
            Input::Leaving => {
                self.run(now, out, |foca, runtime| foca.leave_cluster(runtime));
                self.left = true;
                return;
            }
        }
        self.settle(now, out);
    }

    /// Handles the timers that are due.
    pub fn handle_timeout(&mut self, now: Timestamp, out: &mut Vec<GossipEffect>) {
        if self.left {
            return;
        }
        self.notice_sleep(now);
        while let Some(due) = self.schedule.take(now) {
            match due {
                Due::Tick => self.tick(now, out),
                Due::Library(timer) => {
                    self.run(now, out, |foca, runtime| foca.handle_timer(timer, runtime));
                }
            }
        }
        self.judge(now, out);
        self.settle(now, out);
    }

    /// Calls the library, passes on its effects, and records the members that it finds silent.
    fn run(
        &mut self,
        now: Timestamp,
        out: &mut Vec<GossipEffect>,
        call: impl FnOnce(
            &mut Foca<Peer, C, Random, NoCustomBroadcast>,
            &mut FocaRuntime<'_>,
        ) -> Result<(), foca::Error>,
    ) {
        let mut runtime = FocaRuntime { now, schedule: &mut self.schedule, accused: Vec::new(), out };
        let done = call(&mut self.foca, &mut runtime);
        // Other nodes can only cause messages that are misaddressed or invalid: then nothing was done.
        debug_assert!(
            !matches!(
                done,
                Err(foca::Error::IncompleteProbeCycle
                    | foca::Error::NotConnected
                    | foca::Error::InvalidConfig
                    | foca::Error::Encode(_))
            ),
            "{done:?}"
        );
        for (of, refutations) in runtime.accused {
            self.accuse(now, of, refutations);
        }
    }

    fn accuse(&mut self, now: Timestamp, of: Peer, refutations: u16) {
        let accusation = Suspicion { of, refutations, since: now };
        let held = self.suspicions.entry(of.node).or_insert(accusation);
        if (held.of, held.refutations) != (of, refutations) {
            *held = accusation;
        }
    }

    /// Adopts the nodes of the topology.
    fn adopt(&mut self, now: Timestamp, peers: &[Peer], out: &mut Vec<GossipEffect>) {
        let gone: Vec<NodeNumber> = self
            .present
            .keys()
            .filter(|&&node| !peers.iter().any(|peer| peer.node == node))
            .copied()
            .collect();
        for node in gone {
            self.present.remove(&node);
            self.suspicions.remove(&node);
            if let Some(member) = self.member(node) {
                let id = *member.id();
                let down = Member::new(id, member.incarnation(), State::Down);
                self.run(now, out, |foca, runtime| foca.apply_many(std::iter::once(down), false, runtime));
                // The library forgets only dead members, by a timer.
                self.run(now, out, |foca, runtime| foca.handle_timer(Timer::RemoveDown(id), runtime));
            }
        }
        let own = self.own;
        for &peer in peers.iter().filter(|peer| peer.node != own) {
            let known = self.present.get(&peer.node).copied();
            if known.is_some_and(|known| known.incarnation >= peer.incarnation) {
                continue;
            }
            let reported = known.and_then(|known| known.reported);
            let renewals = RateLimit::new(RENEWALS_MAX, REFUTATION_INTERVAL, now);
            self.present.insert(peer.node, Present { incarnation: peer.incarnation, reported, renewals });
            let alive = std::iter::once(Member::alive(peer));
            self.run(now, out, |foca, runtime| foca.apply_many(alive, false, runtime));
            // The node may have renewed its identity in this incarnation, and then accepts only this message.
            self.run(now, out, |foca, runtime| foca.announce(peer, runtime));
        }
    }

    fn receive(&mut self, now: Timestamp, from: NodeNumber, bytes: &[u8], out: &mut Vec<GossipEffect>) {
        let mut filter = Filter { from, own: self.identity() };
        if let Some(next) = filter.beyond_addressee(&mut self.codec, bytes)
            && self.present.contains_key(&from)
            && self.own_renewals.admit(now)
        {
            self.run(now, out, |foca, runtime| foca.change_identity(next, runtime));
            out.push(GossipEffect::Renewed(next));
            filter.own = next;
        }
        let Self { foca, codec, present, own_renewals, .. } = self;
        let renewal_of = |node: NodeNumber| {
            let member = foca.iter_membership_state().find(|member| member.id().node == node);
            member.map_or(0, |member| member.id().renewal)
        };
        let may_be = |mention: Mention<'_>| {
            let (peer, by_itself) = match mention {
                Mention::OwnDeath => {
                    seeded_bug!(RenewalSkipped => return false);
                    return own_renewals.admit(now);
                }
                Mention::Sender(peer) => (peer, true),
                Mention::Other(peer) => (peer, false),
            };
            seeded_bug!(StrangersBelieved => return true);
            let Some(present) = present.get_mut(&peer.node) else { return false };
            let known = renewal_of(peer.node);
            let renewed = peer.renewal.saturating_sub(known);
            let most = if by_itself { RENEWAL_JUMP_MAX } else { RENEWAL_JUMP_BY_OTHERS_MAX };
            let plausible = renewed <= most;
            peer.incarnation == present.incarnation
                && (renewed == 0 || (plausible && present.renewals.admit(now)))
        };
        match filter.sift(codec, bytes, may_be) {
            Ok(Some(bytes)) => self.run(now, out, |foca, runtime| foca.handle_data(&bytes, runtime)),
            Ok(None) => {}
            Err(filter::NoGossip) => out.push(GossipEffect::CloseLink(from)),
        }
    }

    /// A broken link is a reason to suspect the node at once, and to probe it.
    fn lose(&mut self, now: Timestamp, node: NodeNumber, out: &mut Vec<GossipEffect>) {
        let Some(member) = self.member(node).filter(|member| member.state() != State::Down) else { return };
        let suspected = Member::new(*member.id(), member.incarnation(), State::Suspect);
        self.accuse(now, *member.id(), member.incarnation());
        self.run(now, out, |foca, runtime| foca.apply_many(std::iter::once(suspected), true, runtime));
        self.run(now, out, |foca, runtime| foca.gossip(runtime));
    }

    /// The regular work besides probing: spreading updates, asking suspected nodes, and probing dead ones.
    fn tick(&mut self, now: Timestamp, out: &mut Vec<GossipEffect>) {
        self.schedule.put(now.after(self.settings.probe_period), Due::Tick);
        self.local_health.recover(now);
        if self.foca.updates_backlog() > 0 {
            self.run(now, out, |foca, runtime| foca.gossip(runtime));
        }
        let of_state = |state| move |member: &&Member<Peer>| member.state() == state;
        let mut suspected: Vec<Member<Peer>> =
            self.foca.iter_membership_state().filter(of_state(State::Suspect)).cloned().collect();
        suspected.sort_by_key(|member| member.id().node);
        for member in &suspected {
            self.ask(now, member, out);
        }
        seeded_bug!(DeadNotSought => return);
        let mut dead: Vec<Peer> = self
            .foca
            .iter_membership_state()
            .filter(of_state(State::Down))
            .map(|member| *member.id())
            .collect();
        // Round robin, beginning after the last one.
        let probed = self.probed;
        dead.sort_by_key(|peer| (peer.node <= probed, peer.node));
        for &peer in dead.iter().take(SOUGHT_MAX) {
            self.probed = peer.node;
            self.run(now, out, |foca, runtime| foca.announce(peer, runtime));
        }
    }

    /// Probes a member and, which the library does only at first, tells it that it is suspected, so that it answers.
    fn ask(&mut self, now: Timestamp, member: &Member<Peer>, out: &mut Vec<GossipEffect>) {
        let dst = *member.id();
        self.run(now, out, |foca, runtime| foca.announce(dst, runtime));
        if member.state() == State::Suspect {
            // The library reports this node's own refutations; 0 has no effect.
            let header = Header { src: self.identity(), src_incarnation: 0, dst, message: Message::Ping(0) };
            let mut bytes = Vec::with_capacity(64);
            let written = self.codec.encode_header(&header, &mut bytes);
            bytes.extend_from_slice(&1_u16.to_be_bytes());
            let written = written.and_then(|()| self.codec.encode_member(member, &mut bytes));
            written.expect("a vector has room for what the codec writes");
            out.push(GossipEffect::Send { to: dst.node, bytes });
        }
    }

    /// Declares nodes dead that this node has suspected for the suspicion time without a refutation.
    fn judge(&mut self, now: Timestamp, out: &mut Vec<GossipEffect>) {
        seeded_bug!(VerdictSkipped => self.suspicions.clear());
        // Each declaration leaves fewer suspected nodes, which can shorten the suspicion time of the others.
        while let Some(&suspicion) = self.suspicions.values().find(|one| self.verdict_at(one) <= now) {
            self.suspicions.remove(&suspicion.of.node);
            let dead = Member::new(suspicion.of, suspicion.refutations, State::Down);
            self.run(now, out, |foca, runtime| foca.apply_many(std::iter::once(dead), true, runtime));
        }
    }

    fn verdict_at(&self, suspicion: &Suspicion) -> Timestamp {
        let considered = self.present.values().filter(|one| one.reported != Some(Liveness::Dead)).count();
        let factor = self.local_health.factor(self.suspicions.len(), considered);
        suspicion.since.after(self.settings.suspicion * factor)
    }

    /// Detects that this process was suspended: answers that it waited for may already have arrived.
    fn notice_sleep(&mut self, now: Timestamp) {
        // Suspicions are not considered: they can become due in the past when the suspicion time shrinks.
        let Some(due) = self.schedule.first() else { return };
        seeded_bug!(SleepNotDoubted => return);
        if now <= due.after(self.settings.late_max) {
            return;
        }
        self.schedule.delay(now.nanos_since(due));
        for suspicion in self.suspicions.values_mut() {
            suspicion.since = now;
        }
        self.local_health.doubt(now);
    }

    /// Updates the library and reports changes of liveness.
    fn settle(&mut self, now: Timestamp, out: &mut Vec<GossipEffect>) {
        // After a renewal the library waits for a message before it probes again. If all nodes did so, none would
        // probe.
        self.run(now, out, |foca, runtime| foca.apply_many(std::iter::empty(), false, runtime));
        let mut changed = Vec::new();
        for member in self.foca.iter_membership_state() {
            let &Peer { node, .. } = member.id();
            if let Some(held) = self.suspicions.get(&node) {
                let holds = member.state() == State::Suspect
                    && (held.of, held.refutations) == (*member.id(), member.incarnation());
                if !holds {
                    self.suspicions.remove(&node);
                }
            }
            let Some(present) = self.present.get_mut(&node) else { continue };
            let liveness = match member.state() {
                State::Alive => Liveness::Alive,
                State::Suspect => Liveness::Suspected,
                State::Down => Liveness::Dead,
            };
            if present.reported != Some(liveness) {
                present.reported = Some(liveness);
                changed.push((node, liveness));
            }
        }
        changed.sort_by_key(|&(node, _)| node);
        changed.into_iter().for_each(|(node, liveness)| out.push(GossipEffect::Changed { node, liveness }));
        self.check_invariants();
    }

    fn member(&self, node: NodeNumber) -> Option<Member<Peer>> {
        self.foca.iter_membership_state().find(|member| member.id().node == node).cloned()
    }
}
