//! Native batches: several requests in one frame, with one response.
//!
//! Invariant: requests run in order, each with its own outcome, within the turn's budget. The rest runs in later turns,
//! from a copy of the frames, and the response is sent when it is complete.

use std::mem;

use bytes::Bytes;

use super::{refuse_frame, retry, run};
use crate::local::command_task::CommandTask;
use crate::local::continuation::Continuation;
use crate::local::tries::FurtherTries;
use crate::state::features::Spawn;
use annulus_command::counted::operation_of;
use annulus_command::{CommandError, Dialect};
use annulus_core::types::{Level, WallTime};
use annulus_execute::replies::fail;
use annulus_execute::stop::{Obstacle, Stop};
use annulus_execute::worker_context::WorkerContext;
use annulus_program::config::STEPS_PER_KEY;
use annulus_protocol::codec::FrameLimits;
use annulus_protocol::codec::client::BatchWriter;
use annulus_protocol::message::{Envelope, Request, RequestBatch, RequestId};
use annulus_reactor::net::output::{Output, OutputOffset};
use annulus_store::access::accessor::Precedence;

/// Number of keys of a native batch whose cells are prefetched.
const BATCH_KEYS_AHEAD: usize = 32;

/// The incomplete response to a batch.
struct Answer {
    writer: BatchWriter,
    limits: FrameLimits,
    /// When the batch arrived: relative expiry times count from it, in whichever turn the requests run.
    asked_at: WallTime,
    /// The request that has not ended in its first try.
    unfinished: Option<Box<Unfinished>>,
}

/// The rest of one request of a batch.
struct Unfinished {
    work: Box<dyn Continuation>,
    dialect: Dialect,
    operation: u16,
    only_reads: bool,
    /// What its last try has met, until the batch has reported that.
    obstacle: Option<Obstacle>,
    result: Option<Result<(), CommandError>>,
}

const fn only_reads(request: &Request<'_>) -> bool {
    matches!(request, Request::Get { .. } | Request::GetRange { .. } | Request::Scan { .. })
}

impl Answer {
    /// Runs requests of `batch` until the budget is spent or one does not end; returns the others.
    fn resume<'a>(
        &mut self,
        worker: &mut WorkerContext,
        out: &mut Output,
        batch: RequestBatch<'a>,
    ) -> RequestBatch<'a> {
        let mut requests = batch.requests(self.limits);
        if !self.finish_last(worker, out) {
            return requests.rest();
        }
        loop {
            let ahead = requests.clone().take(BATCH_KEYS_AHEAD);
            let keys =
                ahead.clone().filter_map(|request| request.ok().and_then(|envelope| envelope.request.key()));
            let store = &worker.shared.store;
            keys.clone().for_each(|key| store.prefetch_slot(store.hash(key)));
            store.prefetch_cells(keys.map(|key| store.hash(key)));
            for _ in 0..BATCH_KEYS_AHEAD {
                if requests.rest().count() == 0 || worker.budget.is_spent() || self.unfinished.is_some() {
                    return requests.rest();
                }
                worker.budget.charge(STEPS_PER_KEY);
                let frames = requests.rest().frames;
                match requests.next() {
                    Some(Ok(envelope)) => self.add(worker, out, &envelope, frames),
                    Some(Err(error)) => refuse_frame(worker, out, &error),
                    None => {}
                }
            }
        }
    }

    /// Continues the unfinished request; returns `false` if the batch cannot go on with the next one now.
    fn finish_last(&mut self, worker: &mut WorkerContext, out: &mut Output) -> bool {
        let Some(last) = &mut self.unfinished else { return true };
        if last.result.is_none() {
            match last.work.resume(worker) {
                Ok(()) => last.result = Some(Ok(())),
                Err(Stop::Failed(error)) => last.result = Some(Err(error)),
                Err(Stop::Retry(obstacle)) => last.obstacle = Some(obstacle),
            }
        }
        // The helper and the precedence are for that request alone.
        if last.result.is_none() || worker.is_helper || worker.precedence != Precedence::Normal {
            return false;
        }
        let Unfinished { mut work, dialect, operation, only_reads, result, .. } =
            *self.unfinished.take().expect("it has a result");
        let mark = out.mark();
        let before = out.shared_bytes();
        match result {
            Some(Err(error)) => fail(worker, out, dialect, operation, &error),
            _ => work.answer(out),
        }
        if only_reads {
            self.fit(worker, out, dialect, operation, mark, before);
        }
        true
    }

    /// Why the batch cannot go on: the obstacle that the unfinished request has just met, or else the end of its turn.
    fn take_obstacle(&mut self) -> Obstacle {
        self.unfinished.as_mut().and_then(|last| last.obstacle.take()).unwrap_or(Obstacle::NeedsTurn)
    }

    /// Runs the request at the beginning of `frames`.
    fn add(&mut self, worker: &mut WorkerContext, out: &mut Output, envelope: &Envelope<'_>, frames: &[u8]) {
        if let Some(level @ (Level::All | Level::Linearizable)) = envelope.level
            && let Err(error) = worker.require_level(level)
        {
            let operation = operation_of(&envelope.request);
            worker.recorder.count(operation);
            fail(worker, out, Dialect::Native(envelope.id), operation, &error);
            return;
        }
        let mark = out.mark();
        let before = out.shared_bytes();
        let dialect = Dialect::Native(envelope.id);
        let only_reads = only_reads(&envelope.request);
        let spawn =
            run(worker, out, &self.limits, envelope, None, self.asked_at).unwrap_or_else(|obstacle| {
                retry(worker, out, frames, &self.limits, obstacle, Some(self.asked_at))
            });
        if let Some(spawn) = spawn {
            let task = spawn.into_task::<CommandTask>().expect("the decoder lets no Stats into a batch");
            let (work, obstacle) = task.tries.into_continuation().expect("no native request is a program");
            let operation = task.operation;
            let obstacle = Some(obstacle);
            self.unfinished =
                Some(Box::new(Unfinished { work, dialect, operation, only_reads, obstacle, result: None }));
        } else if only_reads {
            self.fit(worker, out, dialect, operation_of(&envelope.request), mark, before);
        }
    }

    /// Replaces the reply to a read by an error if the response would become too long. Nothing was changed.
    fn fit(
        &mut self,
        worker: &mut WorkerContext,
        out: &mut Output,
        dialect: Dialect,
        operation: u16,
        mark: OutputOffset,
        before: usize,
    ) {
        let bytes_max = self.limits.frame_bytes_max as usize;
        let shared_bytes = out.shared_bytes() - before;
        if self.writer.frame_bytes(out.bytes()) + shared_bytes > bytes_max {
            out.rewind(mark);
            fail(worker, out, dialect, operation, &CommandError::AnswerTooLarge(bytes_max));
        } else {
            self.writer.add_elsewhere(shared_bytes);
        }
    }
}

