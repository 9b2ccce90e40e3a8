//! LCS: the longest common subsequence of two values.
//!
//! Invariant: time and memory are bounded by the limit on the product of the lengths, which is checked before a value
//! is copied. Of several longest subsequences, the one that Redis returns is chosen.
//!
//! The table has one bit for each pair of bytes, and a row is computed by additions of words. Source: Crochemore et
//! al., "A fast and practical bit-vector algorithm for the longest common subsequence problem" (2001).

use bytes::Bytes;

use crate::cells::Cells;
use crate::config::LCS_PRODUCT_MAX;
use crate::error::CommandError;
use crate::reply::Reply;
use crate::string::error::StringError;
use annulus_protocol::codec::resp::request::Arguments;

const WORD_BITS: usize = u64::BITS as usize;

/// What LCS returns of the subsequence.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Subsequence {
    Text,
    Length,
    /// Its length, and the positions of its runs of at least `bytes_min` bytes.
    Runs {
        bytes_min: usize,
        with_lengths: bool,
    },
}

/// Bytes of the subsequence that are neighbours in both values.
struct Run {
    starts: [usize; 2],
    bytes: usize,
}

/// The size of the table for values of these lengths. A short value costs as much as one that fills a word.
pub(crate) fn table_bits([one, other]: [usize; 2]) -> usize {
    if one == 0 || other == 0 { 0 } else { one.max(WORD_BITS).saturating_mul(other.max(WORD_BITS)) }
}

/// The values that LCS compares. If one is missing or empty, both are returned empty.
///
/// # Errors
/// They are too long.
pub(crate) fn values(arguments: &Arguments<'_>, cells: &mut impl Cells) -> Result<[Bytes; 2], CommandError> {
    let keys = [&arguments[1], &arguments[2]];
    let [Some(one), Some(other)] = keys.map(|key| cells.string_bytes(key)) else {
        return Err(CommandError::Collection("ERR The specified keys must contain string values".into()));
    };
    let lengths = [one, other];
    match table_bits(lengths) {
        0 => Ok(Default::default()),
        bits @ 1..=LCS_PRODUCT_MAX => {
            cells.spend(bits / WORD_BITS)?;
            Ok(keys.map(|key| cells.read(key, |it| Bytes::copy_from_slice(it.map_or(&[], |it| it.value)))))
        }
        _ => Err(StringError::TooLongToCompare(lengths[0], lengths[1]).into()),
    }
}

impl Subsequence {
    /// The reply for two values that [`values`] has returned.
    pub fn reply(self, [one, other]: &[Bytes; 2]) -> Reply<'static> {
        let runs = runs(one, other);
        let number = |number: usize| Reply::Integer(number as i64);
        let length = number(runs.iter().map(|run| run.bytes).sum());
        match self {
            Self::Length => length,
            Self::Text => Reply::Text(
                runs.iter().rev().flat_map(|run| &one[run.starts[0]..][..run.bytes]).copied().collect(),
            ),
            Self::Runs { bytes_min, with_lengths } => {
                let describe = |run: &Run| {
                    let ranges =
                        run.starts.map(|start| Reply::array([start, start + run.bytes - 1].map(number)));
                    Reply::array(ranges.into_iter().chain(with_lengths.then(|| number(run.bytes))))
                };
                let matches = Reply::array(runs.iter().filter(|run| run.bytes >= bytes_min).map(describe));
                Reply::fields([("matches", matches), ("len", length)])
            }
        }
    }
}

/// A row of `words` words for each prefix of `one`, beginning with the empty one. A bit is 0 if the byte of `other` at
/// its position makes the longest common subsequence of the prefixes longer.
fn table(one: &[u8], other: &[u8], words: usize) -> Vec<u64> {
    // The positions in `other` of each byte that `one` has.
    let mut positions: [Vec<u64>; 256] = std::array::from_fn(|_| Vec::new());
    one.iter().for_each(|byte| positions[usize::from(*byte)].resize(words, 0));
    for (place, byte) in other.iter().enumerate() {
        if let Some(word) = positions[usize::from(*byte)].get_mut(place / WORD_BITS) {
            *word |= 1 << (place % WORD_BITS);
        }
    }
    let mut table = vec![u64::MAX; (one.len() + 1) * words];
    for (number, byte) in one.iter().enumerate() {
        let (above, row) = table[number * words..].split_at_mut(words);
        let mut carry = false;
        for ((word, &above), &matches) in row.iter_mut().zip(&*above).zip(&positions[usize::from(*byte)]) {
            let sum;
            (sum, carry) = above.carrying_add(above & matches, carry);
            *word = sum | above & !matches;
        }
    }
    table
}

/// The runs of a longest common subsequence, the last one first.
fn runs(one: &[u8], other: &[u8]) -> Vec<Run> {
    let words = other.len().div_ceil(WORD_BITS);
    let table = table(one, other, words);
    let mut runs = Vec::<Run>::new();
    let mut row = one.len();
    let mut column = other.len();
    while row > 0 && column > 0 {
        let place = column - 1;
        if one[row - 1] == other[place] {
            let starts = [row - 1, place];
            match runs.last_mut().filter(|run| run.starts == [row, column]) {
                Some(run) => *run = Run { starts, bytes: run.bytes + 1 },
                None => runs.push(Run { starts, bytes: 1 }),
            }
            [row, column] = starts;
        } else if table[row * words + place / WORD_BITS] >> (place % WORD_BITS) & 1 == 0 {
            row -= 1;
        } else {
            column -= 1;
        }
    }
    runs
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The length by the textbook's table of numbers.
    fn length(one: &[u8], other: &[u8]) -> usize {
        let mut row = vec![0; other.len() + 1];
        for byte in one {
            let above = row.clone();
            for (place, compared) in other.iter().enumerate() {
                row[place + 1] =
                    if byte == compared { above[place] + 1 } else { row[place].max(above[place + 1]) };
            }
        }
        row[other.len()]
    }

    #[test]
    fn the_runs_are_a_common_subsequence_and_none_is_longer() {
        let mut random = fastrand::Rng::with_seed(5);
        for _ in 0..300 {
            let letters = random.u8(1..40);
            let [one, other]: [Vec<u8>; 2] =
                [(); 2].map(|()| (0..random.usize(..200)).map(|_| random.u8(..letters)).collect());
            let runs = runs(&one, &other);
            let mut ends = [one.len(), other.len()];
            for &Run { starts, bytes } in &runs {
                assert_eq!(one[starts[0]..ends[0]][..bytes], other[starts[1]..ends[1]][..bytes]);
                ends = starts;
            }
            assert_eq!(runs.iter().map(|run| run.bytes).sum::<usize>(), length(&one, &other));
        }
    }
}
