//! Evaluates the reads at the front of a command batch on the local replica, after another replica has confirmed their
//! cells.
//!
//! Invariant: the local replica holds each cell before the other replica is asked, and still when the read is
//! evaluated. So a majority held that cell, and nothing newer, at the moment at which the other replica answered. All
//! reads that begin together ask the same node, which answers in order, so they take effect in the order in which they
//! were sent. If the cell of a read is not confirmed, this read and the later ones go to their proposers.

use crate::clients::command_batch::{BatchedCommand, CommandBatch, FEW_ALIKE};
use crate::config::COMMAND_BATCH_ACROSS_KEYS_MIN;
use crate::coordinating::operations::Operations;
use crate::operation::key_operation::KeyOperation;
use crate::operation::reply_to::KeptReply;
use crate::operation::waiting::Waiting;
use annulus_cluster::coordinator::{Action, Ask};
use annulus_command::Read;
use annulus_core::seeded_bug::seeded_bug;
use annulus_core::types::{Level, RequestContext, WallTime};
use annulus_program::Outcome;
use annulus_program::transaction::decide::OneKey;
use annulus_protocol::message::peer::{Cell, Rank};
use annulus_store::Store;

/// Bytes of replies after which the further reads of a command batch wait for the next round trip.
const COMMAND_BATCH_REPLY_BYTES_MAX: usize = 1 << 20;

/// The comparisons of one command batches that are in progress.
#[derive(Default)]
pub(super) struct LocalReads {
    /// Number of those that have not ended.
    missing: usize,
    /// Number of commands before the first one whose comparison has failed.
    confirmed: usize,
}

impl CommandBatch {
    /// Begins to compare the keys of the reads at the front; returns whether it has.
    pub(super) fn begin_local_reads(
        &mut self,
        session: u64,
        operations: &mut Operations,
        store: &Store,
    ) -> bool {
        let Operations { coordinator, outbox, .. } = operations;
        let first =
            self.commands.front().and_then(BatchedCommand::read_key).filter(|_| self.unconfirmed == 0);
        let Some(with) = first.and_then(|(_, hash)| coordinator.partner_for(hash)) else { return false };
        let keys = self.commands.iter().map_while(BatchedCommand::read_key);
        let count = keys.take_while(|(_, hash)| coordinator.is_partner(with, *hash)).count();
        // In a cluster with many nodes few keys in a row have the same replicas, and a transaction is faster.
        let reads = self.commands.iter().take_while(|command| command.reads).count();
        if reads >= COMMAND_BATCH_ACROSS_KEYS_MIN && count < FEW_ALIKE {
            return false;
        }
        let keys = self.commands.iter().take(count).filter_map(BatchedCommand::read_key);
        store.prefetch_cells(keys.map(|(_, hash)| hash));
        self.local_reads = LocalReads { missing: 0, confirmed: 0 };
        for place in 0..count {
            let command = &self.commands[place];
            let before = place.checked_sub(1).map(|it| &self.commands[it]);
            let (Some((key, hash)), durable) = (command.read_key(), command.program.setting.durable) else {
                break;
            };
            let same = before.filter(|it| it.key == command.key && it.program.setting.durable == durable);
            let rank = if let Some(before) = same {
                before.rank
            } else {
                let cell = store.replica().inspect(hash, key, |cell| cell.as_ref().map(Cell::summary));
                if cell.is_some_and(|cell| !coordinator.can_confirm(cell, with)) {
                    break;
                }
                let client = outbox.expect(Waiting::LocalRead { session, place });
                let context = RequestContext { level: Level::Linearizable, durable };
                let ask = Ask { client, key, hash, context, action: Action::Get };
                coordinator.confirm_local_cell(&ask, with, cell, outbox);
                self.local_reads.missing += 1;
                cell.map(|cell| cell.rank)
            };
            self.commands[place].rank = rank;
            self.local_reads.confirmed += 1;
        }
        self.running = self.local_reads.confirmed;
        self.running > 0
    }

    /// Records the outcome of the comparison for the command at `place`; returns whether it was the last one.
    pub(super) fn record_compared(&mut self, place: usize, agrees: bool) -> bool {
        if !agrees {
            self.local_reads.confirmed = self.local_reads.confirmed.min(place);
        }
        self.local_reads.missing -= 1;
        self.local_reads.missing == 0
    }

    /// Replies to the reads that were confirmed. If the turn `is_late` or the replies are long, the remaining ones are
    /// compared again.
    pub(super) fn end_local_reads(
        &mut self,
        operations: &mut Operations,
        store: &Store,
        is_late: impl Fn() -> bool,
    ) {
        let running = std::mem::take(&mut self.running);
        let mut bytes = 0;
        for place in 0..running {
            if place > 0 && (bytes > COMMAND_BATCH_REPLY_BYTES_MAX || is_late()) {
                return;
            }
            let confirmed = self.commands.front_mut().filter(|_| place < self.local_reads.confirmed);
            let Some(reply) = confirmed.and_then(|command| evaluate(command, operations, store)) else {
                self.unconfirmed = running - place;
                return;
            };
            bytes += reply.len();
            let outbox = &mut operations.outbox;
            let command = self.commands.pop_front().expect("it has run");
            outbox.replies.finish(command.reply_to, KeptReply::Resp(reply), &outbox.turn);
        }
    }
}

/// The reply to a read, unless the local cell has changed or the read is large.
fn evaluate(command: &mut BatchedCommand, operations: &mut Operations, store: &Store) -> Option<Vec<u8>> {
    let setting = &mut command.program.setting;
    let wall = WallTime(operations.outbox.turn.wall_ms);
    // It may have waited long, behind a write with a later time.
    setting.now = setting.now.max(wall);
    let (key, hash) = command.read_key()?;
    if operations.cache.is_on() && store.cache().shows_read_of_majority(hash, key) {
        let context = RequestContext::at(Level::Quorum);
        let read = KeyOperation::Read(Read::Exists);
        operations.begin_or_postpone(store, Waiting::Nobody, key, hash, context, &read);
    }
    let (evaluator, mut node) = operations.outbox.evaluation.parts();
    store.replica().inspect_as_use(hash, key, |cell| {
        let rank: Option<Rank> = cell.as_ref().map(Cell::rank);
        seeded_bug!(ChangedCellEvaluated => let rank = command.rank);
        if rank != command.rank || cell.is_some_and(|cell| !cell.content.kind().needs_no_round(wall)) {
            return None;
        }
        let mut source = OneKey::new(key, cell, None);
        let mut outcome = Outcome::default();
        let result = evaluator.evaluate(&command.program, &mut source, &mut node, &mut outcome);
        let has_only_read = source.lacks.is_none() && evaluator.writes.as_slice().is_empty();
        evaluator.writes.clear();
        (result.is_ok() && has_only_read).then_some(outcome.reply)
    })
}
