//! Reads the output of MONITOR: lines such as `1700000000.123456 [0 127.0.0.1:50000] "SET" "key" "value"`.
//!
//! Invariant: every request gets exactly one reply for each of its commands, and leaves its connection fit for another
//! client. A transaction is therefore one request, and commands that take over or end a connection are skipped.
//!
//! MONITOR gives all clients of a Unix socket one address. Their commands keep their order on one connection, except
//! that each blocking command is detached from it, because the command that wakes it may be the next one.

use std::borrow::Cow;
use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use xxhash_rust::xxh3::xxh3_64;

use super::lifetimes::make_relative;
use super::lines::Lines;
use super::ordered::Calls;
use super::preload::{Survey, Use};
use super::scripts::Scripts;
use super::stand_in::StandIns;
use super::{Entry, Notes, number, seconds};
use crate::VALUE_BYTES_MAX;
use crate::load::dialect::{Recorded, push_command};

/// Commands that are not replayed. MIGRATE would write to a server that is no target.
const SKIPPED: [&str; 16] = [
    "auth",
    "hello",
    "migrate",
    "monitor",
    "psubscribe",
    "psync",
    "punsubscribe",
    "quit",
    "replconf",
    "reset",
    "shutdown",
    "ssubscribe",
    "subscribe",
    "sunsubscribe",
    "sync",
    "unsubscribe",
];
/// Subcommands of CLIENT that are not replayed: they change replies, or name connections of the recording.
const SKIPPED_OF_CLIENT: [&str; 5] = ["caching", "kill", "reply", "tracking", "unblock"];
/// A node's MONITOR shortens arguments above this length.
const SHORTENED_ABOVE: usize = 1 << 20;
/// Maximum length of all transactions whose end has not been read.
const OPEN_BYTES_MAX: usize = 64 << 20;
/// If so many clients watch keys, all are taken to.
const WATCHING_MAX: usize = 1 << 16;
/// Maximum number of connections for the blocking commands of a Unix socket.
const DETACHED_MAX: u64 = 64;

/// Whether a recording with this first line is the output of MONITOR.
pub(super) fn begins(line: &[u8]) -> bool {
    let line = unwrapped(line);
    *line == *b"OK" || split(&line, b" [").is_some_and(|(time, _)| seconds(time).is_some())
}

/// A line as MONITOR has sent it. It follows a plus if the recorder has saved the replies as they came, and is in
/// quotes after `--csv` or `--json`.
fn unwrapped(line: &[u8]) -> Cow<'_, [u8]> {
    match line {
        [b'+', rest @ ..] => rest.into(),
        [b'"', rest @ ..] if let Some((text, [])) = unquote(rest) => text.into(),
        _ => line.into(),
    }
}

/// A line.
#[derive(PartialEq, Eq, Debug)]
pub(crate) struct Line {
    pub(crate) at: Duration,
    pub(super) database: u32,
    /// A hash of the client's address; `None` for a command of a script.
    pub(crate) client: Option<u64>,
    pub(super) is_of_unix_socket: bool,
    /// Whether it was made for the stand-in of a script.
    pub(super) is_stand_in: bool,
    /// At least one.
    pub(crate) words: Vec<Vec<u8>>,
}

impl Line {
    /// The number of lines that are missing here, if it says so.
    pub(crate) fn dropped(&self) -> Option<u64> {
        let [verb, dropped, count @ ..] = &self.words[..] else { return None };
        (verb.eq_ignore_ascii_case(b"monitor") && dropped.eq_ignore_ascii_case(b"dropped"))
            .then(|| count.first().and_then(|count| number(count)).unwrap_or(1))
    }

    /// Whether a node has left out its last arguments.
    pub(crate) fn lacks_arguments(&self) -> bool {
        self.words
            .last()
            .is_some_and(|last| last.starts_with(b"... (") && last.ends_with(b" more arguments)"))
    }
}

/// A request, and the number of its commands so far.
struct Transaction {
    request: Recorded,
    commands: usize,
}

/// The state between lines.
pub(super) struct Monitor {
    stand_ins: StandIns,
    /// The transactions whose end has not been read, by client, and their length.
    open: HashMap<u64, Transaction>,
    open_bytes: usize,
    /// Number of the blocking commands that were detached.
    detached: u64,
    /// The commands of scripts, if they are wanted.
    pub(super) calls: Option<Calls>,
    /// The clients that have watched keys.
    watching: HashSet<u64>,
    /// How many times as fast as they were recorded the requests are sent.
    speed: f64,
}

