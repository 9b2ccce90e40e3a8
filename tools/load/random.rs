//! Lets the distributions of `rand_distr` draw from the generator's seeded random numbers.

use std::convert::Infallible;

use fastrand::Rng;
use rand_core::TryRng;
use rand_distr::Distribution;

/// Draws a number from `distribution`.
#[inline]
pub(crate) fn draw(distribution: &impl Distribution<f64>, rng: &mut Rng) -> f64 {
    distribution.sample(&mut Source(rng))
}

struct Source<'a>(&'a mut Rng);

impl TryRng for Source<'_> {
    type Error = Infallible;

    fn try_next_u32(&mut self) -> Result<u32, Infallible> {
        Ok(self.0.u32(..))
    }

    fn try_next_u64(&mut self) -> Result<u64, Infallible> {
        Ok(self.0.u64(..))
    }

    fn try_fill_bytes(&mut self, bytes: &mut [u8]) -> Result<(), Infallible> {
        self.0.fill(bytes);
        Ok(())
    }
}
