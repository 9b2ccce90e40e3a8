//! Converts the replies of commands to Lua values, and the result of a script to a reply.
//!
//! Invariant: no metamethod runs, so a script has ended before its result is read.

use crate::script::native::{Kind, Raise, Slot};
use crate::script::state::Stack;
use crate::script::{Call, Stopped, number};
use annulus_command::string::parse_integer;
use annulus_protocol::codec::resp::{RespVersion, reply};

/// Pushes `{err = text}`. A text of one word has no error code, and gets `ERR`.
pub(super) fn push_error(stack: &Stack<'_>, text: &[u8]) {
    let (code, mut message) = match text.iter().position(|&byte| byte == b' ') {
        Some(space) => (&text[..space], &text[space + 1..]),
        None => (&b"ERR"[..], text),
    };
    while let [b'\r' | b'\n', rest @ ..] | [rest @ .., b'\r' | b'\n'] = message {
        message = rest;
    }
    stack.push_bytes(&[code, b" ", message].concat());
    stack.wrap("err");
}

fn parse<T: std::str::FromStr>(digits: &[u8]) -> Option<T> {
    str::from_utf8(digits).ok()?.parse().ok()
}

/// The same for a length or a count.
#[inline]
fn parse_count(digits: &[u8]) -> Option<usize> {
    parse_integer(digits)?.try_into().ok()
}

/// Pushes the value of the reply at the start of `input`, and consumes the reply.
pub(super) fn push_reply(stack: &Stack<'_>, input: &mut &[u8], depth: usize) -> Result<(), Raise> {
    stack.descend(depth)?;
    let malformed = || stack.stop(Stopped::Host);
    let end = input.iter().position(|&byte| byte == b'\r').ok_or_else(malformed)?;
    let (&marker, line) = input[..end].split_first().ok_or_else(malformed)?;
    *input = input.get(end + 2..).ok_or_else(malformed)?;
    match marker {
        b'$' | b'*' if line == b"-1" => _ = stack.push_boolean(false),
        b'$' | b'=' => {
            let length: usize = parse_count(line).ok_or_else(malformed)?;
            let bytes = input.get(..length).ok_or_else(malformed)?;
            *input = input.get(length + 2..).ok_or_else(malformed)?;
            if marker == b'$' {
                stack.push_bytes(bytes);
            } else {
                let (format, text) = bytes.split_at_checked(4).ok_or_else(malformed)?;
                let table = stack.push_bytes(text);
                stack.wrap("string");
                stack.push_bytes(&format[..3]);
                stack.set_field(table, "format");
                stack.wrap("verbatim_string");
            }
        }
        b':' => _ = stack.push_number(parse_integer(line).ok_or_else(malformed)? as f64),
        b'+' | b'(' => {
            stack.push_bytes(line);
            stack.wrap(if marker == b'+' { "ok" } else { "big_number" });
        }
        b'-' => push_error(stack, line),
        b'_' => _ = stack.push_nil(),
        b'#' => _ = stack.push_boolean(line == b"t"),
        b',' => {
            stack.push_number(parse(line).ok_or_else(malformed)?);
            stack.wrap("double");
        }
        b'*' | b'>' => {
            let count = parse_count(line).ok_or_else(malformed)?;
            let table = stack.push_table(count, 0);
            for index in 1..=count {
                push_reply(stack, input, depth + 1)?;
                stack.set_element(table, index);
            }
        }
        b'%' | b'~' => {
            let count = parse_count(line).ok_or_else(malformed)?;
            let table = stack.push_table(0, count);
            for _ in 0..count {
                push_reply(stack, input, depth + 1)?;
                match marker {
                    b'%' => push_reply(stack, input, depth + 1)?,
                    _ => _ = stack.push_boolean(true),
                }
                stack.set(table)?;
            }
            stack.wrap(if marker == b'%' { "map" } else { "set" });
        }
        _ => return Err(malformed()),
    }
    Ok(())
}

/// Appends the value in `slot` as the reply to `call`.
pub(super) fn put_reply(
    stack: &Stack<'_>,
    slot: Slot,
    call: &Call<'_>,
    out: &mut Vec<u8>,
) -> Result<(), Raise> {
    let has_booleans = stack.run().resp == RespVersion::Three;
    let resp = call.resp;
    let bytes_max = call.reply_bytes_max;
    let mut writer = Writer { stack, resp, has_booleans, start: out.len(), bytes_max, out };
    writer.value(slot, 0)?;
    writer.make_room(0)
}

struct Writer<'a> {
    stack: &'a Stack<'a>,
    resp: RespVersion,
    /// Whether the script has chosen RESP3, in which `false` is not a null.
    has_booleans: bool,
    start: usize,
    bytes_max: usize,
    out: &'a mut Vec<u8>,
}

