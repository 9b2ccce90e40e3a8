//! Decides from pairs of slices whether B differs from A.
//!
//! Invariant: if the sides are alike, the probability that the pairs call any figure different is at most
//! [`CHANCE_MAX`], because the figures share it (Bonferroni). This module measures nothing.

use hdrhistogram::Histogram;

use crate::load::summary::percentile_us;
use crate::report::{Finding, PERCENTILES, Paired, PairedFigure, Pooled, samples_min};
use crate::statistics::median;
use crate::statistics::signed_rank::estimate;

/// Maximum probability that like sides are called different.
pub(super) const CHANCE_MAX: f64 = 0.01;
/// With so many pairs, every figure can have an interval.
pub(super) const PAIRS_MIN: usize = 12;
/// A smaller change is no difference: two processes of one program differ by about so much, and do so steadily.
const CHANGE_MIN: f64 = 0.02;
/// Stalls hit too few slices to move the typical change. A percentile of all requests differs if it is still so many
/// times the other side's without so many of its worst slices. If hiccups of the machine hit both sides alike, and ones
/// of twice the length are half as frequent, each of these has a chance below 0.4%.
const STALLS: [(usize, f64); 3] = [(2, 4.0), (4, 2.0), (8, 1.25)];
/// So many latencies of each side must lie above such a percentile.
const ABOVE_MIN: u64 = 10;

/// What one side did in one slice.
pub(super) struct Sample {
    /// Each latency with its count, in ascending order. It takes far less memory than the histogram.
    latencies_ns: Vec<(u64, u64)>,
    count: u64,
    /// Successful operations per second in a closed loop; an open loop prescribes them.
    rate: Option<f64>,
    cpu_us: Option<f64>,
}

impl Sample {
    pub(super) fn new(latency_ns: &Histogram<u64>, rate: Option<f64>, cpu_us: Option<f64>) -> Self {
        let recorded = latency_ns.iter_recorded().map(|at| (at.value_iterated_to(), at.count_at_value()));
        Self { latencies_ns: recorded.collect(), count: latency_ns.len(), rate, cpu_us }
    }
}

/// Compares the figures that the `pairs` of A and B have, and returns them with the verdict of them all.
pub(super) fn judge(pairs: &[[Sample; 2]], fail_above: Option<f64>) -> (Finding, Vec<PairedFigure>) {
    let mut values: Vec<(&str, Vec<[f64; 2]>)> =
        PERCENTILES.iter().map(|(name, quantile)| (*name, percentiles_us(pairs, *quantile))).collect();
    let of = |figure: fn(&Sample) -> Option<f64>| -> Vec<[f64; 2]> {
        pairs.iter().filter_map(|[a, b]| Some([figure(a)?, figure(b)?])).collect()
    };
    let others = [
        (PairedFigure::RATE, of(|sample| sample.rate)),
        (PairedFigure::SERVER_CPU, of(|sample| sample.cpu_us)),
    ];
    values.extend(others.into_iter().filter(|(_, values)| !values.is_empty()));
    // Zero has no ratio. A slice has it if it is shorter than a reply or than a tick of CPU time.
    values.iter_mut().for_each(|(_, values)| values.retain(|[a, b]| *a > 0.0 && *b > 0.0));
    let tested = values.iter().filter(|(_, values)| values.len() >= PAIRS_MIN).count();
    let chance = CHANCE_MAX / tested.max(1) as f64;
    let mut figures: Vec<_> =
        values.iter().map(|(name, values)| figure(name, paired(values, chance), fail_above)).collect();
    for (figure, (_, quantile)) in figures.iter_mut().zip(PERCENTILES) {
        if let Some(pooled) = pooled(pairs, quantile) {
            heed(figure, pooled, fail_above);
        }
    }
    (together(figures.iter().map(|figure| figure.verdict)), figures)
}

/// The verdict of the slices together with those of the disturbances. A disturbance in which B is no worse does not
/// make up for too few slices.
pub(super) fn with_disturbances(
    of_slices: Finding,
    of_disturbances: impl Iterator<Item = Finding>,
) -> Finding {
    let counts = |finding: &Finding| of_slices != Finding::Unknown || *finding == Finding::Worse;
    together(of_disturbances.filter(counts).chain([of_slices]))
}

/// What several `findings` say together.
fn together(findings: impl Iterator<Item = Finding>) -> Finding {
    let findings: Vec<Finding> = findings.collect();
    let has = |finding| findings.contains(&finding) || findings.contains(&Finding::Mixed);
    match (has(Finding::Better), has(Finding::Worse)) {
        (true, true) => Finding::Mixed,
        (true, false) => Finding::Better,
        (false, true) => Finding::Worse,
        (false, false) if has(Finding::NoDifference) => Finding::NoDifference,
        (false, false) => Finding::Unknown,
    }
}

