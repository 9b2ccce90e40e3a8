//! The keys of the loads of stores. Their numbers are drawn beforehand, so that a bench measures no generator.

use std::sync::LazyLock;

use super::{BATCH, size};

/// A key of the loads.
pub type Key = [u8; 16];

/// The key with this number, such as `key:000000000042`.
#[inline]
#[must_use]
pub fn key(number: u64) -> Key {
    let mut key = *b"key:000000000000";
    let mut rest = number;
    for digit in key[4..].iter_mut().rev() {
        *digit = b'0' + (rest % 10) as u8;
        rest /= 10;
    }
    key
}

/// The number of keys in a store.
#[must_use]
pub fn keys() -> u64 {
    size(1_000_000)
}

/// How the keys of a load are drawn.
#[derive(Clone, Copy, Debug)]
pub enum Draws {
    /// Always the same key.
    OneKey,
    /// Each key is as likely as any other.
    Uniform,
    /// The key n in proportion to 1 / (n + 1)^0.99, as in the Yahoo! Cloud Serving Benchmark.
    Zipfian,
}

impl Draws {
    /// The part of a case's name.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::OneKey => "one key",
            Self::Uniform => "uniform",
            Self::Zipfian => "zipfian",
        }
    }

    /// The numbers of the drawn keys.
    #[must_use]
    pub fn numbers(self) -> &'static [u32] {
        static UNIFORM: LazyLock<Vec<u32>> = LazyLock::new(|| uniform(keys(), 4 * keys() as usize));
        static ZIPFIAN: LazyLock<Vec<u32>> = LazyLock::new(|| zipfian(keys(), 4 * keys() as usize));
        match self {
            Self::OneKey => &[0; BATCH],
            Self::Uniform => &UNIFORM,
            Self::Zipfian => &ZIPFIAN,
        }
    }
}

fn uniform(keys: u64, count: usize) -> Vec<u32> {
    let mut random = fastrand::Rng::with_seed(1);
    (0..count).map(|_| random.u64(..keys) as u32).collect()
}

fn zipfian(keys: u64, count: usize) -> Vec<u32> {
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
