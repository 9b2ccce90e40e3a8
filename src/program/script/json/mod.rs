//! The library `cjson`, and the functions that change its settings.
//!
//! Invariant: settings belong to one run. Each function has the number of its library's settings as its upvalue.

mod decode;
mod encode;
pub(super) mod settings;

use crate::script::json::settings::{DEFAULTS, ON, SWITCH, Settings};
use crate::script::native::{Kind, Native, Outcome, Raise, Slot};
use crate::script::state::Stack;

const INTEGER_MAX: i64 = i32::MAX as i64;

/// The values that a setting takes.
#[derive(Clone, Copy)]
enum Range {
    /// A boolean, or one of so many first words of [`SWITCH`].
    Switch(usize),
    Integer(i64, i64),
}

type Field = fn(&mut Settings) -> &mut i64;

const FUNCTIONS: [(&str, Native); 10] = [
    ("encode", |stack| encode::encode(stack, &settings_for_one_argument(stack)?)),
    ("decode", |stack| decode::decode(stack, &settings_for_one_argument(stack)?)),
    ("new", new),
    ("encode_sparse_array", |stack| {
        let count = Range::Integer(0, INTEGER_MAX);
        let convert: (Field, _) = (|all| &mut all.sparse_convert, Range::Switch(2));
        configure(
            stack,
            &[convert, (|all| &mut all.sparse_ratio, count), (|all| &mut all.sparse_safe, count)],
        )
    }),
    ("encode_max_depth", |stack| {
        configure(stack, &[(|all| &mut all.encode_max_depth, Range::Integer(1, INTEGER_MAX))])
    }),
    ("decode_max_depth", |stack| {
        configure(stack, &[(|all| &mut all.decode_max_depth, Range::Integer(1, INTEGER_MAX))])
    }),
    ("encode_number_precision", |stack| {
        configure(stack, &[(|all| &mut all.precision, Range::Integer(1, 14))])
    }),
    ("encode_keep_buffer", |stack| configure(stack, &[(|all| &mut all.keep_buffer, Range::Switch(2))])),
    ("encode_invalid_numbers", |stack| {
        configure(stack, &[(|all| &mut all.encode_invalid_numbers, Range::Switch(3))])
    }),
    ("decode_invalid_numbers", |stack| {
        configure(stack, &[(|all| &mut all.decode_invalid_numbers, Range::Switch(2))])
    }),
];

pub(super) fn fill(stack: &Stack<'_>, table: Slot) {
    fill_library(stack, table, 0);
}

fn fill_library(stack: &Stack<'_>, table: Slot, number: usize) {
    for (name, native) in FUNCTIONS {
        stack.push_number(number as f64);
        stack.push_closure(native, 1);
        stack.set_field(table, name);
    }
    stack.push_null();
    stack.set_field(table, "null");
    stack.set_texts(table, &[("_NAME", "cjson"), ("_VERSION", "2.1.0")]);
}

fn new(stack: &Stack<'_>) -> Outcome {
    let number = stack.run().json.len().max(1);
    stack.run().json.resize(number + 1, DEFAULTS);
    fill_library(stack, stack.push_table(0, 0), number);
    // The settings stay until the run ends, so they are checked against the limit together.
    let bytes = number * size_of::<Settings>();
    stack.charge(bytes)?;
    stack.release(bytes);
    Ok(1)
}

fn library_number(stack: &Stack<'_>) -> usize {
    let number = stack.number(stack.push_upvalue(1)).unwrap_or(0.0);
    stack.pop();
    number as usize
}

fn settings(stack: &Stack<'_>) -> Settings {
    *stack.run().json.get(library_number(stack)).unwrap_or(&DEFAULTS)
}

fn settings_for_one_argument(stack: &Stack<'_>) -> Result<Settings, Raise> {
    if stack.top() == 1 { Ok(settings(stack)) } else { Err(stack.bad_argument(1, "expected 1 argument")) }
}

/// Sets each field whose argument is not nil, and returns the values of all.
fn configure(stack: &Stack<'_>, fields: &[(Field, Range)]) -> Outcome {
    let count = fields.len() as Slot;
    if stack.top() > count {
        return Err(stack.bad_argument(count + 1, "found too many arguments"));
    }
    stack.truncate(count);
    let mut settings = settings(stack);
    for (slot, &(field, range)) in (1..).zip(fields) {
        let value = field(&mut settings);
        if stack.kind(slot) != Kind::Nil {
            *value = parse_setting(stack, slot, range)?;
        }
        match range {
            Range::Integer(..) => stack.push_number(*value as f64),
            Range::Switch(_) if *value <= ON => stack.push_boolean(*value == ON),
            Range::Switch(_) => stack.push_bytes(SWITCH[*value as usize]),
        };
    }
    let number = library_number(stack);
    let mut run = stack.run();
    if run.json.len() <= number {
        run.json.resize(number + 1, DEFAULTS);
    }
    run.json[number] = settings;
    Ok(count)
}

fn parse_setting(stack: &Stack<'_>, slot: Slot, range: Range) -> Result<i64, Raise> {
    match range {
        Range::Switch(_) if stack.kind(slot) == Kind::Boolean => Ok(stack.is_true(slot).into()),
        Range::Switch(count) => {
            let word = stack.bytes_argument(slot)?;
            let place = SWITCH[..count].iter().position(|known| *known == word);
            place.map(|place| place as i64).ok_or_else(|| stack.bad_option(slot, word))
        }
        Range::Integer(least, most) => Some(stack.integer_argument(slot)?)
            .filter(|value| (least..=most).contains(value))
            .ok_or_else(|| stack.bad_argument(1, &format!("expected integer between {least} and {most}"))),
    }
}
