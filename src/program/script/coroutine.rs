//! Guards Lua's coroutines.
//!
//! Invariant: every coroutine looks at the clock, and no error text is allocated for one that is not running: Lua
//! would end the process if that allocation were refused.

use crate::script::base::check_depth;
use crate::script::native::{Kept, Kind, Outcome, Slot};
use crate::script::sandbox::guard;
use crate::script::state::Stack;

pub(super) fn fill(stack: &Stack<'_>, table: Slot) {
    // Lua makes the first two errors on the stack of a coroutine that it refuses to resume. It makes the third after a
    // coroutine or a protected call has ended, where nothing or a Rust frame would receive a second error.
    let texts = [
        ("depth", "C stack overflow"),
        ("status", "cannot resume non-suspended coroutine"),
        ("handler", "error in error handling"),
    ];
    stack.set_texts(stack.push_table(0, texts.len()), &texts);
    stack.keep(Kept::Interned);

    guard(stack, table, &[("create", create), ("wrap", create), ("resume", resume)]);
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
    stack.push_upvalue(1);
    stack.insert(1);
    stack.call(1, true, None)?;
    if !stack.is_true(1) {
        check_depth(stack, 2)?;
    }
    Ok(stack.top())
}
