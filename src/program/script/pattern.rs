//! Matches Lua 5.1's patterns.
//!
//! Invariant: every step counts as work, and every open choice as depth. Lua's own matcher can be neither interrupted
//! nor kept from overflowing the stack.

use crate::config::DEPTH_MAX;
use crate::script::Stopped;
use crate::script::native::{Raise, Slot};
use crate::script::state::Stack;

const CAPTURES_MAX: usize = 32;

#[derive(Clone, Copy)]
enum Capture {
    Open(usize),
    Closed(usize, usize),
    Position(usize),
}

/// Where a match ends, if there is one.
type Matched = Result<Option<usize>, Raise>;

/// Matches patterns against one text.
pub(super) struct Matcher<'a> {
    stack: &'a Stack<'a>,
    text: &'a [u8],
    captures: Vec<Capture>,
}

impl<'a> Matcher<'a> {
    pub(super) const fn new(stack: &'a Stack<'a>, text: &'a [u8]) -> Self {
        Self { stack, text, captures: Vec::new() }
    }

    /// Returns the end of the match that starts at `start`.
    pub(super) fn match_at(&mut self, start: usize, pattern: &[u8]) -> Matched {
        self.captures.clear();
        self.advance(start, pattern, 0)
    }

    /// Pushes a capture, from 0, of the last match, whose text is `whole`. Without captures, the first is that text.
    pub(super) fn push_capture(&self, index: usize, whole: &[u8]) -> Result<Slot, Raise> {
        let bytes = match self.captures.get(index) {
            None if index == 0 => whole,
            None => return Err("invalid capture index".into()),
            Some(Capture::Open(_)) => return Err("unfinished capture".into()),
            Some(&Capture::Position(place)) => return Ok(self.stack.push_number(place as f64 + 1.0)),
            Some(&Capture::Closed(start, end)) => &self.text[start..end],
        };
        self.stack.work(16)?;
        Ok(self.stack.push_bytes(bytes))
    }

    /// Pushes all captures, or `whole` if there are none, and returns how many values that are.
    pub(super) fn push_captures(&self, whole: Option<&[u8]>) -> Result<Slot, Raise> {
        let count = self.captures.len().max(whole.is_some().into());
        self.stack.reserve(count as Slot)?;
        for index in 0..count {
            self.push_capture(index, whole.unwrap_or_default())?;
        }
        Ok(count as Slot)
    }

    fn advance(&mut self, mut at: usize, mut pattern: &[u8], depth: usize) -> Matched {
        if depth > DEPTH_MAX {
            return Err(self.stack.stop(Stopped::Depth));
        }
        self.stack.check_recursion()?;
        loop {
            self.stack.work(4)?;
            let step = match pattern {
                [] => return Ok(Some(at)),
                [b'$'] => return Ok((at == self.text.len()).then_some(at)),
                [b'(', b')', rest @ ..] => return self.open(Capture::Position(at), at, rest, depth),
                [b'(', rest @ ..] => return self.open(Capture::Open(at), at, rest, depth),
                [b')', rest @ ..] => return self.close(at, rest, depth),
                [b'%', b'b', open, close, rest @ ..] => self.balanced(at, *open, *close)?.zip(Some(rest)),
                [b'%', b'b', ..] => return Err("unbalanced pattern".into()),
                [b'%', b'f', rest @ ..] => self.frontier(at, rest)?.map(|rest| (at, rest)),
                [b'%', digit @ b'0'..=b'9', rest @ ..] => self.repetition(at, *digit)?.zip(Some(rest)),
                _ => {
                    let (class, rest) = self.split_class(pattern)?;
                    match rest {
                        [b'*', rest @ ..] => return self.longest(at, class, 0, rest, depth),
                        [b'+', rest @ ..] => return self.longest(at, class, 1, rest, depth),
                        [b'-', rest @ ..] => return self.shortest(at, class, rest, depth),
                        [b'?', rest @ ..] => {
                            if self.accepts(at, class)?
                                && let Some(end) = self.advance(at + 1, rest, depth + 1)?
                            {
                                return Ok(Some(end));
                            }
                            Some((at, rest))
                        }
                        _ => self.accepts(at, class)?.then_some((at + 1, rest)),
                    }
                }
            };
            let Some(next) = step else { return Ok(None) };
            (at, pattern) = next;
        }
    }

