//! The common read: the local replica and one other are a majority, and hold the same cell.
//!
//! Invariant: the other replica is asked for its version, and the local one is read when that answer arrives. So both
//! describe a time after the read began. The client gets a reply only if the cells are the same, count toward a quorum
//! and need no round. In every other case the read becomes an operation, with the time that it has left.

use crate::cluster::coordinator::Coordinator;
use crate::cluster::coordinator::ask::{Action, Ask, ClientTag};
use crate::cluster::coordinator::effects::{Effect, Effects, KeyReply};
use crate::cluster::coordinator::read::Read;
use crate::cluster::coordinator::replicas::Replicas;
use crate::message::peer::{Kind, OperationId, ReplicaRequest, ReplicaResult, ReplicaTask, Summary};
use crate::seeded_bug::seeded_bug;
use crate::types::{KeyHash, Level, NodeNumber, RequestContext, Timestamp};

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
}

impl Coordinator {
    /// Begins a read as a paired one, if it can be; returns whether it has.
    #[inline]
    pub(super) fn begin_paired<O: Effects>(&mut self, ask: &Ask<'_>, out: &mut O) -> bool {
        let has_room = self.occupied() < self.common.config.operations_max;
        let (Ask { client, key, hash, context, .. }, common) = (*ask, &mut self.common);
        let is_of_majority = matches!(context.level, Level::Quorum | Level::Linearizable);
        if !is_of_majority || context.durable || !has_room {
            return false;
        }
        let partner = Replicas::partner(&common.view, hash.token(), common.favourite);
        let Some(with) = partner.filter(|_| out.expect_local_read(hash)) else { return false };
        common.rounds = common.rounds.wrapping_add(1);
        let (round, begun, mut kept) = (common.rounds, common.now, self.spare.pop().unwrap_or_default());
        kept.clear();
        kept.extend_from_slice(key);
        let read = PairedRead { client, context, round, key: kept, hash, with, begun };
        let slot = (FIRST_SLOT + self.paired.insert(read)) as u32;
        self.timers.push((begun.after(common.config.hedge_after), slot, round));
        self.unsent_reads.add(hash, slot, round);
        let request = ReplicaRequest {
            operation: OperationId::Operation { slot, round },
            epoch: self.common.view.epoch,
            remaining_ms: self.timeout_ms(),
            key,
            task: ReplicaTask::ReadVersion,
            durable: false,
        };
        out.emit(Effect::Send { to: with, request, may_wait: false });
        true
    }

    /// The paired read in this slot, if it is of this round.
    #[inline]
    pub(super) fn paired_read(&self, slot: usize, round: u32) -> Option<&PairedRead> {
        self.paired.get(slot.checked_sub(FIRST_SLOT)?).filter(|read| read.round == round)
    }

    /// Handles an answer to the paired read in `slot`.
    #[inline]
    pub(super) fn answer_paired<O: Effects>(
        &mut self,
        (slot, round): (usize, u32),
        from: NodeNumber,
        result: &ReplicaResult<'_>,
        out: &mut O,
    ) {
        if self.paired_read(slot, round).is_none_or(|read| read.with != from) {
            return;
        }
        let read = self.paired.remove(slot - FIRST_SLOT);
        let ReplicaResult::Summary(theirs) = *result else { return self.unpair(read, None, out) };
        let (view, wall) = (&*self.common.view, self.common.clock.wall());
        let counts = |cell: Summary| {
            seeded_bug!(StreamedCounted => return true);
            let counts_at = |node| view.counts_toward_quorum(node, cell.rank.version);
            !view.has_streamed() || counts_at(from) && counts_at(view.own)
        };
        let is_plain = theirs.is_none_or(|cell| cell.kind.needs_no_round(wall) && counts(cell));
        seeded_bug!(PairedCellNeedsNoRound => let is_plain = true);
        self.value.clear();
        let own =
            if is_plain { out.read_local(read.client, read.hash, &read.key, &mut self.value) } else { None };
        seeded_bug!(PairedCellsDiffer => let theirs = own.unwrap_or(theirs));
        if own != Some(theirs) {
            return self.unpair(read, Some(theirs), out);
        }
        let reply = match theirs {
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
            out.note_late(read.client, read.with);
            let read = self.paired.remove(slot - FIRST_SLOT);
            self.unpair(read, None, out);
        }
    }

    /// Makes operations of the paired reads that wait for this node, or of all.
    pub(super) fn unpair_all<O: Effects>(&mut self, with: Option<NodeNumber>, out: &mut O) {
        let waiting = self.paired.iter().filter(|(_, read)| with.is_none_or(|with| with == read.with));
        for place in waiting.map(|(place, _)| place).collect::<Vec<_>>() {
            let read = self.paired.remove(place);
            self.unpair(read, None, out);
        }
    }

    /// Makes an operation of a read. It keeps the answer of the other replica, if there is one.
    #[cold]
    fn unpair<O: Effects>(&mut self, read: PairedRead, theirs: Option<Option<Summary>>, out: &mut O) {
        let PairedRead { client, context, key, hash, with, begun, .. } = read;
        let place = Replicas::of(&self.common.view, hash.token()).place_of(with);
        let read = place.zip(theirs).map_or(Read::new(false), |(place, cell)| Read::knowing(place, cell));
        let ask = Ask { client, key: &key, hash, context, action: Action::Get };
        self.begin_operation(begun, &ask, Some(read), out);
        self.keep_buffer(key);
    }
}
