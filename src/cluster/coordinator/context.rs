//! State that all kinds of operations share, and the steps that they can return.
//!
//! Invariant: whatever is sent belongs to the current round, and a replica is in `pending` from then until it answers
//! or its link is lost.

use bytes::Bytes;

use crate::coordinator::ask::ClientTag;
use crate::coordinator::effects::{Effect, Effects, KeyReply};
use crate::coordinator::env::Env;
use crate::coordinator::forward::Forward;
use crate::coordinator::read::{BackgroundRepair, Read};
use crate::coordinator::replicas::{Quorum, Replicas, Set};
use crate::coordinator::value::long;
use crate::coordinator::write::Write;
use crate::coordinator::write_back::WriteBack;
use annulus_core::invariant::first_violation;
use annulus_core::types::{KeyHash, Level, RequestContext, Timestamp, Version};
use annulus_protocol::message::failure::{Cause, Doubt, Failure};
use annulus_protocol::message::peer::{OperationId, ReplicaRequest, ReplicaTask};

/// The next step of an operation.
pub(super) enum Step {
    /// Wait for answers.
    Wait,
    /// Continue as another kind.
    Become(State),
    /// The operation has ended.
    End,
    /// Have the replicas confirm the value by consensus, and return it to the client.
    Agree,
    /// Propose the write as a change.
    Propose,
}

/// The kinds of operations.
pub(super) enum State {
    Write(Write),
    Read(Read),
    WriteBack(WriteBack),
    BackgroundRepair(BackgroundRepair),
    Forward(Forward),
    Check(Check),
}

/// The question whether a key still has a version.
pub(super) struct Check {
    pub(super) version: Version,
    pub(super) holders: Set,
    /// Whether a replica has answered with anything else.
    pub(super) is_denied: bool,
}

/// Why an operation continues without an answer.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum NoAnswer {
    /// Replicas take longer than usual.
    Late,
    /// The link to a replica broke before it answered.
    Lost,
    /// The operation has reached its deadline.
    Expired,
}

/// State that all kinds of operations share.
pub(super) struct OperationContext {
    pub(super) client: ClientTag,
    pub(super) hash: KeyHash,
    pub(super) request: RequestContext,
    pub(super) replicas: Replicas,
    /// The quorum that the level needs.
    pub(super) quorum: Quorum,
    pub(super) round: u32,
    /// Replicas that were asked in this round and have not answered.
    pub(super) pending: Set,
    /// Replicas that refused for a reason that passes, such as another epoch, and will be asked again.
    pub(super) parked: Set,
    /// Replicas whose answers are not needed if all others answer.
    pub(super) spare: Set,
    /// Replicas took longer than usual and were asked again.
    pub(super) hedged: bool,
    /// When the present round began, and the replicas that had not answered it when they were first asked again.
    pub(super) asked_at: Timestamp,
    pub(super) late: Option<Set>,
    /// When its requests were sent. That is later if the round continues a paired read.
    pub(super) sent_at: Timestamp,
    /// How often the read was repeated because the value had been replaced meanwhile.
    pub(super) reads_again: u8,
    pub(super) key_bytes: usize,
    /// The key, then the value unless it is long: the one to write, or the newest one read.
    pub(super) buffer: Vec<u8>,
    /// A long value.
    pub(super) long: Option<Bytes>,
    /// Remaining time in milliseconds, as reported by the node that carries out the change.
    pub(super) extended_ms: Option<u16>,
    /// The reply to a write at level `all` that consensus has stored at a majority. The operation goes on as a read,
    /// which brings that write or a newer one to every replica.
    pub(super) owed: Option<Owed>,
}

/// The reply to a write.
#[derive(Clone, Copy)]
pub(super) enum Owed {
    Written(Version),
    Removed { existed: bool },
}

impl From<Owed> for KeyReply<'_> {
    fn from(owed: Owed) -> Self {
        match owed {
            Owed::Written(version) => Self::Written { version },
            Owed::Removed { existed } => Self::Removed { existed },
        }
    }
}

#[cfg(test)]
impl OperationContext {
    /// The context of an operation on a key with three replicas, before any is asked.
    pub(super) fn of_three() -> Self {
        use crate::view::RoutingView;
        use annulus_core::types::{Epoch, NodeNumber, Zone};
        use annulus_protocol::ring::{Member, Ring};

        let nodes = || (1..=3).map(NodeNumber);
        let members: Vec<Member> =
            nodes().map(|node| Member { node, token_owner: node, zone: Zone(0), virtual_nodes: 8 }).collect();
        let ring = Ring::new(&members, std::num::NonZeroUsize::new(3).expect("it is not 0"), 7);
        let view = RoutingView::new(Epoch(1), std::sync::Arc::new(ring), NodeNumber(1), nodes());
        let replicas = Replicas::of(&view, KeyHash(0).token());
        let none = Set::default();
        Self {
            client: ClientTag(0),
            hash: KeyHash(0),
            request: RequestContext::default(),
            replicas,
            quorum: replicas.quorum(Level::Quorum),
            round: 0,
            pending: none,
            parked: none,
            spare: none,
            hedged: false,
            asked_at: Timestamp::default(),
            sent_at: Timestamp::default(),
            late: None,
            reads_again: 0,
            key_bytes: 0,
            buffer: Vec::new(),
            long: None,
            extended_ms: None,
            owed: None,
        }
    }
}

