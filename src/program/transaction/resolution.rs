//! Finishes or undoes an attempt whose deadline has passed, because its worker may have died.
//!
//! Invariant: the record alone decides, and it is asked for by a change that stores, so that the attempt cannot commit
//! afterwards. The record is removed only when each of its keys was seen without the lock. Any number of nodes may do
//! this at once. After a failure the resolution ends, and begins again while a replica has a lock or the record.

use crate::transaction::interface::Output;
use crate::transaction::sink::{Progress, Sink};
use crate::transaction::step::{Answer, Record, Step, record_key};
use crate::transaction::window::Window;
use annulus_core::cells::lock::AttemptId;
use annulus_core::seeded_bug::seeded_bug;
use annulus_protocol::message::failure::Failure;

pub(super) struct Resolution {
    pub(super) attempt: AttemptId,
    /// The keys at which the local replica has the lock.
    locked: Vec<Vec<u8>>,
    window: Window,
    /// Whether there is a record, once that is known.
    has_record: Option<bool>,
    has_failed: bool,
}

impl Resolution {
    pub(super) fn new(attempt: AttemptId, locked: Vec<Vec<u8>>) -> Self {
        let mut window = Window::default();
        window.add(0, &record_key(&attempt), &Step::Ask { attempt });
        Self { attempt, locked, window, has_record: None, has_failed: false }
    }

    pub(super) fn answer(&mut self, answer: Result<Answer<'_>, Failure>) {
        self.window.record_answer();
        let attempt = self.attempt;
        match (self.has_record, answer) {
            (None, Ok(Answer::Record(None))) => {
                self.has_record = Some(false);
                self.locked
                    .iter()
                    .for_each(|key| self.window.add(0, key, &Step::Release { attempt, new: None }));
            }
            (None, Ok(Answer::Record(Some(record)))) => {
                let record = Record::decode(record.0);
                self.has_record = Some(true);
                self.has_failed = record.is_none();
                for (key, new) in record.into_iter().flat_map(|record| record.0) {
                    self.window.add(0, key.0, &Step::Release { attempt, new });
                }
            }
            (Some(_), Ok(Answer::Released(_))) => {}
            _ => self.has_failed = true,
        }
    }

    pub(super) fn advance(&mut self, task: u32, sink: &mut Sink) -> Progress {
        if self.window.send(task, self.attempt.durable, sink) {
            return Progress::Waits;
        }
        let has_failed = self.has_failed;
        seeded_bug!(RecordRemovedEarly => let has_failed = false);
        if !has_failed {
            sink.counts.attempts_resolved += 1;
            // The local replica may be the only one that still has these locks.
            sink.outputs.extend(self.locked.drain(..).map(|key| Output::Repair { key }));
            sink.outputs.extend((self.has_record == Some(true)).then(|| forget(&self.attempt)));
        }
        Progress::Ended
    }
}

/// The removal of a record. If it fails, the replicas that hold the record resolve the attempt.
pub(super) fn forget(attempt: &AttemptId) -> Output {
    Output::Change {
        ticket: None,
        key: record_key(attempt),
        change: Step::Forget.encode(),
        durable: attempt.durable,
        adds: false,
    }
}
