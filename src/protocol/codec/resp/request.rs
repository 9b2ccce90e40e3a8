//! Decodes RESP requests: arrays of bulk strings, and inline commands.
//!
//! Invariant: parsing depends only on the input and keeps no state, so a request that was not executed can be parsed
//! again. Arguments are ranges of the input, not copies, except those of inline commands, which may be quoted and are
//! copied to a scratch buffer. For an incomplete request, the parser returns how many bytes it needs at least and how
//! far it got; [`resume`] continues there. Each byte is therefore parsed at most twice, however the request is split.

use crate::codec::resp::inline::next_word;
use crate::config::INLINE_BYTES_MAX;

/// Maximum number of arguments of a request.
const ARGUMENTS_MAX: usize = 1 << 20;

/// If no more than this many arguments are missing, a request is parsed further whenever bytes arrive, so that
/// errors are reported at once. If more are missing, parsing waits until they can have arrived, which limits
/// repeated work.
const ARGUMENTS_LOOKED_AT: usize = 32;

/// The shortest encoding of an argument: `$0\r\n\r\n`.
const ARGUMENT_BYTES_MIN: usize = 6;

/// The result of parsing the start of the input.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Parsed {
    /// A complete request, whose arguments were added to the list. An empty request has none.
    Complete {
        /// Length of the request in the input.
        consumed: usize,
    },
    /// An incomplete request.
    Incomplete {
        /// Minimum length of the input for another attempt.
        needed: usize,
        /// How far the request was parsed.
        progress: ParseProgress,
    },
}

/// How far an incomplete request was parsed; by default, not at all.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct ParseProgress {
    /// Where to continue: at an argument, or in the line of an inline request.
    at: usize,
    /// Number of missing arguments.
    left: usize,
}

impl ParseProgress {
    /// Whether any part was parsed.
    #[inline]
    #[must_use]
    pub const fn is_begun(self) -> bool {
        self.at > 0
    }
}

/// The client's request is invalid, and the start of the next one is unknown.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum RequestError {
    /// The number of arguments is not a number or out of range.
    #[error("Protocol error: invalid multibulk length")]
    ArgumentCount,
    /// The length of an argument is not a number or out of range.
    #[error("Protocol error: invalid bulk length")]
    ArgumentLength,
    /// An argument does not begin with `$`.
    #[error("Protocol error: expected '$', got '{}'", char::from(*.0).escape_default())]
    ExpectedBulk(u8),
    /// An argument does not end with CR LF.
    #[error("Protocol error: a bulk string does not end with CRLF")]
    UnterminatedBulk,
    /// An inline request is too long.
    #[error("Protocol error: too big inline request")]
    InlineTooLong,
    /// A quote in an inline request is not closed.
    #[error("Protocol error: unbalanced quotes in request")]
    UnbalancedQuotes,
    /// The request exceeds the maximum length.
    #[error("Protocol error: the request is longer than the limit of {0} bytes")]
    RequestTooLong(usize),
}

/// The position of an argument: in the input, or in the scratch buffer of inline commands and stored keys.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Argument {
    start: u32,
    length: u32,
}

impl Argument {
    /// About the memory that a copy of it takes, with what stands before it in a request.
    #[cfg(feature = "node")]
    #[inline]
    pub const fn copied_bytes(self) -> usize {
        self.length as usize + 2 * size_of::<Self>()
    }

    /// The same argument of the input, if so many bytes stand before that.
    #[cfg(feature = "node")]
    #[inline]
    pub const fn moved_by(self, bytes: usize) -> Self {
        Self { start: self.start + bytes as u32, ..self }
    }

    /// The argument in this range of an input that is not longer than [`REQUEST_BYTES_BOUND`].
    #[inline]
    #[must_use]
    pub const fn of_input(range: std::ops::Range<usize>) -> Self {
        Self { start: range.start as u32, length: (range.end - range.start) as u32 }
    }

