//! Estimates the number of elements from how many registers have each value.
//!
//! Invariant: the operations on doubles and their order are those of Redis, so the estimates are equal.
//!
//! Source: Ertl, "New cardinality estimation algorithms for HyperLogLog sketches" (2017), algorithm 6.

use std::f64::consts::LOG2_E;

use super::registers::{INDEX_BITS, REGISTERS};

/// The highest value that an element gives a register.
const SATURATED: usize = (u64::BITS - INDEX_BITS) as usize + 1;

/// The number of registers with each value of six bits.
pub(super) struct Histogram(pub(super) [u32; 64]);

impl Histogram {
    /// Counts groups of registers. Neighbours often have the same value, so each place in a group has its own
    /// counters, and their increments do not wait for each other.
    pub(super) fn of(groups: impl Iterator<Item = [u8; 4]>) -> Self {
        let mut counts = [[0; 64]; 4];
        for values in groups {
            for (counts, value) in counts.iter_mut().zip(values) {
                counts[usize::from(value % 64)] += 1;
            }
        }
        Self(std::array::from_fn(|value| counts.iter().map(|counts| counts[value]).sum()))
    }

    pub(super) fn estimate(&self) -> i64 {
        let all = REGISTERS as f64;
        let with = |value: usize| f64::from(self.0[value]);
        let saturated = all * tau((all - with(SATURATED)) / all);
        let halved = (1..SATURATED).rev().fold(saturated, |sum, value| (sum + with(value)) * 0.5);
        let estimate = (LOG2_E / 2.0 * all * all / (halved + all * sigma(with(0) / all))).round();
        // Only forged registers get beyond 63 bits, and Redis replies with the lowest number then.
        if estimate < i64::MAX as f64 { estimate as i64 } else { i64::MIN }
    }
}

/// The correction for the share of registers that are zero.
fn sigma(share: f64) -> f64 {
    if share == 1.0 {
        return f64::INFINITY;
    }
    let mut power = share;
    let mut weight = 1.0;
    let mut sum = share;
    loop {
        power *= power;
        let next = sum + power * weight;
        if next == sum {
            return sum;
        }
        sum = next;
        weight *= 2.0;
    }
}

/// The correction for the share of registers that are not saturated.
fn tau(share: f64) -> f64 {
    if share == 0.0 || share == 1.0 {
        return 0.0;
    }
    let mut root = share;
    let mut weight = 0.5;
    let mut sum = 1.0 - share;
    loop {
        root = root.sqrt();
        let next = sum - (1.0 - root) * (1.0 - root) * weight;
        if next == sum {
            return sum / 3.0;
        }
        sum = next;
        weight /= 2.0;
    }
}
