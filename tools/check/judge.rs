//! What a history proves.

use std::fmt;

use annulus_core::types::Level;
use annulus_history::linearizability::{self, SearchLimits};
use annulus_history::{Verdict, regularity};
use serde::{Deserialize, Serialize};

use crate::load::Told;

/// What was found, in a word.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Judgement {
    /// Every promise was kept.
    #[default]
    Kept,
    /// Not all could be judged; of what could be, every promise was kept.
    Undecided,
    /// A promise was broken.
    Broken,
}

impl Judgement {
    pub(crate) const fn of(violations: &[String], has_doubts: bool) -> Self {
        match (violations.is_empty(), has_doubts) {
            (false, _) => Self::Broken,
            (true, true) => Self::Undecided,
            (true, false) => Self::Kept,
        }
    }
}

impl fmt::Display for Judgement {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            Self::Kept => "every guarantee held",
            Self::Undecided => "undecided",
            Self::Broken => "a guarantee was VIOLATED",
        })
    }
}

/// What was found, key by key.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Judged {
    pub(crate) judgement: Judgement,
    /// Keys whose operations were judged by order.
    pub(crate) linearizable_keys: u64,
    /// Keys that were judged by what quorums promise.
    pub(crate) quorum_keys: u64,
    pub(crate) undecided_keys: u64,
    /// The smallest parts of the history that prove a broken promise.
    pub(crate) violations: Vec<String>,
}

/// The verdict on a load of either kind, and how its requests ended.
pub(crate) struct Report {
    pub(crate) judged: Judged,
    pub(crate) done: u64,
    pub(crate) refused: u64,
    pub(crate) unknown: u64,
    pub(crate) longest_gap_ms: u64,
}

impl Report {
    /// Judges operations on single keys.
    pub(crate) fn of(told: &Told) -> Self {
        let Told { done, refused, unknown, longest_gap, .. } = *told;
        Self { judged: judge(told), done, refused, unknown, longest_gap_ms: longest_gap.as_millis() as u64 }
    }
}

/// Judges each key by the level of its operations.
pub(crate) fn judge(told: &Told) -> Judged {
    let mut judged = Judged { violations: told.outlived.clone(), ..Judged::default() };
    for key in told.history.keys() {
        let linearizable = key.operations.iter().all(|operation| operation.level == Level::Linearizable);
        let verdict = if linearizable {
            judged.linearizable_keys += 1;
            linearizability::check(&key, &SearchLimits::default())
        } else {
            judged.quorum_keys += 1;
            regularity::check(&key)
        };
        match verdict {
            Verdict::Holds => {}
            Verdict::Undecided(_) => judged.undecided_keys += 1,
            Verdict::Violation(violation) => judged.violations.push(violation.to_string()),
        }
    }
    Judged { judgement: Judgement::of(&judged.violations, judged.undecided_keys > 0), ..judged }
}
