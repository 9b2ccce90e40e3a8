//! Records histories by key.
//!
//! Invariant: an operation has at most one outcome, which is not before its invocation and matches the request. Nothing
//! is checked here. Several recorders, for example one per thread, can use the same clock and be merged afterwards.

use std::collections::BTreeMap;

use crate::operation::{Answer, ClientId, Invocation, Key, ObservedOutcome, Operation, VersionRank};
use crate::value::{Translation, Value, Values};
use annulus_core::types::Level;

/// The operations of clients and their outcomes.
#[derive(Clone, Debug, Default)]
pub struct History {
    keys: BTreeMap<Key, Vec<Operation>>,
    values: Values,
}

/// Identifies an operation in a history.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct InvocationId {
    key: Key,
    index: usize,
}

impl History {
    /// An empty history.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Records the invocation of an operation, which is pending until its outcome is recorded.
    pub fn invoke(
        &mut self,
        client: ClientId,
        key: Key,
        level: Level,
        ask: Invocation,
        invoked_at: u64,
    ) -> InvocationId {
        let operations = self.keys.entry(key).or_default();
        let outcome = ObservedOutcome::Pending;
        operations.push(Operation { client, level, invoked_at, returned_at: u64::MAX, ask, outcome });
        InvocationId { key, index: operations.len() - 1 }
    }

    /// Records success with a result, and with a version if it was reported.
    ///
    /// # Panics
    ///
    /// As [`History::refused`], or if the result does not match the request.
    pub fn done(&mut self, id: InvocationId, answer: Answer, version: Option<VersionRank>, returned_at: u64) {
        let ask = self.keys[&id.key][id.index].ask;
        assert!(ask.admits(answer), "{answer:?} is no answer to {ask:?}: record what was really answered");
        self.settle(id, ObservedOutcome::Done { answer, version }, returned_at);
    }

    /// Records that nothing was applied.
    ///
    /// # Panics
    ///
    /// If the operation already has an outcome or belongs to another history, or `returned_at` is before its
    /// invocation.
    pub fn refused(&mut self, id: InvocationId, returned_at: u64) {
        self.settle(id, ObservedOutcome::Refused, returned_at);
    }

    /// Records an unknown outcome: the operation may take effect, now or later.
    ///
    /// # Panics
    ///
    /// As [`History::refused`].
    pub fn unknown(&mut self, id: InvocationId, returned_at: u64) {
        self.settle(id, ObservedOutcome::Unknown, returned_at);
    }

    fn settle(&mut self, id: InvocationId, outcome: ObservedOutcome, returned_at: u64) {
        let operations = self.keys.get_mut(&id.key).expect("the id is of this history");
        let operation = &mut operations[id.index];
        assert!(operation.outcome == ObservedOutcome::Pending, "{operation:?} is answered twice");
        assert!(operation.invoked_at <= returned_at, "{operation:?} is answered before it was asked");
        operation.outcome = outcome;
        operation.returned_at = returned_at;
    }

    /// The value for a number.
    pub fn number(&mut self, number: u64) -> Value {
        self.values.number(number)
    }

    /// The value for a list of tokens; an empty list means that the key does not exist.
    pub fn list(&mut self, tokens: &[u64]) -> Value {
        self.values.list(tokens)
    }

    /// Merges the history of another recorder with the same clock. Ids of `other` become invalid.
    pub fn absorb(&mut self, other: &Self) {
        let mut translation = Translation::from(&other.values);
        for (&key, operations) in &other.keys {
            let own = self.keys.entry(key).or_default();
            own.extend(operations.iter().map(|operation| {
                let mut operation = *operation;
                if let ObservedOutcome::Done { answer: Answer::Holds(value), .. } = &mut operation.outcome {
                    *value = translation.of(*value, &mut self.values);
                }
                operation
            }));
        }
    }

    /// The history of each key, in ascending order.
    pub fn keys(&self) -> impl Iterator<Item = KeyHistory<'_>> {
        self.keys.iter().map(|(&key, operations)| KeyHistory { key, operations, values: &self.values })
    }

    /// The history of `key`.
    #[must_use]
    pub fn key(&self, key: Key) -> KeyHistory<'_> {
        KeyHistory { key, operations: self.keys.get(&key).map_or(&[], Vec::as_slice), values: &self.values }
    }

    /// Number of recorded operations.
    #[must_use]
    pub fn operation_count(&self) -> usize {
        self.keys.values().map(Vec::len).sum()
    }
}

/// The history of a key: the input of checkers.
#[derive(Clone, Copy, Debug)]
pub struct KeyHistory<'h> {
    /// The key.
    pub key: Key,
    /// The operations, in no particular order.
    pub operations: &'h [Operation],
    /// The values that the operations refer to.
    pub values: &'h Values,
}