    /// The argument in this range of the scratch buffer.
    #[cfg(feature = "node")]
    #[inline]
    #[must_use]
    pub const fn of_scratch(range: std::ops::Range<usize>) -> Self {
        Self { start: range.start as u32 | SCRATCH, ..Self::of_input(range) }
    }
}

/// Marks an argument in the scratch buffer.
const SCRATCH: u32 = 1 << 31;

/// Upper bound of a request's length, so that offsets fit.
pub const REQUEST_BYTES_BOUND: usize = (1 << 31) - 1;

/// The arguments of a request, beginning with the command's name.
#[derive(Clone, Copy, Debug)]
pub struct Arguments<'a> {
    input: &'a [u8],
    scratch: &'a [u8],
    list: &'a [Argument],
}

impl<'a> Arguments<'a> {
    /// The arguments in `list`, which [`parse`] returned for `input` (starting with the request) and `scratch`.
    #[inline]
    #[must_use]
    pub const fn new(input: &'a [u8], scratch: &'a [u8], list: &'a [Argument]) -> Self {
        Self { input, scratch, list }
    }

    /// Number of arguments, including the name.
    #[inline]
    #[must_use]
    pub const fn len(&self) -> usize {
        self.list.len()
    }

    /// Whether the request was empty.
    #[inline]
    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.list.is_empty()
    }

    /// Argument `index`; 0 is the command's name.
    #[inline]
    #[must_use]
    pub fn get(&self, index: usize) -> Option<&'a [u8]> {
        self.list.get(index).map(|argument| {
            let bytes = if argument.start & SCRATCH == 0 { self.input } else { self.scratch };
            let start = (argument.start & !SCRATCH) as usize;
            &bytes[start..start + argument.length as usize]
        })
    }

    /// The sum of the lengths of all arguments.
    #[inline]
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.list.iter().map(|argument| argument.length as usize).sum()
    }

    /// Whether any argument has more than so many bytes.
    #[inline]
    #[must_use]
    pub fn any_longer_than(&self, bytes: usize) -> bool {
        self.list.iter().any(|argument| argument.length as usize > bytes)
    }

    /// The parameters for [`Self::new`] that create the same arguments, with only the part of the input that they use.
    #[must_use]
    #[inline]
    pub fn parts(&self) -> (&'a [u8], &'a [u8], &'a [Argument]) {
        let is_in_input = |argument: &Argument| argument.start & SCRATCH == 0;
        let last = self.list.iter().rfind(|argument| is_in_input(argument));
        let input = &self.input[..last.map_or(0, |last| last.start as usize + last.length as usize)];
        let needs_scratch = !self.scratch.is_empty() && !self.list.iter().all(is_in_input);
        (input, if needs_scratch { self.scratch } else { &[] }, self.list)
    }

    /// The same request without its first `count` arguments.
    #[must_use]
    #[inline]
    pub fn behind(&self, count: usize) -> Self {
        Self { list: &self.list[count.min(self.list.len())..], ..*self }
    }

    /// Every `step`th argument from `first`.
    #[inline]
    pub fn iter_from(&self, first: usize, step: usize) -> impl Iterator<Item = &'a [u8]> + Clone + use<'a> {
        // `step_by` would divide.
        let whole = *self;
        let mut next = first;
        std::iter::from_fn(move || whole.get(next).inspect(|_| next += step))
    }
}

impl<'a> std::ops::Index<usize> for Arguments<'a> {
    type Output = [u8];

    /// Panics if the argument is missing: a handler uses only indexes within the command's arity.
    #[inline]
    fn index(&self, index: usize) -> &'a [u8] {
        self.get(index).expect("the arity of the command was checked")
    }
}

