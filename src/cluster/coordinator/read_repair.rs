//! Chooses the reads that ask every replica, to find and repair those that are behind.
//!
//! Invariant: these are a share of all reads. The share falls while replicas agree and answer in time, and is restored
//! when some do not, or when the set of reachable nodes changes.

/// Factor applied to the fraction of comparing reads after each one that finds no difference.
const COMPARED_LESS: f64 = 0.99;

/// Lower limit of that fraction, relative to its setting.
const COMPARED_LEAST: f64 = 0.05;

/// The present share.
pub(super) struct ReadRepairSampler {
    /// Fraction of the configured share.
    part: f64,
    /// Number of signs of stale replicas that were known at the last draw.
    signs: u64,
}

impl Default for ReadRepairSampler {
    fn default() -> Self {
        Self { part: 1.0, signs: 0 }
    }
}

impl ReadRepairSampler {
    /// Returns whether the next read asks every replica. `share` is the configured share, and `signs` counts the signs
    /// of stale replicas so far.
    #[inline]
    pub(super) fn draw(&mut self, share: f64, signs: u64, random: &mut fastrand::Rng) -> bool {
        if signs != self.signs {
            *self = Self { part: 1.0, signs };
        }
        let drawn = random.f64() < share * self.part;
        if drawn {
            self.part = (self.part * COMPARED_LESS).max(COMPARED_LEAST);
        }
        drawn
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fewer_are_compared_while_none_differ_and_all_again_once_some_do() {
        let mut read_repair = ReadRepairSampler::default();
        let mut random = fastrand::Rng::with_seed(1);
        let mut drawn =
            |signs, reads: u32| (0..reads).filter(|_| read_repair.draw(0.1, signs, &mut random)).count();
        assert!((50..150).contains(&drawn(0, 1000)), "a tenth at first");
        drawn(0, 100_000);
        assert!((10..100).contains(&drawn(0, 10_000)), "one in two hundred at last");
        assert!((50..150).contains(&drawn(1, 1000)), "and a tenth once two differed");
    }
}
