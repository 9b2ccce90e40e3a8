//! The sparse encoding: *runs* of registers with the same value.
//!
//! | bits | run |
//! |---|---|
//! | `00llllll` | 1 to 64 zeros |
//! | `01llllll llllllll` | 1 to 16,384 zeros |
//! | `1vvvvvll` | 1 to 4 registers with a value of 1 to 32 |
//!
//! Invariant: lengths and values are stored less one. Equal registers have many encodings, and a change splits and
//! joins the same runs as in Redis, so that the bytes are the same.

use std::ops::Range;

use super::observation::Observation;
use super::registers::REGISTERS;
use super::sketch::SketchError;

const LONG_ZEROS: u8 = 0x40;
const VALUES: u8 = 0x80;
const SHORT_ZEROS_MAX: usize = 64;
const VALUES_MAX: usize = 4;

/// The highest value of a register in this encoding.
pub(super) const VALUE_MAX: u8 = 32;

/// All registers at zero.
pub(super) const EMPTY: [u8; 2] = [0x7F, 0xFF];

/// After a change, so many runs are looked at for neighbours that can be joined.
const JOINED_STEPS: usize = 5;

#[derive(Clone, Copy)]
struct Run {
    value: u8,
    registers: usize,
    bytes: usize,
}

impl Run {
    #[inline]
    fn at(bytes: &[u8], offset: usize) -> Option<Self> {
        let first = *bytes.get(offset)?;
        let (value, less_one, bytes) = match first {
            ..LONG_ZEROS => (0, usize::from(first), 1),
            LONG_ZEROS..VALUES => {
                (0, u16::from_be_bytes([first - LONG_ZEROS, *bytes.get(offset + 1)?]).into(), 2)
            }
            VALUES.. => (((first - VALUES) >> 2) + 1, usize::from(first & 3), 1),
        };
        Some(Self { value, registers: less_one + 1, bytes })
    }
}

const fn of_values(value: u8, registers: usize) -> u8 {
    VALUES | (value - 1) << 2 | (registers - 1) as u8
}

/// Passes the indexes and the value of each run to `visit`, and checks that they cover exactly all registers.
pub(super) fn each_run(bytes: &[u8], mut visit: impl FnMut(Range<usize>, u8)) -> Result<(), SketchError> {
    let mut offset = 0;
    let mut first = 0;
    while offset < bytes.len() {
        let run = Run::at(bytes, offset).filter(|run| first + run.registers <= REGISTERS);
        let run = run.ok_or(SketchError::Corrupted)?;
        visit(first..first + run.registers, run.value);
        offset += run.bytes;
        first += run.registers;
    }
    if first == REGISTERS { Ok(()) } else { Err(SketchError::Corrupted) }
}

/// A run that is replaced by up to three.
pub(super) struct Split {
    /// The offset of the run before it, or else its own.
    previous: usize,
    replaced: Range<usize>,
    new: [u8; 5],
    new_bytes: usize,
}

impl Split {
    /// How an observation of at most [`VALUE_MAX`] changes the runs from `start` on, if it raises its register.
    pub(super) fn of(bytes: &[u8], start: usize, seen: Observation) -> Result<Option<Self>, SketchError> {
        let mut previous = start;
        let mut offset = start;
        let mut first = 0;
        let run = loop {
            let run = Run::at(bytes, offset).ok_or(SketchError::Corrupted)?;
            if seen.index < first + run.registers {
                break run;
            }
            previous = offset;
            offset += run.bytes;
            first += run.registers;
        };
        if run.value >= seen.value {
            return Ok(None);
        }
        let mut split = Self { previous, replaced: offset..offset + run.bytes, new: [0; 5], new_bytes: 0 };
        split.push(run.value, seen.index - first);
        split.push(seen.value, 1);
        split.push(run.value, first + run.registers - seen.index - 1);
        Ok(Some(split))
    }

    fn push(&mut self, value: u8, registers: usize) {
        let Some(less_one) = registers.checked_sub(1) else { return };
        let (encoded, bytes) = match value {
            0 if registers <= SHORT_ZEROS_MAX => ([less_one as u8, 0], 1),
            0 => ([LONG_ZEROS | (less_one >> 8) as u8, less_one as u8], 2),
            _ => ([of_values(value, registers), 0], 1),
        };
        self.new[self.new_bytes..][..bytes].copy_from_slice(&encoded[..bytes]);
        self.new_bytes += bytes;
    }

    /// By how many bytes it lengthens the value, before any runs are joined.
    pub(super) fn growth(&self) -> usize {
        self.new_bytes.saturating_sub(self.replaced.len())
    }

    pub(super) fn apply(self, bytes: &mut Vec<u8>) {
        bytes.splice(self.replaced, self.new[..self.new_bytes].iter().copied());
        let mut offset = self.previous;
        for _ in 0..JOINED_STEPS {
            let Some(run) = Run::at(bytes, offset) else { return };
            let fits = |next: &Run| {
                run.value > 0 && next.value == run.value && run.registers + next.registers <= VALUES_MAX
            };
            match Run::at(bytes, offset + run.bytes).filter(fits) {
                Some(next) => {
                    bytes.remove(offset);
                    bytes[offset] = of_values(run.value, run.registers + next.registers);
                }
                None => offset += run.bytes,
            }
        }
    }
}
