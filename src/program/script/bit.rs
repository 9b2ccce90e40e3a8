//! The library `bit`: operations on signed integers of 32 bits, as in LuaBitOp.

use crate::script::native::{Outcome, Raise, Slot};
use crate::script::state::Stack;

pub(super) fn fill(stack: &Stack<'_>, table: Slot) {
    stack.set_functions(
        table,
        &[
            ("tobit", |stack| result(stack, argument(stack, 1)?)),
            ("bnot", |stack| result(stack, !argument(stack, 1)?)),
            ("bswap", |stack| result(stack, argument(stack, 1)?.swap_bytes())),
            ("band", |stack| fold(stack, |left, right| left & right)),
            ("bor", |stack| fold(stack, |left, right| left | right)),
            ("bxor", |stack| fold(stack, |left, right| left ^ right)),
            ("lshift", |stack| shift(stack, u32::wrapping_shl)),
            ("rshift", |stack| shift(stack, u32::wrapping_shr)),
            ("arshift", |stack| shift(stack, |bits, count| (bits as i32).wrapping_shr(count) as u32)),
            ("rol", |stack| shift(stack, u32::rotate_left)),
            ("ror", |stack| shift(stack, u32::rotate_right)),
            ("tohex", tohex),
        ],
    );
}

/// Adding 2^52 + 2^51 rounds a number, and leaves its lowest 32 bits at the end of the mantissa.
fn argument(stack: &Stack<'_>, slot: Slot) -> Result<u32, Raise> {
    Ok((stack.number_argument(slot)? + (3_u64 << 51) as f64).to_bits() as u32)
}

fn result(stack: &Stack<'_>, bits: u32) -> Outcome {
    stack.push_number((bits as i32).into());
    Ok(1)
}

fn fold(stack: &Stack<'_>, combine: fn(u32, u32) -> u32) -> Outcome {
    let mut bits = argument(stack, 1)?;
    for slot in (2..=stack.top()).rev() {
        bits = combine(bits, argument(stack, slot)?);
    }
    result(stack, bits)
}

fn shift(stack: &Stack<'_>, shift: fn(u32, u32) -> u32) -> Outcome {
    result(stack, shift(argument(stack, 1)?, argument(stack, 2)?))
}

/// A negative number of digits asks for upper case.
fn tohex(stack: &Stack<'_>) -> Outcome {
    let bits = argument(stack, 1)?;
    let digits = if stack.top() < 2 { 8 } else { argument(stack, 2)? as i32 };
    let text = if digits < 0 { format!("{bits:08X}") } else { format!("{bits:08x}") };
    stack.push_bytes(&text.as_bytes()[8 - digits.unsigned_abs().min(8) as usize..]);
    Ok(1)
}
