//! The keys of a sample of a worker's requests, to find those that are used most.
//!
//! Invariant: every [`REQUESTS_PER_SAMPLE`]th request is sampled, whatever the size of a turn, and only the hash of its
//! key is kept. So sampling takes a few instructions per turn.

use crate::config::REQUESTS_PER_SAMPLE;
use annulus_core::types::KeyHash;

/// Number of sampled requests that each worker keeps.
const KEY_SAMPLES_MAX: usize = 1024;

/// The latest samples.
pub struct KeySamples {
    hashes: Vec<KeyHash>,
    /// The place of the oldest sample, once there are [`KEY_SAMPLES_MAX`].
    oldest: usize,
    /// Number of requests until the next sample.
    skips: usize,
}

impl Default for KeySamples {
    /// Allocates the memory of all samples, so that requests allocate none.
    fn default() -> Self {
        Self { hashes: Vec::with_capacity(KEY_SAMPLES_MAX), oldest: 0, skips: 0 }
    }
}

impl KeySamples {
    /// Counts `requests` further requests, and samples the hashes of some; `hash_of` returns that of a request's key.
    #[inline]
    pub fn count(&mut self, requests: usize, mut hash_of: impl FnMut(usize) -> Option<KeyHash>) {
        while self.skips < requests {
            if let Some(hash) = hash_of(self.skips) {
                self.keep(hash);
            }
            self.skips += REQUESTS_PER_SAMPLE;
        }
        self.skips -= requests;
    }

    fn keep(&mut self, hash: KeyHash) {
        if self.hashes.len() < KEY_SAMPLES_MAX {
            return self.hashes.push(hash);
        }
        self.hashes[self.oldest] = hash;
        self.oldest = (self.oldest + 1) % KEY_SAMPLES_MAX;
    }

    pub fn hashes(&self) -> &[KeyHash] {
        &self.hashes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_so_many_requests_one_is_sampled_however_they_arrive() {
        for batch in [1, 7, REQUESTS_PER_SAMPLE, 512] {
            let mut samples = KeySamples::default();
            let mut seen = 0;
            while seen < 100 * REQUESTS_PER_SAMPLE {
                samples.count(batch, |index| Some(KeyHash((seen + index) as u64)));
                seen += batch;
            }
            let expected = (0..seen).step_by(REQUESTS_PER_SAMPLE).map(|request| KeyHash(request as u64));
            assert!(samples.hashes().iter().copied().eq(expected), "{batch}");
        }
    }

    #[test]
    fn only_the_latest_samples_are_kept() {
        let mut samples = KeySamples::default();
        for number in 0..3 * KEY_SAMPLES_MAX as u64 {
            samples.keep(KeyHash(number));
        }
        assert_eq!(samples.hashes().len(), KEY_SAMPLES_MAX);
        assert!(samples.hashes().iter().all(|hash| hash.0 >= 2 * KEY_SAMPLES_MAX as u64));
    }
}