impl OperationContext {
    pub(super) fn client(&self) -> ClientTag {
        self.client
    }

    pub(super) fn round(&self) -> u32 {
        self.round
    }

    pub(super) fn level(&self) -> Level {
        self.request.level
    }

    #[inline]
    pub(super) fn key(&self) -> &[u8] {
        &self.buffer[..self.key_bytes]
    }

    #[inline]
    pub(super) fn value(&self) -> &[u8] {
        self.long.as_deref().unwrap_or(&self.buffer[self.key_bytes..])
    }

    pub(super) fn set_value<O: Effects>(&mut self, value: &[u8], env: &mut Env<'_, O>) {
        self.forget_value();
        self.long = long(value, env.out);
        if self.long.is_none() {
            self.buffer.extend_from_slice(value);
        }
    }

    pub(super) fn forget_value(&mut self) {
        self.buffer.truncate(self.key_bytes);
        self.long = None;
    }

    /// Whether a long message to or from the replica at `place` is still in transfer.
    pub(super) fn is_in_transfer<O: Effects>(&self, place: usize, env: &Env<'_, O>) -> bool {
        let operation = OperationId::Operation { slot: env.slot, round: self.round };
        env.out.is_in_transfer(self.replicas.node(place), operation)
    }

    /// Returns whether to read again because the value was replaced meanwhile; if so, forgets what was read.
    pub(super) fn read_again<O>(&mut self, env: &Env<'_, O>) -> bool {
        self.forget_value();
        self.reads_again += 1;
        self.reads_again <= env.config.retries_max
    }

    /// Begins a round: answers to earlier ones no longer count.
    pub(super) fn new_round<O>(&mut self, env: &mut Env<'_, O>) {
        self.round = env.next_round();
        self.asked_at = env.now;
        self.sent_at = env.now;
        self.late = None;
        self.pending = Set::default();
        self.parked = Set::default();
        self.spare = Set::default();
    }

    /// Sets `spare` to the replicas of `others` that the quorum does not need in addition to `have`.
    #[inline]
    pub(super) fn find_spare<O>(&mut self, others: Set, have: Set, env: &Env<'_, O>) {
        let needed = self.quorum.needed(have, self.replicas.by_use(others, env.favourite));
        self.spare = others.without(needed);
    }

    /// Sends a request to the replica at `place`. `task` makes it from the present value.
    #[inline]
    pub(super) fn send<O: Effects>(
        &mut self,
        place: usize,
        env: &mut Env<'_, O>,
        task: impl for<'v> FnOnce(&'v [u8]) -> ReplicaTask<'v>,
    ) {
        self.parked.remove(place);
        self.pending.insert(place);
        let operation = OperationId::Operation { slot: env.slot, round: self.round };
        self.announce_shareable(env);
        let key = self.key();
        let task = task(self.value());
        let durable = self.request.durable;
        let epoch = env.view.epoch;
        let remaining_ms = env.remaining_ms;
        let request = ReplicaRequest { operation, epoch, remaining_ms, key, task, durable };
        let to = self.replicas.node(place);
        let may_wait = self.spare.contains(place) && to != env.view.own;
        env.out.emit(Effect::Send { to, request, may_wait });
    }

    #[inline]
    pub(super) fn reply<O: Effects>(&self, env: &mut Env<'_, O>, outcome: Result<KeyReply<'_>, Failure>) {
        let outcome = match self.owed {
            None => outcome,
            Some(owed) => outcome.map(|_| owed.into()).or(Err(Failure::Unknown(Doubt::WriteUnconfirmed))),
        };
        self.announce_shareable(env);
        env.out.emit(Effect::Reply { client: self.client, outcome });
    }

    /// Offers a long value to the receiver of effects, to be shared instead of copied.
    pub(super) fn announce_shareable<O: Effects>(&self, env: &mut Env<'_, O>) {
        self.long.iter().for_each(|long| env.out.announce_shareable(long));
    }

    /// Returns the first invariant that is violated.
    #[inline]
    pub(super) fn first_violation(&self, retries_max: u8) -> Option<&'static str> {
        let Self { pending, parked, ref buffer, key_bytes, .. } = *self;
        first_violation!([
            (Set::are_disjoint([pending, parked]), "a replica that will be asked again is not awaited"),
            (pending.union(parked).is_within(self.replicas.all()), "only replicas of the key are awaited"),
            (key_bytes <= buffer.len(), "the buffer begins with the key"),
            (
                self.long.is_none() || buffer.len() == key_bytes,
                "a value is stored in the buffer or shared, not both"
            ),
            (self.reads_again <= retries_max.saturating_add(1), "the number of repeated reads is bounded"),
        ])
    }

    pub(super) fn refuse<O: Effects>(&self, env: &mut Env<'_, O>, cause: Cause) -> Step {
        self.reply(env, Err(Failure::Refused(cause)));
        Step::End
    }
}
