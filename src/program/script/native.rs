//! What functions that Lua calls in Rust have in common: their type, their errors, and the checks of their arguments.
//!
//! Invariant: arguments are coerced, and wrong ones are reported, in the same way as by Lua's own libraries.

use crate::config::DEPTH_MAX;
use crate::script::Stopped;
use crate::script::state::Stack;

/// A place on the stack, from 1.
pub(super) type Slot = i32;

/// The number of results, which are on top of the stack.
pub(super) type Outcome = Result<Slot, Raise>;

/// A function that Lua can call.
pub(super) type Native = fn(&Stack<'_>) -> Outcome;

/// Why a native function does not return.
#[derive(Debug)]
pub(super) enum Raise {
    /// The run has passed a limit.
    Stopped,
    /// The value on top of the stack is the error.
    Thrown,
    /// The error is this text, after the position of the caller.
    Message(Box<str>),
}

impl<T: Into<Box<str>>> From<T> for Raise {
    fn from(text: T) -> Self {
        Self::Message(text.into())
    }
}

/// The type of a value.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Kind {
    /// An argument that was not passed.
    Absent,
    Nil,
    Boolean,
    Number,
    String,
    Table,
    Function,
    Thread,
    /// `cjson.null`, the only userdata.
    Null,
}

impl Kind {
    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::Absent => "no value",
            Self::Nil => "nil",
            Self::Boolean => "boolean",
            Self::Number => "number",
            Self::String => "string",
            Self::Table => "table",
            Self::Function => "function",
            Self::Thread => "thread",
            Self::Null => "userdata",
        }
    }

    pub(super) const fn is_nothing(self) -> bool {
        matches!(self, Self::Absent | Self::Nil)
    }
}

/// A value as the argument of a command.
pub(super) enum Word<'a> {
    Text(&'a [u8]),
    Number(f64),
    Other,
}

/// The values in Lua's registry, which no script can reach.
#[derive(Clone, Copy)]
pub(super) enum Kept {
    /// The table behind `_G`.
    Globals = 1,
    /// The compiled scripts.
    Compiled,
    /// The error handler of a run.
    Handler,
    /// Maps the values that `tostring` has numbered in this run to their numbers.
    Numbered,
    /// Strings that must never need to be allocated.
    Interned,
    /// The globals of a library while its top level runs.
    LoadingGlobals,
    /// The functions that such a library has registered so far; nil at other times.
    Registered,
}