    /// Splits off the first item of a pattern that matches one byte.
    fn split_class<'p>(&self, pattern: &'p [u8]) -> Result<(&'p [u8], &'p [u8]), Raise> {
        let length = match pattern {
            [b'%'] => return Err("malformed pattern (ends with '%')".into()),
            [b'%', ..] => 2,
            [b'[', ..] => {
                // The first member of a set may be `]`.
                let mut end = if pattern.get(1) == Some(&b'^') { 2 } else { 1 };
                loop {
                    let member = pattern.get(end).ok_or("malformed pattern (missing ']')")?;
                    end += if *member == b'%' { 2 } else { 1 };
                    if pattern.get(end) == Some(&b']') {
                        break end + 1;
                    }
                }
            }
            _ => 1,
        };
        self.stack.work(length)?;
        Ok(pattern.split_at(length))
    }

    fn accepts(&self, at: usize, class: &[u8]) -> Result<bool, Raise> {
        self.stack.work(class.len())?;
        Ok(self.text.get(at).is_some_and(|&byte| match class {
            [b'.'] => true,
            [literal] => byte == *literal,
            [b'%', name] => is_in_class(byte, *name),
            _ => is_in_set(byte, class),
        }))
    }

    fn longest(&mut self, at: usize, class: &[u8], least: usize, rest: &[u8], depth: usize) -> Matched {
        let mut last = at;
        while self.accepts(last, class)? {
            last += 1;
        }
        for next in (at + least..=last).rev() {
            if let Some(end) = self.advance(next, rest, depth + 1)? {
                return Ok(Some(end));
            }
        }
        Ok(None)
    }

    fn shortest(&mut self, mut at: usize, class: &[u8], rest: &[u8], depth: usize) -> Matched {
        loop {
            let end = self.advance(at, rest, depth + 1)?;
            if end.is_some() || !self.accepts(at, class)? {
                return Ok(end);
            }
            at += 1;
        }
    }

    fn open(&mut self, capture: Capture, at: usize, rest: &[u8], depth: usize) -> Matched {
        if self.captures.len() == CAPTURES_MAX {
            return Err("too many captures".into());
        }
        self.captures.push(capture);
        let end = self.advance(at, rest, depth + 1)?;
        if end.is_none() {
            self.captures.pop();
        }
        Ok(end)
    }

    fn close(&mut self, at: usize, rest: &[u8], depth: usize) -> Matched {
        let open = self.captures.iter().enumerate().rev().find_map(|(index, capture)| match capture {
            Capture::Open(start) => Some((index, *start)),
            _ => None,
        });
        let (index, start) = open.ok_or("invalid pattern capture")?;
        self.captures[index] = Capture::Closed(start, at);
        let end = self.advance(at, rest, depth + 1)?;
        if end.is_none() {
            self.captures[index] = Capture::Open(start);
        }
        Ok(end)
    }

    fn balanced(&self, at: usize, open: u8, close: u8) -> Matched {
        if self.text.get(at) != Some(&open) {
            return Ok(None);
        }
        let mut unclosed = 1_usize;
        for (place, &byte) in self.text.iter().enumerate().skip(at + 1) {
            self.stack.work(1)?;
            if byte == close {
                unclosed -= 1;
                if unclosed == 0 {
                    return Ok(Some(place + 1));
                }
            } else if byte == open {
                unclosed += 1;
            }
        }
        Ok(None)
    }

    /// Returns the rest of the pattern if its first set accepts the byte at `at`, and not the one before.
    fn frontier<'p>(&self, at: usize, pattern: &'p [u8]) -> Result<Option<&'p [u8]>, Raise> {
        if !pattern.starts_with(b"[") {
            return Err("missing '[' after '%f' in pattern".into());
        }
        let (set, rest) = self.split_class(pattern)?;
        let is_in = |place: Option<usize>| {
            is_in_set(*place.and_then(|place| self.text.get(place)).unwrap_or(&0), set)
        };
        Ok((!is_in(at.checked_sub(1)) && is_in(Some(at))).then_some(rest))
    }

    /// Matches the text of an earlier capture.
    fn repetition(&self, at: usize, digit: u8) -> Matched {
        match digit.checked_sub(b'1').and_then(|index| self.captures.get(usize::from(index))) {
            None | Some(Capture::Open(_)) => Err("invalid capture index".into()),
            Some(Capture::Position(_)) => Ok(None),
            Some(&Capture::Closed(start, end)) => {
                self.stack.work(end - start)?;
                Ok(self.text[at..].starts_with(&self.text[start..end]).then_some(at + end - start))
            }
        }
    }
}

fn is_in_class(byte: u8, name: u8) -> bool {
    let is_member = match name.to_ascii_lowercase() {
        b'a' => byte.is_ascii_alphabetic(),
        b'c' => byte.is_ascii_control(),
        b'd' => byte.is_ascii_digit(),
        b'l' => byte.is_ascii_lowercase(),
        b'p' => byte.is_ascii_punctuation(),
        b's' => matches!(byte, b' ' | b'\t'..=b'\r'),
        b'u' => byte.is_ascii_uppercase(),
        b'w' => byte.is_ascii_alphanumeric(),
        b'x' => byte.is_ascii_hexdigit(),
        b'z' => byte == 0,
        _ => return byte == name,
    };
    is_member == name.is_ascii_lowercase()
}

/// `set` includes its brackets.
fn is_in_set(byte: u8, set: &[u8]) -> bool {
    let is_negated = set[1] == b'^';
    let mut members = &set[1 + usize::from(is_negated)..set.len() - 1];
    loop {
        let (is_member, rest) = match members {
            [] => return is_negated,
            [b'%', name, rest @ ..] => (is_in_class(byte, *name), rest),
            [low, b'-', high, rest @ ..] => ((*low..=*high).contains(&byte), rest),
            [literal, rest @ ..] => (byte == *literal, rest),
        };
        if is_member {
            return !is_negated;
        }
        members = rest;
    }
}
