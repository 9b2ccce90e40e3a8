//! Draws the keys of requests.
//!
//! Invariant: the sequence of a connection depends only on the seed and the connection's number, and no two connections
//! have the same one, because repeated keys would measure the CPU cache. Drawing does not allocate. This module returns
//! indexes; the text of keys is created elsewhere.

use std::str::FromStr;

use fastrand::Rng;
use thiserror::Error;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::load::random;

/// Default exponent of a zipfian distribution, as in YCSB.
const THETA: f64 = 0.99;

/// The values of `--distribution`.
#[derive(Clone, Copy, PartialEq, Debug)]
pub(crate) enum Shape {
    /// All keys are equally likely.
    Uniform,
    /// The key of rank r has a probability proportional to r^-theta; ranks are scattered over the keys.
    Zipfian(f64),
    /// The same, but ranked from the newest key.
    Latest,
    /// Keys in ascending order; each connection starts at a different one.
    Sequential,
    /// Each connection uses a single key; different ones if there are enough.
    Fixed,
}

/// The name of the distribution is invalid.
#[derive(Debug, PartialEq, Eq, Error)]
#[error(
    "expected uniform, sequential, fixed, latest, zipfian or zipfian:THETA with THETA above 0 and at most 10"
)]
pub(crate) struct UnknownShape;

impl FromStr for Shape {
    type Err = UnknownShape;

    fn from_str(text: &str) -> Result<Self, UnknownShape> {
        match text {
            "uniform" => Ok(Self::Uniform),
            "sequential" => Ok(Self::Sequential),
            "fixed" => Ok(Self::Fixed),
            "latest" => Ok(Self::Latest),
            "zipfian" => Ok(Self::Zipfian(THETA)),
            _ => {
                let theta = text.strip_prefix("zipfian:").ok_or(UnknownShape)?;
                let theta = theta.parse().map_err(|_| UnknownShape)?;
                if theta > 0.0 && theta <= 10.0 { Ok(Self::Zipfian(theta)) } else { Err(UnknownShape) }
            }
        }
    }
}

/// State shared by all connections: the number of keys and constants of the distribution.
pub(crate) struct Distribution {
    keys: u64,
    draw: Draw,
}

enum Draw {
    Uniform,
    Latest(Zipf),
    Zipfian { zipf: Zipf, stride: u64 },
    Sequential,
    Fixed,
}

impl Distribution {
    /// Draws indexes below `keys`, which is at least 1. Only [`Shape::Latest`] also draws keys that were inserted
    /// later.
    pub(crate) fn new(shape: Shape, keys: u64) -> Self {
        assert!(keys > 0, "a key space has a key");
        let draw = match shape {
            Shape::Uniform => Draw::Uniform,
            Shape::Zipfian(theta) => Draw::Zipfian { zipf: Zipf::new(keys, theta), stride: stride(keys) },
            Shape::Latest => Draw::Latest(Zipf::new(keys, THETA)),
            Shape::Sequential => Draw::Sequential,
            Shape::Fixed => Draw::Fixed,
        };
        Self { keys, draw }
    }

    /// The sequence for `connection` of `connections`.
    pub(crate) fn stream(&self, seed: u64, connection: u64, connections: u64) -> Stream {
        let own_seed = xxh3_64_with_seed(&connection.to_le_bytes(), seed);
        let start = u128::from(self.keys) * u128::from(connection) / u128::from(connections.max(1));
        Stream { rng: Rng::with_seed(own_seed), position: start as u64, number: connection as u32 }
    }
}

/// The key sequence of one connection.
#[derive(Clone)]
pub(crate) struct Stream {
    /// Also used for all other random choices of the connection.
    pub(crate) rng: Rng,
    /// The next index of a sequential distribution, or the only one of a fixed one.
    position: u64,
    /// The number of the connection.
    pub(crate) number: u32,
}

