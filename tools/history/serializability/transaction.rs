//! A transaction as its client saw it: the steps, the outcome and the times.
//!
//! Invariant: times are in any monotonic unit, and transactions with equal times are concurrent.

use std::fmt;
use std::ops::RangeInclusive;

use crate::operation::{ClientId, Key};

/// How many tokens of a list are printed. These are the last ones, because they name the version.
const TOKENS_SHOWN: usize = 6;

/// What a transaction does with one key. A token must be written to its key only once in a history, even if the
/// transaction that had it was refused.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum KeyStep {
    /// The key held these tokens. An absent key holds none.
    Read(Key, Vec<u64>),
    /// Adds a token to the end of the value, and creates the key if it is absent.
    Append(Key, u64),
    /// Makes this token the whole value.
    Replace(Key, u64),
    /// Removes the key, if it exists.
    Remove(Key),
}

impl KeyStep {
    /// The key of the step.
    #[must_use]
    pub const fn key(&self) -> Key {
        match self {
            Self::Read(key, _) | Self::Append(key, _) | Self::Replace(key, _) | Self::Remove(key) => *key,
        }
    }
}

/// What the client learned about the outcome.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Ending {
    /// The transaction took effect, and the reply came at this time.
    Done(u64),
    /// It had no effect. This includes an `EXEC` that was aborted by `WATCH`. Its reads are ignored.
    Refused,
    /// It may take effect at any time after it began, or never.
    Unknown,
}

/// A transaction, or a single linearizable command.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ObservedTransaction {
    /// Who sent it. This is only printed.
    pub client: ClientId,
    /// When it was sent.
    pub began: u64,
    /// Its outcome.
    pub ending: Ending,
    /// Its steps in order, without the reads whose results never arrived. The reads between `WATCH` and `MULTI` count
    /// as its first steps, also if the outcome is unknown.
    pub steps: Vec<KeyStep>,
}

/// How many things existed right before the first step of a transaction, as `EXISTS`, `DEL` or `DBSIZE` tell it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ObservedCount {
    /// An index into the history.
    pub transaction: usize,
    /// The keys of each thing. It exists if any of them does, as a hash does with any of its fields.
    pub things: Vec<Vec<Key>>,
    /// The numbers that agree with the reply.
    pub existing: RangeInclusive<usize>,
}

impl fmt::Display for KeyStep {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Read(key, tokens) if tokens.is_empty() => write!(formatter, "read key {} as absent", key.0),
            Self::Read(key, tokens) => {
                let hidden = tokens.len().saturating_sub(TOKENS_SHOWN);
                write!(formatter, "read key {} as {:?}", key.0, &tokens[hidden..])?;
                if hidden > 0 { write!(formatter, " after {hidden} earlier tokens") } else { Ok(()) }
            }
            Self::Append(key, token) => write!(formatter, "append {token} to key {}", key.0),
            Self::Replace(key, token) => write!(formatter, "set key {} to [{token}]", key.0),
            Self::Remove(key) => write!(formatter, "remove key {}", key.0),
        }
    }
}

impl fmt::Display for ObservedTransaction {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "client {}, sent at {}, ", self.client.0, self.began)?;
        match self.ending {
            Ending::Done(at) => write!(formatter, "done at {at}")?,
            Ending::Refused => formatter.write_str("refused")?,
            Ending::Unknown => formatter.write_str("outcome unknown")?,
        }
        for (index, step) in self.steps.iter().enumerate() {
            write!(formatter, "{} {step}", if index == 0 { ':' } else { ';' })?;
        }
        Ok(())
    }
}
