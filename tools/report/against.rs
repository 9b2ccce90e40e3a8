//! The part of a report that compares A, the report's own target, with B, the target of `--against`.
//!
//! Invariant: a change is that from A to B, as a fraction of A. This module only defines the format.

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
    /// The results of B.
    pub b: Box<Report>,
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
    /// Whether B is worse by more than `--fail-above` in any figure.
    #[must_use]
    pub fn fails(&self) -> bool {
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

    /// The reports of all sides, and of their runs with disturbances.
    pub(crate) fn runs(&self) -> impl Iterator<Item = &Self> {
        self.sides().flat_map(|side| [side].into_iter().chain(side.disturbed.as_deref()))
    }
}
