//! The library `cmsgpack`, which converts between Lua's values and MessagePack.
//!
//! Invariant: it writes the bytes that Valkey's library writes, and reads the types that it reads.

use crate::script::native::{Buffer, Kind, Outcome, Raise, Slot};
use crate::script::state::Stack;

/// Tables that are nested deeper are packed as nil, which also ends cycles.
const PACKED_DEPTH_MAX: usize = 16;

const NIL: u8 = 0xc0;

pub(super) fn fill(stack: &Stack<'_>, table: Slot) {
    stack.set_functions(
        table,
        &[
            ("pack", pack),
            ("unpack", |stack| unpack(stack, 0, 0)),
            ("unpack_one", |stack| unpack(stack, 1, stack.integer_or(2, 0)?)),
            ("unpack_limit", |stack| unpack(stack, stack.integer_argument(2)?, stack.integer_or(3, 0)?)),
        ],
    );
    stack.set_texts(table, &[("_NAME", "cmsgpack"), ("_VERSION", "lua-cmsgpack 0.4.0")]);
}

fn pack(stack: &Stack<'_>) -> Outcome {
    if stack.top() == 0 {
        return Err(stack.bad_argument(0, "MessagePack pack needs input."));
    }
    let mut out = Buffer::new(stack);
    (1..=stack.top()).try_for_each(|slot| put_value(stack, slot, 0, &mut out))?;
    out.finish()
}

/// Appends a marker and the lowest `bytes` bytes of `bits`.
fn put_marked(out: &mut Buffer<'_>, marker: u8, bits: u64, bytes: usize) -> Result<(), Raise> {
    out.put(&[marker])?;
    out.put(&bits.to_be_bytes()[8 - bytes..])
}

/// Appends the head of an array or a map. The marker for a length of 32 bits follows the one for 16 bits.
fn put_head(out: &mut Buffer<'_>, short_marker: u8, marker: u8, length: usize) -> Result<(), Raise> {
    match length {
        ..16 => out.put(&[short_marker | length as u8]),
        16..=0xffff => put_marked(out, marker, length as u64, 2),
        _ => put_marked(out, marker + 1, length as u64, 4),
    }
}

fn put_number(out: &mut Buffer<'_>, number: f64) -> Result<(), Raise> {
    let integer = super::number::truncate(number);
    if integer as f64 != number {
        return if f64::from(number as f32) == number {
            put_marked(out, 0xca, (number as f32).to_bits().into(), 4)
        } else {
            put_marked(out, 0xcb, number.to_bits(), 8)
        };
    }
    let (marker, bytes) = match integer {
        -32..=127 => (integer as u8, 0),
        0x80..=0xff => (0xcc, 1),
        0x100..=0xffff => (0xcd, 2),
        0x1_0000..=0xffff_ffff => (0xce, 4),
        0x1_0000_0000.. => (0xcf, 8),
        -0x80..-32 => (0xd0, 1),
        -0x8000..-0x80 => (0xd1, 2),
        -0x8000_0000..-0x8000 => (0xd2, 4),
        _ => (0xd3, 8),
    };
    put_marked(out, marker, integer as u64, bytes)
}

fn put_value(stack: &Stack<'_>, slot: Slot, depth: usize, out: &mut Buffer<'_>) -> Result<(), Raise> {
    match stack.kind(slot) {
        Kind::Boolean => out.put(&[0xc2 + u8::from(stack.is_true(slot))]),
        Kind::Number => put_number(out, stack.number_argument(slot)?),
        Kind::String => {
            match stack.with_bytes(slot, <[u8]>::len).unwrap_or(0) as u64 {
                length @ ..32 => out.put(&[0xa0 | length as u8]),
                length @ 32..=0xff => put_marked(out, 0xd9, length, 1),
                length @ 0x100..=0xffff => put_marked(out, 0xda, length, 2),
                length => put_marked(out, 0xdb, length, 4),
            }?;
            out.put_slot(slot).map(drop)
        }
        Kind::Table if depth < PACKED_DEPTH_MAX => put_table(stack, slot, depth + 1, out),
        _ => out.put(&[NIL]),
    }
}