/// A percentile of both sides, in each run of pairs that is just long enough for it.
fn percentiles_us(pairs: &[[Sample; 2]], quantile: f64) -> Vec<[f64; 2]> {
    let mut values = Vec::new();
    let mut first = 0;
    let mut counts = [0, 0];
    for (last, [a, b]) in pairs.iter().enumerate() {
        counts = [counts[0] + a.count, counts[1] + b.count];
        if counts.iter().all(|count| *count >= samples_min(quantile)) {
            let joined = |side: usize| pairs[first..=last].iter().map(move |pair| &pair[side]);
            values.push([0, 1].map(|side| of_all(joined(side), quantile)));
            first = last + 1;
            counts = [0, 0];
        }
    }
    values
}

fn of_all<'a>(samples: impl Iterator<Item = &'a Sample>, quantile: f64) -> f64 {
    percentile_us(samples.flat_map(|sample| &sample.latencies_ns).copied().collect(), quantile)
}

/// A percentile of all requests of each side, if chance does not explain their difference.
fn pooled(pairs: &[[Sample; 2]], quantile: f64) -> Option<Pooled> {
    let side = |side: usize| pairs.iter().map(move |pair| &pair[side]);
    let has_enough =
        |place| side(place).map(|sample| sample.count).sum::<u64>() >= ABOVE_MIN * samples_min(quantile);
    if pairs.len() < PAIRS_MIN || !has_enough(0) || !has_enough(1) {
        return None;
    }
    let [a, b] = [0, 1].map(|place| of_all(side(place), quantile));
    let (mut slower, quicker_us): (Vec<_>, _) =
        if b > a { (side(1).collect(), a) } else { (side(0).collect(), b) };
    let differs = STALLS.into_iter().any(|(left_out, factor)| {
        let is_above = |(nanos, _): &&(u64, u64)| *nanos as f64 / 1e3 > factor * quicker_us;
        slower.sort_by_cached_key(|it| {
            it.latencies_ns.iter().filter(is_above).map(|(_, count)| count).sum::<u64>()
        });
        of_all(slower.iter().rev().skip(left_out).copied(), quantile) > factor * quicker_us
    });
    (differs && quicker_us > 0.0).then(|| Pooled { a, b, change: b / a - 1.0 })
}

/// The logarithms of the ratios are compared, so that it does not matter which side is called A.
fn paired(values: &[[f64; 2]], chance: f64) -> Option<Paired> {
    let logarithms: Vec<f64> = values.iter().map(|[a, b]| (b / a).ln()).collect();
    let estimate = estimate(&logarithms, chance).filter(|_| values.len() >= PAIRS_MIN)?;
    Some(Paired {
        a: median(values.iter().map(|[a, _]| *a))?,
        b: median(values.iter().map(|[_, b]| *b))?,
        change: estimate.middle.exp_m1(),
        change_low: estimate.low.exp_m1(),
        change_high: estimate.high.exp_m1(),
        changes: logarithms.into_iter().map(f64::exp_m1).collect(),
    })
}

fn figure(name: &str, paired: Option<Paired>, fail_above: Option<f64>) -> PairedFigure {
    let change_min = fail_above.map_or(CHANGE_MIN, |limit| limit.min(CHANGE_MIN));
    let verdict = paired.as_ref().map_or(Finding::Unknown, |paired| {
        if (paired.change_low..=paired.change_high).contains(&0.0) || paired.change.abs() < change_min {
            Finding::NoDifference
        } else if (paired.change > 0.0) == (name == PairedFigure::RATE) {
            Finding::Better
        } else {
            Finding::Worse
        }
    });
    let is_above = paired.as_ref().zip(fail_above).is_some_and(|(paired, limit)| paired.change.abs() > limit);
    PairedFigure {
        name: name.to_owned(),
        verdict,
        fails: verdict == Finding::Worse && is_above,
        paired,
        pooled: None,
    }
}

/// Lets the difference of all requests decide a figure, unless the pairs have found that or something worse.
fn heed(figure: &mut PairedFigure, pooled: Pooled, fail_above: Option<f64>) {
    let verdict = if pooled.change > 0.0 { Finding::Worse } else { Finding::Better };
    let fails = fail_above.is_some_and(|limit| pooled.change > limit);
    if fails && !figure.fails || figure.verdict != verdict && figure.verdict != Finding::Worse {
        figure.verdict = verdict;
        figure.fails = fails;
        figure.pooled = Some(pooled);
    }
}

#[cfg(test)]
mod tests {
    use fastrand::Rng;

    use super::*;

