//! Lists of processor cores, as the kernel, `taskset` and Redis write them.
//!
//! Invariant: a list is sorted, names no core twice, and fits the kernel's set of cores. A core is what the kernel
//! numbers, so each sibling thread of a physical core is one.

use std::collections::BTreeSet;
use std::fmt;
use std::str::FromStr;

/// The number of cores that a set of the C library holds.
pub const CORES_MAX: usize = 1024;

/// A set of cores.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct CoreList(BTreeSet<usize>);

impl CoreList {
    /// The cores in ascending order.
    pub fn iter(&self) -> impl Iterator<Item = usize> {
        self.0.iter().copied()
    }

    /// The number of cores.
    #[must_use]
    pub fn len(&self) -> usize {
        self.0.len()
    }

    /// Whether it has no core.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether it has this core.
    #[must_use]
    pub fn contains(&self, core: usize) -> bool {
        self.0.contains(&core)
    }

    /// The cores that are not in `other`.
    #[must_use]
    pub fn without(&self, other: &Self) -> Self {
        Self(&self.0 - &other.0)
    }
}

impl FromIterator<usize> for CoreList {
    /// Leaves out the cores from [`CORES_MAX`] on.
    fn from_iter<I: IntoIterator<Item = usize>>(cores: I) -> Self {
        Self(cores.into_iter().filter(|core| *core < CORES_MAX).collect())
    }
}

impl FromStr for CoreList {
    type Err = &'static str;

    /// Parses numbers and ranges that are separated by commas. A range may have a step: `0-7:2` is `0,2,4,6`.
    fn from_str(text: &str) -> Result<Self, Self::Err> {
        const EXPECTED: &str = "expected cores from 0 to 1023 and ranges of them, such as 2-7,10";
        let number = |text: &str| text.trim().parse().ok().filter(|it| *it < CORES_MAX).ok_or(EXPECTED);
        let mut cores = BTreeSet::new();
        for part in text.split(',') {
            let (range, step) = part.split_once(':').unwrap_or((part, "1"));
            let (first, last) = range.split_once('-').unwrap_or((range, range));
            let range = number(first)?..=number(last)?;
            let step = number(step)?;
            if range.is_empty() || step == 0 {
                return Err(EXPECTED);
            }
            cores.extend(range.step_by(step));
        }
        Ok(Self(cores))
    }
}

impl fmt::Display for CoreList {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let cores: Vec<usize> = self.iter().collect();
        for (place, run) in cores.chunk_by(|core, next| core + 1 == *next).enumerate() {
            write!(formatter, "{}{}", if place == 0 { "" } else { "," }, run[0])?;
            if let [_, .., last] = run {
                write!(formatter, "-{last}")?;
            }
        }
        Ok(())
    }
}

#[test]
fn lists_are_read_in_any_order_and_written_in_the_shortest_form() {
    for (text, shortest) in
        [("3", "3"), ("8, 0-2,1\n", "0-2,8"), ("0-7:2", "0,2,4,6"), ("1023,5,4", "4-5,1023")]
    {
        assert_eq!(text.parse::<CoreList>().unwrap().to_string(), shortest);
    }
    for text in ["", "a", "1,", "3-1", "-1", "1024", "0-4:0", "0-99999999999999999999", "1-2-3"] {
        assert!(text.parse::<CoreList>().is_err(), "{text}");
    }
}
