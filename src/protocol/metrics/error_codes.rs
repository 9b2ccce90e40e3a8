//! Counts errors by the first word of their reply, as `INFO errorstats` shows them.
//!
//! Invariant: scripts choose their own codes, so the number of codes and their length are bounded. An error whose code
//! is not kept counts under the code of its kind.

use std::collections::BTreeMap;

use super::ErrorKind;

const CODES_MAX: usize = 128;
const CODE_BYTES_MAX: usize = 32;

/// The errors whose code differs from that of their kind.
#[derive(Clone, Debug, Default)]
pub struct ErrorCodes {
    counts: BTreeMap<String, u64>,
    /// How many of them each kind has.
    of_kinds: [u64; ErrorKind::ALL.len()],
}

impl ErrorCodes {
    /// Records the reply to an error that was counted under this kind.
    #[cold]
    pub fn record(&mut self, kind: ErrorKind, reply: &[u8]) {
        let word = reply.strip_prefix(b"-").and_then(|text| text.split(u8::is_ascii_whitespace).next());
        let is_own =
            |word: &&[u8]| (1..=CODE_BYTES_MAX).contains(&word.len()) && *word != kind.code().as_bytes();
        let Some(word) = word.filter(is_own) else { return };
        // These would change the meaning of a line of INFO, or of a terminal.
        let code =
            String::from_utf8_lossy(word).replace(|it: char| it.is_control() || "#:".contains(it), "_");
        if self.counts.len() < CODES_MAX || self.counts.contains_key(&code) {
            *self.counts.entry(code).or_default() += 1;
            self.of_kinds[kind as usize] += 1;
        }
    }

    pub(super) fn merge(&mut self, other: &Self) {
        other.counts.iter().for_each(|(code, count)| *self.counts.entry(code.clone()).or_default() += count);
        self.of_kinds.iter_mut().zip(other.of_kinds).for_each(|(ours, theirs)| *ours += theirs);
    }

    /// The numbers of all errors by their codes, given those by their kinds.
    pub fn with(&self, of_kind: impl Fn(ErrorKind) -> u64) -> BTreeMap<&str, u64> {
        let mut counts: BTreeMap<_, _> =
            self.counts.iter().map(|(code, count)| (&code[..], *count)).collect();
        for kind in ErrorKind::ALL {
            *counts.entry(kind.code()).or_default() += of_kind(kind) - self.of_kinds[kind as usize];
        }
        counts
    }
}
