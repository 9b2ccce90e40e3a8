//! What is wrong with a history of transactions, in words.
//!
//! Invariant: a transaction is called `T` and its index in the history, and each one that is named is printed in full.

use std::fmt;

use super::transaction::ObservedTransaction;

/// The ways in which a history can fail to be strictly serializable.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum AnomalyKind {
    /// A read has a token that nothing wrote to its key.
    Invented,
    /// A read has a token twice.
    Doubled,
    /// A read has a token of a refused transaction.
    RefusedEffect,
    /// A transaction saw a value that another one held only between two of its own steps.
    IntermediateRead,
    /// The steps of one transaction contradict each other.
    NotIsolated,
    /// Reads disagree about the order of a key's writes.
    Diverged,
    /// Two transactions changed the same version of a key.
    LostUpdate,
    /// A transaction missed the effect of one that had ended before it began, or saw one that began after it ended.
    AgainstRealTime,
    /// Transactions each saw a part of what must come after them.
    TornRead,
    /// Each of several transactions changed what the next one read, and none saw the change.
    WriteSkew,
    /// A key was absent although nothing can have removed it.
    Vanished,
    /// A transaction found a number of keys that existed at no possible moment.
    Miscounted,
}

impl AnomalyKind {
    const fn headline(self) -> &'static str {
        match self {
            Self::Invented => "a value was read that no transaction wrote",
            Self::Doubled => "a write took effect twice",
            Self::RefusedEffect => "a refused transaction took effect",
            Self::IntermediateRead => "a value from the middle of a transaction was read",
            Self::NotIsolated => "the steps of a transaction contradict each other",
            Self::Diverged => "reads disagree about the order of writes",
            Self::LostUpdate => "an update was lost",
            Self::AgainstRealTime => "a read is stale, or an acknowledged write is lost",
            Self::TornRead => "a read is torn",
            Self::WriteSkew => "transactions missed each other's writes (write skew)",
            Self::Vanished => "a key was found absent after it had been written",
            Self::Miscounted => "a count of keys fits no moment",
        }
    }
}

/// A violation of strict serializability.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Anomaly {
    /// What went wrong.
    pub kind: AnomalyKind,
    /// The transactions involved, as ascending indexes into the history.
    pub transactions: Vec<usize>,
    explanation: String,
}

impl fmt::Display for Anomaly {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "not strictly serializable: {}\n{}", self.kind.headline(), self.explanation)
    }
}

/// An anomaly whose transactions are not printed yet.
#[derive(Debug)]
pub(super) struct Finding {
    pub(super) kind: AnomalyKind,
    pub(super) transactions: Vec<usize>,
    /// One sentence on each line.
    pub(super) reason: String,
}

impl Finding {
    pub(super) fn new(kind: AnomalyKind, transactions: &[usize], reason: String) -> Self {
        let mut transactions = transactions.to_vec();
        transactions.sort_unstable();
        transactions.dedup();
        Self { kind, transactions, reason }
    }

    pub(super) fn into_anomaly(self, history: &[ObservedTransaction]) -> Anomaly {
        let sentences = self.reason.lines().map(|line| format!("  {line}"));
        let listed = self.transactions.iter().map(|&index| format!("  T{index}: {}", history[index]));
        let explanation = sentences.chain(listed).collect::<Vec<_>>().join("\n");
        Anomaly { kind: self.kind, transactions: self.transactions, explanation }
    }
}
