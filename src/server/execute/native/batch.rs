//! Native batches: several requests in one frame, with one response.
//!
//! Invariant: requests run in order, each with its own outcome, within the turn's budget. The rest runs in later turns,
//! from a copy of the frames, and the response is sent when it is complete.

use std::mem;

use bytes::Bytes;

use super::{refuse_frame, run};
use crate::execute::context::fail;
use crate::execute::engine::Engine;
use crate::execute::long_running::{LongCommand, Unfinished};
use crate::execute::pause::Pause;
use crate::net::output::{Mark, Output};
use annulus_command::counted::operation_of;
use annulus_command::{CommandError, Dialect};
use annulus_core::config::turn::BATCH_KEYS_AHEAD;
use annulus_core::config::work;
use annulus_core::message::{Envelope, Request, RequestBatch, RequestId};
use annulus_core::protocol::FrameLimits;
use annulus_core::protocol::client::BatchWriter;
use annulus_core::types::{Level, WallTime};
use annulus_value::budget::Progress;

/// The incomplete response to a batch.
struct Answer {
    writer: BatchWriter,
    limits: FrameLimits,
    /// When the batch arrived: relative expiry times count from it, in whichever turn the requests run.
    asked_at: WallTime,
    /// The request that was not finished when a turn ended.
    unfinished: Option<Box<Unfinished>>,
}

impl Answer {
    /// Runs requests of `batch` until the budget is spent; returns the others.
    fn resume<'a>(
        &mut self,
        engine: &mut Engine,
        out: &mut Output,
        batch: RequestBatch<'a>,
    ) -> RequestBatch<'a> {
        let mut requests = batch.requests(self.limits);
        if !self.finish_last(engine, out) {
            return requests.rest();
        }
        loop {
            let ahead = requests.clone().take(BATCH_KEYS_AHEAD);
            let keys =
                ahead.clone().filter_map(|request| request.ok().and_then(|envelope| envelope.request.key()));
            let store = &engine.shared.store;
            keys.clone().for_each(|key| store.prefetch_slot(store.hash(key)));
            store.prefetch_cells(keys.map(|key| store.hash(key)));
            for _ in 0..BATCH_KEYS_AHEAD {
                if requests.rest().count() == 0 || engine.budget.is_spent() || self.unfinished.is_some() {
                    return requests.rest();
                }
                engine.budget.charge(work::STEPS_PER_KEY);
                let before = requests.clone();
                match requests.next() {
                    Some(Ok(envelope)) if !self.add(engine, out, &envelope) => return before.rest(),
                    Some(Ok(_)) => {}
                    Some(Err(error)) => refuse_frame(engine, out, &error),
                    None => {}
                }
            }
        }
    }

    /// Continues the unfinished request; returns `false` if it is still unfinished.
    fn finish_last(&mut self, engine: &mut Engine, out: &mut Output) -> bool {
        let Some(mut last) = self.unfinished.take() else { return true };
        let (dialect, operation) = (last.dialect, last.operation);
        match last.work.resume(engine) {
            Ok(Progress::Unfinished) => {
                self.unfinished = Some(last);
                return false;
            }
            Ok(Progress::Done) => {
                let (mark, before) = (out.mark(), out.shared_bytes());
                last.work.answer(out);
                self.fit(engine, out, (dialect, operation), mark, before);
            }
            Err(error) => fail(engine, out, dialect, operation, &error),
        }
        true
    }

    /// Runs a request. Returns `false` if its shard is taken, so that it must be tried again in another turn.
    fn add(&mut self, engine: &mut Engine, out: &mut Output, envelope: &Envelope<'_>) -> bool {
        if let Some(level @ (Level::All | Level::Linearizable)) = envelope.level
            && let Err(error) = engine.require_level(level)
        {
            let operation = operation_of(&envelope.request);
            engine.recorder.count(operation);
            fail(engine, out, Dialect::Native(envelope.id), operation, &error);
            return true;
        }
        let (mark, before) = (out.mark(), out.shared_bytes());
        // No helper runs a part of a batch.
        let was_helper = mem::replace(&mut engine.is_helper, true);
        let ran = run(engine, out, &self.limits, envelope, None, self.asked_at);
        engine.is_helper = was_helper;
        let Ok(pause) = ran else {
            engine.recorder.uncount(operation_of(&envelope.request));
            engine.budget.charge(work::STEPS_PER_TAKEN_SHARD);
            return false;
        };
        match pause.map(|pause| *pause) {
            None => {}
            Some(Pause::Rest(rest)) => {
                self.unfinished = Some(rest);
                return true;
            }
            Some(_) => unreachable!("the decoder lets no Stats and no batch into a batch"),
        }
        if matches!(envelope.request, Request::Get { .. } | Request::GetRange { .. } | Request::Scan { .. }) {
            let asked = (Dialect::Native(envelope.id), operation_of(&envelope.request));
            self.fit(engine, out, asked, mark, before);
        }
        true
    }

    /// Replaces the reply to a read by an error if the response would become too long. Nothing was changed.
    fn fit(
        &mut self,
        engine: &mut Engine,
        out: &mut Output,
        (dialect, operation): (Dialect, u16),
        mark: Mark,
        before: usize,
    ) {
        let (bytes_max, shared_bytes) = (self.limits.frame_bytes_max as usize, out.shared_bytes() - before);
        if self.writer.frame_bytes(out.bytes()) + shared_bytes > bytes_max {
            out.rewind(mark);
            fail(engine, out, dialect, operation, &CommandError::AnswerTooLarge(bytes_max));
        } else {
            self.writer.add_elsewhere(shared_bytes);
        }
    }
}

