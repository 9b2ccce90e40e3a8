//! The typical difference within pairs, and its exact confidence interval: the estimate of Hodges and Lehmann, with the
//! interval of Wilcoxon's signed-rank test.
//!
//! Invariant: the interval holds for any distribution of the differences that is symmetric, as it is when the order
//! within each pair is random. Ties only make it wider than necessary.

use super::median;

/// An estimate, and the ends of its confidence interval.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Estimate {
    pub(crate) middle: f64,
    pub(crate) low: f64,
    pub(crate) high: f64,
}

/// Estimates the middle of `differences`, with an interval that misses it with a probability of at most `chance`.
/// Returns `None` if there are too few for such an interval.
pub(crate) fn estimate(differences: &[f64], chance: f64) -> Option<Estimate> {
    let mut means = Vec::new();
    for (place, one) in differences.iter().enumerate() {
        means.extend(differences[place..].iter().map(|other| f64::midpoint(*one, *other)));
    }
    means.sort_by(f64::total_cmp);
    // The number of these means below the true middle has the distribution of the test's statistic.
    let mut below = 0.0;
    let unlikely = probabilities(differences.len()).into_iter().take_while(|probability| {
        below += probability;
        below <= chance / 2.0
    });
    let outside = unlikely.count().checked_sub(1)?;
    Some(Estimate { low: means[outside], high: means[means.len() - 1 - outside], middle: median(means)? })
}

/// The probability of each sum of the ranks 1 to `pairs`, if each is included by the toss of a coin.
fn probabilities(pairs: usize) -> Vec<f64> {
    let mut probabilities = vec![0.0; pairs * (pairs + 1) / 2 + 1];
    probabilities[0] = 1.0;
    for rank in 1..=pairs {
        for sum in (0..=rank * (rank + 1) / 2).rev() {
            let with_rank = sum.checked_sub(rank).map_or(0.0, |rest| probabilities[rest]);
            probabilities[sum] = f64::midpoint(probabilities[sum], with_rank);
        }
    }
    probabilities
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_interval_leaves_out_as_many_means_as_published_tables_say() {
        // The two-sided critical values of the test. Powers of three have means that all differ.
        for (pairs, chance, critical) in [(6, 0.05, 0), (10, 0.05, 8), (12, 0.01, 7), (20, 0.01, 37)] {
            let differences: Vec<f64> = (0..pairs).map(|exponent| 3_f64.powi(exponent)).collect();
            let Estimate { low, high, .. } = estimate(&differences, chance).unwrap();
            let sums = || (0..pairs).flat_map(|i| (i..pairs).map(move |j| 3_f64.powi(i) + 3_f64.powi(j)));
            assert_eq!(sums().filter(|sum| *sum < 2.0 * low).count(), critical, "{pairs}");
            assert_eq!(sums().filter(|sum| *sum > 2.0 * high).count(), critical, "{pairs}");
        }
        assert_eq!((estimate(&[1.0; 5], 0.05), estimate(&[], 0.05)), (None, None));
        assert_eq!(estimate(&[1.0, 2.0, 3.0, 4.0, 5.0, 6.0, 1e9], 0.05).unwrap().middle, 4.0);
    }
}
