//! The library `struct`, which packs numbers and strings by a format.
//!
//! Invariant: the native sizes and byte order are those of x86-64 on every machine.

use crate::script::convert::before_zero;
use crate::script::native::{Buffer, Kind, Outcome, Raise, Slot};
use crate::script::number;
use crate::script::state::Stack;

const INTEGER_BYTES_MAX: usize = 32;

pub(super) fn fill(stack: &Stack<'_>, table: Slot) {
    stack.set_functions(table, &[("pack", pack), ("unpack", unpack), ("size", size)]);
}

/// One option of a format that stands for data.
struct Item {
    letter: u8,
    /// Zero for a string of any length.
    bytes: usize,
    /// The bytes that align it.
    padding: usize,
}

/// Reads the format in the first argument.
struct Format<'a> {
    stack: &'a Stack<'a>,
    rest: &'a [u8],
    is_big_endian: bool,
    alignment: usize,
}

impl<'a> Format<'a> {
    fn new(stack: &'a Stack<'a>) -> Result<Self, Raise> {
        Ok(Self { stack, rest: before_zero(stack.bytes_argument(1)?), is_big_endian: false, alignment: 1 })
    }

    fn count(&mut self, default: usize) -> Result<usize, Raise> {
        let (digits, rest) =
            self.rest.split_at(self.rest.iter().take_while(|byte| byte.is_ascii_digit()).count());
        self.rest = rest;
        let count = digits
            .iter()
            .try_fold(0_i32, |sum, digit| sum.checked_mul(10)?.checked_add((digit - b'0').into()));
        Ok(if digits.is_empty() { default } else { count.ok_or("integral size overflow")? as usize })
    }

    /// Returns the next item, which follows `offset` bytes.
    fn next(&mut self, offset: usize) -> Result<Option<Item>, Raise> {
        while let Some(&letter) = self.rest.split_off_first() {
            self.stack.work(16)?;
            let bytes = match letter {
                b'b' | b'B' | b'x' => 1,
                b'h' | b'H' => 2,
                b'f' => 4,
                b'l' | b'L' | b'T' | b'd' => 8,
                b's' => 0,
                b'c' => self.count(1)?,
                b'i' | b'I' => match self.count(4)? {
                    bytes @ ..=INTEGER_BYTES_MAX => bytes,
                    bytes => {
                        return Err(format!(
                            "integral size {bytes} is larger than limit of {INTEGER_BYTES_MAX}"
                        )
                        .into());
                    }
                },
                _ => {
                    self.control(letter)?;
                    continue;
                }
            };
            let mask = if letter == b'c' { 0 } else { bytes.clamp(1, self.alignment) - 1 };
            return Ok(Some(Item { letter, bytes, padding: (mask + 1 - (offset & mask)) & mask }));
        }
        Ok(None)
    }

    fn control(&mut self, letter: u8) -> Result<(), Raise> {
        match letter {
            b' ' => {}
            b'<' | b'>' => self.is_big_endian = letter == b'>',
            b'!' => {
                self.alignment = self.count(8)?;
                if !self.alignment.is_power_of_two() {
                    return Err(format!("alignment {} is not a power of 2", self.alignment).into());
                }
            }
            _ => {
                return Err(self
                    .stack
                    .bad_argument(1, &format!("invalid format option '{}'", char::from(letter))));
            }
        }
        Ok(())
    }

    /// Converts between the byte order of the format and little-endian order.
    fn order(&self, bytes: &mut [u8]) {
        if self.is_big_endian {
            bytes.reverse();
        }
    }
}

