//! Replaces those of Lua's basic functions that could hide a limit, load bytecode or differ from run to run.
//!
//! Invariant: Lua's error for deep recursion stops the run wherever a script could catch it.

use std::ffi::CString;

use crate::config::WORK_PER_CHECK;
use crate::script::convert::before_zero;
use crate::script::native::{Buffer, Kept, Kind, Outcome, Raise, Slot};
use crate::script::sandbox::guard;
use crate::script::state::Stack;
use crate::script::{Stopped, source};
use annulus_command::config::SOURCE_BYTES_MAX;

/// The most values that Lua lets a C function return.
const RESULTS_MAX: i64 = 8000;

/// Shorter strings are converted to numbers in no time.
const NUMERAL_BYTES_MAX: usize = 64;

pub(super) fn fill(stack: &Stack<'_>, globals: Slot) {
    stack.set_functions(
        globals,
        &[
            ("pcall", pcall),
            ("xpcall", xpcall),
            ("load", load),
            ("loadstring", loadstring),
            ("collectgarbage", collectgarbage),
            ("gcinfo", |stack| number(stack, 0.0)),
        ],
    );
    guard(
        stack,
        globals,
        &[
            ("error", |stack| raise(stack, 1)),
            ("assert", |stack| if stack.is_true(1) { stack.delegate() } else { raise(stack, 2) }),
            ("tostring", tostring),
            ("unpack", unpack),
        ],
    );
}

pub(super) fn fill_math(stack: &Stack<'_>, table: Slot) {
    stack.set_functions(table, &[("random", random), ("randomseed", randomseed)]);
    guard(stack, table, &[("max", read_numbers), ("min", read_numbers)]);
}

pub(super) fn fill_os(stack: &Stack<'_>, table: Slot) {
    stack.set_functions(table, &[("clock", clock)]);
}

fn number(stack: &Stack<'_>, value: f64) -> Outcome {
    stack.push_number(value);
    Ok(1)
}

/// Guards a function that may convert each of thousands of long strings to a number, and cannot be interrupted. The
/// guard converts them first, so the function takes no longer than the run has taken already.
pub(super) fn read_numbers(stack: &Stack<'_>) -> Outcome {
    for slot in (1..=stack.top()).filter(|&slot| stack.kind(slot) == Kind::String) {
        if let Some(length @ NUMERAL_BYTES_MAX..) = stack.with_bytes(slot, <[u8]>::len) {
            stack.work(length)?;
            stack.number(slot);
        }
    }
    stack.delegate()
}

fn reads_as_overflow(stack: &Stack<'_>, slot: Slot) -> bool {
    stack.kind(slot) == Kind::String
        && stack.with_bytes(slot, |text| text.ends_with(b"stack overflow")) == Some(true)
}

/// Stops the run if `error` is Lua's error for deep recursion.
pub(super) fn check_depth(stack: &Stack<'_>, error: Slot) -> Result<(), Raise> {
    if reads_as_overflow(stack, error) && !stack.run().feigns_overflow {
        return Err(stack.stop(Stopped::Depth));
    }
    Ok(())
}

/// Guards `error` and `assert`, so that an error of the script's own is not taken for deep recursion.
fn raise(stack: &Stack<'_>, message: Slot) -> Outcome {
    stack.run().feigns_overflow |= reads_as_overflow(stack, message);
    stack.delegate()
}

/// The error handler of a run. It returns the error reply, with the position at which the error was raised.
pub(super) fn describe_error(stack: &Stack<'_>) -> Outcome {
    check_depth(stack, 1)?;
    let mut text = Buffer::new(stack);
    let message: &[u8] = match stack.kind(1) {
        Kind::Table => stack.bytes(stack.push_field(1, "err")).unwrap_or(b"ERR unknown error"),
        Kind::Boolean if stack.is_true(1) => b"ERR true",
        Kind::Boolean => b"ERR false",
        kind => {
            text.put(b"ERR ")?;
            stack.bytes(1).unwrap_or(kind.name().as_bytes())
        }
    };
    text.put(before_zero(message))?;
    let mut callers = (1..=u8::MAX).map_while(|level| stack.position(level));
    if let Some((chunk, line)) = callers.find(|(chunk, _)| chunk != b"=[C]") {
        text.put(b" script: on ")?;
        text.put(&chunk)?;
        text.put(format!(":{line}.").as_bytes())?;
    }
    text.finish()?;
    stack.wrap("err");
    Ok(1)
}

