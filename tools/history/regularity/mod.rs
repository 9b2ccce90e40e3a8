//! Checks the guarantees of quorum reads and writes of a key.
//!
//! Quorum reads and writes are not linearizable. A write that some replicas refused and that was retried with a higher
//! version may be read, overwritten and read again; one with an unknown outcome or with level one may be read at any
//! later time. These modules check what is guaranteed nevertheless, by versions if they were reported, otherwise by
//! values (Lamport calls this regularity in "On Interprocess Communication", 1986; write-back adds that reads never go
//! back, after Attiya, Bar-Noy and Dolev, "Sharing Memory Robustly in Message-Passing Systems", 1995).
//!
//! Without versions, many violations are undetectable: the value of an unacknowledged write may be read at any time,
//! and values that several operations write, or that an increment or append does not report, prove little or nothing.
//! [`Coverage`] counts what could be checked. For level one, only [`reads_were_written`] and [`one_value_a_version`]
//! apply. Expiry is not modelled, and an expired key looks like a lost write: check only keys that do not expire.

mod observation;
pub mod one_value_a_version;
pub mod reads_were_written;
mod sources;
pub mod supersession;

use crate::record::KeyHistory;
use crate::verdict::Verdict;
use observation::{Kind, observations};
use sources::Sources;

/// Checks one guarantee. It needs no budget, because it takes little more time than sorting.
pub type Check = fn(&KeyHistory<'_>) -> Verdict;

/// All guarantees, the simplest first.
pub const CHECKS: [Check; 5] = [
    reads_were_written::check,
    one_value_a_version::check,
    supersession::acknowledged_writes_stay,
    supersession::removed_stays_removed,
    supersession::reads_never_go_back,
];

/// Checks all guarantees for a key, and returns the first violation.
#[must_use]
pub fn check(key: &KeyHistory<'_>) -> Verdict {
    let verdicts = CHECKS.iter().map(|check| check(key));
    verdicts.into_iter().find(|verdict| *verdict != Verdict::Holds).unwrap_or(Verdict::Holds)
}

/// How many of the reads with at least level quorum could be checked.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Coverage {
    /// Reads and unmet conditions.
    pub reads: usize,
    /// Those with a reported version, which was compared with all other versions.
    pub by_version: usize,
    /// Those whose value was only written by acknowledged operations, so that a stale read is detectable.
    pub by_value: usize,
    /// The others, for which only the existence of a write was checked.
    pub unjudged: usize,
}

impl Coverage {
    /// The coverage of a key.
    #[must_use]
    pub fn of(key: &KeyHistory<'_>) -> Self {
        let sources = Sources::of(key);
        let mut coverage = Self::default();
        for read in observations(key).iter().filter(|observation| observation.kind == Kind::Read) {
            let by_version = read.version.is_some();
            let by_value = read.content.is_some_and(|content| sources.are_all_acknowledged(content));
            coverage.reads += 1;
            coverage.by_version += usize::from(by_version);
            coverage.by_value += usize::from(by_value);
            coverage.unjudged += usize::from(!by_version && !by_value);
        }
        coverage
    }
}
