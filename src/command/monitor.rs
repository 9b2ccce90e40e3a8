//! The lines of MONITOR: which requests have one, and what it shows.
//!
//! Invariant: a line has the format of Valkey, is printable ASCII of bounded length, and never contains a password.
//! The server decides who gets it.

use std::borrow::Cow;
use std::io::Write;

use crate::config::ARGUMENT_BYTES_MAX;
use crate::spec::{CommandId, Flags, Subject, entry};
use crate::string::versions;
use crate::users::actions::Action;
use crate::users::categories::{Categories, has_subcommands};
use annulus_core::space::Space;
use annulus_protocol::codec::resp::request::Arguments;
use annulus_protocol::message::address::Address;
use annulus_protocol::message::{Condition, ExpiryChange, Request};

/// A line of this length shows only the number of its further arguments.
const LINE_BYTES_MAX: usize = 2 << 20;

const REDACTED: &[u8] = b"(redacted)";

/// What a line says before the command.
#[derive(Clone, Copy)]
pub struct Origin {
    /// Microseconds since 1970.
    pub at_us: u64,
    pub database: Space,
    /// `None` for a script.
    pub client: Option<Address>,
}

/// Whether a command has a line. As in Valkey, malformed commands have none, and neither have those of operators,
/// among which are all that set passwords.
pub fn is_shown(id: CommandId, arguments: &Arguments<'_>) -> bool {
    let spec = entry(id);
    let is_for_operators = |categories: Categories| categories.overlaps(Categories::ADMIN);
    match (spec.subject, arguments.get(1)) {
        _ if !spec.fits(arguments.len()) => false,
        (Subject::Node(_), Some(name)) if has_subcommands(spec.name) => {
            Action::subcommand(id, name).is_some_and(|action| !is_for_operators(action.described().1))
        }
        _ => !is_for_operators(spec.group),
    }
}

/// Whether a monitor must not send this command, because it reads or writes keys or messages.
pub fn is_refused_of_monitor(id: CommandId, arguments: &Arguments<'_>) -> bool {
    let spec = entry(id);
    let uses_data = spec.flags.has(Flags::READONLY) || spec.writes() || spec.publishes();
    spec.fits(arguments.len()) && (uses_data || spec.runs_script())
}

/// Appends the line of a RESP request whose command `id` stands at the index `name_at`, behind AT and its level.
/// Without an origin, the line lacks its head.
pub fn write_command(
    out: &mut Vec<u8>,
    origin: Option<Origin>,
    id: CommandId,
    name_at: usize,
    arguments: &Arguments<'_>,
) {
    let name = entry(id).name;
    let own = arguments.behind(name_at);
    let shown = arguments.iter_from(0, 1).enumerate().map(|(index, argument)| {
        let is_secret = index > name_at
            && (name == "auth" || name == "hello" && !is_public_in_hello(&own, index - name_at));
        if is_secret { REDACTED } else { argument }
    });
    let start = out.len();
    if let Some(origin) = origin {
        write_head(out, origin);
    }
    write_arguments(out, start, arguments.len(), shown);
}

/// Whether an argument of HELLO is certainly not a user or a password, even if the command is malformed.
fn is_public_in_hello(arguments: &Arguments<'_>, index: usize) -> bool {
    let is = |at: usize, word: &[u8]| arguments[at].eq_ignore_ascii_case(word);
    if !is(1, b"2") && !is(1, b"3") {
        return false;
    }
    let mut option = 2;
    while option <= index {
        match () {
            () if is(option, b"auth") && index <= option + 2 => return index == option,
            () if is(option, b"auth") => option += 3,
            () if is(option, b"setname") => option += 2,
            () => return false,
        }
    }
    true
}

