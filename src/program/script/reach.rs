//! Tells whether a call of a function has changed a variable of its library.
//!
//! Invariant: a call can change only what its function reaches through upvalues and tables, because the globals are
//! read-only. A *record* lists all of that: each function or table, its parts, and then the record itself as an end
//! mark. It keeps the listed values alive, so no other value can take the place of one in memory.

use crate::script::native::{Kind, Raise, Slot};
use crate::script::state::Stack;

/// Passes the slots of a function's upvalues, or of a table's keys and values, to `visit`.
fn for_each_part(
    stack: &Stack<'_>,
    whole: Slot,
    mut visit: impl FnMut(Slot) -> Result<(), Raise>,
) -> Result<(), Raise> {
    if stack.kind(whole) == Kind::Table {
        return stack.for_each(whole, |key, value| visit(key).and_then(|()| visit(value)));
    }
    for number in 1.. {
        let Some(upvalue) = stack.push_upvalue_of(whole, number) else { break };
        visit(upvalue)?;
        stack.truncate(upvalue - 1);
    }
    stack.work(16)
}

fn has_metatable(stack: &Stack<'_>, slot: Slot) -> bool {
    stack.push_metatable(slot).inspect(|_| stack.pop()).is_some()
}

/// Pushes the record of a function whose library has just loaded. A library cannot set a metatable while it loads, so
/// any table that has one is read-only.
pub(super) fn push_record(stack: &Stack<'_>, function: Slot) -> Result<Slot, Raise> {
    stack.reserve(16)?;
    let (record, queue, queued) = (stack.push_table(2, 0), stack.push_table(1, 0), stack.push_table(0, 0));
    let (mut recorded, mut found, mut next) = (0, 0, 1);
    let mut note = |slot| {
        recorded += 1;
        stack.push_copy(slot);
        stack.set_element(record, recorded);
    };
    let enqueue = |slot, found: &mut usize| {
        let kind = stack.kind(slot);
        if kind != Kind::Function && (kind != Kind::Table || has_metatable(stack, slot)) {
            return Ok(());
        }
        stack.push_copy(slot);
        let is_queued = stack.is_true(stack.get(queued));
        stack.pop();
        if is_queued {
            return Ok(());
        }
        *found += 1;
        stack.push_copy(slot);
        stack.set_element(queue, *found);
        stack.push_copy(slot);
        stack.push_boolean(true);
        stack.set(queued)
    };
    enqueue(function, &mut found)?;
    while next <= found {
        let whole = stack.push_element(queue, next);
        note(whole);
        for_each_part(stack, whole, |part| {
            note(part);
            enqueue(part, &mut found)
        })?;
        note(record);
        stack.truncate(queued);
        next += 1;
    }
    stack.truncate(record);
    Ok(record)
}

/// Whether everything in a record is as it was.
pub(super) fn is_unchanged(stack: &Stack<'_>, record: Slot) -> Result<bool, Raise> {
    stack.reserve(12)?;
    let mut index = 1;
    loop {
        let whole = stack.push_element(record, index);
        if stack.kind(whole) == Kind::Nil {
            return Ok(true);
        }
        let mut is_same = !has_metatable(stack, whole);
        let mut compare = |part| {
            index += 1;
            is_same &= stack.are_same(part, stack.push_element(record, index));
            stack.pop();
            Ok(())
        };
        for_each_part(stack, whole, &mut compare)?;
        compare(record)?;
        if !is_same {
            return Ok(false);
        }
        stack.truncate(whole - 1);
        index += 1;
    }
}