    /// The shortest usual run on a restless machine: its speed drifts, slices vary, and one in ten is disturbed.
    fn run(seed: u64, slowdown: f64, fail_above: Option<f64>) -> (Finding, Vec<PairedFigure>) {
        let mut rng = Rng::with_seed(seed);
        let mut pair = |number: u32| {
            [1.0, slowdown].map(|side| {
                let disturbance = if rng.f64() < 0.1 { 1.0 + rng.f64() } else { 1.0 };
                let cost = side * (1.0 + f64::from(number) / 50.0) * (1.0 + 0.06 * rng.f64()) * disturbance;
                let mut latencies_ns: Vec<_> =
                    (0..200).map(|_| ((cost * (1e5 - 3e4 * (1.0 - rng.f64()).ln())) as u64, 1)).collect();
                latencies_ns.sort_unstable();
                let cpu_us = Some(side * (10.0 + rng.f64()));
                Sample { latencies_ns, count: 200, rate: Some(1e4 / cost), cpu_us }
            })
        };
        judge(&(0..50).map(&mut pair).collect::<Vec<_>>(), fail_above)
    }

    fn runs(slowdown: f64, fail_above: Option<f64>, holds: fn(Finding, &[PairedFigure]) -> bool) -> usize {
        let results = (0..100).map(|seed| run(seed, slowdown, fail_above));
        results.filter(|(verdict, figures)| holds(*verdict, figures)).count()
    }

    #[test]
    fn like_sides_are_seldom_called_different() {
        // A limit of zero lets the smallest change count, so that the intervals alone decide.
        let different = runs(1.0, Some(0.0), |verdict, _| verdict != Finding::NoDifference);
        assert!(different <= 3, "{different} of 100");
    }

    #[test]
    fn a_side_that_is_a_tenth_slower_is_found_by_its_median() {
        let found = runs(1.1, Some(0.05), |verdict, figures| verdict == Finding::Worse && figures[0].fails);
        assert!(found >= 90, "{found} of 100");
    }

    #[test]
    fn only_a_worse_disturbance_decides_without_enough_slices() {
        use Finding::{Better, Mixed, NoDifference, Unknown, Worse};
        let verdicts = |of_slices| {
            [Better, NoDifference, Worse].map(|it| with_disturbances(of_slices, [it].into_iter()))
        };
        assert_eq!(verdicts(Unknown), [Unknown, Unknown, Worse]);
        assert_eq!(verdicts(NoDifference), [Better, NoDifference, Worse]);
        assert_eq!(verdicts(Better), [Better, Better, Mixed]);
    }

    #[test]
    fn a_limit_fails_only_what_is_worse_by_more() {
        let failed = |slowdown, limit| {
            let (verdict, figures) = run(1, slowdown, Some(limit));
            (
                verdict,
                figures
                    .into_iter()
                    .filter(|figure| figure.fails)
                    .map(|figure| figure.name)
                    .collect::<Vec<_>>(),
            )
        };
        assert_eq!(failed(1.5, 0.05).1, ["p50", "p90", "p99", "p99.9", "rate", "server_cpu"]);
        assert_eq!(failed(1.5, 0.9), (Finding::Worse, Vec::new()));
        assert_eq!(failed(0.5, 0.05), (Finding::Better, Vec::new()));
    }

    #[test]
    fn stalls_that_recur_are_found_and_one_hiccup_is_not() {
        let judged = |period: usize, side: usize| {
            let sample = |is_stalled: bool| Sample {
                latencies_ns: vec![(20_000, 40), (900_000, if is_stalled { 400 } else { 0 })],
                count: if is_stalled { 440 } else { 40 },
                rate: None,
                cpu_us: None,
            };
            let pair = |number: usize| [0, 1].map(|it| sample(it == side && number.is_multiple_of(period)));
            let (verdict, figures) = judge(&(0..100).map(pair).collect::<Vec<_>>(), Some(0.05));
            (verdict, figures[2].fails)
        };
        assert_eq!([judged(34, 1), judged(34, 0)], [(Finding::Worse, true), (Finding::Better, false)]);
        assert_eq!(judged(50, 1), (Finding::NoDifference, false));
    }

    #[test]
    fn pairs_are_joined_until_a_percentile_has_its_samples() {
        let sample = |scale: u64| Sample {
            latencies_ns: (1..=50).map(|us| (us * 1000 * scale, 1)).collect(),
            count: 50,
            rate: None,
            cpu_us: None,
        };
        let pairs: Vec<_> = (0..25).map(|_| [sample(100), sample(101)]).collect();
        assert_eq!(percentiles_us(&pairs[..2], 0.9), [[4500.0, 4545.0]; 2]);
        let (verdict, figures) = judge(&pairs, None);
        let counts: Vec<_> =
            figures.iter().map(|figure| Some(figure.paired.as_ref()?.changes.len())).collect();
        assert_eq!(counts, [Some(25), Some(25), Some(12), None, None]);
        assert_eq!(verdict, Finding::NoDifference, "a steady 1% is too small");
        assert_eq!(judge(&pairs, Some(0.005)).0, Finding::Worse);
        assert_eq!(judge(&pairs[..PAIRS_MIN - 1], None).0, Finding::Unknown);
    }
}
