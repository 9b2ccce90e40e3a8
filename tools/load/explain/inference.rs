//! Matches the requests to a server without a trace with what its observers have seen at that time.
//!
//! Invariant: an observer knows how long something took, and only a window in which it happened. A request is charged
//! with no more than it must have shared with it wherever in the window it lay, give or take one interval between two
//! looks. So a slow network, which widens the windows, leaves time unexplained and blames nobody.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use super::stages::{Stage, StageTimes};
use super::tally::Explained;
use crate::report::HeldBy;

/// The pause between two looks of an observer.
pub(super) const INTERVAL: Duration = Duration::from_millis(4);
/// The time by which a window is longer than its cause even on a quick network.
const TOLERANCE_NS: i64 = INTERVAL.as_nanos() as i64 + 2_000_000;
/// Nothing shorter is a cause, and no quicker request has one.
pub(super) const CAUSE_NS_MIN: i64 = 1_000_000;
/// Maximum number of causes that are kept.
const CAUSES_MAX: usize = 4096;

/// Something that has kept a server from its requests.
pub(super) struct Cause {
    /// By the generator's clock.
    pub(super) window: Range<i64>,
    pub(super) length_ns: i64,
    pub(super) stage: Stage,
    pub(super) held_by: Arc<HeldBy>,
}

impl Cause {
    /// A cause of this `kind`, which `source` has told of.
    pub(super) fn new(
        window: &Range<i64>,
        length_ns: i64,
        stage: Stage,
        kind: &str,
        what: &str,
        source: &str,
    ) -> Self {
        let held_by = HeldBy {
            kind: kind.to_owned(),
            text: format!("{what} (inferred from {source})"),
            is_inferred: true,
            ..HeldBy::default()
        };
        let window = window.start.min(window.end - length_ns)..window.end;
        Self { window, length_ns, stage, held_by: held_by.into() }
    }

    fn shared_with(&self, time: &Range<i64>) -> i64 {
        let overlap = self.window.end.min(time.end) - self.window.start.max(time.start);
        let doubt = (self.window.end - self.window.start - self.length_ns - TOLERANCE_NS).max(0);
        (overlap - doubt).clamp(0, self.length_ns)
    }
}

/// The observers of a target.
#[derive(Clone, Copy)]
pub(super) enum Observer {
    Statistics,
    Kernel,
}

/// What is known about one target.
#[derive(Default)]
pub(super) struct Inference {
    /// For each [`Observer`] at work, the time before which it has reported every cause that has begun.
    seen_until: [Option<i64>; 2],
    /// In the order in which they were reported.
    causes: VecDeque<Cause>,
}

impl Inference {
    pub(super) fn add(&mut self, cause: Cause) {
        self.causes.drain(..self.causes.len().saturating_sub(CAUSES_MAX));
        self.causes.push_back(cause);
    }

    /// Notes how far an observer has come; `None` if it has lost sight of the server.
    pub(super) const fn advance(&mut self, observer: Observer, until: Option<i64>) {
        self.seen_until[observer as usize] = until;
    }

    /// Whether a cause may still be reported for a request that was answered at this time.
    pub(super) fn awaits(&self, answered: i64) -> bool {
        self.seen_until.iter().flatten().any(|until| *until < answered)
    }

    /// The stages of a request from its write to its reply. It gets the cause of at least half of its latency.
    pub(super) fn stages(&self, time: &Range<i64>, request: &mut Explained) -> StageTimes {
        let mut stages = StageTimes::default();
        stages[Stage::Unexplained] = time.end - time.start;
        if stages[Stage::Unexplained] < CAUSE_NS_MIN {
            return stages;
        }
        // The two observers report within an interval or so of each other.
        let is_recent = |cause: &&Cause| cause.window.end + 100 * TOLERANCE_NS > time.start;
        let recent = self.causes.iter().rev().take_while(is_recent);
        let mut shared: Vec<_> =
            recent.map(|it| (it, it.shared_with(time))).filter(|(_, ns)| *ns > 0).collect();
        // While a process does not run, everything in it takes long.
        shared.sort_by_key(|(cause, ns)| -if cause.stage == Stage::Queue { ns + ns / 4 } else { *ns });
        shared.iter().for_each(|(cause, ns)| stages.shift(Stage::Unexplained, cause.stage, *ns));
        // A cause may recur while a request waits.
        let total = |of: &Cause| {
            shared.iter().filter(|(it, _)| it.held_by.text == of.held_by.text).map(|it| it.1).sum()
        };
        let is_chief = |cause: &&Cause| request.latency_ns / 2 <= total(cause);
        request.held_by =
            shared.iter().map(|(cause, _)| *cause).find(is_chief).map(|it| Arc::clone(&it.held_by));
        stages
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: i64 = 1_000_000;

    /// The kind that is blamed for a request, and its unexplained milliseconds. Each cause has a window and a length.
    fn judged(causes: &[(&str, Range<i64>, i64)], request: Range<i64>) -> (Option<String>, i64) {
        let mut inference = Inference::default();
        for (kind, window, length) in causes {
            let stage = if *kind == "stop" { Stage::Queue } else { Stage::Execution };
            inference.add(Cause::new(
                &(window.start * MS..window.end * MS),
                length * MS,
                stage,
                kind,
                kind,
                "a test",
            ));
        }
        let mut explained =
            Explained { latency_ns: (request.end - request.start) * MS, ..Explained::default() };
        let stages = inference.stages(&(request.start * MS..request.end * MS), &mut explained);
        (explained.held_by.map(|it| it.kind.clone()), stages[Stage::Unexplained] / MS)
    }

    #[test]
    fn only_what_a_request_must_have_met_is_blamed() {
        let blamed = |kind: &str, unexplained| (Some(kind.to_owned()), unexplained);
        assert_eq!(judged(&[("script", 0..204, 200)], 100..204), blamed("script", 0));
        assert_eq!(judged(&[("script", 0..204, 200)], 210..400), (None, 190), "it came later");
        assert_eq!(judged(&[("script", 0..24, 20)], 0..200), (None, 180), "it was too short");
        assert_eq!(judged(&[("script", 0..400, 150)], 100..300), (None, 200), "the network is slow");
        assert_eq!(judged(&[("script", 0..204, 200), ("stop", 10..200, 185)], 0..204), blamed("stop", 0));
        assert_eq!(judged(&[("a", 0..32, 30), ("b", 32..66, 32), ("a", 66..98, 30)], 0..98), blamed("a", 6));
    }
}
