//! The exact two-sided rank-sum test of Mann and Whitney ("On a Test of Whether one of Two Random Variables is
//! Stochastically Larger than the Other", 1947).
//!
//! Invariant: only the order of the values matters, not their distribution.

/// The probability that two samples of the same distribution differ at least as much as these.
pub(crate) fn p_value(one: &[f64], other: &[f64]) -> f64 {
    let pairs = one.iter().flat_map(|a| other.iter().map(move |b| a.total_cmp(b)));
    let below: f64 = pairs.map(|order| f64::from(1 - order as i8) / 2.0).sum();
    let most = one.len() * other.len();
    // The lower of the two counts. A tie counts as half a pair; half pairs are rounded up.
    let statistic = below.min(most as f64 - below).ceil() as usize;
    let orders = orders(one.len(), other.len());
    let as_far: f64 = orders[..=statistic.min(most)].iter().sum();
    (2.0 * as_far / orders.iter().sum::<f64>()).min(1.0)
}

/// For each number of pairs, the number of orders of `n` and `m` values that have it: the coefficients of the Gaussian
/// binomial.
fn orders(n: usize, m: usize) -> Vec<f64> {
    let mut orders = vec![0.0; n * m + 1];
    orders[0] = 1.0;
    for step in 1..=n {
        for count in (m + step..orders.len()).rev() {
            orders[count] -= orders[count - m - step];
        }
        for count in step..orders.len() {
            orders[count] += orders[count - step];
        }
    }
    orders
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_probabilities_are_those_of_published_tables() {
        assert_eq!(orders(2, 2), [1.0, 1.0, 2.0, 1.0, 1.0]);
        let low = [1.0, 2.0, 3.0, 4.0];
        for (other, expected) in [
            (&[5.0, 6.0, 7.0, 8.0][..], 2.0 / 70.0),
            (&[3.5, 6.0, 7.0, 8.0], 4.0 / 70.0),
            (&[5.0, 6.0], 2.0 / 15.0),
            (&low, 1.0),
        ] {
            assert!((p_value(&low, other) - expected).abs() < 1e-12, "{other:?}");
            assert!((p_value(other, &low) - expected).abs() < 1e-12, "{other:?}");
        }
    }
}