/// As in Valkey, an error that is a table with the field `err` is returned as that field.
fn pcall(stack: &Stack<'_>) -> Outcome {
    stack.expect_value(1)?;
    stack.push_boolean(true);
    stack.insert(1);
    match stack.call(2, true, None) {
        Err(Raise::Thrown) => {
            check_depth(stack, 2)?;
            stack.push_boolean(false);
            let is_table = stack.kind(2) == Kind::Table;
            if !is_table || stack.field_of_kind(2, "err", Kind::String).is_none() {
                stack.push_copy(2);
            }
            Ok(2)
        }
        other => other.map(|()| stack.top()),
    }
}

fn xpcall(stack: &Stack<'_>) -> Outcome {
    stack.expect_value(2)?;
    stack.truncate(2);
    let handler = stack.push_closure(handle, 1);
    let status = stack.push_boolean(true);
    match stack.call(stack.push_copy(1), true, Some(handler)) {
        Err(Raise::Thrown) => {
            stack.push_boolean(false);
            stack.replace(status);
        }
        other => other?,
    }
    Ok(stack.top() - handler)
}

/// Calls the error handler of `xpcall`, which is its upvalue.
fn handle(stack: &Stack<'_>) -> Outcome {
    check_depth(stack, 1)?;
    stack.push_upvalue(1);
    stack.insert(1);
    match stack.call(1, false, None) {
        Err(Raise::Thrown) => {
            check_depth(stack, 1)?;
            stack.push_bytes(b"error in error handling");
        }
        other => other?,
    }
    Ok(1)
}

fn loadstring(stack: &Stack<'_>) -> Outcome {
    let code = stack.bytes_argument(1)?;
    compile(stack, code, if stack.kind(2).is_nothing() { code } else { stack.bytes_argument(2)? })
}

/// Reads all pieces before it compiles them. Lua's own function lets the collector run in the middle of its parser,
/// which frees the name of the chunk too early (CVE-2025-49844).
fn load(stack: &Stack<'_>) -> Outcome {
    stack.expect_kind(1, Kind::Function)?;
    let name = if stack.kind(2).is_nothing() { b"=(load)" } else { stack.bytes_argument(2)? };
    let mut code = Buffer::new(stack);
    while code.as_slice().len() <= SOURCE_BYTES_MAX {
        let piece = stack.push_copy(1);
        let length = code.as_slice().len();
        stack.work(WORK_PER_CHECK)?;
        if let Err(raised) = stack.call(piece, false, None) {
            return not_loaded(stack, raised);
        }
        if !code.put_slot(piece)? && stack.kind(piece) != Kind::Nil {
            return not_loaded(stack, "reader function must return a string".into());
        }
        stack.pop();
        if code.as_slice().len() == length {
            break;
        }
    }
    compile(stack, code.as_slice(), name)
}

fn compile(stack: &Stack<'_>, code: &[u8], name: &[u8]) -> Outcome {
    let name = CString::new(before_zero(name)).unwrap_or_default();
    stack.work(WORK_PER_CHECK)?;
    match source::check_size(code).map_err(Raise::from).and_then(|()| stack.load(code, &name)) {
        Ok(()) => Ok(1),
        Err(raised) => not_loaded(stack, raised),
    }
}

/// Returns nil and the error.
fn not_loaded(stack: &Stack<'_>, raised: Raise) -> Outcome {
    match raised {
        Raise::Stopped => return Err(raised),
        Raise::Thrown => check_depth(stack, stack.top())?,
        Raise::Message(text) => _ = stack.push_bytes(text.as_bytes()),
    }
    stack.insert(stack.push_nil() - 1);
    Ok(2)
}

