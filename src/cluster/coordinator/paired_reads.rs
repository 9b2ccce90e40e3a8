//! The common read: the local replica and one other are a majority, and hold the same cell.
//!
//! Invariant: the other replica is asked for its version, and the local one is read when that answer arrives. So both
//! describe a time after the read began. The client gets a reply only if the cells are the same, count toward a quorum
//! and need no round. In every other case the read becomes an operation, with the time that it has left.
//!
//! A caller that evaluates a read on the local cell itself names that cell, and learns only whether it is confirmed.
//! Such a read never becomes an operation, so the other replica is asked once, in the order in which the reads began.

use crate::coordinator::Coordinator;
use crate::coordinator::ask::{Action, Ask, ClientTag};
use crate::coordinator::context::State;
use crate::coordinator::effects::{Effect, Effects, KeyReply};
use crate::coordinator::read::Read;
use crate::coordinator::replicas::Replicas;
use annulus_core::seeded_bug::seeded_bug;
use annulus_core::types::{KeyHash, Level, NodeNumber, RequestContext, Timestamp};
use annulus_protocol::message::failure::{Cause, Failure};
use annulus_protocol::message::peer::{
    Kind, OperationId, ReplicaRequest, ReplicaResult, ReplicaTask, Summary,
};

/// The slots of paired reads begin here, above those of operations.
pub(super) const FIRST_SLOT: usize = 1 << 29;

/// A read that waits for the other replica.
pub(super) struct PairedRead {
    pub(super) client: ClientTag,
    pub(super) context: RequestContext,
    pub(super) round: u32,
    pub(super) key: Vec<u8>,
    hash: KeyHash,
    with: NodeNumber,
    begun: Timestamp,
    /// The local cell or its absence, if the client only wants that confirmed.
    expected: Option<Option<Summary>>,
}

impl Coordinator {
    /// Begins a read as a paired one, if it can be; returns whether it has.
    #[inline]
    pub(super) fn begin_paired<O: Effects>(&mut self, ask: &Ask<'_>, out: &mut O) -> bool {
        let is_of_majority = matches!(ask.context.level, Level::Quorum | Level::Linearizable);
        if !is_of_majority || ask.context.durable || self.occupied() >= self.common.config.operations_max {
            return false;
        }
        let partner = Replicas::partner(&self.common.view, ask.hash.token(), self.common.favourite);
        let Some(with) = partner.filter(|_| out.can_read_local()) else { return false };
        // The third replica may not have the last change yet.
        let proposer =
            self.changed.has(ask.hash, self.common.now).then(|| self.proposer_of(ask.hash)).flatten();
        let with = proposer.filter(|node| *node != self.common.view.own).unwrap_or(with);
        let slot = self.pair(ask, with, None, out);
        self.unsent_reads.add(ask.hash, slot, self.common.rounds);
        true
    }

    /// Begins a read that only confirms the local `cell`, `with` a [partner](Self::is_partner). Its reply is
    /// [`KeyReply::Same`] or a refusal, and nothing is repaired.
    pub fn confirm_local_cell<O: Effects>(
        &mut self,
        ask: &Ask<'_>,
        with: NodeNumber,
        cell: Option<Summary>,
        out: &mut O,
    ) {
        if self.occupied() >= self.common.config.operations_max {
            let outcome = Err(Failure::Refused(Cause::TooManyOperations));
            return out.emit(Effect::Reply { client: ask.client, outcome });
        }
        self.pair(ask, with, Some(cell), out);
    }

    /// Whether a read may return this cell if the local replica and that of the node `with` hold it.
    #[inline]
    #[must_use]
    pub fn can_confirm(&self, cell: Summary, with: NodeNumber) -> bool {
        let view = &*self.common.view;
        let counts_at = |node| view.counts_toward_quorum(node, cell.rank.version);
        let counts = !view.has_streamed() || counts_at(with) && counts_at(view.own);
        seeded_bug!(StreamedCounted => let counts = true);
        counts && cell.kind.needs_no_round(self.common.clock.wall())
    }

    /// Adds a paired read, and asks the other replica. Returns the slot.
    #[inline]
    fn pair<O: Effects>(
        &mut self,
        &Ask { client, key, hash, context, .. }: &Ask<'_>,
        with: NodeNumber,
        expected: Option<Option<Summary>>,
        out: &mut O,
    ) -> u32 {
        let common = &mut self.common;
        common.rounds = common.rounds.wrapping_add(1);
        let round = common.rounds;
        let begun = common.now;
        let mut kept = self.spare.pop().unwrap_or_default();
        kept.clear();
        kept.extend_from_slice(key);
        let read = PairedRead { client, context, round, key: kept, hash, with, begun, expected };
        let slot = (FIRST_SLOT + self.paired.insert(read)) as u32;
        self.ask_for_version(slot, out);
        self.timers.push((begun.after(self.common.config.hedge_after), slot, round));
        slot
    }

