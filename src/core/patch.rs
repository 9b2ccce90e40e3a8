//! Patches: a change of a value, described by the ranges of bytes in which it differs from its base.
//!
//! Invariant: a patch is applied only to bytes that it [fits](Patch::fits), and the work is that of its own length, not
//! of the value. Its bytes are the same in memory, between nodes and in files. [`Draft`] makes patches.
//!
//! ```text
//! new length 4 | checksum 4 | offset 4, length 4, bytes | offset 4, length 4, bytes | …
//! ```
//! The ranges ascend and do not overlap. A value that grows is filled with zeros where no range lies. The checksum
//! covers the length of the base, and the bytes of the base that the ranges replace.

mod draft;
mod parts;
mod recent;

use xxhash_rust::xxh3::xxh3_64_with_seed;

pub use draft::{Draft, Edits, View};

/// Values up to this length are stored and sent whole.
pub const PATCHED_BYTES_ABOVE: usize = 1024;

const HEAD_BYTES: usize = 8;
const RANGE_HEAD_BYTES: usize = 8;

/// A well-formed patch.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Patch<'a>(&'a [u8]);

impl<'a> Patch<'a> {
    /// The patch in these bytes; `None` if they are malformed.
    #[must_use]
    pub fn decode(bytes: &'a [u8]) -> Option<Self> {
        let mut rest = bytes.get(HEAD_BYTES..)?;
        let mut end = 0;
        while !rest.is_empty() {
            let (offset, part, others) = split_range(rest).filter(|(offset, ..)| *offset >= end)?;
            rest = others;
            end = offset + part.len();
        }
        Some(Self(bytes)).filter(|patch| end <= patch.new_bytes())
    }

    /// Its bytes.
    #[must_use]
    pub const fn bytes(self) -> &'a [u8] {
        self.0
    }

    /// The length of the new value.
    #[must_use]
    pub fn new_bytes(self) -> usize {
        number(self.0).unwrap_or(0)
    }

    /// Its ranges, each with its offset.
    pub fn ranges(self) -> impl Iterator<Item = (usize, &'a [u8])> {
        let mut rest = &self.0[HEAD_BYTES..];
        std::iter::from_fn(move || {
            let (offset, part, others) = split_range(rest)?;
            rest = others;
            Some((offset, part))
        })
    }

    /// Whether `base` has the length and the replaced bytes of the value that the patch was made from.
    #[must_use]
    pub fn fits(self, base: &[u8]) -> bool {
        self.0[4..HEAD_BYTES] == self.checksum(base)
    }

    fn checksum(self, base: &[u8]) -> [u8; 4] {
        let sum = self.ranges().fold(base.len() as u64, |sum, (offset, part)| {
            xxh3_64_with_seed(&base[offset.min(base.len())..(offset + part.len()).min(base.len())], sum)
        });
        (sum as u32).to_le_bytes()
    }

    /// Changes its base into the new value.
    pub fn apply(self, value: &mut Vec<u8>) {
        value.resize(self.new_bytes(), 0);
        Difference::Patch(self).overwrite(value);
    }
}

/// How a value differs from its base. Edits save the making of a patch if nothing would keep that.
#[derive(Clone, Copy)]
#[allow(missing_docs, reason = "the types say it")]
pub enum Difference<'a> {
    Patch(Patch<'a>),
    Edits(&'a Edits),
}

impl Difference<'_> {
    /// The length of the new value.
    #[must_use]
    pub fn new_bytes(self) -> usize {
        match self {
            Self::Patch(patch) => patch.new_bytes(),
            Self::Edits(edits) => edits.value_bytes(),
        }
    }

    /// Changes a base that was already cut or filled to the new length.
    pub fn overwrite(self, value: &mut [u8]) {
        self.for_each_range(|(offset, part)| value[offset..offset + part.len()].copy_from_slice(part));
    }

    /// Passes the bytes that it writes to `write`, each range with its offset.
    #[inline]
    pub fn for_each_range(self, write: impl FnMut((usize, &[u8]))) {
        match self {
            Self::Patch(patch) => patch.ranges().for_each(write),
            Self::Edits(edits) => edits.ranges().for_each(write),
        }
    }
}