/// Collects on request, but has no settings and reports no sizes: both would carry over from earlier runs.
fn collectgarbage(stack: &Stack<'_>) -> Outcome {
    let option = if stack.kind(1).is_nothing() { b"collect" } else { stack.bytes_argument(1)? };
    match option {
        b"collect" | b"step" => {
            stack.collect_garbage();
            stack.work(WORK_PER_CHECK)?;
            if option == b"step" {
                stack.push_boolean(true);
                return Ok(1);
            }
            number(stack, 0.0)
        }
        b"count" | b"stop" | b"restart" => number(stack, 0.0),
        b"setpause" | b"setstepmul" => number(stack, 200.0),
        _ => Err(stack.bad_option(1, option)),
    }
}

/// Names a table, function or coroutine by a number that counts from 1 in each run, in the place of its address.
fn tostring(stack: &Stack<'_>) -> Outcome {
    let kind = stack.kind(1);
    if !matches!(kind, Kind::Table | Kind::Function | Kind::Thread)
        || stack
            .push_metatable(1)
            .is_some_and(|table| stack.kind(stack.push_field(table, "__tostring")) != Kind::Nil)
    {
        return stack.delegate();
    }
    let mut run = stack.run();
    if run.numbered == 0 {
        stack.push_table(0, 0);
        stack.keep(Kept::Numbered);
    }
    let names = stack.push_kept(Kept::Numbered);
    stack.push_copy(1);
    if stack.kind(stack.get(names)) == Kind::Nil {
        run.numbered += 1;
        let name = stack.push_bytes(format!("{}: {:#010x}", kind.name(), run.numbered).as_bytes());
        stack.push_copy(1);
        stack.push_copy(name);
        stack.set(names)?;
    }
    Ok(1)
}

/// Lua's own check of the range overflows (CVE-2025-46817).
fn unpack(stack: &Stack<'_>) -> Outcome {
    stack.expect_kind(1, Kind::Table)?;
    let first = stack.integer_or(2, 1)? as i32;
    let last = stack.integer_or(3, stack.length(1) as i64)? as i32;
    if i64::from(last) - i64::from(first) >= RESULTS_MAX {
        return Err("too many results to unpack".into());
    }
    if last == i32::MAX && first <= last {
        // Its loop would overflow too.
        stack.reserve(last - first + 1)?;
        (first..=last).for_each(|index| _ = stack.push_element(1, index as usize));
        return Ok(last - first + 1);
    }
    stack.delegate()
}

/// The generator is POSIX's `lrand48`, so a script that seeds it gets the numbers that it gets from Valkey.
fn random(stack: &Stack<'_>) -> Outcome {
    let state = stack.run().random.wrapping_mul(0x5_deec_e66d).wrapping_add(11) & ((1 << 48) - 1);
    stack.run().random = state;
    let fraction = f64::from((state >> 17) as i32 % i32::MAX) / f64::from(i32::MAX);
    let bound = |slot| stack.integer_argument(slot).map(|bound| f64::from(bound as i32));
    let (low, high) = match stack.top() {
        0 => return number(stack, fraction),
        1 => (1.0, bound(1)?),
        2 => (bound(1)?, bound(2)?),
        _ => return Err("wrong number of arguments".into()),
    };
    if low > high {
        return Err(stack.bad_argument(stack.top(), "interval is empty"));
    }
    number(stack, (fraction * (high - low + 1.0)).floor() + low)
}

fn randomseed(stack: &Stack<'_>) -> Outcome {
    let seed = stack.integer_argument(1)? as u32;
    stack.run().random = u64::from(seed) << 16 | 0x330e;
    Ok(0)
}

/// Advances by a microsecond at each call, so that every evaluation of a script reads the same times.
fn clock(stack: &Stack<'_>) -> Outcome {
    let mut run = stack.run();
    run.clock_readings += 1;
    number(stack, run.clock_readings as f64 / 1e6)
}
