//! Divides the connections and the requests of a run between its parts.
//!
//! Invariant: each connection and each request of the whole run belongs to exactly one part.

use std::str::FromStr;

/// Maximum number of parts.
pub(super) const PARTS_MAX: usize = 1024;

/// One of several equal parts.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Share {
    /// Its position, from 0.
    pub(crate) index: usize,
    pub(crate) count: usize,
}

impl FromStr for Share {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let numbers = text.split_once('/').map(|(number, count)| (number.parse::<usize>(), count.parse()));
        match numbers {
            Some((Ok(number), Ok(count))) if (1..=count).contains(&number) && count <= PARTS_MAX => {
                Ok(Self { index: number - 1, count })
            }
            _ => Err(format!("expected one of up to {PARTS_MAX} parts, counted from 1, as in 2/3")),
        }
    }
}

impl Share {
    /// The share of a generator that is alone.
    pub(crate) const WHOLE: Self = Self { index: 0, count: 1 };

    /// The place among this part's connections of the run's connection `number`; `None` if it belongs to another part.
    /// The parts take turns with groups that have one connection to each of the `targets`.
    pub(crate) fn connection(self, number: usize, targets: usize) -> Option<usize> {
        let group = number / targets;
        (group % self.count == self.index).then(|| group / self.count * targets + number % targets)
    }

    /// Its number of so many `requests`.
    pub(crate) const fn of(self, requests: u64) -> u64 {
        requests.saturating_sub(self.index as u64).div_ceil(self.count as u64)
    }
}

#[test]
fn the_parts_have_each_connection_and_request_once() {
    let parts = [0, 1, 2].map(|index| Share { index, count: 3 });
    let places = parts.map(|it| (0..9).filter_map(|n| Some((n, it.connection(n, 2)?))).collect::<Vec<_>>());
    assert_eq!(places[0], [(0, 0), (1, 1), (6, 2), (7, 3)]);
    assert_eq!(places[1], [(2, 0), (3, 1), (8, 2)]);
    assert_eq!(places[2], [(4, 0), (5, 1)]);
    assert_eq!(parts.map(|part| part.of(10)), [4, 3, 3]);
    assert!(["0/3", "4/3", "1", "1/0", "1/1025", "a/b"].iter().all(|text| text.parse::<Share>().is_err()));
}