/// Appends the line of the words that [`words_of`] has returned.
pub fn write_words(out: &mut Vec<u8>, origin: Origin, words: &[Word<'_>]) {
    write_line(out, origin, words.len(), words.iter().map(AsRef::as_ref));
}

type Word<'a> = Cow<'a, [u8]>;

fn word<'a>(text: impl std::fmt::Display) -> Word<'a> {
    Cow::Owned(text.to_string().into_bytes())
}

/// The RESP command with the effect of a native request, if that has a line.
pub fn words_of<'a>(request: &Request<'a>) -> Option<Vec<Word<'a>>> {
    Some(match *request {
        Request::Ping => vec![word("PING")],
        Request::Authenticate { .. } => vec![word("AUTH"), REDACTED.into(), REDACTED.into()],
        Request::Get { key } => vec![word("GET"), key.into()],
        Request::GetRange { key, start, end } => vec![word("GETRANGE"), key.into(), word(start), word(end)],
        Request::Put { key, value, condition, expiry } => {
            let mut words = vec![word("SET"), key.into(), value.into()];
            match condition {
                Condition::Always => {}
                Condition::Absent => words.push(word("NX")),
                Condition::Present => words.push(word("XX")),
                Condition::VersionIs(version) => {
                    words[0] = word("SETV");
                    words.extend([word("IFV"), word(versions::text(version))]);
                }
            }
            match expiry {
                ExpiryChange::Clear => {}
                ExpiryChange::Keep => words.push(word("KEEPTTL")),
                ExpiryChange::At(at) => words.extend([word("PXAT"), word(at.0)]),
                ExpiryChange::AfterMs(ms) => words.extend([word("PX"), word(ms)]),
            }
            words
        }
        Request::Remove { key, condition } => match condition {
            Condition::Always | Condition::Present => vec![word("DEL"), key.into()],
            Condition::VersionIs(version) => vec![word("DELV"), key.into(), word(versions::text(version))],
            // This only tells whether the key exists.
            Condition::Absent => vec![word("EXISTS"), key.into()],
        },
        Request::Increment { key, delta } => vec![word("INCRBY"), key.into(), word(delta)],
        Request::Append { key, value } => vec![word("APPEND"), key.into(), value.into()],
        Request::Expire { key, expiry } => match expiry {
            ExpiryChange::Clear => vec![word("PERSIST"), key.into()],
            ExpiryChange::Keep => vec![word("EXISTS"), key.into()],
            ExpiryChange::At(at) => vec![word("PEXPIREAT"), key.into(), word(at.0)],
            ExpiryChange::AfterMs(ms) => vec![word("PEXPIRE"), key.into(), word(ms)],
        },
        Request::Scan { cursor, count } => vec![word("SCAN"), word(cursor), word("COUNT"), word(count)],
        Request::Stats | Request::Cluster | Request::Batch(_) => return None,
    })
}

/// Appends the line that stands in the place of dropped ones. No client's MONITOR is shown, so none can forge it.
pub fn write_gap(out: &mut Vec<u8>, origin: Origin, dropped: u64) {
    write_line(out, origin, 3, [&b"MONITOR"[..], b"DROPPED", dropped.to_string().as_bytes()].into_iter());
}

fn write_line<'w>(out: &mut Vec<u8>, origin: Origin, count: usize, words: impl Iterator<Item = &'w [u8]>) {
    let start = out.len();
    write_head(out, origin);
    write_arguments(out, start, count, words);
}

/// Appends the beginning of a line.
pub fn write_head(out: &mut Vec<u8>, Origin { at_us, database, client }: Origin) {
    // Writing to a vector cannot fail.
    let _ = write!(out, "+{}.{:06} [{} ", at_us / 1_000_000, at_us % 1_000_000, database.number());
    let _ = match client {
        Some(client) => write!(out, "{client}]"),
        None => write!(out, "lua]"),
    };
}

/// Appends the rest of the line that begins at `start`: so many words, and the line break.
pub fn write_arguments<'w>(
    out: &mut Vec<u8>,
    start: usize,
    count: usize,
    words: impl Iterator<Item = &'w [u8]>,
) {
    for (index, word) in words.enumerate() {
        if out.len() - start >= LINE_BYTES_MAX {
            let _ = write!(out, " \"... ({} more arguments)\"", count - index);
            break;
        }
        let (shown, rest) = word.split_at(word.len().min(ARGUMENT_BYTES_MAX));
        out.extend_from_slice(b" \"");
        shown.iter().for_each(|byte| write_escaped(out, *byte));
        if !rest.is_empty() {
            let _ = write!(out, "... ({} more bytes)", rest.len());
        }
        out.push(b'"');
    }
    out.extend_from_slice(b"\r\n");
}

#[inline]
fn write_escaped(out: &mut Vec<u8>, byte: u8) {
    let digit = |half: u8| b"0123456789abcdef"[usize::from(half)];
    match byte {
        b'"' | b'\\' => out.extend_from_slice(&[b'\\', byte]),
        b' '..=b'~' => out.push(byte),
        b'\n' => out.extend_from_slice(b"\\n"),
        b'\r' => out.extend_from_slice(b"\\r"),
        b'\t' => out.extend_from_slice(b"\\t"),
        0x07 => out.extend_from_slice(b"\\a"),
        0x08 => out.extend_from_slice(b"\\b"),
        _ => out.extend_from_slice(&[b'\\', b'x', digit(byte >> 4), digit(byte & 15)]),
    }
}