/// Parses the request at the start of `input`, and adds its arguments to `list`.
///
/// # Errors
/// [`RequestError`] if the connection must be closed.
// Forced inlining: the compiler would not inline it because it has two callers, which costs 45 instructions per
// request.
#[inline(always)]
pub fn parse(
    input: &[u8],
    request_bytes_max: usize,
    list: &mut Vec<Argument>,
    scratch: &mut Vec<u8>,
) -> Result<Parsed, RequestError> {
    let before = list.len();
    let parsed = match input.first() {
        None => Ok(Parsed::Incomplete { needed: 1, progress: ParseProgress::default() }),
        Some(b'*') => parse_array(input, request_bytes_max, list),
        Some(_) => parse_inline(input, list, scratch),
    };
    if !matches!(parsed, Ok(Parsed::Complete { .. })) {
        list.truncate(before);
    }
    parsed
}

/// The most frequent form of a request: `GET key` or `SET key value` with lengths of at most two digits.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Short<'a> {
    /// The key.
    pub key: &'a [u8],
    /// Length of the request in the input.
    pub consumed: usize,
    /// Whether it is a SET, with a value.
    pub sets: bool,
}

/// Finds the same as [`parse`] if the request has this form; otherwise, adds nothing to the list.
#[inline(always)]
pub fn parse_short<'a>(
    input: &'a [u8],
    request_bytes_max: usize,
    list: &mut Vec<Argument>,
) -> Option<Short<'a>> {
    /// Bit 5 of the letters, which distinguishes lower case from upper case.
    const SMALL: u64 = u64::from_le_bytes(*b"\0\0   \0\0\0");
    const NAME: Argument = Argument { start: 8, length: 3 };
    /// Position of the line with the key's length.
    const KEY_LINE: usize = 13;
    let head: &[u8; KEY_LINE + 1] = input.first_chunk()?;
    let name = u64::from_le_bytes(*head.last_chunk()?) | SMALL;
    // A pattern of bytes would be compared byte by byte.
    let lengths = u64::from_le_bytes(*head.first_chunk()?);
    let is = |own_lengths, own_name| {
        name == u64::from_le_bytes(own_name) && lengths == u64::from_le_bytes(own_lengths)
    };
    let sets = is(*b"*3\r\n$3\r\n", *b"\r\nset\r\n$");
    if !sets && !is(*b"*2\r\n$3\r\n", *b"\r\nget\r\n$") {
        return None;
    }
    let (place, key, end) = short_argument(input, KEY_LINE)?;
    let (value, consumed) = if sets {
        let (value, _, end) = short_argument(input, end)?;
        (Some(value), end)
    } else {
        (None, end)
    };
    if consumed > request_bytes_max {
        return None;
    }
    // Pushed one by one, because adding several at once is a function call.
    list.push(NAME);
    list.push(place);
    if let Some(value) = value {
        list.push(value);
    }
    Some(Short { key, consumed, sets })
}

/// The place, the bytes and the end of the argument whose short length is at `line`.
#[inline(always)]
fn short_argument(input: &[u8], line: usize) -> Option<(Argument, &[u8], usize)> {
    let (length, bytes) = short_line(input.get(line..)?, b'$')?;
    let start = line + bytes;
    let end = line + bytes + length + 2;
    let (text, break_) = input.get(start..end)?.split_at(length);
    let found = Argument { start: start as u32, length: length as u32 };
    (break_ == b"\r\n").then_some((found, text, end))
}

/// Continues parsing an incomplete request. When it is complete, [`parse`] returns its arguments.
///
/// # Errors
/// Like [`parse`].
pub fn resume(
    input: &[u8],
    request_bytes_max: usize,
    progress: ParseProgress,
) -> Result<Parsed, RequestError> {
    if input.first() == Some(&b'*') {
        return look(input, request_bytes_max.min(REQUEST_BYTES_BOUND), progress, |_| ());
    }
    match line_end(input, progress.at)? {
        Ok(end) => Ok(Parsed::Complete { consumed: end + 1 }),
        Err(incomplete) => Ok(incomplete),
    }
}

