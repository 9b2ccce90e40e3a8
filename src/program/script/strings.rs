//! Replaces those functions of Lua's string library whose time is not bounded by the size of their input and result.
//!
//! Invariant: results and errors are those of Lua 5.1.5, where a pattern ends at its first zero byte.

use crate::script::base::read_numbers;
use crate::script::convert::before_zero;
use crate::script::native::{Buffer, Kind, Outcome, Raise, Slot};
use crate::script::pattern::Matcher;
use crate::script::sandbox::guard;
use crate::script::state::Stack;

/// The slot of the third argument of `gsub`.
const REPLACEMENT: Slot = 3;

/// What Lua allocates for a string beyond its text: a header, and a zero byte.
const STRING_OVERHEAD_BYTES: usize = 25;

pub(super) fn fill(stack: &Stack<'_>, table: Slot) {
    stack.set_functions(
        table,
        &[
            ("find", |stack| search(stack, true)),
            ("match", |stack| search(stack, false)),
            ("gmatch", gmatch),
            ("gfind", gmatch),
            ("gsub", gsub),
            ("rep", rep),
        ],
    );
    guard(stack, table, &[("char", read_numbers), ("format", read_numbers)]);
}

/// Returns whether a pattern is anchored, and the rest of it.
fn split_anchor(pattern: &[u8]) -> (bool, &[u8]) {
    pattern.strip_prefix(b"^").map_or((false, pattern), |rest| (true, rest))
}

fn push_range(stack: &Stack<'_>, start: usize, end: usize) {
    stack.push_number(start as f64 + 1.0);
    stack.push_number(end as f64);
}

fn search(stack: &Stack<'_>, gives_range: bool) -> Outcome {
    let text = stack.bytes_argument(1)?;
    let needle = stack.bytes_argument(2)?;
    let first = match stack.integer_or(3, 1)? {
        from_end @ ..0 => from_end + text.len() as i64,
        position => position - 1,
    };
    let first = first.clamp(0, text.len() as i64) as usize;
    let pattern = before_zero(needle);
    stack.work(pattern.len())?;
    if gives_range && (stack.is_true(4) || !pattern.iter().any(|byte| b"^$*+?.([%-".contains(byte))) {
        if let Some(offset) = find_plain(stack, &text[first..], needle)? {
            push_range(stack, first + offset, first + offset + needle.len());
            return Ok(2);
        }
    } else {
        let (is_anchored, pattern) = split_anchor(pattern);
        let mut matcher = Matcher::new(stack, text);
        for start in first..=if is_anchored { first } else { text.len() } {
            let Some(end) = matcher.match_at(start, pattern)? else { continue };
            if !gives_range {
                return matcher.push_captures(Some(&text[start..end]));
            }
            push_range(stack, start, end);
            return Ok(2 + matcher.push_captures(None)?);
        }
    }
    stack.push_nil();
    Ok(1)
}

fn find_plain(stack: &Stack<'_>, text: &[u8], needle: &[u8]) -> Result<Option<usize>, Raise> {
    let Some(first) = needle.first() else { return Ok(Some(0)) };
    for (offset, window) in text.windows(needle.len()).enumerate().filter(|(_, window)| window[0] == *first) {
        stack.work(needle.len())?;
        if window == needle {
            return stack.work(offset).map(|()| Some(offset));
        }
    }
    stack.work(text.len()).map(|()| None)
}

fn gmatch(stack: &Stack<'_>) -> Outcome {
    for slot in [1, 2] {
        stack.bytes_argument(slot)?;
    }
    stack.push_copy(1);
    stack.push_copy(2);
    stack.push_number(0.0);
    stack.push_closure(next_match, 3);
    Ok(1)
}

/// The iterator of `gmatch`. Its upvalues are the text, the pattern, and the place at which it continues.
fn next_match(stack: &Stack<'_>) -> Outcome {
    let text = stack.bytes_argument(stack.push_upvalue(1))?;
    let pattern = before_zero(stack.bytes_argument(stack.push_upvalue(2))?);
    let first = stack.number_argument(stack.push_upvalue(3))? as usize;
    stack.work(pattern.len())?;
    let mut matcher = Matcher::new(stack, text);
    for start in first..=text.len() {
        if let Some(end) = matcher.match_at(start, pattern)? {
            stack.push_number(end.max(start + 1) as f64);
            stack.set_upvalue(3);
            return matcher.push_captures(Some(&text[start..end]));
        }
    }
    Ok(0)
}

fn gsub(stack: &Stack<'_>) -> Outcome {
    let text = stack.bytes_argument(1)?;
    let (is_anchored, pattern) = split_anchor(before_zero(stack.bytes_argument(2)?));
    let count_max = stack.integer_or(4, text.len() as i64 + 1)? as i32;
    if !matches!(stack.kind(REPLACEMENT), Kind::Number | Kind::String | Kind::Function | Kind::Table) {
        return Err(stack.bad_argument(REPLACEMENT, "string/function/table expected"));
    }
    stack.work(pattern.len())?;
    let mut matcher = Matcher::new(stack, text);
    let mut result = Buffer::new(stack);
    let mut at = 0;
    let mut copied = 0;
    let mut count = 0;
    while count < count_max && at <= text.len() {
        let end = matcher.match_at(at, pattern)?;
        if let Some(end) = end {
            result.put(&text[copied..at])?;
            put_replacement(stack, &matcher, &text[at..end], &mut result)?;
            copied = end;
            count += 1;
        }
        at = end.unwrap_or(0).max(at + 1);
        if is_anchored {
            break;
        }
    }
    result.put(&text[copied..])?;
    result.finish()?;
    stack.push_number(count.into());
    Ok(2)
}

fn put_replacement(
    stack: &Stack<'_>,
    matcher: &Matcher<'_>,
    whole: &[u8],
    result: &mut Buffer<'_>,
) -> Result<(), Raise> {
    if let Some(template) = stack.bytes(REPLACEMENT) {
        stack.work(template.len())?;
        let mut bytes = template.iter();
        while let Some(&byte) = bytes.next() {
            match if byte == b'%' { Some(*bytes.next().unwrap_or(&0)) } else { None } {
                Some(b'0') => result.put(whole)?,
                Some(digit @ b'1'..=b'9') => {
                    result.put_slot(matcher.push_capture(usize::from(digit - b'1'), whole)?)?;
                    stack.pop();
                }
                escaped => result.put(&[escaped.unwrap_or(byte)])?,
            }
        }
        return Ok(());
    }
    let value = stack.top() + 1;
    if stack.kind(REPLACEMENT) == Kind::Table {
        matcher.push_capture(0, whole)?;
        stack.index(REPLACEMENT)?;
    } else {
        stack.push_copy(REPLACEMENT);
        matcher.push_captures(Some(whole))?;
        stack.call(value, false, None)?;
    }
    if !stack.is_true(value) {
        result.put(whole)?;
    } else if !result.put_slot(value)? {
        return Err(format!("invalid replacement value (a {})", stack.kind(value).name()).into());
    }
    stack.pop();
    Ok(())
}

fn rep(stack: &Stack<'_>) -> Outcome {
    let text = stack.bytes_argument(1)?;
    let count = usize::try_from(stack.integer_argument(2)?).unwrap_or(0);
    // Lua's copy must fit, or the run would be stopped only after the string has been built and copied.
    let copy_bytes = text.len().saturating_mul(count).saturating_add(STRING_OVERHEAD_BYTES);
    stack.charge(copy_bytes)?;
    stack.release(copy_bytes);
    stack.push_bytes(&text.repeat(count));
    Ok(1)
}
