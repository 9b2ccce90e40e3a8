//! Guards Lua's coroutines.
//!
//! Invariant: every coroutine looks at the clock, and nothing is allocated for one that is not running: Lua would
//! end the process if that allocation were refused.

use crate::script::base::check_depth;
use crate::script::native::{Kept, Kind, Outcome, Raise, Slot};
use crate::script::sandbox::guard;
use crate::script::state::Stack;

pub(super) fn fill(stack: &Stack<'_>, table: Slot) {
    // Lua makes these errors on the stack of the coroutine that it refuses to resume.
    let texts = [("depth", "C stack overflow"), ("status", "cannot resume non-suspended coroutine")];
    stack.set_texts(stack.push_table(0, 2), &texts);
    stack.keep(Kept::Interned);

    stack.push_field(table, "resume");
    stack.push_field(table, "create");
    stack.push_closure(wrap, 2);
    stack.set_field(table, "wrap");
    guard(stack, table, &[("create", create), ("resume", resume)]);
}

fn create(stack: &Stack<'_>) -> Outcome {
    stack.prepare_coroutine();
    stack.delegate()
}

/// Its upvalue is Lua's `resume`.
fn resume(stack: &Stack<'_>) -> Outcome {
    if stack.kind(1) != Kind::Thread {
        return Err(stack.bad_argument(1, "coroutine expected"));
    }
    if !stack.prepare_resume(1, stack.top() + 1) {
        return Err("too many arguments to resume".into());
    }
    stack.push_upvalue(1);
    stack.insert(1);
    stack.call(1, true, None)?;
    if !stack.is_true(1) {
        check_depth(stack, 2)?;
    }
    Ok(stack.top())
}

/// Its upvalues are Lua's `resume` and `create`.
fn wrap(stack: &Stack<'_>) -> Outcome {
    if stack.kind(1) != Kind::Function {
        return Err(stack.bad_argument(1, "Lua function expected"));
    }
    stack.push_upvalue(1);
    let create = stack.push_upvalue(2);
    stack.push_copy(1);
    stack.prepare_coroutine();
    stack.call(create, false, None)?;
    stack.push_closure(resume_wrapped, 2);
    Ok(1)
}

/// The result of `wrap`. Its upvalues are Lua's `resume` and the coroutine.
fn resume_wrapped(stack: &Stack<'_>) -> Outcome {
    stack.push_upvalue(2);
    stack.insert(1);
    let count = resume(stack)?;
    if stack.is_true(1) {
        return Ok(count - 1);
    }
    // A text gets the position of the caller, unless it is not UTF-8.
    let text = stack.with_bytes(2, |text| str::from_utf8(text).ok().map(Raise::from));
    Err(text.flatten().unwrap_or(Raise::Thrown))
}