#[inline(always)]
fn parse_array(
    input: &[u8],
    request_bytes_max: usize,
    list: &mut Vec<Argument>,
) -> Result<Parsed, RequestError> {
    let bound = request_bytes_max.min(REQUEST_BYTES_BOUND);
    let (left, at) = match short_line(input, b'*') {
        Some(short) => short,
        None => match number_line(&input[1..]) {
            Line::Number(count, length) if count <= ARGUMENTS_MAX as i64 => {
                (usize::try_from(count).unwrap_or(0), 1 + length)
            }
            Line::Number(..) | Line::NoNumber => return Err(RequestError::ArgumentCount),
            Line::Incomplete => {
                return Ok(Parsed::Incomplete {
                    needed: input.len() + 1,
                    progress: ParseProgress::default(),
                });
            }
        },
    };
    let progress = take_short(&input[..input.len().min(bound)], ParseProgress { at, left }, list);
    if progress.left == 0 {
        return Ok(Parsed::Complete { consumed: progress.at });
    }
    look_further(input, bound, progress, list)
}

/// Adds the next arguments as long as they are complete, valid and [short](short_line).
#[inline(always)]
fn take_short(input: &[u8], progress: ParseProgress, list: &mut Vec<Argument>) -> ParseProgress {
    let ParseProgress { mut at, mut left } = progress;
    while left > 0
        && let Some((argument, _, end)) = short_argument(input, at)
    {
        list.push(argument);
        at = end;
        left -= 1;
    }
    ParseProgress { at, left }
}

/// Adds the other arguments. It is apart, so that the loop over the short ones keeps its state in registers.
#[inline(never)]
fn look_further(
    input: &[u8],
    bound: usize,
    progress: ParseProgress,
    list: &mut Vec<Argument>,
) -> Result<Parsed, RequestError> {
    look(input, bound, progress, |argument| list.push(argument))
}

/// Parses the arguments from `progress` on.
#[inline(always)]
fn look(
    input: &[u8],
    bound: usize,
    progress: ParseProgress,
    mut found: impl FnMut(Argument),
) -> Result<Parsed, RequestError> {
    let ParseProgress { mut at, mut left } = progress;
    while left > 0 {
        let rest = &input[at..];
        let (length, start) = match short_line(rest, b'$') {
            Some((length, line)) => (length, at + line),
            None => match length_line(rest, bound)? {
                Some((length, line)) => (length, at + line),
                None => return incomplete(input.len() + 1, ParseProgress { at, left }, bound),
            },
        };
        let end = start + length;
        match input.get(end..end + 2) {
            Some(b"\r\n") => {}
            Some(_) => return Err(RequestError::UnterminatedBulk),
            None => return incomplete(end + 2, ParseProgress { at, left }, bound),
        }
        left -= 1;
        // The whole length is checked, so that the result does not depend on how the request is split.
        if end + 2 > bound {
            return Err(RequestError::RequestTooLong(bound));
        }
        // Both are at most `bound`, so the scratch bit is free.
        found(Argument { start: start as u32, length: length as u32 });
        at = end + 2;
    }
    Ok(Parsed::Complete { consumed: at })
}

#[cold]
fn incomplete(next: usize, progress: ParseProgress, bound: usize) -> Result<Parsed, RequestError> {
    let later = progress.left.saturating_sub(ARGUMENTS_LOOKED_AT);
    let needed = next + later * ARGUMENT_BYTES_MIN;
    if needed > bound {
        return Err(RequestError::RequestTooLong(bound));
    }
    Ok(Parsed::Incomplete { needed, progress })
}

