//! The part of a report that compares A, the report's own target, with B, the target of `--against`.
//!
//! Invariant: a change is that from A to B, as a fraction of A. This module only defines the format.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::Report;

/// The result of A against B.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Against {
    /// What the figures say together.
    pub verdict: Finding,
    /// Number of slices that each side has completed.
    pub slices: usize,
    /// The probability that the intervals of all figures hold their true changes.
    pub confidence: f64,
    /// The figures that were compared.
    pub figures: Vec<PairedFigure>,
    /// The limit of `--fail-above`.
    pub fail_above: Option<f64>,
    /// What one side has missed, refused, lost or answered otherwise, and the other has not. Any of it fails the run.
    #[serde(default)]
    pub differences: Vec<String>,
    /// How the replies to a recording compare.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replies: Option<ComparedReplies>,
    /// The results of B.
    pub b: Box<Report>,
}

/// The replies of A and B to each request of a recording. A transaction is one request.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct ComparedReplies {
    /// Why none was compared, if so.
    pub obstacle: Option<String>,
    /// Number of the requests with equal replies.
    pub equal: u64,
    /// Number of those with different ones.
    pub different: u64,
    /// Numbers of those whose replies may rightly differ, by the reason.
    pub not_compared: BTreeMap<String, u64>,
    /// Number of the uses of keys that are written and have several clients. In the slices, their results may differ.
    pub raced: u64,
    /// The first differences.
    pub first: Vec<ReplyDifference>,
    /// If both servers evict, and one has kept far fewer keys: that in words.
    pub evicted_more: Option<String>,
}

/// Two replies to one command. All texts are escaped, and cut if they are long.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ReplyDifference {
    /// The position of the request among those that are replayed, from 1 on.
    pub request: u64,
    /// The name of the command, and its script.
    pub command: String,
    /// Its database.
    pub database: u32,
    /// Its first key.
    pub key: Option<String>,
    /// The reply of A, from where it differs.
    pub a: String,
    /// That of B.
    pub b: String,
}

impl ComparedReplies {
    /// What fails the comparison.
    pub(crate) fn differences(&self) -> impl Iterator<Item = String> {
        let first = self.first.first().map(|ReplyDifference { command, key, a, b, .. }| {
            let key = key.as_ref().map(|key| format!(" on \"{key}\"")).unwrap_or_default();
            format!(", first to {command}{key}: A with {a}, and B with {b}")
        });
        let count = crate::readable::count(self.different);
        let different = format!("{count} replies to the recording differ{}", first.unwrap_or_default());
        (self.different > 0).then_some(different).into_iter().chain(self.evicted_more.clone())
    }
}

/// A figure of both sides.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct PairedFigure {
    /// A percentile such as `p99`, or `rate` or `server_cpu`, or `max during` and the name of a disturbance.
    pub name: String,
    /// How B compares with A.
    pub verdict: Finding,
    /// Whether B is worse by more than `--fail-above`.
    pub fails: bool,
    /// The measurement; absent if there were too few samples.
    pub paired: Option<Paired>,
    /// The percentile of all requests, if that has decided the verdict and the pairs have not.
    #[serde(default)]
    pub pooled: Option<Pooled>,
}

/// A percentile of all requests of each side, which stalls raise although they hit few slices.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct Pooled {
    /// That of A, in microseconds.
    pub a: f64,
    /// That of B.
    pub b: f64,
    /// The change.
    pub change: f64,
}

/// The change of a figure within pairs of slices.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Paired {
    /// The median of A's slices: in microseconds, or per second for the rate.
    pub a: f64,
    /// The median of B's slices.
    pub b: f64,
    /// The typical change within a pair.
    pub change: f64,
    /// The lower end of its confidence interval.
    pub change_low: f64,
    /// The upper end.
    pub change_high: f64,
    /// The change within each pair, in order. A high percentile joins neighbouring pairs until it has enough samples.
    pub changes: Vec<f64>,
}

/// How B compares with A.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Finding {
    /// No difference was found. There may be one within the interval.
    NoDifference,
    /// B is better.
    Better,
    /// B is worse.
    Worse,
    /// B is better in some figures and worse in others.
    Mixed,
    /// There are too few samples.
    Unknown,
    /// A side has failed, or the sides have answered differently, so their times say nothing about which is better.
    Incomparable,
}

impl PairedFigure {
    /// The name of the operations per second, the only figure of which more is better.
    pub const RATE: &str = "rate";
    /// The name of the servers' CPU time per operation.
    pub const SERVER_CPU: &str = "server_cpu";

    /// The name for people.
    #[must_use]
    pub fn title(&self) -> &str {
        if self.name == Self::SERVER_CPU { "server CPU" } else { &self.name }
    }
}

impl Against {
    /// Whether the sides have answered differently, or B is worse than `--fail-above` allows.
    #[must_use]
    pub fn fails(&self) -> bool {
        !self.differences.is_empty() || self.exceeds_limit()
    }

    /// Whether B is worse by more than `--fail-above` in any figure.
    pub(crate) fn exceeds_limit(&self) -> bool {
        self.figures.iter().any(|figure| figure.fails)
    }

    /// The changes of some figures as a list, such as `p50 +9.8%, rate -8.9%`.
    pub(crate) fn changes(&self, is_wanted: impl Fn(&PairedFigure) -> bool) -> String {
        let named = |figure: &PairedFigure| {
            let change =
                figure.pooled.map(|it| it.change).or_else(|| Some(figure.paired.as_ref()?.change))?;
            Some(format!("{} {}", figure.title(), crate::readable::change(change)))
        };
        self.figures
            .iter()
            .filter(|figure| is_wanted(figure))
            .filter_map(named)
            .collect::<Vec<_>>()
            .join(", ")
    }
}

impl Report {
    /// This report, and that of B if there is one.
    pub fn sides(&self) -> impl Iterator<Item = &Self> {
        [self].into_iter().chain(self.against.as_ref().map(|against| &*against.b))
    }

    /// Why the run has ended early. In a comparison, that begins with the name of the side that has failed.
    #[must_use]
    pub fn first_failure(&self) -> Option<String> {
        if self.against.is_none() || self.interrupted {
            return self.runs().find_map(|run| run.failure.clone());
        }
        ['A', 'B'].into_iter().zip(self.sides()).find_map(|(name, side)| {
            let failure = side.failure.as_ref().or_else(|| side.disturbed.as_ref()?.failure.as_ref())?;
            Some(format!("{name}: {failure}"))
        })
    }

    /// The reports of all sides, and of their runs with disturbances.
    pub(crate) fn runs(&self) -> impl Iterator<Item = &Self> {
        self.sides().flat_map(|side| [side].into_iter().chain(side.disturbed.as_deref()))
    }
}