/// Runs a batch; returns the rest for later turns.
pub(super) fn run_batch(
    worker: &mut WorkerContext,
    out: &mut Output,
    limits: &FrameLimits,
    id: RequestId,
    batch: RequestBatch<'_>,
) -> Option<Box<Spawn>> {
    let mark = out.mark();
    let writer = BatchWriter::begin(id, batch.count(), out.bytes());
    let asked_at = worker.clock.wall();
    let mut answer = Answer { writer, limits: *limits, asked_at, unfinished: None };
    let rest = answer.resume(worker, out, batch);
    worker.yields_connection |= worker.budget.is_spent();
    if rest.count() == 0 && answer.unfinished.is_none() {
        answer.writer.finish(out.bytes());
        return None;
    }
    // A long frame is shared, not copied.
    let frames = worker.shareable().share(batch.frames).slice(batch.frames.len() - rest.frames.len()..);
    answer.writer = answer.writer.at_beginning();
    let obstacle = answer.take_obstacle();
    let rest = Rest { answer, frames, count: rest.count(), out: out.split_off(mark) };
    let tries = FurtherTries::of(worker, Box::new(rest), obstacle);
    Some(Spawn::new(CommandTask::new(
        worker,
        tries,
        Dialect::Native(id),
        operation_of(&Request::Batch(batch)),
    )))
}

/// The rest of a batch.
struct Rest {
    answer: Answer,
    frames: Bytes,
    count: u32,
    out: Output,
}

impl Continuation for Rest {
    fn resume(&mut self, worker: &mut WorkerContext) -> Result<(), Stop> {
        let batch = RequestBatch { count: self.count, frames: &self.frames };
        let rest = self.answer.resume(worker, &mut self.out, batch);
        let at = self.frames.len() - rest.frames.len();
        self.count = rest.count();
        self.frames = self.frames.slice(at..);
        let done = self.count == 0 && self.answer.unfinished.is_none();
        if done { Ok(()) } else { Err(Stop::Retry(self.answer.take_obstacle())) }
    }

    fn answer(&mut self, out: &mut Output) {
        self.answer.writer.clone().finish(self.out.bytes());
        out.append(mem::take(&mut self.out));
    }

    fn allocated_bytes(&self) -> usize {
        let unfinished = self.answer.unfinished.as_ref().map_or(0, |last| last.work.allocated_bytes());
        self.frames.len() + self.out.allocated_bytes() + unfinished
    }
}
