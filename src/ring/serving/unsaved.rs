//! Answers of this node's replica that wait until the changes that they depend on are saved.
//!
//! Invariant: an answer waits only for what its request has changed or seen, so reads of other keys are answered at
//! once. Without a commit log no answer waits. Answers of a link that breaks are dropped with it.

use annulus_cluster::config::ANSWERS_BYTES_HIGH;
use annulus_cluster::link::{Long, Outgoing};
use annulus_core::config::LONG_VALUE_BYTES_MIN;
use annulus_core::seeded_bug::seeded_bug;
use annulus_protocol::codec::acknowledgement::AnswerWriter;
use annulus_protocol::codec::peer::encode_answer;
use annulus_protocol::message::peer::{OperationId, ReplicaResponse};
use annulus_shared::saving::until_saved::UntilSaved;
use annulus_store::{Journal, Shareable};

/// Answers that can be sent when a group of changes is saved.
#[derive(Default)]
struct Unsaved {
    writer: AnswerWriter,
    short: Vec<u8>,
    long: Vec<Long>,
}

/// The waiting answers of one inbound link.
#[derive(Default)]
pub(crate) struct UnsavedAnswers(UntilSaved<Unsaved>);

/// Writes an answer to `short`, or returns it if it is long.
#[inline]
pub(crate) fn write_answer(
    answer: &ReplicaResponse<'_>,
    shareable: Shareable<'_>,
    writer: &mut AnswerWriter,
    short: &mut Vec<u8>,
) -> Option<Long> {
    let value = answer.result.value();
    if value.len() < LONG_VALUE_BYTES_MIN {
        writer.write(answer, short);
        return None;
    }
    let operation = answer.operation;
    let mut frame = Vec::new();
    encode_answer(&ReplicaResponse { operation, result: answer.result.with_value(&[]) }, &mut frame);
    Some(Long { operation, frame, value: shareable.share(value) })
}

impl UnsavedAnswers {
    /// Whether no answer waits.
    #[inline]
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether so many bytes wait that no further bulky value should be added.
    pub(crate) fn is_busy(&self) -> bool {
        let long =
            self.0.iter().flat_map(|unsaved| &unsaved.long).map(|long| long.frame.len() + long.value.len());
        self.0.iter().map(|unsaved| unsaved.short.len()).chain(long).sum::<usize>() >= ANSWERS_BYTES_HIGH
    }

    /// Adds an answer that waits for `group`.
    pub(crate) fn add(&mut self, group: u64, answer: &ReplicaResponse<'_>, shareable: Shareable<'_>) {
        let unsaved = self.0.entry(group);
        let long = write_answer(answer, shareable, &mut unsaved.writer, &mut unsaved.short);
        unsaved.long.extend(long);
    }

    /// Adds a complete frame that waits for `group`.
    pub(crate) fn add_frame(&mut self, group: u64, frame: &[u8]) {
        self.0.entry(group).short.extend_from_slice(frame);
    }

    /// The same for a frame that is sent in parts.
    pub(crate) fn add_long(&mut self, group: u64, long: Long) {
        seeded_bug!(UnsavedPageSentInOnePiece => return self.add_frame(group, &long.frame));
        self.0.entry(group).long.push(long);
    }

    /// Whether a long answer to `operation` waits.
    pub(crate) fn holds(&self, operation: OperationId) -> bool {
        self.0.iter().flat_map(|unsaved| &unsaved.long).any(|long| long.operation == operation)
    }

    /// Moves the answers that need not wait any more to `output`; returns whether there were any.
    pub(crate) fn release(&mut self, journal: &Journal, output: &mut Outgoing) -> bool {
        let mut has_released = false;
        while let Some((_, unsaved)) = self.0.pop_saved(journal) {
            output.short().extend_from_slice(&unsaved.short);
            unsaved.long.into_iter().for_each(|long| output.push(long));
            has_released = true;
        }
        has_released
    }
}