impl Stream {
    /// The nearest index to a drawn one that this connection alone writes. There are at least as many `keys` as
    /// `connections`.
    pub(crate) fn own_index(&self, drawn: u64, keys: u64, connections: u64) -> u64 {
        let own = drawn - drawn % connections + u64::from(self.number);
        if own < keys { own } else { own - connections }
    }

    /// The next index, below the current number of keys `keys_now`.
    #[inline]
    pub(crate) fn next_index(&mut self, distribution: &Distribution, keys_now: u64) -> u64 {
        match &distribution.draw {
            Draw::Uniform => self.rng.u64(0..distribution.keys),
            Draw::Zipfian { zipf, stride } => {
                let rank = zipf.rank(&mut self.rng);
                (u128::from(rank) * u128::from(*stride) % u128::from(distribution.keys)) as u64
            }
            Draw::Latest(zipf) => keys_now - 1 - zipf.rank(&mut self.rng),
            Draw::Fixed => self.position,
            Draw::Sequential => {
                let index = self.position % distribution.keys;
                self.position = index + 1;
                index
            }
        }
    }
}

/// A number near the golden section of `keys` and coprime to it: its multiples visit every key once, and popular keys
/// are not adjacent.
fn stride(keys: u64) -> u64 {
    let mut stride = (keys as f64 * 0.618) as u64;
    while greatest_common_divisor(stride, keys) != 1 {
        stride += 1;
    }
    stride
}

fn greatest_common_divisor(mut a: u64, mut b: u64) -> u64 {
    while b != 0 {
        (a, b) = (b, a % b);
    }
    a
}

/// Draws ranks from a power-law distribution in constant time.
struct Zipf {
    keys: u64,
    law: rand_distr::Zipf<f64>,
}

impl Zipf {
    fn new(keys: u64, exponent: f64) -> Self {
        let law = rand_distr::Zipf::new(keys as f64, exponent);
        Self { keys, law: law.expect("there is a key, and the exponent is above 0") }
    }

