//! Writes a listpack, in which the RDB format has the entries of streams.
//!
//! Each element ends with its length, with seven bits in a byte. An element is *disputed* if that is the greatest
//! length that fits into two, three or four bytes: servers before Redis 8.8 and Valkey 9.1 then take one more byte.
//! Each server loads the other form unchecked, and crashes when it reads the element. No bytes suit both.
//!
//! Invariant: a disputed element has the form of the given format.

use super::format::RdbFormat;

/// The lengths of the texts whose elements are disputed. The head of such a text has five bytes.
pub(super) const DISPUTED_TEXT_BYTES: [usize; 3] = [(1 << 14) - 6, (1 << 21) - 6, (1 << 28) - 6];

/// A listpack at the end of a buffer, as a string of the RDB format.
pub(super) struct Listpack<'o> {
    out: &'o mut Vec<u8>,
    format: RdbFormat,
    /// Where the listpack begins, behind the length of the string.
    start: usize,
    pub(super) elements: u64,
}

impl<'o> Listpack<'o> {
    /// Leaves room for the length of the string, and for the length and the count of the listpack.
    pub(super) fn begin(out: &'o mut Vec<u8>, format: RdbFormat) -> Self {
        out.extend([0x80, 0, 0, 0, 0]);
        let start = out.len();
        out.extend([0; 4 + 2]);
        Self { out, format, start, elements: 0 }
    }

    pub(super) fn integer(&mut self, number: u64) {
        match number {
            0..0x80 => self.element(&[number as u8], &[]),
            0x80..0x8000 => self.element(&[0xF1], &number.to_le_bytes()[..2]),
            _ => self.element(&[0xF4], &number.to_le_bytes()),
        }
    }

    pub(super) fn text(&mut self, text: &[u8]) {
        match text.len() {
            length @ 0..0x40 => self.element(&[0x80 | length as u8], text),
            length @ 0x40..0x1000 => self.element(&(0xE000 | length as u16).to_be_bytes(), text),
            length => self.element(&[&[0xF0], &(length as u32).to_le_bytes()[..]].concat(), text),
        }
    }

    fn element(&mut self, head: &[u8], rest: &[u8]) {
        let length = head.len() + rest.len();
        let is_padded = self.format.pads_disputed() && DISPUTED_TEXT_BYTES.contains(&rest.len());
        let further_bytes = length.ilog2() / 7 + u32::from(is_padded);
        let part =
            |place| (length >> (7 * place)) as u8 & 0x7F | if place < further_bytes { 0x80 } else { 0 };
        self.out.extend_from_slice(head);
        self.out.extend_from_slice(rest);
        self.out.extend((0..=further_bytes).rev().map(part));
        self.elements += 1;
    }

    pub(super) fn end(self) {
        self.out.push(0xFF);
        let bytes = (self.out.len() - self.start) as u32;
        let count = u16::try_from(self.elements).unwrap_or(u16::MAX);
        let head = [&bytes.to_be_bytes()[..], &bytes.to_le_bytes(), &count.to_le_bytes()].concat();
        self.out[self.start - 4..][..head.len()].copy_from_slice(&head);
    }
}