/// A table is an array if its keys are 1 to n.
fn put_table(stack: &Stack<'_>, table: Slot, depth: usize, out: &mut Buffer<'_>) -> Result<(), Raise> {
    let (count, last) = stack.count_keys(table)?;
    if last == Some(count) {
        put_head(out, 0x90, 0xdc, count)?;
        for index in 1..=count {
            put_value(stack, stack.push_element(table, index), depth, out)?;
            stack.pop();
        }
        return Ok(());
    }
    put_head(out, 0x80, 0xde, count)?;
    stack.for_each(table, |key, value| {
        put_value(stack, key, depth, out)?;
        put_value(stack, value, depth, out)
    })
}

/// Returns up to `limit` values from `offset` on, after the next offset. With both zero, it returns just all values.
fn unpack(stack: &Stack<'_>, limit: i64, offset: i64) -> Outcome {
    let data = stack.bytes_argument(1)?;
    if offset < 0 || limit < 0 {
        return Err(format!(
            "Invalid request to unpack with offset of {offset} and limit of {}.",
            data.len()
        )
        .into());
    }
    let beyond = || format!("Start offset {offset} greater than input length {}.", data.len());
    let mut rest = data.get(offset as usize..).ok_or_else(beyond)?;
    let takes_all = limit == 0 && offset == 0;
    let mut count = 0;
    while !rest.is_empty() && (takes_all || i64::from(count) < limit) {
        push_value(stack, &mut rest, 0)?;
        count += 1;
    }
    if takes_all {
        return Ok(count);
    }
    let next = if rest.is_empty() { -1.0 } else { (data.len() - rest.len()) as f64 };
    stack.insert(stack.push_number(next) - count);
    Ok(count + 1)
}

fn take<'a>(rest: &mut &'a [u8], bytes: u64) -> Result<&'a [u8], Raise> {
    Ok(rest.split_off(..bytes as usize).ok_or("Missing bytes in input.")?)
}

fn take_bits(rest: &mut &[u8], bytes: u64) -> Result<u64, Raise> {
    Ok(take(rest, bytes)?.iter().fold(0, |bits, &byte| bits << 8 | u64::from(byte)))
}

fn push_value(stack: &Stack<'_>, rest: &mut &[u8], depth: usize) -> Result<(), Raise> {
    stack.descend(depth)?;
    let marker = take_bits(rest, 1)?;
    let length = match marker {
        0x80..=0x9f => marker & 15,
        0xa0..=0xbf => marker & 31,
        0xd9..=0xdb => take_bits(rest, 1 << (marker - 0xd9))?,
        0xdc..=0xdf => take_bits(rest, 2 << (marker & 1))?,
        _ => 0,
    };
    match marker {
        ..=0x7f | 0xe0.. => stack.push_number((marker as i8).into()),
        0xc0 => stack.push_nil(),
        0xc2 | 0xc3 => stack.push_boolean(marker == 0xc3),
        0xca => stack.push_number(f32::from_bits(take_bits(rest, 4)? as u32).into()),
        0xcb => stack.push_number(f64::from_bits(take_bits(rest, 8)?)),
        0xcc..=0xcf => stack.push_number(take_bits(rest, 1 << (marker - 0xcc))? as f64),
        0xd0..=0xd3 => {
            let bytes = 1 << (marker - 0xd0);
            let unused_bits = 64 - 8 * bytes;
            stack.push_number(((take_bits(rest, bytes)? << unused_bits) as i64 >> unused_bits) as f64)
        }
        0xa0..=0xbf | 0xd9..=0xdb => stack.push_bytes(take(rest, length)?),
        0x90..=0x9f | 0xdc | 0xdd => {
            let table = stack.push_table(0, 0);
            for index in 1..=length as usize {
                push_value(stack, rest, depth + 1)?;
                stack.set_element(table, index);
            }
            table
        }
        0x80..=0x8f | 0xde | 0xdf => {
            let table = stack.push_table(0, 0);
            for _ in 0..length {
                push_value(stack, rest, depth + 1)?;
                push_value(stack, rest, depth + 1)?;
                stack.set(table)?;
            }
            table
        }
        _ => return Err("Bad data format in input.".into()),
    };
    Ok(())
}