impl Monitor {
    pub(super) fn new(speed: f64, scripts: Arc<Scripts>) -> Self {
        let stand_ins = StandIns::new(scripts);
        Self {
            stand_ins,
            calls: None,
            open: HashMap::new(),
            open_bytes: 0,
            detached: 0,
            watching: HashSet::new(),
            speed,
        }
    }

    /// The next request.
    pub(super) fn next(&mut self, lines: &mut Lines, notes: &mut Notes) -> Result<Option<Entry>, String> {
        while let Some(line) = self.next_to_replay(lines, notes)? {
            if let Some(entry) = self.take(line, notes) {
                return Ok(Some(entry));
            }
            if self.open_bytes > OPEN_BYTES_MAX {
                return Err(lines.fault("more than 64 MiB of commands follow a MULTI without its EXEC"));
            }
        }
        self.open.drain().for_each(|(_, open)| notes.skip("incomplete", open.commands));
        Ok(None)
    }

    fn next_to_replay(&mut self, lines: &mut Lines, notes: &mut Notes) -> Result<Option<Line>, String> {
        loop {
            if let Some(line) = self.stand_ins.pop() {
                return Ok(Some(line));
            }
            let Some(line) = next_line(lines, notes)? else {
                self.stand_ins.close(notes);
                return Ok(self.stand_ins.pop());
            };
            let has_open = line.client.is_some_and(|client| self.open.contains_key(&client));
            self.stand_ins.push(line, has_open, notes);
        }
    }

    fn take_open(&mut self, client: u64) -> Option<Transaction> {
        self.open.remove(&client).inspect(|open| self.open_bytes -= open.request.bytes.len())
    }

    /// The request that `line` completes, if any.
    fn take(&mut self, line: Line, notes: &mut Notes) -> Option<Entry> {
        if let Some(dropped) = line.dropped() {
            notes.missing = notes.missing.saturating_add(dropped);
            return None;
        }
        let is_shortened = line.lacks_arguments();
        let Line { at, database, mut client, is_of_unix_socket, is_stand_in, mut words } = line;
        make_relative(&mut words, at.as_millis() as u64);
        let waits = shorten_wait(&mut words, self.speed);
        let is_detached = waits && is_of_unix_socket;
        self.calls.iter_mut().filter(|_| client.is_none()).for_each(|calls| calls.add(database, &words));
        notes.has_unix_clients |= is_of_unix_socket;
        if is_detached {
            // No address has such a small hash.
            client = Some(self.detached % DETACHED_MAX);
            self.detached += 1;
        }
        // The commands behind the MULTI of a Unix socket may be those of other clients, and all of them have run.
        let mixed = client.filter(|_| is_of_unix_socket).and_then(|client| self.open.get(&client));
        let is_elsewhere = mixed.is_some_and(|open| open.request.database != Some(database));
        let is_mixed = mixed.is_some();
        if is_mixed && words[0].eq_ignore_ascii_case(b"discard") {
            words[0] = b"EXEC".to_vec();
        }
        let is = |place: usize, name: &str| {
            words.get(place).is_some_and(|word| word.eq_ignore_ascii_case(name.as_bytes()))
        };
        let is_end = is(0, "exec") || is(0, "discard");
        let skipped = match client {
            // The script itself is replayed.
            None => Some("of scripts"),
            Some(client) if is_shortened || is_end && !self.open.contains_key(&client) => Some("incomplete"),
            _ if is_mixed && (is(0, "multi") || is(0, "select")) => Some("incomplete"),
            _ if is(0, "client") && SKIPPED_OF_CLIENT.iter().any(|name| is(1, name)) => Some("client"),
            _ => SKIPPED.into_iter().find(|name| is(0, name)),
        };
        // Both end a transaction without running it.
        if let Some(client) = client.filter(|_| !is_mixed && (is(0, "reset") || is(0, "quit")))
            && let Some(open) = self.take_open(client)
        {
            notes.skip("incomplete", open.commands);
        }
        if let Some(kind) = skipped {
            notes.skip(kind, 1);
            return None;
        }
        let client = client?;
        let mut open = if is_elsewhere && !is_end { None } else { self.take_open(client) };
        if let Some(unfinished) = open.take_if(|_| is(0, "multi")) {
            notes.skip("incomplete", unfinished.commands);
        }
        let stays_open = is(0, "multi") || open.is_some() && !is_end;
        let database = (!is(0, "select")).then_some(database);
        let Transaction { mut request, mut commands } = open.unwrap_or(Transaction {
            request: Recorded { database, waits, is_detached, ..Recorded::default() },
            commands: 0,
        });
        // The recording has the commands of a transaction only if that has committed, so it must commit here too.
        if is(0, "watch") && self.watching.len() < WATCHING_MAX {
            self.watching.insert(client);
        } else if is(0, "multi") && (self.watching.len() == WATCHING_MAX || self.watching.remove(&client)) {
            push_command(&mut request.bytes, &["UNWATCH"]);
            request.expected.add(&["UNWATCH"]);
            commands += 1;
        }
        push_command(&mut request.bytes, &words);
        request.expected.add(&words);
        commands += 1;
        if is(0, "select") || is(0, "discard") {
            request.selects = words.get(1).and_then(|database| number(database));
        }
        if stays_open {
            self.open_bytes += request.bytes.len();
            self.open.insert(client, Transaction { request, commands });
            return None;
        }
        let place = notes.place(match is_end {
            true if is_stand_in => b"stand-in",
            true => b"multi",
            false => &words[0],
        });
        Some(Entry { at, client, place, request })
    }
}