fn pack(stack: &Stack<'_>) -> Outcome {
    let mut format = Format::new(stack)?;
    let mut out = Buffer::new(stack);
    let mut slot = 1;
    // A missing argument is reported as nil.
    stack.push_nil();
    while let Some(item) = format.next(out.as_slice().len())? {
        let mut bytes = [0; INTEGER_BYTES_MAX];
        out.put(&bytes[..item.padding])?;
        slot += Slot::from(item.letter != b'x');
        let bits = match item.letter {
            b'x' => 0,
            b'c' | b's' => {
                let text = stack.bytes_argument(slot)?;
                let part = if item.bytes == 0 { Some(text) } else { text.get(..item.bytes) };
                out.put(part.ok_or_else(|| stack.bad_argument(slot + 1, "string too short"))?)?;
                out.put(if item.letter == b's' { b"\0" } else { b"" })?;
                continue;
            }
            b'f' => (stack.number_argument(slot)? as f32).to_bits().into(),
            b'd' => stack.number_argument(slot)?.to_bits(),
            _ => match stack.number_argument(slot)? {
                negative if negative < 0.0 => number::truncate(negative) as u64,
                huge if huge >= u64::MAX as f64 => 0,
                value => value as u64,
            },
        };
        bytes[..8].copy_from_slice(&bits.to_le_bytes());
        format.order(&mut bytes[..item.bytes]);
        out.put(&bytes[..item.bytes])?;
    }
    out.finish()
}

fn unpack(stack: &Stack<'_>) -> Outcome {
    let mut format = Format::new(stack)?;
    let data = stack.bytes_argument(2)?;
    let offset = (stack.integer_or(3, 1)? as usize).checked_sub(1);
    let mut offset = offset.ok_or_else(|| stack.bad_argument(3, "offset must be 1 or greater"))?;
    let top = stack.top();
    let too_short = || stack.bad_argument(2, "data string too short");
    while let Some(item) = format.next(offset)? {
        stack.reserve(2)?;
        offset = offset.saturating_add(item.padding);
        let rest = data.get(offset..).ok_or_else(too_short)?;
        let length = match item.letter {
            b's' => rest.iter().position(|&byte| byte == 0).ok_or("unfinished string in data")?,
            b'c' if item.bytes == 0 => {
                let previous = Some(stack.top()).filter(|&slot| slot > top && stack.kind(slot) != Kind::Nil);
                let length = previous
                    .and_then(|slot| stack.number(slot))
                    .ok_or("format 'c0' needs a previous size")?;
                stack.pop();
                number::truncate(length) as usize
            }
            _ => item.bytes,
        };
        let field = rest.get(..length).ok_or_else(too_short)?;
        offset += length + usize::from(item.letter == b's');
        match item.letter {
            b'x' => {}
            b'c' | b's' => _ = stack.push_bytes(field),
            letter => _ = stack.push_number(read_number(&format, letter, field)),
        }
    }
    stack.push_number(offset as f64 + 1.0);
    Ok(stack.top() - top)
}

fn read_number(format: &Format<'_>, letter: u8, field: &[u8]) -> f64 {
    let mut bytes = [0; INTEGER_BYTES_MAX];
    bytes[..field.len()].copy_from_slice(field);
    format.order(&mut bytes[..field.len()]);
    let bits = u64::from_le_bytes(std::array::from_fn(|place| bytes[place]));
    let unused_bits = 64 - 8 * field.len().clamp(1, 8);
    match letter {
        b'f' => f32::from_bits(bits as u32).into(),
        b'd' => f64::from_bits(bits),
        b'a'..=b'z' => ((bits << unused_bits) as i64 >> unused_bits) as f64,
        _ => bits as f64,
    }
}

fn size(stack: &Stack<'_>) -> Outcome {
    let mut format = Format::new(stack)?;
    let mut total = 0;
    while let Some(item) = format.next(total)? {
        match (item.letter, item.bytes) {
            (b's', _) => return Err(stack.bad_argument(1, "option 's' has no fixed size")),
            (b'c', 0) => return Err(stack.bad_argument(1, "option 'c0' has no fixed size")),
            _ => total += item.padding + item.bytes,
        }
    }
    stack.push_number(total as f64);
    Ok(1)
}
