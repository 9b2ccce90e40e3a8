//! The disturbances of a comparison: each side meets them in a run of its own, after the slices.
//!
//! Invariant: a disturbance is not cut into slices, and disturbs only its own side. It happens once, so only a
//! difference that a hiccup of the machine does not explain is a finding.

use crate::load::run::run;
use crate::load::settings::Settings;
use crate::load::stop::Stop;
use crate::load::watch::Watch;
use crate::report::{Disturbed, Finding, PairedFigure, Pooled, Report};

/// The longest latencies during a disturbance differ if one is so many times the other, and longer by so much.
const FACTOR_MIN: f64 = 2.0;
const DIFFERENCE_US_MIN: f64 = 100_000.0;

/// Runs the load with its disturbances on both `sides`, and adds the results to their `reports`. A failure
/// ends them.
pub(super) fn run_both(sides: &[Settings; 2], reports: [&mut Report; 2], stop: &Stop, watch: &mut Watch<'_>) {
    for ((name, settings), report) in ['A', 'B'].into_iter().zip(sides).zip(reports) {
        watch.name_next(format!("{name} disturbed"));
        let disturbed = report.disturbed.insert(run(settings, stop, watch).into());
        disturbed.label.clone_from(&report.label);
        if disturbed.failure.is_some() {
            return;
        }
    }
}

/// A figure for each disturbance: the longest latency during it.
pub(super) fn figures(sides: [&Report; 2], fail_above: Option<f64>) -> Vec<PairedFigure> {
    let [Some(a), Some(b)] = sides.map(|side| side.disturbed.as_ref()?.measured.as_ref()) else {
        return Vec::new();
    };
    a.disturbances.iter().zip(&b.disturbances).map(|(a, b)| figure([a, b], fail_above)).collect()
}

fn figure(sides: [&Disturbed; 2], fail_above: Option<f64>) -> PairedFigure {
    let [a, b] = sides.map(|side| side.latency_us.at("max").filter(|us| *us > 0.0 && side.failure.is_none()));
    let pooled = a.zip(b).map(|(a, b)| Pooled { a, b, change: b / a - 1.0 });
    let exceeds = |one: f64, other: f64| one >= FACTOR_MIN * other && one - other >= DIFFERENCE_US_MIN;
    let verdict = match pooled {
        None => Finding::Unknown,
        Some(Pooled { a, b, .. }) if exceeds(b, a) => Finding::Worse,
        Some(Pooled { a, b, .. }) if exceeds(a, b) => Finding::Better,
        Some(_) => Finding::NoDifference,
    };
    let is_above = pooled.zip(fail_above).is_some_and(|(pooled, limit)| pooled.change > limit);
    PairedFigure {
        name: format!("max during {}", sides[0].name),
        verdict,
        fails: verdict == Finding::Worse && is_above,
        paired: None,
        pooled,
    }
}

#[test]
fn only_a_large_difference_during_a_disturbance_is_a_finding() {
    let judged = |a_ms: f64, b_ms: f64, limit| {
        let [a, b] = [a_ms, b_ms].map(|ms| Disturbed {
            name: "scan".into(),
            at_ms: None,
            duration_ms: None,
            latency_us: crate::report::Latency { max: ms * 1e3, ..Default::default() },
            failure: None,
        });
        let PairedFigure { verdict, fails, .. } = figure([&a, &b], Some(limit));
        (verdict, fails)
    };
    assert_eq!([judged(1.0, 90.0, 0.05), judged(500.0, 900.0, 0.05)], [(Finding::NoDifference, false); 2]);
    assert_eq!(
        [0.05, 9.0].map(|limit| judged(50.0, 200.0, limit)),
        [true, false].map(|it| (Finding::Worse, it))
    );
    assert_eq!(judged(200.0, 50.0, 0.05), (Finding::Better, false));
    assert_eq!(judged(0.0, 50.0, 0.05), (Finding::Unknown, false));
}