/// Runs a batch; returns the rest for later turns.
pub(super) fn run_batch(
    engine: &mut Engine,
    out: &mut Output,
    limits: &FrameLimits,
    id: RequestId,
    batch: RequestBatch<'_>,
) -> Option<Box<Pause>> {
    let mark = out.mark();
    let writer = BatchWriter::begin(id, batch.count(), out.bytes());
    let asked_at = engine.clock.wall();
    let mut answer = Answer { writer, limits: *limits, asked_at, unfinished: None };
    let rest = answer.resume(engine, out, batch);
    engine.ends_turn |= engine.budget.is_spent();
    if rest.count() == 0 && answer.unfinished.is_none() {
        answer.writer.finish(out.bytes());
        return None;
    }
    // A long frame is shared, not copied.
    let frames = engine.shareable().share(batch.frames).slice(batch.frames.len() - rest.frames.len()..);
    answer.writer = answer.writer.at_beginning();
    let rest = Rest { answer, frames, count: rest.count(), out: out.split_off(mark) };
    let operation = operation_of(&Request::Batch(batch));
    Some(Box::new(Pause::Rest(Box::new(Unfinished::new(rest, Dialect::Native(id), operation)))))
}

/// The rest of a batch.
struct Rest {
    answer: Answer,
    frames: Bytes,
    count: u32,
    out: Output,
}

impl LongCommand for Rest {
    fn resume(&mut self, engine: &mut Engine) -> Result<Progress, CommandError> {
        let batch = RequestBatch { count: self.count, frames: &self.frames };
        let rest = self.answer.resume(engine, &mut self.out, batch);
        let at = self.frames.len() - rest.frames.len();
        self.count = rest.count();
        self.frames = self.frames.slice(at..);
        let done = self.count == 0 && self.answer.unfinished.is_none();
        Ok(if done { Progress::Done } else { Progress::Unfinished })
    }

    fn answer(&mut self, out: &mut Output) {
        self.answer.writer.clone().finish(self.out.bytes());
        out.append(mem::take(&mut self.out));
    }

    fn held_bytes(&self) -> usize {
        let unfinished = self.answer.unfinished.as_ref().map_or(0, |last| last.work.held_bytes());
        self.frames.len() + self.out.held_bytes() + unfinished
    }
}
