//! Builds the globals of scripts, and keeps them read-only.
//!
//! Invariant: no script can reach a shared table that has contents. It sees an empty table whose metatable reads from
//! the contents and refuses writes. The functions that bypass metatables are guarded here: those that read are given
//! the contents, and those that write are refused.

use crate::script::native::{Kept, Kind, Native, Outcome, Raise, Slot};
use crate::script::state::{Stack, State};
use crate::script::{Stopped, base, bit, coroutine, json, message_pack, packing, server, strings};

/// Maximum number of empty places that one call of `table.insert` or `table.remove` moves.
const SHIFTED_HOLES_MAX: usize = 8 << 20;

const READ_ONLY: &str = "Attempt to modify a readonly table";

/// Lua's globals that reach files, environments, finalizers or bytecode.
const REMOVED: [&str; 6] = ["dofile", "loadfile", "print", "getfenv", "setfenv", "newproxy"];

/// Adds the functions of a library to its table.
type Fill = fn(&Stack<'_>, Slot);

const LIBRARIES: [(&str, Fill); 10] = [
    ("string", strings::fill),
    ("table", fill_table),
    ("math", base::fill_math),
    ("coroutine", coroutine::fill),
    ("os", base::fill_os),
    ("redis", server::fill),
    ("cjson", json::fill),
    ("cmsgpack", message_pack::fill),
    ("struct", packing::fill),
    ("bit", bit::fill),
];

/// Makes a state for scripts.
pub(super) fn open() -> State {
    let mut state = State::new();
    state.enter(None, build).expect("no limit applies yet");
    state
}

fn build(stack: &Stack<'_>) -> Result<(), Raise> {
    stack.push_table(0, 0);
    stack.keep(Kept::Compiled);
    stack.push_closure(base::describe_error, 0);
    stack.keep(Kept::Handler);
    let globals = stack.push_environment();
    stack.push_copy(globals);
    stack.keep(Kept::Globals);
    for name in REMOVED {
        stack.push_nil();
        stack.set_field(globals, name);
    }
    fill_globals(stack, globals);
    for (name, fill) in LIBRARIES {
        let library =
            stack.field_of_kind(globals, name, Kind::Table).unwrap_or_else(|| stack.push_table(0, 0));
        fill(stack, library);
        stack.push_boolean(false);
        protect(stack)?;
        stack.set_field(globals, name);
    }
    stack.push_field(globals, "redis");
    stack.set_field(globals, "server");

    let of_strings = stack.push_metatable(stack.push_bytes(b"")).ok_or("strings have no metatable")?;
    stack.push_field(globals, "string");
    protect_metatable(stack)?;
    stack.set_field(of_strings, "__metatable");

    refuse_unknown_names(stack, globals);
    let environment = stack.push_copy(globals);
    stack.push_closure(undefined_global, 0);
    protect_metatable(stack)?;
    protect(stack)?;
    stack.push_copy(environment);
    stack.set_field(globals, "_G");
    stack.set_environment();
    Ok(())
}

/// Makes it an error to read a field that a table lacks.
pub(super) fn refuse_unknown_names(stack: &Stack<'_>, table: Slot) {
    stack.push_closure(undefined_global, 0);
    stack.wrap("__index");
    stack.set_metatable(table);
}

/// Pops what `getmetatable` shall return, and replaces the table below it by a read-only view.
pub(super) fn protect(stack: &Stack<'_>) -> Result<(), Raise> {
    let contents = stack.top() - 1;
    let metatable = stack.top();
    stack.wrap("__metatable");
    stack.push_copy(contents);
    stack.set_field(metatable, "__index");
    stack.set_functions(metatable, &[("__newindex", |_| Err(READ_ONLY.into()))]);
    stack.push_private_key();
    stack.push_copy(contents);
    stack.set(metatable)?;
    let view = stack.push_table(0, 0);
    stack.push_copy(metatable);
    stack.set_metatable(view);
    stack.replace(contents);
    stack.truncate(contents);
    Ok(())
}

/// Replaces the top value by a read-only table that has it as `__index`.
fn protect_metatable(stack: &Stack<'_>) -> Result<(), Raise> {
    stack.wrap("__index");
    stack.push_boolean(false);
    protect(stack)
}

fn undefined_global(stack: &Stack<'_>) -> Outcome {
    let name =
        stack.bytes(2).ok_or("Second argument to luaProtectedTableError must be a string or number")?;
    let name = String::from_utf8_lossy(&name[..name.len().min(1024)]);
    Err(format!("Script attempted to access nonexistent global variable '{name}'").into())
}

/// Replaces C functions of `table` by guards, each of which has the original as its upvalue.
pub(super) fn guard(stack: &Stack<'_>, table: Slot, guards: &[(&str, Native)]) {
    for &(name, native) in guards {
        stack.push_field(table, name);
        stack.push_closure(native, 1);
        stack.set_field(table, name);
    }
}

fn fill_globals(stack: &Stack<'_>, globals: Slot) {
    stack.push_field(globals, "next");
    guard(stack, globals, &[("next", read), ("rawget", read), ("rawset", write), ("setmetatable", write)]);
    stack.push_field(globals, "next");
    stack.push_closure(pairs, 2);
    stack.set_field(globals, "pairs");
    base::fill(stack, globals);
}

fn fill_table(stack: &Stack<'_>, table: Slot) {
    guard(
        stack,
        table,
        &[
            ("insert", |stack| shift(stack, 3)),
            ("remove", |stack| shift(stack, 2)),
            ("sort", sort),
            ("foreach", for_each),
            ("foreachi", for_each),
        ],
    );
}

/// If the first argument is a read-only table, pushes its contents and returns true.
fn push_contents(stack: &Stack<'_>) -> bool {
    let Some(slot) = stack.push_metatable(1) else { return false };
    stack.push_private_key();
    stack.get(slot);
    stack.replace(slot);
    let is_view = stack.kind(slot) == Kind::Table;
    stack.truncate(if is_view { slot } else { slot - 1 });
    is_view
}

fn read(stack: &Stack<'_>) -> Outcome {
    if push_contents(stack) {
        stack.replace(1);
    }
    stack.delegate()
}

fn write(stack: &Stack<'_>) -> Outcome {
    if push_contents(stack) {
        return Err(stack.throw(READ_ONLY));
    }
    stack.delegate()
}

/// Its upvalues are Lua's `next`, and the slower guard of it that a read-only table needs.
fn pairs(stack: &Stack<'_>) -> Outcome {
    stack.expect_kind(1, Kind::Table)?;
    stack.push_upvalue(if push_contents(stack) { 2 } else { 1 });
    stack.push_copy(1);
    stack.push_nil();
    Ok(3)
}

/// Guards `table.insert` and `table.remove`, which take a position if they have `positioned` arguments.
///
/// They move every element behind that position, in a loop that cannot be interrupted. A negative position, or the
/// length of a table with holes, can make that loop far longer than any table.
fn shift(stack: &Stack<'_>, positioned: Slot) -> Outcome {
    if stack.top() >= positioned
        && stack.kind(1) == Kind::Table
        && let Some(position) = stack.number(2)
    {
        let position = i64::from(super::number::truncate(position) as i32);
        let moved = usize::try_from(i64::from(stack.length(1) as i32) - position).unwrap_or(0);
        if moved > stack.used_bytes() / 16 + SHIFTED_HOLES_MAX {
            return Err(stack.stop(Stopped::Time));
        }
        stack.work(16 * moved)?;
    }
    write(stack)
}

fn sort(stack: &Stack<'_>) -> Outcome {
    stack.expect_kind(1, Kind::Table)?;
    stack.truncate(2);
    stack.meter_calls();
    write(stack)
}

fn for_each(stack: &Stack<'_>) -> Outcome {
    if stack.kind(2) == Kind::Function {
        stack.truncate(2);
        stack.meter_calls();
    }
    read(stack)
}