    /// Sends the request of the paired read in `slot`.
    #[inline]
    fn ask_for_version<O: Effects>(&self, slot: u32, out: &mut O) {
        let read = &self.paired[slot as usize - FIRST_SLOT];
        let request = ReplicaRequest {
            operation: OperationId::Operation { slot, round: read.round },
            epoch: self.common.view.epoch,
            remaining_ms: self.timeout_ms(),
            key: &read.key,
            task: ReplicaTask::ReadVersion,
            durable: read.context.durable,
        };
        out.emit(Effect::Send { to: read.with, request, may_wait: false });
    }

    /// The paired read in this slot, if it is of this round.
    #[inline]
    pub(super) fn paired_read(&self, slot: usize, round: u32) -> Option<&PairedRead> {
        self.paired.get(slot.checked_sub(FIRST_SLOT)?).filter(|read| read.round == round)
    }

    /// The hash of the key whose local cell is read when this operation gets its answer, if there is one.
    #[inline]
    #[must_use]
    pub fn reads_at_answer(&self, operation: OperationId) -> Option<KeyHash> {
        let OperationId::Operation { slot, round } = operation else { return None };
        self.paired_read(slot as usize, round).map(|read| read.hash)
    }

    /// Handles an answer to the paired read in `slot`.
    #[inline]
    pub(super) fn answer_paired<O: Effects>(
        &mut self,
        slot: usize,
        round: u32,
        from: NodeNumber,
        result: &ReplicaResult<'_>,
        out: &mut O,
    ) {
        let Some(read) = self.paired_read(slot, round).filter(|read| read.with == from) else { return };
        let place = slot - FIRST_SLOT;
        let expected = read.expected;
        let ReplicaResult::Summary(theirs) = *result else { return self.unpair(place, None, out) };
        seeded_bug!(OtherCellCompared => let theirs = expected.unwrap_or(theirs));
        let is_plain = theirs.is_none_or(|cell| self.can_confirm(cell, from));
        seeded_bug!(PairedCellNeedsNoRound => let is_plain = true);
        if !is_plain || expected.is_some_and(|expected| expected != theirs) {
            return self.unpair(place, Some(theirs), out);
        }
        let read = &mut self.paired[place];
        let view = &*self.common.view;
        self.value.clear();
        let own = match expected {
            Some(_) if from == view.own => Some(theirs),
            // Only a request makes the local replica sync its disk, or check for the leftovers of a rebalance.
            Some(_) if read.context.durable || view.next_ring.is_some() => None,
            _ => out.read_local(read.client, read.hash, &read.key, &mut self.value),
        };
        seeded_bug!(ChangedCellEvaluated => let own = expected.or(own));
        seeded_bug!(PairedCellsDiffer => let theirs = own.unwrap_or(theirs));
        if own.is_none() && expected.is_some() {
            read.with = view.own;
            return self.ask_for_version(slot as u32, out);
        }
        if own != Some(theirs) {
            return self.unpair(place, Some(theirs), out);
        }
        let read = self.paired.remove(place);
        let reply = match theirs {
            _ if expected.is_some() => KeyReply::Same,
            Some(cell) if cell.kind.is_collection() => KeyReply::Collection(cell),
            Some(Summary { rank, kind: Kind::Value { expires_at, .. } }) => {
                KeyReply::Value { version: rank.version, expires_at, value: &self.value }
            }
            _ => KeyReply::Absent,
        };
        out.emit(Effect::Reply { client: read.client, outcome: Ok(reply) });
        self.keep_buffer(read.key);
    }

    /// Stops waiting for the other replica of the paired read in `slot`, because it is late.
    pub(super) fn hedge_paired<O: Effects>(&mut self, slot: usize, round: u32, out: &mut O) {
        if let Some(read) = self.paired_read(slot, round) {
            out.on_late(read.client, read.with);
            // Any other read is counted by the operation that it becomes.
            self.common.counts.operations_hedged += u64::from(read.expected.is_some());
            self.unpair(slot - FIRST_SLOT, None, out);
        }
    }

    /// Ends the paired reads that wait for this node, or of all.
    pub(super) fn unpair_all<O: Effects>(&mut self, with: Option<NodeNumber>, out: &mut O) {
        let waiting = self.paired.iter().filter(|(_, read)| with.is_none_or(|with| with == read.with));
        for place in waiting.map(|(place, _)| place).collect::<Vec<_>>() {
            self.unpair(place, None, out);
        }
    }

    /// Makes an operation of a read, which keeps the answer of the other replica if there is one. A read that only
    /// confirms a cell is refused instead.
    #[cold]
    fn unpair<O: Effects>(&mut self, place: usize, theirs: Option<Option<Summary>>, out: &mut O) {
        let PairedRead { client, context, key, hash, with, begun, expected, .. } = self.paired.remove(place);
        if expected.is_some() {
            out.emit(Effect::Reply { client, outcome: Err(Failure::Refused(Cause::TooFewAgreed)) });
            return self.keep_buffer(key);
        }
        let place = Replicas::of(&self.common.view, hash.token()).place_of(with);
        let read = place.zip(theirs).map_or(Read::new(false), |(place, cell)| Read::knowing(place, cell));
        let ask = Ask { client, key: &key, hash, context, action: Action::Get };
        self.begin_operation(begun, &ask, Some(State::Read(read)), out);
        self.keep_buffer(key);
    }
}