/// The number in a line with a marker and one or two digits, and the length of the line: the most frequent form.
#[inline(always)]
fn short_line(input: &[u8], marker: u8) -> Option<(usize, usize)> {
    // The line is compared as one word with a line that contains zero. If it has this form, only the digits in the
    // lowest bytes differ.
    let line = u32::from_le_bytes(*input.first_chunk()?);
    let difference = |zero| (line ^ u32::from_le_bytes(zero)).rotate_right(8);
    let one = difference([marker, b'0', b'\r', b'\n']);
    if one <= 9 {
        return Some((one as usize, 4));
    }
    let two = difference([marker, b'0', b'0', b'\r']);
    // A digit above nine carries into the upper half of its byte.
    let beyond_nine = two.wrapping_add(0x0606);
    let is_short = (two | beyond_nine) & 0xffff_f0f0 == 0 && input.get(4) == Some(&b'\n');
    is_short.then(|| ((two & 0xf) as usize * 10 + (two >> 8) as usize, 5))
}

/// The length of an argument and of the line that contains it; `None` if the line is incomplete.
fn length_line(input: &[u8], bound: usize) -> Result<Option<(usize, usize)>, RequestError> {
    let Some((&marker, rest)) = input.split_first() else { return Ok(None) };
    if marker != b'$' {
        return Err(RequestError::ExpectedBulk(marker));
    }
    match number_line(rest) {
        Line::Number(length, line) if (0..=bound as i64).contains(&length) => {
            Ok(Some((length as usize, 1 + line)))
        }
        Line::Number(length, _) if length > 0 => Err(RequestError::RequestTooLong(bound)),
        Line::Number(..) | Line::NoNumber => Err(RequestError::ArgumentLength),
        Line::Incomplete => Ok(None),
    }
}

/// A decimal number up to CR LF.
enum Line {
    /// The number, and the length of the line including its end.
    Number(i64, usize),
    /// Not a number, or too many digits for any valid length.
    NoNumber,
    Incomplete,
}

/// Maximum number of digits: 10^18 fits in 64 bits.
const DIGITS_MAX: usize = 18;

fn number_line(input: &[u8]) -> Line {
    let negative = input.first() == Some(&b'-');
    let first = usize::from(negative);
    let mut number: i64 = 0;
    for (index, &byte) in input.iter().enumerate().skip(first) {
        if byte.is_ascii_digit() && index - first < DIGITS_MAX {
            number = number * 10 + i64::from(byte - b'0');
            continue;
        }
        return match (byte, input.get(index + 1)) {
            (b'\r', Some(b'\n')) if index > first => {
                Line::Number(if negative { -number } else { number }, index + 2)
            }
            (b'\r', None) => Line::Incomplete,
            _ => Line::NoNumber,
        };
    }
    Line::Incomplete
}

#[cold]
fn parse_inline(
    input: &[u8],
    list: &mut Vec<Argument>,
    scratch: &mut Vec<u8>,
) -> Result<Parsed, RequestError> {
    let end = match line_end(input, 0)? {
        Ok(end) => end,
        Err(incomplete) => return Ok(incomplete),
    };
    let line = input[..end].strip_suffix(b"\r").unwrap_or(&input[..end]);
    let mut rest = line;
    while let Some(word) = next_word(&mut rest, scratch)? {
        // The scratch buffer contains one turn's inline commands, far less than the scratch bit.
        list.push(Argument { start: word.start as u32 | SCRATCH, length: word.len() as u32 });
    }
    Ok(Parsed::Complete { consumed: end + 1 })
}

