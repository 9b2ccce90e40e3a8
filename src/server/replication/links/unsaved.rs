//! Answers of this node's replica that wait until the changes that they depend on are saved.
//!
//! Invariant: an answer waits only for what its request has changed or seen, so reads of other keys are answered at
//! once. Without a commit log no answer waits. Answers of a link that breaks are dropped with it.

use std::collections::VecDeque;

use bytes::Bytes;

use crate::cluster::coordinator::ClientTag;
use crate::cluster::link::{Long, Outgoing};
use crate::config::link::{ANSWERS_BYTES_HIGH, LONG_VALUE_BYTES_MIN};
use crate::message::peer::ReplicaResponse;
use crate::protocol::acknowledgement::AnswerWriter;
use crate::protocol::peer::encode_answer;
use crate::store::{Journal, shared_or_copied};
use crate::types::Timestamp;

/// Answers that can be sent when a group of changes is saved.
struct Unsaved {
    group: u64,
    writer: AnswerWriter,
    short: Vec<u8>,
    long: Vec<Long>,
}

/// The waiting answers of one inbound link, in the order of their groups.
#[derive(Default)]
pub(crate) struct UnsavedAnswers(VecDeque<Unsaved>);

/// Writes an answer to `short`, or returns it if it is long.
#[inline]
pub(crate) fn write_answer(
    answer: &ReplicaResponse<'_>,
    writer: &mut AnswerWriter,
    short: &mut Vec<u8>,
) -> Option<Long> {
    let value = answer.result.value();
    if value.len() < LONG_VALUE_BYTES_MIN {
        writer.write(answer, short);
        return None;
    }
    let (operation, mut frame) = (answer.operation, Vec::new());
    encode_answer(&ReplicaResponse { operation, result: answer.result.with_value(&[]) }, &mut frame);
    Some(Long { operation, frame, value: shared_or_copied(value) })
}

impl UnsavedAnswers {
    /// Whether no answer waits.
    #[inline]
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether so many bytes wait that no further bulky value should be added.
    pub(crate) fn is_busy(&self) -> bool {
        let long = self.0.iter().flat_map(|unsaved| &unsaved.long).map(|long| long.value.len());
        self.0.iter().map(|unsaved| unsaved.short.len()).chain(long).sum::<usize>() >= ANSWERS_BYTES_HIGH
    }

    /// Adds an answer that waits for `group`.
    pub(crate) fn add(&mut self, group: u64, answer: &ReplicaResponse<'_>) {
        let unsaved = self.of(group);
        let long = write_answer(answer, &mut unsaved.writer, &mut unsaved.short);
        unsaved.long.extend(long);
    }

    /// Adds a complete frame that waits for `group`.
    pub(crate) fn add_frame(&mut self, group: u64, frame: &[u8]) {
        self.of(group).short.extend_from_slice(frame);
    }

    fn of(&mut self, group: u64) -> &mut Unsaved {
        // What waits for an earlier group may wait for a later one too.
        if self.0.back().is_none_or(|last| last.group < group) {
            let (writer, short, long) = (AnswerWriter::default(), Vec::new(), Vec::new());
            self.0.push_back(Unsaved { group, writer, short, long });
        }
        self.0.back_mut().expect("there is one")
    }

    /// Moves the answers that need not wait any more to `output`; returns whether there were any.
    pub(crate) fn release(&mut self, saved: u64, output: &mut Outgoing) -> bool {
        let before = self.0.len();
        while let Some(unsaved) = self.0.pop_front_if(|unsaved| unsaved.group <= saved) {
            output.short().extend_from_slice(&unsaved.short);
            unsaved.long.into_iter().for_each(|long| output.push(long));
        }
        self.0.len() < before
    }
}

/// An answer to this worker's own coordinator, and its value.
pub(crate) struct OwnAnswer {
    pub(crate) answer: ReplicaResponse<'static>,
    pub(crate) value: Bytes,
    /// The client that waits for it, and since when.
    pub(crate) client: Option<ClientTag>,
    pub(crate) since: Timestamp,
}

/// The waiting ones, each with its group.
#[derive(Default)]
pub(crate) struct OwnAnswers {
    queue: VecDeque<(u64, OwnAnswer)>,
}

impl OwnAnswers {
    /// Adds an answer that waits for `group`.
    pub(crate) fn add(&mut self, group: u64, answer: OwnAnswer) {
        self.queue.push_back((group, answer));
    }

    /// Whether no answer waits.
    pub(crate) fn is_empty(&self) -> bool {
        self.queue.is_empty()
    }

    /// Takes the next answer that need not wait any more. One behind an answer to a later group waits with it.
    pub(crate) fn next_saved(&mut self, journal: &Journal) -> Option<OwnAnswer> {
        let saved = journal.saved();
        self.queue.pop_front_if(|(group, ..)| *group <= saved).map(|(_, answer)| answer)
    }
}
