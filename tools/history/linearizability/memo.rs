//! Remembers visited states of the search: sets of ordered operations with the resulting state (Lowe, "Testing for
//! linearizability", 2017, after Wing and Gong 1993).
//!
//! Invariant: a state is represented by a 128-bit hash that depends only on the state. A collision could hide a valid
//! order and cause a false alarm; for all states that fit in a gigabyte, its probability is below 2^-80.

use std::collections::HashSet;
use std::hash::{BuildHasherDefault, Hasher};

/// The hash of a set of operations, or of a search state. That of a union is the XOR of the parts.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub(super) struct Fingerprint(u128);

impl Fingerprint {
    /// The hash of an element identified by three numbers.
    pub(super) fn of(kind: u64, high: u64, low: u64) -> Self {
        let half = |seed: u64| mix(mix(mix(seed ^ kind) ^ high) ^ low);
        Self((u128::from(half(0x243F_6A88_85A3_08D3)) << 64) | u128::from(half(0x1319_8A2E_0370_7344)))
    }

    /// Adds `other` to the set, or removes it.
    #[must_use]
    pub(super) const fn with(self, other: Self) -> Self {
        Self(self.0 ^ other.0)
    }
}

/// The finalizer of SplitMix64 (Steele, Lea and Flood 2014), a bijection that mixes all bits.
const fn mix(number: u64) -> u64 {
    let number = number.wrapping_add(0x9E37_79B9_7F4A_7C15);
    let number = (number ^ (number >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
    let number = (number ^ (number >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
    number ^ (number >> 31)
}

/// Passes hashes through unchanged.
#[derive(Default)]
struct Unchanged(u64);

impl Hasher for Unchanged {
    fn finish(&self) -> u64 {
        self.0
    }

    fn write(&mut self, _bytes: &[u8]) {
        unreachable!("a fingerprint is hashed as one number");
    }

    fn write_u128(&mut self, number: u128) {
        self.0 = number as u64;
    }
}

/// The visited states.
#[derive(Default)]
pub(super) struct Memo(HashSet<Fingerprint, BuildHasherDefault<Unchanged>>);

impl Memo {
    /// Maximum memory per state: 17 bytes per slot with at least 7/16 of them used, and half as much again while the
    /// table grows.
    const BYTES_EACH: usize = 64;

    /// Records `situation`, and returns whether it is new.
    pub(super) fn is_new(&mut self, situation: Fingerprint) -> bool {
        self.0.insert(situation)
    }

    pub(super) fn bytes(&self) -> usize {
        self.0.len() * Self::BYTES_EACH
    }
}