fn number(bytes: &[u8]) -> Option<usize> {
    bytes.first_chunk().map(|bytes| u32::from_le_bytes(*bytes) as usize)
}

/// The offset and the bytes of the first range, and what follows it.
fn split_range(bytes: &[u8]) -> Option<(usize, &[u8], &[u8])> {
    let (head, rest) = bytes.split_at_checked(RANGE_HEAD_BYTES)?;
    let (part, rest) = rest.split_at_checked(number(&head[4..])?)?;
    Some((number(head)?, part, rest))
}

#[inline]
fn encoded(number: usize) -> [u8; 4] {
    u32::try_from(number).expect("values are bounded below 4 GiB").to_le_bytes()
}

/// Makes a patch from the parts of the new value that may differ from its base.
struct Encoder<'b, 'o> {
    base: &'b [u8],
    out: &'o mut Vec<u8>,
}

impl<'b, 'o> Encoder<'b, 'o> {
    /// Begins to replace the content of `out` by a patch that gives `base` the length `new_bytes`.
    fn new(base: &'b [u8], new_bytes: usize, out: &'o mut Vec<u8>) -> Self {
        out.clear();
        out.extend_from_slice([new_bytes, 0].map(encoded).as_flattened());
        Self { base, out }
    }

    /// Adds a part behind the earlier ones, without the bytes that it does not change.
    fn add(&mut self, offset: usize, part: &[u8]) {
        let before = self.base.get(offset..).unwrap_or_default();
        let mut end = 0;
        loop {
            end += equal_blocks_bytes::<{ 16 * WORD_BYTES }>(part, before, end);
            // The compiler compares so many bytes without a call.
            end += equal_blocks_bytes::<{ 2 * WORD_BYTES }>(part, before, end);
            let start = end_of_words(part, before, end, false);
            if start == part.len() {
                break;
            }
            end = end_of_words(part, before, start, true);
            self.out.extend_from_slice([offset + start, end - start].map(encoded).as_flattened());
            self.out.extend_from_slice(&part[start..end]);
        }
    }

    fn finish(self) -> Patch<'o> {
        let checksum = Patch(self.out).checksum(self.base);
        self.out[4..HEAD_BYTES].copy_from_slice(&checksum);
        Patch(self.out)
    }
}

/// How many bytes from `start` on are equal, in whole blocks. Most of a part is, and blocks are compared fastest.
#[inline]
fn equal_blocks_bytes<const BLOCK_BYTES: usize>(part: &[u8], before: &[u8], start: usize) -> usize {
    let [new, old] =
        [part, before].map(|bytes| bytes.get(start..).unwrap_or_default().as_chunks::<BLOCK_BYTES>().0);
    BLOCK_BYTES * new.iter().zip(old).take_while(|(new, old)| new == old).count()
}

/// The end of the words from `start` on that all differ from the bytes `before`, or that all do not.
#[inline]
fn end_of_words(part: &[u8], before: &[u8], mut start: usize, differ: bool) -> usize {
    while start < part.len() {
        let new = &part[start..];
        let old = before.get(start..).unwrap_or_default();
        let differs = match (new.first_chunk::<WORD_BYTES>(), old.first_chunk::<WORD_BYTES>()) {
            (Some(new), Some(old)) => new != old,
            (Some(new), None) => !old.is_empty() || *new != [0; WORD_BYTES],
            (None, _) if old.is_empty() => new.iter().any(|byte| *byte != 0),
            (None, _) => !old.starts_with(new),
        };
        if differs != differ {
            return start;
        }
        start += WORD_BYTES;
    }
    part.len()
}

/// Parts are compared with the base in steps of so many bytes. A shorter gap would hardly pay for the head of a range.
const WORD_BYTES: usize = 2 * RANGE_HEAD_BYTES;