/// The end of an inline request's line, if it has arrived; the first `from` bytes are known not to contain it.
fn line_end(input: &[u8], from: usize) -> Result<Result<usize, Parsed>, RequestError> {
    let window = &input[..input.len().min(INLINE_BYTES_MAX)];
    let from = from.min(window.len());
    match window[from..].iter().position(|&byte| byte == b'\n') {
        Some(end) => Ok(Ok(from + end)),
        None if input.len() >= INLINE_BYTES_MAX => Err(RequestError::InlineTooLong),
        None => {
            let progress = ParseProgress { at: input.len(), left: 0 };
            Ok(Err(Parsed::Incomplete { needed: input.len() + 1, progress }))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn words(input: &[u8]) -> Result<(Parsed, Vec<Vec<u8>>), RequestError> {
        let mut list = Vec::new();
        let mut scratch = Vec::new();
        let parsed = parse(input, 1 << 20, &mut list, &mut scratch)?;
        let arguments = Arguments::new(input, &scratch, &list);
        Ok((parsed, arguments.iter_from(0, 1).map(<[u8]>::to_vec).collect()))
    }

    #[test]
    fn arrays_of_bulk_strings() {
        let (parsed, arguments) = words(b"*2\r\n$3\r\nGET\r\n$5\r\na\r\n\0b\r\nPING").unwrap();
        assert_eq!(parsed, Parsed::Complete { consumed: 24 });
        assert_eq!(arguments, [&b"GET"[..], b"a\r\n\0b"]);
        for empty in [&b"*0\r\n"[..], b"*-1\r\n"] {
            assert_eq!(words(empty).unwrap(), (Parsed::Complete { consumed: empty.len() }, vec![]));
        }
    }

    #[test]
    fn a_short_request_is_what_it_is_to_the_parser_of_all() {
        let requests = [
            &b"*2\r\n$3\r\nGET\r\n$5\r\nhello\r\n"[..],
            b"*2\r\n$3\r\ngEt\r\n$0\r\n\r\n",
            b"*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$12\r\nhello, world\r\n",
            b"*3\r\n$3\r\nset\r\n$1\r\nk\r\n$0\r\n\r\n",
        ];
        let mut random = fastrand::Rng::with_seed(1);
        let mut found = 0;
        for round in 0..40_000 {
            let mut input = requests[round % requests.len()].to_vec();
            if round >= requests.len() {
                let at = random.usize(..input.len());
                input[at] =
                    if random.bool() { *random.choice(&input).expect("a byte") } else { random.u8(..) };
                input.truncate(random.usize(input.len() / 2..=2 * input.len()));
            }
            let mut list = Vec::new();
            let mut scratch = Vec::new();
            let Some(short) = parse_short(&input, 1 << 20, &mut list) else {
                assert!(list.is_empty() && round >= requests.len());
                continue;
            };
            found += 1;
            let mut expected = Vec::new();
            let parsed = parse(&input, 1 << 20, &mut expected, &mut scratch);
            assert_eq!((parsed, &expected), (Ok(Parsed::Complete { consumed: short.consumed }), &list));
            let arguments = Arguments::new(&input, &[], &list);
            let name = if short.sets { &b"set"[..] } else { b"get" };
            assert!(
                arguments[0].eq_ignore_ascii_case(name) && arguments.len() == if short.sets { 3 } else { 2 }
            );
        }
        assert!(found > 5_000, "{found}");
    }

    #[test]
    fn every_prefix_is_incomplete_and_asks_for_no_more_than_there_is() {
        let whole = b"*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$12\r\nhello, world\r\n";
        for length in 0..whole.len() {
            let (parsed, _) = words(&whole[..length]).unwrap();
            let Parsed::Incomplete { needed, .. } = parsed else { panic!("{length}: {parsed:?}") };
            assert!(needed > length && needed <= whole.len(), "{length} needs {needed}");
        }
    }

    /// Parses a request that arrives byte by byte, after overwriting all bytes that were parsed before. Parsing them
    /// again would fail.
    fn assert_looks_once(whole: &[u8], first: usize) {
        let mut list = Vec::new();
        let mut scratch = Vec::new();
        let parsed = parse(&whole[..first], 1 << 30, &mut list, &mut scratch).unwrap();
        let Parsed::Incomplete { mut progress, .. } = parsed else { panic!("{parsed:?}") };
        let mut seen = whole.to_vec();
        for length in first + 1..=whole.len() {
            // The first byte distinguishes an array from an inline request.
            seen[1..progress.at.max(1)].fill(0xff);
            let looked = if progress.is_begun() {
                resume(&seen[..length], 1 << 30, progress)
            } else {
                parse(&seen[..length], 1 << 30, &mut list, &mut scratch)
            };
            match looked.unwrap() {
                Parsed::Incomplete { needed, progress: further } => {
                    assert!(further.at >= progress.at && needed > length && needed <= whole.len());
                    progress = further;
                }
                Parsed::Complete { consumed } => assert_eq!((consumed, length), (whole.len(), whole.len())),
            }
        }
        let parsed = parse(whole, 1 << 30, &mut list, &mut scratch).unwrap();
        assert_eq!(parsed, Parsed::Complete { consumed: whole.len() });
    }

    #[test]
    fn a_short_line_is_one_or_two_digits_and_nothing_else() {
        for first in 0..=255 {
            for second in 0..=255 {
                for line in [&[b'$', first, second, b'\n', b'\r'], &[b'$', first, second, b'\r', b'\n']] {
                    let text = str::from_utf8(&line[1..]).ok().and_then(|text| text.split_once("\r\n"));
                    let number = text.filter(|(digits, _)| digits.bytes().all(|byte| byte.is_ascii_digit()));
                    let number =
                        number.and_then(|(digits, _)| Some((digits.parse().ok()?, digits.len() + 3)));
                    assert_eq!(short_line(line, b'$'), number, "{line:?}");
                    assert_eq!(short_line(line, b'*'), None);
                }
            }
        }
        assert_eq!(short_line(b"$1\r", b'$'), None);
        assert_eq!(short_line(b"$12\r", b'$'), None);
    }

    #[test]
    fn what_was_looked_at_is_not_looked_at_again() {
        let whole = [&b"*100\r\n"[..], &b"$12\r\nhello, world\r\n".repeat(100)].concat();
        for first in [1, 7, 20, 1000] {
            assert_looks_once(&whole, first);
        }
        assert_looks_once(&[&b"get "[..], &[b'k'; 3000], b"\r\n"].concat(), 1);
    }

    #[test]
    fn the_end_of_a_request_of_a_million_arguments_costs_no_more_than_its_own_bytes() {
        let whole: Vec<u8> = [&b"*1000000\r\n"[..], &b"$1\r\nk\r\n".repeat(1_000_000)].concat();
        assert_looks_once(&whole, whole.len() - 1000);
    }

    #[test]
    fn inline_commands_with_quotes() {
        let (parsed, arguments) = words(b"  set 'a b' \"c\\x41\\n\\\"\" plain\r\nrest").unwrap();
        assert_eq!(parsed, Parsed::Complete { consumed: 31 });
        assert_eq!(arguments, [&b"set"[..], b"a b", b"cA\n\"", b"plain"]);
        assert_eq!(words(b"\r\n").unwrap(), (Parsed::Complete { consumed: 2 }, vec![]));
        assert_eq!(words(b"get \"a\n"), Err(RequestError::UnbalancedQuotes));
        assert_eq!(words(b"get \"a\"b\n"), Err(RequestError::UnbalancedQuotes));
    }

    #[test]
    fn lies_are_reported_apart() {
        let cases: [(&[u8], RequestError); 8] = [
            (b"*1048577\r\n", RequestError::ArgumentCount),
            (b"*x\r\n", RequestError::ArgumentCount),
            (b"*1\r\nGET\r\n", RequestError::ExpectedBulk(b'G')),
            (b"*1\r\n$-1\r\n", RequestError::ArgumentLength),
            (b"*1\r\n$3x\r\n", RequestError::ArgumentLength),
            (b"*1\r\n$3\r\nGETxx", RequestError::UnterminatedBulk),
            (b"*1\r\n$999999999999\r\n", RequestError::RequestTooLong(1 << 20)),
            (b"*1048576\r\n", RequestError::RequestTooLong(1 << 20)),
        ];
        for (input, error) in cases {
            assert_eq!(words(input), Err(error), "{}", input.escape_ascii());
        }
        assert_eq!(words(&vec![b'a'; INLINE_BYTES_MAX]), Err(RequestError::InlineTooLong));
    }
}