/// Returns whether a command blocks, and divides its timeout by the `speed` of the replay.
fn shorten_wait(words: &mut [Vec<u8>], speed: f64) -> bool {
    let (place, per_second) = match &words[0].to_ascii_lowercase()[..] {
        b"blpop" | b"brpop" | b"brpoplpush" | b"blmove" | b"bzpopmin" | b"bzpopmax" => (words.len() - 1, 1.0),
        b"blmpop" | b"bzmpop" => (1, 1.0),
        b"xread" | b"xreadgroup" => {
            let mut options = words.iter().take_while(|word| !word.eq_ignore_ascii_case(b"streams"));
            let Some(place) = options.position(|word| word.eq_ignore_ascii_case(b"block")) else {
                return false;
            };
            (place + 1, 1000.0)
        }
        _ => return false,
    };
    let timeout = words.get(place).and_then(|word| str::from_utf8(word).ok()?.parse::<f64>().ok());
    if let Some(timeout) = timeout.filter(|timeout| *timeout > 0.0 && speed.to_bits() != 1_f64.to_bits()) {
        let milliseconds = (timeout / per_second / speed * 1e3).ceil().max(1.0);
        words[place] = (milliseconds * per_second / 1e3).to_string().into_bytes();
    }
    true
}

fn next_line(lines: &mut Lines, notes: &mut Notes) -> Result<Option<Line>, String> {
    while let Some(text) = lines.next()? {
        let text = unwrapped(text);
        if *text == *b"OK" {
            continue;
        }
        match parse(&text) {
            Some(line) => return Ok(Some(line)),
            None if lines.may_be_cut() => notes.skip("incomplete", 1),
            None => {
                return Err(lines.fault(r#"expected a line of MONITOR, as in 1.5 [0 host:1] "GET" "key""#));
            }
        }
    }
    Ok(None)
}

/// Tells `survey` of the keys in the next line, and returns the time of that line. MONITOR shows no replies, so every
/// read of a string is taken for a hit.
pub(super) fn survey(lines: &mut Lines, survey: &mut Survey<'_>) -> Result<Option<Duration>, String> {
    let Some(Line { at, database, words, .. }) = next_line(lines, &mut Notes::default())? else {
        return Ok(None);
    };
    // The use, and the distance between the arguments that it concerns.
    let (used, step) = match &words[0].to_ascii_lowercase()[..] {
        b"get" | b"getex" | b"getdel" | b"getset" | b"getrange" | b"strlen" => (Use::Finds(None), usize::MAX),
        b"mget" => (Use::Finds(None), 1),
        b"incr" | b"decr" | b"incrby" | b"decrby" | b"incrbyfloat" => (Use::Counts, usize::MAX),
        b"set" | b"setex" | b"psetex" | b"setnx" | b"append" => (Use::Other, usize::MAX),
        b"mset" | b"msetnx" => (Use::Other, 2),
        b"del" | b"unlink" => (Use::Other, 1),
        // These work on any key or none. The commands that a script calls have lines of their own.
        b"exists" | b"touch" | b"type" | b"ttl" | b"pttl" | b"expire" | b"pexpire" | b"expireat"
        | b"pexpireat" | b"persist" | b"watch" | b"eval" | b"evalsha" | b"eval_ro" | b"evalsha_ro" => {
            return Ok(Some(at));
        }
        _ => (Use::Particular, usize::MAX),
    };
    words[1..].iter().step_by(step).for_each(|key| survey.note(database, key, used));
    Ok(Some(at))
}

/// The bytes before and after the first `separator`.
fn split<'a>(bytes: &'a [u8], separator: &[u8]) -> Option<(&'a [u8], &'a [u8])> {
    let at = bytes.windows(separator.len()).position(|window| window == separator)?;
    Some((&bytes[..at], &bytes[at + separator.len()..]))
}

pub(crate) fn parse(text: &[u8]) -> Option<Line> {
    let (time, rest) = split(text, b" [")?;
    let (origin, mut rest) = split(rest, b"] \"")?;
    let (database, client) = split(origin, b" ")?;
    let mut words = Vec::new();
    let mut room = VALUE_BYTES_MAX;
    loop {
        let (word, behind) = unquote(rest)?;
        let word = at_full_length(word, room)?;
        room = room.checked_sub(word.len())?;
        words.push(word);
        if behind.is_empty() {
            let is_of_unix_socket = client.starts_with(b"unix:") || client.starts_with(b"/");
            let client = (client != b"lua").then(|| xxh3_64(client));
            return Some(Line {
                at: seconds(time)?,
                database: number(database)?,
                client,
                is_of_unix_socket,
                is_stand_in: false,
                words,
            });
        }
        rest = behind.strip_prefix(b" \"")?;
    }
}

/// The word whose opening quote is before `text`, and the bytes behind its closing one.
fn unquote(mut text: &[u8]) -> Option<(Vec<u8>, &[u8])> {
    let mut word = Vec::new();
    loop {
        let (plain, special) = text.split_at(text.iter().position(|byte| b"\"\\".contains(byte))?);
        word.extend_from_slice(plain);
        let digit = |digit: &u8| char::from(*digit).to_digit(16).map(|digit| digit as u8);
        let (byte, behind) = match special {
            [b'"', behind @ ..] => return Some((word, behind)),
            [_, b'x', high, low, behind @ ..] => (digit(high)? << 4 | digit(low)?, behind),
            [_, letter, behind @ ..] => {
                (b"\\\"\n\r\t\x07\x08"[br#"\"nrtab"#.iter().position(|known| known == letter)?], behind)
            }
            _ => return None,
        };
        word.push(byte);
        text = behind;
    }
}

/// Fills up a word that ends in `... (N more bytes)`; `None` if it would be longer than `room`.
fn at_full_length(mut word: Vec<u8>, room: usize) -> Option<Vec<u8>> {
    let note = word
        .get(SHORTENED_ABOVE..)
        .and_then(|tail| tail.strip_prefix(b"... (")?.strip_suffix(b" more bytes)"));
    if let Some(more) = note.and_then(number::<usize>) {
        word.truncate(SHORTENED_ABOVE);
        word.resize(SHORTENED_ABOVE.checked_add(more).filter(|length| *length <= room)?, b'x');
    }
    Some(word)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_is_read_to_the_byte() {
        let line = parse(br#"17.000250 [3 [::1]:5000] "SET" "a\"] \"\\" "\x00\xFf\r\n\t\a\b" """#).unwrap();
        assert_eq!((line.at, line.database), (Duration::from_micros(17_000_250), 3));
        assert_eq!(line.words, [&b"SET"[..], b"a\"] \"\\", b"\0\xff\r\n\t\x07\x08", b""]);
        for text in
            [r#"1 [0 a] "GET" "k"#, r#"1 [0 a] "\x0""#, r#"1 [0 a] "a""b""#, r#"x [0 a] "a""#, "1 [0 a]"]
        {
            assert_eq!(parse(text.as_bytes()), None, "{text}");
        }
    }

    #[test]
    fn a_shortened_argument_gets_its_length_back() {
        let line =
            |more: u64| format!(r#"1.0 [0 a] "SET" "k" "{}... ({more} more bytes)""#, "v".repeat(1 << 20));
        assert_eq!(parse(line(500).as_bytes()).unwrap().words[2].len(), (1 << 20) + 500);
        assert_eq!(parse(line(u64::MAX).as_bytes()), None);
        assert_eq!(parse(br#"1.0 [0 a] "a... (5 more bytes)""#).unwrap().words, [b"a... (5 more bytes)"]);
    }
}
