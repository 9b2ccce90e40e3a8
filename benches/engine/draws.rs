//! Numbers of keys that are drawn beforehand, so that a bench measures no generator.

/// So many numbers below `keys`, each as likely as the other.
pub(crate) fn uniform(keys: u64, count: usize) -> Vec<u32> {
    let mut random = fastrand::Rng::with_seed(1);
    (0..count).map(|_| random.u64(..keys) as u32).collect()
}

/// The same, with the number n in proportion to 1 / (n + 1)^0.99, as in the Yahoo! Cloud Serving Benchmark.
pub(crate) fn zipfian(keys: u64, count: usize) -> Vec<u32> {
    let add = |sum: &mut f64, rank: u64| {
        *sum += (rank as f64).powf(-0.99);
        Some(*sum)
    };
    let sums = Vec::from_iter((1..=keys).scan(0.0, add));
    let mut random = fastrand::Rng::with_seed(1);
    let draw = |_| {
        let point = random.f64() * sums[sums.len() - 1];
        sums.partition_point(|sum| *sum < point) as u32
    };
    (0..count).map(draw).collect()
}
