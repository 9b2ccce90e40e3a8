//! The shapes of the commands that can block: what they wait for, and how they are tried on one of their keys.
//!
//! Invariant: nothing here refuses a command. Its own function checks its arguments in each try.

use std::ops::Range;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::role::{Blocking, Role};
use crate::spec::Spec;
use annulus_core::types::{KeyHash, ValueType};
use annulus_protocol::codec::resp::request::Arguments;

/// What a client waits for at a key. The waiters of one wait queue compete for the same elements, except in `Stream`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub enum WaitQueue {
    List,
    SortedSet,
    /// Every waiter gets every entry.
    Stream,
    /// The entries for the consumer group whose name has this hash.
    Group(u64),
}

impl WaitQueue {
    /// Whether a try may end when its key has this type, or is absent. That of a group ends with an error if the key
    /// is no stream.
    pub fn suits(self, value_type: Option<ValueType>) -> bool {
        match self {
            Self::List => value_type == Some(ValueType::List),
            Self::SortedSet => value_type == Some(ValueType::SortedSet),
            Self::Stream => value_type == Some(ValueType::Stream),
            Self::Group(_) => true,
        }
    }
}

/// The order of a blocking command's arguments.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Form {
    /// The keys, and the timeout.
    Pop,
    /// The timeout, the number of keys, the keys, and options.
    CountedPop,
    /// The source, the destination, options, and the timeout.
    Move,
    /// Options with the timeout, the keys, and an id for each key.
    Read,
}

/// A command that can block.
#[derive(Clone, Debug)]
pub struct Shape {
    pub wait_queue: WaitQueue,
    pub form: Form,
    /// The indexes of the keys that it waits for, and that of its timeout.
    pub keys: Range<usize>,
    timeout_at: usize,
}

impl Shape {
    /// The shape of a command whose arity was checked; `None` if it never blocks, or names no key.
    #[inline(always)]
    pub fn of(spec: &Spec, arguments: &Arguments<'_>) -> Option<Self> {
        let Role::Blocks(blocking) = spec.role else { return None };
        Self::of_blocking(blocking, spec, arguments)
    }

    fn of_blocking(blocking: Blocking, spec: &Spec, arguments: &Arguments<'_>) -> Option<Self> {
        let last = arguments.len() - 1;
        let (wait_queue, form, timeout_at) = match blocking {
            Blocking::ListPop => (WaitQueue::List, Form::Pop, last),
            Blocking::SortedSetPop => (WaitQueue::SortedSet, Form::Pop, last),
            Blocking::CountedListPop => (WaitQueue::List, Form::CountedPop, 1),
            Blocking::CountedSortedSetPop => (WaitQueue::SortedSet, Form::CountedPop, 1),
            Blocking::ListMove => (WaitQueue::List, Form::Move, last),
            Blocking::StreamRead => {
                let (wait_queue, timeout_at) = options_of_read(arguments)?;
                (wait_queue, Form::Read, timeout_at)
            }
        };
        let mut places = spec.key_places(arguments);
        let first = places.next()?;
        let others = if form == Form::Move { 0 } else { places.count() };
        let keys = first..first + 1 + others;
        // Without the word that follows its keys the command is an error, and too short once it is narrowed.
        (keys.end <= last).then_some(Self { wait_queue, form, keys, timeout_at })
    }

    /// The words of the same command with only the key of this number.
    pub fn narrowed<'a>(&self, arguments: &Arguments<'a>, number: usize) -> Vec<&'a [u8]> {
        let mut words = arguments.iter_from(0, 1).collect::<Vec<_>>();
        let Range { start, end } = &self.keys;
        if end - start > 1 {
            match self.form {
                Form::CountedPop => words[start - 1] = b"1",
                Form::Read => drop(words.splice(*end.., arguments.get(end + number))),
                Form::Pop | Form::Move => {}
            }
            words.splice(*start..*end, arguments.get(start + number));
        }
        words
    }

    /// The timeout, for as long as no try has told it; zero if there is none, and `None` if it is invalid.
    pub fn timeout(&self, arguments: &Arguments<'_>) -> Option<Duration> {
        let number: f64 = str::from_utf8(arguments.get(self.timeout_at)?).ok()?.parse().ok()?;
        Duration::try_from_secs_f64(if self.form == Form::Read { number / 1000.0 } else { number }).ok()
    }
}

/// The wait queue of XREAD or XREADGROUP and the index of its timeout, if it has the option BLOCK.
fn options_of_read(arguments: &Arguments<'_>) -> Option<(WaitQueue, usize)> {
    let mut wait_queue = WaitQueue::Stream;
    let mut timeout_at = None;
    let mut at = 1;
    loop {
        let is = |option: &str| Some(arguments.get(at)?.eq_ignore_ascii_case(option.as_bytes()));
        at += if is("streams")? {
            return Some((wait_queue, timeout_at?));
        } else if is("group")? {
            wait_queue = WaitQueue::Group(KeyHash::of(arguments.get(at + 1)?, 0).0);
            3
        } else if is("block")? {
            timeout_at = Some(at + 1);
            2
        } else {
            1 + usize::from(is("count")?)
        };
    }
}

/// Whether a command with this name changes a stream without giving any reader more to read.
pub fn only_consumes(name: &[u8]) -> bool {
    const NAMES: [&str; 9] =
        ["xack", "xackdel", "xautoclaim", "xclaim", "xdel", "xdelex", "xnack", "xreadgroup", "xtrim"];
    NAMES.iter().any(|known| name.eq_ignore_ascii_case(known.as_bytes()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::spec::{entry, find};
    use crate::words::Words;

    /// The command with only its second key, and its timeout in milliseconds.
    fn second(command: &str) -> Option<(String, Option<u128>)> {
        let mut words = Words::default();
        command.split(' ').for_each(|word| words.push(word.as_bytes()));
        let arguments = words.arguments();
        let shape = Shape::of(entry(find(&arguments[0])?), &arguments)?;
        let narrowed = String::from_utf8(shape.narrowed(&arguments, 1).join(&b' ')).ok()?;
        Some((narrowed, shape.timeout(&arguments).map(|timeout| timeout.as_millis())))
    }

    #[test]
    fn a_command_is_narrowed_to_one_of_its_keys() {
        for (command, narrowed, timeout_ms) in [
            ("BRPOP a b c 1.5", "BRPOP b 1.5", Some(1500)),
            ("BZMPOP -1 3 a b c MIN COUNT 2", "BZMPOP -1 1 b MIN COUNT 2", None),
            ("XREAD COUNT 2 BLOCK 7 STREAMS a b c 1 2 3", "XREAD COUNT 2 BLOCK 7 STREAMS b 2", Some(7)),
            (
                "XREADGROUP GROUP g c BLOCK 0 STREAMS a b > >",
                "XREADGROUP GROUP g c BLOCK 0 STREAMS b >",
                Some(0),
            ),
        ] {
            assert_eq!(second(command), Some((narrowed.to_owned(), timeout_ms)));
        }
        let malformed = ["BLMPOP 1 3 a b c", "BZMPOP 1 2 a b"];
        let never_block = ["LPOP a", "XREAD STREAMS block 0", "XREADGROUP GROUP block 5 STREAMS a >"];
        for command in never_block.into_iter().chain(malformed) {
            assert_eq!(second(command), None, "{command}");
        }
    }
}