impl Stack<'_> {
    /// Makes an error of `text`, without the position of the caller.
    pub(super) fn throw(&self, text: &str) -> Raise {
        self.push_bytes(text.as_bytes());
        Raise::Thrown
    }

    pub(super) fn bad_argument(&self, slot: Slot, problem: &str) -> Raise {
        let (name, is_method) = self.called_as().unwrap_or(("?".into(), false));
        match slot - Slot::from(is_method) {
            0 if is_method => format!("calling '{name}' on bad self ({problem})").into(),
            number => format!("bad argument #{number} to '{name}' ({problem})").into(),
        }
    }

    pub(super) fn bad_option(&self, slot: Slot, word: &[u8]) -> Raise {
        self.bad_argument(slot, &format!("invalid option '{}'", word[..word.len().min(64)].escape_ascii()))
    }

    pub(super) fn wrong_kind(&self, slot: Slot, expected: Kind) -> Raise {
        self.bad_argument(slot, &format!("{} expected, got {}", expected.name(), self.kind(slot).name()))
    }

    pub(super) fn expect_kind(&self, slot: Slot, kind: Kind) -> Result<(), Raise> {
        if self.kind(slot) == kind { Ok(()) } else { Err(self.wrong_kind(slot, kind)) }
    }

    pub(super) fn expect_value(&self, slot: Slot) -> Result<(), Raise> {
        if slot <= self.top() { Ok(()) } else { Err(self.bad_argument(slot, "value expected")) }
    }

    pub(super) fn bytes_argument(&self, slot: Slot) -> Result<&[u8], Raise> {
        self.bytes(slot).ok_or_else(|| self.wrong_kind(slot, Kind::String))
    }

    pub(super) fn number_argument(&self, slot: Slot) -> Result<f64, Raise> {
        if self.kind(slot) == Kind::String {
            self.work(self.with_bytes(slot, <[u8]>::len).unwrap_or(0))?;
        }
        self.number(slot).ok_or_else(|| self.wrong_kind(slot, Kind::Number))
    }

    pub(super) fn integer_argument(&self, slot: Slot) -> Result<i64, Raise> {
        self.number_argument(slot).map(super::number::truncate)
    }

    pub(super) fn integer_or(&self, slot: Slot, default: i64) -> Result<i64, Raise> {
        if self.kind(slot).is_nothing() { Ok(default) } else { self.integer_argument(slot) }
    }

    /// Pushes a field of `table`, without metamethods.
    pub(super) fn push_field(&self, table: Slot, name: &str) -> Slot {
        self.push_bytes(name.as_bytes());
        self.get(table)
    }

    /// Pushes a field of `table` if it is of this kind.
    pub(super) fn field_of_kind(&self, table: Slot, name: &str, kind: Kind) -> Option<Slot> {
        let field = self.push_field(table, name);
        if self.kind(field) == kind {
            return Some(field);
        }
        self.pop();
        None
    }

    /// Pops the top value into a field of `table`.
    pub(super) fn set_field(&self, table: Slot, name: &str) {
        self.insert(self.push_bytes(name.as_bytes()) - 1);
        self.set(table).expect("a string is a valid key");
    }

    /// Replaces the top value by a table that has it as its only field.
    pub(super) fn wrap(&self, name: &str) {
        let table = self.push_table(0, 1) - 1;
        self.insert(table);
        self.set_field(table, name);
    }

    pub(super) fn set_functions(&self, table: Slot, functions: &[(&str, Native)]) {
        for &(name, native) in functions {
            self.push_closure(native, 0);
            self.set_field(table, name);
        }
    }

    pub(super) fn set_texts(&self, table: Slot, texts: &[(&str, &str)]) {
        for (name, text) in texts {
            self.push_bytes(text.as_bytes());
            self.set_field(table, name);
        }
    }

    /// Returns the number of keys of `table`, and the highest one if all are positive integers.
    pub(super) fn count_keys(&self, table: Slot) -> Result<(usize, Option<usize>), Raise> {
        let mut count = 0;
        let mut highest = Some(0);
        self.for_each(table, |key, _| {
            let number = if self.kind(key) == Kind::Number { self.number(key) } else { None };
            let index =
                number.filter(|number| number.fract() == 0.0 && (1.0..=i32::MAX.into()).contains(number));
            highest = highest.zip(index).map(|(highest, index)| (index as usize).max(highest));
            count += 1;
            Ok(())
        })?;
        Ok((count, highest))
    }

    /// Prepares for a value that `depth` others enclose.
    #[inline(always)]
    pub(super) fn descend(&self, depth: usize) -> Result<(), Raise> {
        if depth > DEPTH_MAX {
            return Err(self.stop(Stopped::Depth));
        }
        self.check_recursion()?;
        self.reserve(8)?;
        self.work(16)
    }
}

/// A string under construction, whose memory and work count against the limits of the run.
pub(super) struct Buffer<'a> {
    stack: &'a Stack<'a>,
    bytes: Vec<u8>,
    charged_bytes: usize,
}

impl<'a> Buffer<'a> {
    pub(super) const fn new(stack: &'a Stack<'a>) -> Self {
        Self { stack, bytes: Vec::new(), charged_bytes: 0 }
    }

    pub(super) fn as_slice(&self) -> &[u8] {
        &self.bytes
    }

    pub(super) fn clear(&mut self) {
        self.bytes.clear();
    }

    #[inline]
    pub(super) fn put(&mut self, bytes: &[u8]) -> Result<(), Raise> {
        let length = self.bytes.len() + bytes.len();
        if length > self.charged_bytes {
            let wanted = length + length / 4 + 128;
            self.stack.charge(wanted - self.charged_bytes)?;
            self.charged_bytes = wanted;
            self.bytes.reserve_exact(wanted - self.bytes.len());
        }
        self.bytes.extend_from_slice(bytes);
        Ok(())
    }

    /// Appends the string or number in `slot`, and returns whether it was one.
    pub(super) fn put_slot(&mut self, slot: Slot) -> Result<bool, Raise> {
        self.stack.with_bytes(slot, |bytes| self.put(bytes)).transpose().map(|put| put.is_some())
    }

    /// Pushes the string as one result.
    pub(super) fn finish(self) -> Outcome {
        self.stack.push_bytes(&self.bytes);
        self.stack.work(0).map(|()| 1)
    }
}

impl Drop for Buffer<'_> {
    fn drop(&mut self) {
        self.stack.release(self.charged_bytes);
    }
}