impl Writer<'_> {
    fn make_room(&self, bytes: usize) -> Result<(), Raise> {
        if self.out.len() - self.start + bytes > self.bytes_max {
            return Err(self.stack.stop(Stopped::Reply { bytes_max: self.bytes_max }));
        }
        self.stack.work(bytes)
    }

    fn text(&mut self, slot: Slot, put: impl FnOnce(&mut Vec<u8>, &[u8])) -> Result<(), Raise> {
        let stack = self.stack;
        let put = |text: &[u8]| self.make_room(text.len()).map(|()| put(self.out, text));
        stack.with_bytes(slot, put).unwrap_or(Ok(()))
    }

    fn value(&mut self, slot: Slot, depth: usize) -> Result<(), Raise> {
        let stack = self.stack;
        self.make_room(0)?;
        stack.work(16)?;
        match stack.kind(slot) {
            Kind::String => self.text(slot, reply::bulk)?,
            Kind::Number => reply::integer(self.out, stack.number(slot).map_or(0, number::truncate)),
            Kind::Boolean if self.has_booleans && self.resp == RespVersion::Three => {
                self.out.extend_from_slice(if stack.is_true(slot) { b"#t\r\n" } else { b"#f\r\n" });
            }
            Kind::Boolean if self.has_booleans || stack.is_true(slot) => {
                reply::integer(self.out, stack.is_true(slot).into());
            }
            Kind::Table => {
                stack.descend(depth + 1)?;
                let top = stack.top();
                if stack.is_array(slot) {
                    self.array(slot, depth + 1)?;
                } else if !self.scalar(slot)? {
                    self.collection(slot, depth + 1)?;
                }
                stack.truncate(top);
            }
            _ => reply::null(self.out, self.resp),
        }
        Ok(())
    }

    /// Appends a table that stands for a single value, and returns whether it is one.
    fn scalar(&mut self, table: Slot) -> Result<bool, Raise> {
        let stack = self.stack;
        let resp = self.resp;
        if let Some(text) = stack.field_of_kind(table, "err", Kind::String) {
            self.text(text, |out, text| reply::error(out, before_zero(text)))?;
        } else if let Some(text) = stack.field_of_kind(table, "ok", Kind::String) {
            self.text(text, |out, text| put_line(out, b'+', before_zero(text)))?;
        } else if let Some(double) = stack.field_of_kind(table, "double", Kind::Number) {
            let mut digits = Vec::new();
            match stack.number(double).unwrap_or_default() {
                value if value.is_nan() => digits.extend_from_slice(b"nan"),
                value if value == 0.0 && value.is_sign_negative() => digits.extend_from_slice(b"-0"),
                value => number::put_shortest(&mut digits, value),
            }
            reply::double(self.out, resp, &digits);
        } else if let Some(digits) = stack.field_of_kind(table, "big_number", Kind::String) {
            self.text(digits, |out, digits| match resp {
                RespVersion::Two => reply::bulk(out, &digits.iter().map(unbroken).collect::<Vec<_>>()),
                RespVersion::Three => put_line(out, b'(', digits),
            })?;
        } else if let Some(verbatim) = stack.field_of_kind(table, "verbatim_string", Kind::Table)
            && let Some(format) = stack.field_of_kind(verbatim, "format", Kind::String)
            && let Some(text) = stack.field_of_kind(verbatim, "string", Kind::String)
        {
            let mut prefix = *b"   :";
            stack.with_bytes(format, |name| {
                prefix[..3].iter_mut().zip(name).for_each(|(to, from)| *to = *from);
            });
            self.text(text, |out, text| {
                reply::verbatim_head(out, resp, text.len());
                if resp == RespVersion::Three {
                    out.splice(out.len() - prefix.len().., prefix);
                }
                out.extend_from_slice(text);
                out.extend_from_slice(reply::END);
            })?;
        } else {
            return Ok(false);
        }
        Ok(true)
    }

    fn collection(&mut self, table: Slot, depth: usize) -> Result<(), Raise> {
        let stack = self.stack;
        if let Some(map) = stack.field_of_kind(table, "map", Kind::Table) {
            reply::map_head(self.out, self.resp, hold_entries(stack, map)?);
            return stack
                .for_each(map, |key, value| self.value(key, depth).and_then(|()| self.value(value, depth)));
        }
        if let Some(set) = stack.field_of_kind(table, "set", Kind::Table) {
            reply::set_head(self.out, self.resp, hold_entries(stack, set)?);
            return stack.for_each(set, |key, _| self.value(key, depth));
        }
        self.array(table, depth)
    }

    fn array(&mut self, table: Slot, depth: usize) -> Result<(), Raise> {
        let stack = self.stack;
        let mut length = 0;
        while stack.kind(stack.push_element(table, length + 1)) != Kind::Nil {
            stack.pop();
            stack.work(16)?;
            length += 1;
        }
        reply::array_head(self.out, length);
        for index in 1..=length {
            stack.pop();
            self.value(stack.push_element(table, index), depth)?;
        }
        Ok(())
    }
}

/// Returns the number of entries of `table`. If it may be weak, this pushes a table that holds its keys and values, so
/// that the collector takes none of them between the head of a reply and its end.
fn hold_entries(stack: &Stack<'_>, table: Slot) -> Result<usize, Raise> {
    if let Some(metatable) = stack.push_metatable(table) {
        stack.truncate(metatable - 1);
        let held = stack.push_table(0, 0);
        stack.for_each(table, |_, value| {
            stack.push_copy(value);
            stack.set(held)
        })?;
    }
    Ok(stack.count_keys(table)?.0)
}

/// The part of `text` that a function in C sees.
pub(super) fn before_zero(text: &[u8]) -> &[u8] {
    text.split(|&byte| byte == 0).next().unwrap_or_default()
}

fn unbroken(byte: &u8) -> u8 {
    if matches!(byte, b'\r' | b'\n') { b' ' } else { *byte }
}

fn put_line(out: &mut Vec<u8>, marker: u8, text: &[u8]) {
    out.push(marker);
    out.extend(text.iter().map(unbroken));
    out.extend_from_slice(reply::END);
}