    /// A rank; 0 is the most likely one.
    fn rank(&self, rng: &mut Rng) -> u64 {
        // Rounding may yield a rank beyond the last.
        (random::draw(&self.law, rng) as u64).clamp(1, self.keys) - 1
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn draws(shape: Shape, keys: u64, seed: u64, connection: u64, count: usize) -> Vec<u64> {
        let distribution = Distribution::new(shape, keys);
        let mut stream = distribution.stream(seed, connection, 4);
        (0..count).map(|_| stream.next_index(&distribution, keys)).collect()
    }

    #[test]
    fn uniform_draws_pass_a_chi_square_test() {
        const KEYS: u64 = 100;
        const COUNT: usize = 100_000;
        for seed in 0..8 {
            let mut counts = [0_f64; KEYS as usize];
            for index in draws(Shape::Uniform, KEYS, seed, 0, COUNT) {
                counts[index as usize] += 1.0;
            }
            let expected = COUNT as f64 / KEYS as f64;
            let chi_square: f64 = counts.iter().map(|count| (count - expected).powi(2) / expected).sum();
            // With 99 degrees of freedom, values below 60 or above 150 have a probability below 0.1%.
            assert!((60.0..150.0).contains(&chi_square), "seed {seed}: {chi_square}");
        }
    }

    #[test]
    fn a_stream_is_a_function_of_seed_and_connection() {
        for shape in [Shape::Uniform, Shape::Zipfian(0.99), Shape::Latest, Shape::Sequential] {
            let one = draws(shape, 1_000_000, 7, 1, 1000);
            assert_eq!(one, draws(shape, 1_000_000, 7, 1, 1000));
            assert_ne!(one, draws(shape, 1_000_000, 7, 2, 1000), "two connections share their keys");
            if shape != Shape::Sequential {
                assert_ne!(one, draws(shape, 1_000_000, 8, 1, 1000), "the seed changes nothing");
            }
        }
    }

    #[test]
    fn connections_share_no_more_keys_than_chance_has_it() {
        let one: std::collections::HashSet<u64> =
            draws(Shape::Uniform, 1_000_000, 1, 0, 10_000).into_iter().collect();
        let shared =
            draws(Shape::Uniform, 1_000_000, 1, 1, 10_000).iter().filter(|key| one.contains(key)).count();
        // Expected value 100, standard deviation 10.
        assert!((50..150).contains(&shared), "{shared} of 10000");
    }

    #[test]
    fn zipfian_ranks_follow_the_power_law() {
        const KEYS: u64 = 1000;
        const COUNT: usize = 400_000;
        for theta in [0.5, 0.99, 1.0, 1.2] {
            let zipf = Zipf::new(KEYS, theta);
            let mut rng = Rng::with_seed(1);
            let mut counts = vec![0_f64; KEYS as usize];
            for _ in 0..COUNT {
                counts[zipf.rank(&mut rng) as usize] += 1.0;
            }
            let weights: Vec<f64> = (1..=KEYS).map(|rank| (rank as f64).powf(-theta)).collect();
            let total: f64 = weights.iter().sum();
            for rank in [0, 1, 2, 9, 99] {
                let expected = COUNT as f64 * weights[rank] / total;
                let error = (counts[rank] - expected).abs();
                assert!(
                    error < 5.0 * expected.sqrt(),
                    "theta {theta}, rank {rank}: {} {expected}",
                    counts[rank]
                );
            }
        }
    }

    #[test]
    fn the_stride_visits_every_key_once() {
        for keys in [1, 2, 3, 10, 97, 1000, 1024] {
            let visited: std::collections::HashSet<u64> =
                (0..keys).map(|rank| rank * stride(keys) % keys).collect();
            assert_eq!(visited.len() as u64, keys);
        }
    }

    #[test]
    fn sequential_streams_wrap_and_start_apart() {
        assert_eq!(draws(Shape::Sequential, 8, 0, 3, 4), [6, 7, 0, 1]);
        assert_eq!(draws(Shape::Sequential, 8, 0, 1, 3), [2, 3, 4]);
    }

    #[test]
    fn the_newest_keys_are_drawn_most_and_none_beyond_them() {
        const KEYS: u64 = 1000;
        const KEYS_NOW: u64 = 1500;
        const COUNT: usize = 200_000;
        let distribution = Distribution::new(Shape::Latest, KEYS);
        let mut stream = distribution.stream(5, 0, 1);
        let mut counts = vec![0_f64; KEYS_NOW as usize];
        for _ in 0..COUNT {
            counts[stream.next_index(&distribution, KEYS_NOW) as usize] += 1.0;
        }
        let total: f64 = (1..=KEYS).map(|rank| (rank as f64).powf(-THETA)).sum();
        for rank in [1_usize, 2, 10, 100] {
            let expected = COUNT as f64 * (rank as f64).powf(-THETA) / total;
            let count = counts[KEYS_NOW as usize - rank];
            assert!((count - expected).abs() < 5.0 * expected.sqrt(), "rank {rank}: {count} {expected}");
        }
        let oldest = counts.iter().position(|count| *count > 0.0).unwrap();
        assert!(oldest as u64 >= KEYS_NOW - KEYS, "{oldest}");
    }

    #[test]
    fn names_of_shapes() {
        assert_eq!("uniform".parse(), Ok(Shape::Uniform));
        assert_eq!("latest".parse(), Ok(Shape::Latest));
        assert_eq!("zipfian".parse(), Ok(Shape::Zipfian(0.99)));
        assert_eq!("zipfian:1.2".parse(), Ok(Shape::Zipfian(1.2)));
        for text in ["", "zipf", "zipfian:", "zipfian:0", "zipfian:-1", "zipfian:NaN"] {
            assert_eq!(text.parse::<Shape>(), Err(UnknownShape));
        }
    }
}
