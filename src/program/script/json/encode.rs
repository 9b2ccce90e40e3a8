//! `cjson.encode`.
//!
//! Invariant: the text is byte for byte that of Valkey's library, because scripts store and compare it.

use crate::script::json::settings::{OFF, ON, Settings};
use crate::script::native::{Buffer, Kind, Outcome, Raise, Slot};
use crate::script::number;
use crate::script::state::Stack;

pub(super) fn encode(stack: &Stack<'_>, settings: &Settings) -> Outcome {
    let mut encoder = Encoder { stack, settings, out: Buffer::new(stack) };
    encoder.value(1, 0)?;
    encoder.out.finish()
}

struct Encoder<'a> {
    stack: &'a Stack<'a>,
    settings: &'a Settings,
    out: Buffer<'a>,
}

impl Encoder<'_> {
    fn refuse(&self, slot: Slot, reason: &str) -> Raise {
        format!("Cannot serialise {}: {reason}", self.stack.kind(slot).name()).into()
    }

    fn value(&mut self, slot: Slot, depth: usize) -> Result<(), Raise> {
        let stack = self.stack;
        match stack.kind(slot) {
            Kind::Nil | Kind::Null => self.out.put(b"null"),
            Kind::Boolean => self.out.put(if stack.is_true(slot) { b"true" } else { b"false" }),
            Kind::Number => self.number(slot),
            Kind::String => stack.with_bytes(slot, |text| self.string(text)).unwrap_or(Ok(())),
            Kind::Table => self.table(slot, depth + 1),
            _ => Err(self.refuse(slot, "type not supported")),
        }
    }

    fn number(&mut self, slot: Slot) -> Result<(), Raise> {
        let value = self.stack.number_argument(slot)?;
        self.stack.work(64)?;
        match self.settings.encode_invalid_numbers {
            OFF if !value.is_finite() => Err(self.refuse(slot, "must not be NaN or Inf")),
            ON if value.is_nan() => self.out.put(b"nan"),
            mode if mode != ON && !value.is_finite() => self.out.put(b"null"),
            _ => self.out.put(number::general(value, self.settings.precision as usize).as_bytes()),
        }
    }

    fn string(&mut self, mut text: &[u8]) -> Result<(), Raise> {
        self.out.put(b"\"")?;
        while let Some(place) =
            text.iter().position(|byte| matches!(byte, ..b' ' | b'"' | b'\\' | b'/' | 0x7f))
        {
            self.out.put(&text[..place])?;
            self.stack.work(16)?;
            match text[place] {
                0x08 => self.out.put(b"\\b"),
                b'\t' => self.out.put(b"\\t"),
                b'\n' => self.out.put(b"\\n"),
                0x0c => self.out.put(b"\\f"),
                b'\r' => self.out.put(b"\\r"),
                byte @ (b'"' | b'\\' | b'/') => self.out.put(&[b'\\', byte]),
                byte => self.out.put(format!("\\u{byte:04x}").as_bytes()),
            }?;
            text = &text[place + 1..];
        }
        self.out.put(text)?;
        self.out.put(b"\"")
    }

    /// Returns the length of a table that is written as an array, in which holes become null.
    fn array_length(&self, table: Slot) -> Result<Option<usize>, Raise> {
        let (count, Some(last @ 1..)) = self.stack.count_keys(table)? else { return Ok(None) };
        let Settings { sparse_ratio, sparse_safe, sparse_convert, .. } = *self.settings;
        if sparse_ratio == 0 || last as i64 <= sparse_safe.max(count as i64 * sparse_ratio) {
            return Ok(Some(last));
        }
        if sparse_convert == OFF { Err(self.refuse(table, "excessively sparse array")) } else { Ok(None) }
    }

    fn table(&mut self, table: Slot, depth: usize) -> Result<(), Raise> {
        let stack = self.stack;
        if depth as i64 > self.settings.encode_max_depth {
            return Err(format!("Cannot serialise, excessive nesting ({depth})").into());
        }
        stack.descend(depth)?;
        let Some(length) = self.array_length(table)? else { return self.object(table, depth) };
        for index in 1..=length {
            self.out.put(if index == 1 { b"[" } else { b"," })?;
            stack.work(16)?;
            self.value(stack.push_element(table, index), depth)?;
            stack.pop();
        }
        self.out.put(b"]")
    }

    fn object(&mut self, table: Slot, depth: usize) -> Result<(), Raise> {
        let stack = self.stack;
        let mut separator: &[u8] = b"";
        self.out.put(b"{")?;
        stack.for_each(table, |key, value| {
            self.out.put(std::mem::replace(&mut separator, b","))?;
            match stack.kind(key) {
                Kind::String => self.value(key, depth)?,
                Kind::Number => {
                    self.out.put(b"\"")?;
                    self.number(key)?;
                    self.out.put(b"\"")?;
                }
                _ => return Err(self.refuse(key, "table key must be a number or string")),
            }
            self.out.put(b":")?;
            self.value(value, depth)
        })?;
        self.out.put(b"}")
    }
}
