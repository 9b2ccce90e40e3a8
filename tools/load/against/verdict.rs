//! Draws the conclusion of a comparison from the times and from the replies of its sides.
//!
//! Invariant: neither side is called better if one has failed or they have answered differently, because a server that
//! misses or refuses requests is fast.

use super::disturbed;
use super::judgement::{CHANCE_MAX, Sample, judge, with_disturbances};
use crate::load::marks::of_data;
use crate::load::outcomes::shortfalls;
use crate::report::{Against, ComparedReplies, Finding, Report};

/// The report of A, with that of B and the verdict in it.
pub(super) fn report(
    [a, b]: [Report; 2],
    pairs: &[[Sample; 2]],
    replies: Option<ComparedReplies>,
    fail_above: Option<f64>,
    interrupted: bool,
) -> Report {
    let (verdict, mut figures) = judge(pairs, fail_above);
    let of_disturbances = disturbed::figures([&a, &b], fail_above);
    let mut verdict = with_disturbances(verdict, of_disturbances.iter().map(|it| it.verdict));
    figures.extend(of_disturbances);
    let differences = differences([&a, &b], replies.as_ref());
    let is_broken = |run: &Report| {
        let disturbances = run.measured.iter().flat_map(|phase| &phase.disturbances);
        !interrupted && (run.failure.is_some() || disturbances.into_iter().any(|it| it.failure.is_some()))
            || !of_data(run).is_empty()
    };
    if !differences.is_empty() || a.runs().chain(b.runs()).any(is_broken) {
        verdict = Finding::Incomparable;
        let found = figures.iter_mut().filter(|it| it.verdict != Finding::Unknown && !it.fails);
        found.for_each(|figure| figure.verdict = verdict);
    }
    let against = Against {
        verdict,
        slices: pairs.len(),
        confidence: 1.0 - CHANCE_MAX,
        figures,
        fail_above,
        differences,
        replies,
        b: Box::new(b),
    };
    Report { interrupted, against: Some(against), ..a }
}

fn differences([a, b]: [&Report; 2], replies: Option<&ComparedReplies>) -> Vec<String> {
    // The clients of a recording race in the slices, and the replies that this changes were compared without races.
    let [of_a, of_b] = [a, b].map(|side| side.measured.as_ref().map_or(0, |phase| phase.misses));
    let compares_reads = replies.is_none_or(|replies| of_a.abs_diff(of_b) > replies.raced);
    let of_both = |a, b, compares_reads| {
        [shortfalls(("B", b), ("A", a), compares_reads), shortfalls(("A", a), ("B", b), compares_reads)]
            .concat()
    };
    let mut differences = Vec::from_iter(replies.into_iter().flat_map(ComparedReplies::differences));
    differences.extend(of_both(a, b, compares_reads));
    if let Some((a, b)) = a.disturbed.as_deref().zip(b.disturbed.as_deref()) {
        // Each of these runs lasts as long as its disturbances, which may remove keys, so only failures are compared.
        differences.extend(of_both(a, b, false).iter().map(|it| format!("with disturbances, {it}")));
    }
    differences
}
