//! RESP, the protocol of Redis, in its versions 2 and 3: commands as arrays of bulk strings.
//!
//! Invariant: a reply is complete only with its last byte, and each of its complete elements is parsed once. The
//! pushes and attributes of version 3 answer nothing, and count toward the length of the reply behind them.

use std::collections::VecDeque;
use std::time::Duration;

use annulus_core::types::Level;

use super::expected::{Expected, Meaning, Step};
use super::redirection::is_turned_away;
use super::{Dialect, Malformed, Outcome, Recorded, Reply, Request, decimal_line, line_bytes, push_decimal};

/// The dialect with its consistency level, and the number of replicas for WAIT after each write.
#[derive(Clone, Default)]
pub(crate) struct Resp {
    level: Option<Level>,
    /// The user that has the password, unless it is the default one.
    user: Option<String>,
    wait: Option<u8>,
    /// The outstanding replies, unless each operation is one GET, SET, DEL or INCR.
    expected: VecDeque<Step>,
    /// Whether a command of the last operation in `expected` may have run.
    has_run: bool,
    /// The selected database.
    database: u32,
    is_version_3: bool,
    parsed: Parsed,
}

/// How far the replies of the oldest operation have been parsed.
#[derive(Clone, Copy, Default)]
struct Parsed {
    bytes: usize,
    /// The elements that the current reply still lacks, and those of a push or an attribute.
    missing: usize,
    ignored: usize,
    step: Option<Step>,
    /// The outcomes of the elements of the current reply, and those of the complete replies.
    elements: Outcomes,
    replies: Outcomes,
    has_run: bool,
}

/// A set of outcomes.
#[derive(Clone, Copy, Default)]
struct Outcomes(u8);

impl Outcomes {
    const fn add(&mut self, outcome: Outcome) {
        self.0 |= 1 << outcome as u8;
    }

    const fn has(self, outcome: Outcome) -> bool {
        self.0 & 1 << outcome as u8 != 0
    }

    /// An error, or else the `first` outcome if it is in the set, or else any read.
    const fn summed(self, first: Outcome) -> Outcome {
        match self {
            _ if self.has(Outcome::Error) => Outcome::Error,
            _ if self.has(first) => first,
            _ if self.has(Outcome::Hit) => Outcome::Hit,
            _ if self.has(Outcome::Miss) => Outcome::Miss,
            _ => Outcome::Stored,
        }
    }
}

impl Resp {
    /// The same dialect for this user.
    pub(crate) fn of_user(self, user: Option<&str>) -> Self {
        Self { user: user.map(String::from), ..self }
    }

    /// The same dialect in this database, and possibly in version 3.
    pub(crate) fn in_database(self, database: u32, is_version_3: bool) -> Self {
        Self { database, is_version_3, ..self }
    }

    pub(crate) fn new(level: Option<Level>, wait: Option<u8>) -> Self {
        Self { level, wait, ..Self::default() }
    }

    /// Appends a write whose value expires after `ttl`.
    pub(crate) fn encode_expiring(&mut self, key: &[u8], value: &[u8], ttl: Duration, output: &mut Vec<u8>) {
        push_command(
            output,
            &[b"SET", key, value, b"PX", itoa::Buffer::new().format(ttl.as_millis()).as_bytes()],
        );
        if let Some(replicas) = self.wait {
            self.add_wait(replicas, true, output);
        }
    }

    /// Goes on with the replies of the oldest operation, which count as one.
    fn replies(&mut self, bytes: &[u8]) -> Result<Option<Reply>, Malformed> {
        loop {
            let rest = &bytes[self.parsed.bytes..];
            let Some((length, children, usual)) = element(rest)? else { return Ok(None) };
            let (text, behind) = rest.split_at(length);
            if self.parsed.ignored > 0 || matches!(text[0], b'>' | b'|') {
                let Some(is_ignored) = self.is_ignored(text[0], behind)? else { return Ok(None) };
                if is_ignored {
                    self.parsed.ignored = self.parsed.ignored.saturating_sub(1) + children;
                    self.parsed.bytes += length;
                    continue;
                }
            }
            let is_nested = self.parsed.missing > 0;
            let step = match self.parsed.step {
                Some(step) if is_nested => step,
                _ => self.begin_reply(text, children, usual),
            };
            let parsed = &mut self.parsed;
            parsed.bytes += length;
            let outcome = match step.meaning {
                Meaning::Exec(_) => continue,
                meaning if !is_nested && children == 0 => meaning.judge(text, usual, false),
                meaning => {
                    parsed.missing = parsed.missing.saturating_sub(1) + children;
                    if children == 0 {
                        parsed.elements.add(meaning.judge(text, usual, true));
                    }
                    if parsed.missing > 0 {
                        continue;
                    }
                    let first = if meaning == Meaning::EachKey { Outcome::Miss } else { Outcome::Hit };
                    std::mem::take(&mut parsed.elements).summed(first)
                }
            };
            parsed.replies.add(outcome);
            if step.is_last {
                let Parsed { bytes, replies, has_run, .. } = std::mem::take(parsed);
                self.has_run = has_run;
                return Ok(Some(Reply { bytes, outcome: replies.summed(Outcome::Miss), answers: None }));
            }
        }
    }

    /// Whether an element of this `kind` is part of a push or an attribute; `None` until the bytes `behind` it tell.
    #[cold]
    fn is_ignored(&self, kind: u8, behind: &[u8]) -> Result<Option<bool>, Malformed> {
        if self.parsed.ignored > 0 || kind == b'|' {
            return Ok(Some(true));
        }
        if self.parsed.missing > 0 {
            return Ok(Some(false));
        }
        if self.expected.front().is_none_or(|step| step.meaning != Meaning::Subscription) {
            return Ok(Some(true));
        }
        Ok(element(behind)?.map(|(length, ..)| !behind[..length].ends_with(b"subscribe\r\n")))
    }

    /// Takes the step of the reply that begins with the element `text`. It stays that of an `EXEC` only if the
    /// elements of the reply match the steps that follow.
    #[inline(always)]
    fn begin_reply(&mut self, text: &[u8], children: usize, usual: Outcome) -> Step {
        let mut step = self.expected.pop_front().unwrap_or(Step::ONLY);
        match step.meaning {
            Meaning::Inert => {}
            Meaning::Replicas => self.count_replicas(text),
            meaning => {
                self.parsed.has_run |= usual != Outcome::Error || !is_turned_away(text);
                if let Meaning::Exec(queued) = meaning
                    && (children != queued as usize || queued == 0)
                {
                    step = Step { meaning: Meaning::Write, ..self.skip(queued).unwrap_or(step) };
                }
            }
        }
        self.parsed.step = Some(step);
        step
    }

    /// Removes the steps of a transaction that has not run, and returns the last one.
    #[cold]
    fn skip(&mut self, queued: u32) -> Option<Step> {
        self.expected.drain(..queued as usize).next_back()
    }

    /// Fails the operation if the reply to its WAIT has too few replicas.
    #[inline(never)]
    fn count_replicas(&mut self, text: &[u8]) {
        let replicas = str::from_utf8(&text[1..]).ok().and_then(|it| it.trim_end().parse::<u64>().ok());
        if replicas < self.wait.map(u64::from) {
            self.parsed.replies.add(Outcome::Error);
        }
    }

    /// Appends the WAIT behind a write, and notes the replies of a request.
    fn add_wait(&mut self, replicas: u8, is_write: bool, output: &mut Vec<u8>) {
        self.expected.push_back(Step { is_last: !is_write, ..Step::ONLY });
        if is_write {
            // The timeout is in milliseconds.
            push_command(output, &["WAIT", itoa::Buffer::new().format(replicas), "1000"]);
            self.expected.push_back(Step { meaning: Meaning::Replicas, is_last: true });
        }
    }
}

impl Dialect for Resp {
    // `$64\r\n` and a line end.
    const REPLY_OVERHEAD_BYTES: usize = 7;

    fn greet(&mut self, password: Option<&[u8]>, output: &mut Vec<u8>) -> usize {
        match (&self.user, password) {
            (Some(user), Some(password)) => push_command(output, &[b"AUTH", user.as_bytes(), password]),
            (None, Some(password)) => push_command(output, &[b"AUTH", password]),
            (_, None) => {}
        }
        if let Some(level) = self.level {
            push_command(output, &["CONSISTENCY", level.name()]);
        }
        if self.is_version_3 {
            push_command(output, &["HELLO", "3"]);
        }
        if self.database > 0 {
            push_command(output, &["SELECT", itoa::Buffer::new().format(self.database)]);
        }
        let sent = [password.is_some(), self.level.is_some(), self.is_version_3, self.database > 0];
        sent.into_iter().map(usize::from).sum()
    }

    fn encode(&mut self, request: Request<'_>, output: &mut Vec<u8>) {
        let (command, key): (&[u8], _) = match request {
            Request::Get { key } => (b"*2\r\n$3\r\nGET\r\n", key),
            Request::Set { key, .. } => (b"*3\r\n$3\r\nSET\r\n", key),
            Request::Delete { key } => (b"*2\r\n$3\r\nDEL\r\n", key),
            Request::Increment { key } => (b"*2\r\n$4\r\nINCR\r\n", key),
        };
        output.extend_from_slice(command);
        push_bulk(output, key);
        if let Request::Set { value, .. } = request {
            push_bulk(output, value);
        }
        if let Some(replicas) = self.wait {
            self.add_wait(replicas, !matches!(request, Request::Get { .. }), output);
        }
    }

    #[inline]
    fn expect(&mut self, expected: &Expected) {
        let meanings = &expected.meanings[..];
        for (place, &meaning) in meanings.iter().enumerate() {
            self.expected.push_back(Step { meaning, is_last: place + 1 == meanings.len() });
        }
    }

    fn push_asking(&mut self, outstanding: usize, output: &mut Vec<u8>) {
        // Plain requests have no steps, but theirs must precede this one.
        let without_steps = outstanding - self.expected.iter().filter(|step| step.is_last).count();
        self.expected.extend(std::iter::repeat_n(Step::ONLY, without_steps));
        self.expected.push_back(Step { meaning: Meaning::Inert, is_last: false });
        push_command(output, &["ASKING"]);
    }

    fn has_run_in_part(&self) -> bool {
        self.has_run
    }

    fn pass(&mut self, recorded: &Recorded, output: &mut Vec<u8>) {
        let other = recorded.database.filter(|database| *database != self.database);
        if let Some(database) = other {
            push_command(output, &["SELECT", itoa::Buffer::new().format(database)]);
            self.expected.push_back(Step { meaning: Meaning::Inert, is_last: false });
        }
        output.extend_from_slice(&recorded.bytes);
        self.database = recorded.selects.or(other).unwrap_or(self.database);
        self.expect(&recorded.expected);
    }

    fn forget_beginning(&mut self) -> usize {
        let is_needed = self.parsed.replies.has(Outcome::Error) || self.parsed.elements.has(Outcome::Error);
        if is_needed { 0 } else { std::mem::take(&mut self.parsed.bytes) }
    }

    fn describe(&self, reply: &[u8]) -> String {
        let error = from_first_error(reply);
        let mut lines = if error.is_empty() { reply } else { error }
            .trim_ascii_end()
            .split(|&byte| byte == b'\r')
            .map(|line| String::from_utf8_lossy(line.trim_ascii()));
        match self.wait {
            Some(wanted) if error.is_empty() => {
                let replicas = lines.next_back().unwrap_or_default();
                let having = replicas.trim_start_matches(':');
                format!("WAIT: {having} of {wanted} replicas have the write; has the target so many?")
            }
            _ if error.starts_with(b"!") => format!("-{}", lines.nth(1).unwrap_or_default()),
            _ => lines.next().unwrap_or_default().into_owned(),
        }
    }

    #[inline]
    fn reply(&mut self, bytes: &[u8]) -> Result<Option<Reply>, Malformed> {
        // Most replies are one element, which needs no state.
        if self.parsed.bytes == 0 && self.parsed.step.is_none() && self.parsed.ignored == 0 {
            let Some((length, children, usual)) = element(bytes)? else { return Ok(None) };
            let step = self.expected.front().copied().unwrap_or(Step::ONLY);
            if children == 0 && step.is_last && usual != Outcome::Error && !matches!(bytes[0], b'>' | b'|') {
                self.expected.pop_front();
                let outcome = step.meaning.judge(&bytes[..length], usual, false);
                return Ok(Some(Reply { bytes: length, outcome, answers: None }));
            }
        }
        self.replies(bytes)
    }
}

/// The length of a complete element without the elements in it, the number of those, and its outcome as a reply.
#[inline(always)]
pub(crate) fn element(bytes: &[u8]) -> Result<Option<(usize, usize, Outcome)>, Malformed> {
    let Some((&kind, rest)) = bytes.split_first() else { return Ok(None) };
    let line = |outcome| Ok(line_bytes(bytes).map(|length| (length, 0, outcome)));
    match kind {
        b'$' | b'*' if rest.first() == Some(&b'-') => line(Outcome::Miss),
        b'$' | b'=' | b'!' => {
            let outcome = if kind == b'!' { Outcome::Error } else { Outcome::Hit };
            let whole =
                decimal_line(rest)?.map(|(value_bytes, head)| (1 + head + value_bytes + 2, 0, outcome));
            Ok(whole.filter(|(length, ..)| *length <= bytes.len()))
        }
        b'*' | b'~' | b'%' | b'>' | b'|' => Ok(decimal_line(rest)?.map(|(count, head)| {
            let outcome = if count == 0 { Outcome::Miss } else { Outcome::Hit };
            (1 + head, count << u8::from(matches!(kind, b'%' | b'|')), outcome)
        })),
        // The usual statuses need no search for their end.
        b'+' if rest.first_chunk() == Some(b"OK\r\n") => Ok(Some((5, 0, Outcome::Stored))),
        b'+' if rest.first_chunk() == Some(b"QUEUED\r\n") => Ok(Some((9, 0, Outcome::Stored))),
        b'_' => line(Outcome::Miss),
        b'+' | b':' | b'#' | b'(' => line(Outcome::Stored),
        b',' => line(Outcome::Hit),
        b'-' => line(Outcome::Error),
        _ => Err(Malformed),
    }
}

/// The rest of `replies` from the first error in them on.
pub(super) fn from_first_error(mut replies: &[u8]) -> &[u8] {
    while !matches!(replies, [b'-' | b'!', ..])
        && let Ok(Some((length, ..))) = element(replies)
    {
        replies = &replies[length..];
    }
    replies
}

/// Appends the line that begins an array or a bulk string.
pub(crate) fn push_head(output: &mut Vec<u8>, kind: u8, length: usize) {
    output.push(kind);
    push_decimal(output, length);
    output.extend_from_slice(b"\r\n");
}

/// Appends a bulk string.
pub(crate) fn push_bulk(output: &mut Vec<u8>, bytes: &[u8]) {
    push_head(output, b'$', bytes.len());
    output.extend_from_slice(bytes);
    output.extend_from_slice(b"\r\n");
}

/// Appends a command.
pub(crate) fn push_command(output: &mut Vec<u8>, words: &[impl AsRef<[u8]>]) {
    push_head(output, b'*', words.len());
    words.iter().for_each(|word| push_bulk(output, word.as_ref()));
}

#[cfg(test)]
mod tests {
    use super::super::tests::outcomes_split_at;
    use super::*;

    fn expected(commands: &str) -> Expected {
        let mut expected = Expected::default();
        commands.split(';').for_each(|command| expected.add(&command.split(' ').collect::<Vec<_>>()));
        expected
    }

    /// Checks the outcome of each operation, whose replies have `/` for their line ends, wherever a read ends.
    fn assert_outcomes(operations: &[(&str, &str, Outcome)]) {
        let stream: String = operations.iter().map(|(_, replies, _)| replies.replace('/', "\r\n")).collect();
        for split in 0..=stream.len() {
            let mut resp = Resp::default();
            operations.iter().for_each(|(commands, ..)| resp.expect(&expected(commands)));
            let outcomes = outcomes_split_at(resp, stream.as_bytes(), split);
            assert_eq!(outcomes.len(), operations.len());
            for (operation, outcome) in operations.iter().zip(outcomes) {
                assert_eq!(outcome, operation.2, "{operation:?}");
            }
        }
    }

    #[test]
    fn an_operation_misses_if_any_of_its_reads_does() {
        assert_outcomes(&[
            ("MGET a b", "*2/$1/x/$-1/", Outcome::Miss),
            ("HMGET a f g", "*2/$1/x/$-1/", Outcome::Hit),
            ("GET a;GET b", "$-1/$1/x/", Outcome::Miss),
            ("GET a;EXPIRE a 9", "$1/x/:1/", Outcome::Hit),
            ("AT one DURABLE EXISTS a", ":0/", Outcome::Miss),
            ("SET a b NX;DEL a", "$-1/:1/", Outcome::Stored),
            ("MULTI;TYPE a;INCR b;EXEC", "+OK/+QUEUED/+QUEUED/*2/+none/:1/", Outcome::Miss),
            ("MULTI;INCR a;EXEC;GET a", "+OK/+QUEUED/*1/:1/$1/1/", Outcome::Hit),
            ("MULTI;GET a;EXEC", "+OK/+QUEUED/*-1/", Outcome::Stored),
            ("MULTI;EXEC", "+OK/*0/", Outcome::Stored),
            ("MULTI;TTL a;DISCARD", "+OK/+QUEUED/+OK/", Outcome::Stored),
        ]);
    }

    #[test]
    fn pushes_and_attributes_answer_nothing() {
        assert_outcomes(&[
            ("GET a", ">2/$10/invalidate/*1/$1/a/_/", Outcome::Miss),
            ("GET a;SET a b", ">0/$1/x/>2/$10/invalidate/_/+OK/", Outcome::Hit),
            ("MGET a b", "|1/+ttl/_/*2/$1/x/|1/+ttl/_/$1/y/", Outcome::Hit),
            ("SUBSCRIBE a b", ">2/$9/subscribe/:1/>2/$7/message/+x/>2/$9/subscribe/:2/", Outcome::Stored),
            ("GET a", "_/", Outcome::Miss),
        ]);
    }

    #[test]
    fn an_operation_has_run_in_part_unless_all_its_commands_were_turned_away() {
        for (commands, replies, has_run) in [
            ("GET a", "-MOVED 1 a:1/", false),
            ("PING;INCR a;GET a", "+PONG/-MOVED 1 a:1/-MOVED 1 a:1/", false),
            ("MULTI;INCR a;EXEC", "+OK/-MOVED 1 a:1/-EXECABORT no/", false),
            ("MULTI;INCR a;EXEC", "+OK/+QUEUED/-MOVED 1 a:1/", false),
            ("INCR a;GET a", ":1/-MOVED 1 a:1/", true),
            ("GET a;INCR b", "-MOVED 1 a:1/:1/", true),
            ("MULTI;INCR a;EXEC;GET a", "+OK/+QUEUED/*1/:1/-MOVED 1 a:1/", true),
        ] {
            let mut resp = Resp::default();
            resp.expect(&expected(commands));
            let reply = resp.reply(replies.replace('/', "\r\n").as_bytes()).unwrap().unwrap();
            assert_eq!((reply.outcome, resp.has_run_in_part()), (Outcome::Error, has_run), "{replies}");
        }
    }

    #[test]
    fn the_reply_to_asking_belongs_to_the_request_behind_it() {
        let stream = b"+OK\r\n+OK\r\n$1\r\na\r\n$-1\r\n+OK\r\n$-1\r\n+OK\r\n";
        for split in 0..=stream.len() {
            let mut resp = Resp::default();
            for outstanding in [1, 3] {
                resp.push_asking(outstanding, &mut Vec::new());
            }
            let expected = [Outcome::Stored, Outcome::Hit, Outcome::Miss, Outcome::Miss, Outcome::Stored];
            assert_eq!(outcomes_split_at(resp, stream, split), expected);
        }
    }

    #[test]
    fn requests_to_the_byte() {
        let mut output = Vec::new();
        let mut resp = Resp::default();
        let key = b"key:1";
        assert_eq!(resp.greet(None, &mut output), 0);
        assert_eq!(resp.greet(Some(b"secret"), &mut output), 1);
        resp.encode(Request::Get { key }, &mut output);
        resp.encode(Request::Set { key, value: b"0123456789" }, &mut output);
        resp.encode(Request::Delete { key }, &mut output);
        resp.encode(Request::Increment { key }, &mut output);
        let expected = [
            &b"*2\r\n$4\r\nAUTH\r\n$6\r\nsecret\r\n"[..],
            b"*2\r\n$3\r\nGET\r\n$5\r\nkey:1\r\n",
            b"*3\r\n$3\r\nSET\r\n$5\r\nkey:1\r\n$10\r\n0123456789\r\n",
            b"*2\r\n$3\r\nDEL\r\n$5\r\nkey:1\r\n",
            b"*2\r\n$4\r\nINCR\r\n$5\r\nkey:1\r\n",
        ];
        assert_eq!(output, expected.concat());
    }

    #[test]
    fn replies_split_at_every_byte() {
        let stream = b"$3\r\nabc\r\n+OK\r\n$-1\r\n-ERR no\r\n$0\r\n\r\n_\r\n$4\r\n\r\n\r\n\r\n:1\r\n\
            *3\r\n$1\r\na\r\n*1\r\n:5\r\n$-1\r\n";
        let expected = [
            Outcome::Hit,
            Outcome::Stored,
            Outcome::Miss,
            Outcome::Error,
            Outcome::Hit,
            Outcome::Miss,
            Outcome::Hit,
            Outcome::Stored,
            Outcome::Hit,
        ];
        for split in 0..=stream.len() {
            assert_eq!(outcomes_split_at(Resp::default(), stream, split), expected);
        }
    }

    #[test]
    fn the_replies_of_an_operation_are_one_and_fail_with_any_error_in_them() {
        let failed = b"+OK\r\n+QUEUED\r\n*2\r\n$2\r\n-a\r\n-WRONGTYPE no\r\n";
        let stream = [&b"+OK\r\n$1\r\na\r\n"[..], failed, b"-ERR no\r\n:1\r\n", b"$-1\r\n"].concat();
        for split in 0..=stream.len() {
            let mut resp = Resp::default();
            for commands in ["SET a b;GET a", "MULTI;GET a;EXEC", "NO;INCR a", "GET a"] {
                resp.expect(&expected(commands));
            }
            let expected = [Outcome::Hit, Outcome::Error, Outcome::Error, Outcome::Miss];
            assert_eq!(outcomes_split_at(resp, &stream, split), expected);
        }
        assert_eq!(Resp::default().describe(failed), "-WRONGTYPE no");
    }

    #[test]
    fn version_3_has_further_kinds() {
        let stream = b"%1\r\n+a\r\n~2\r\n,1.5\r\n#t\r\n=5\r\ntxt:a\r\n_\r\n*1\r\n!2\r\nno\r\n";
        for split in 0..=stream.len() {
            let expected = [Outcome::Hit, Outcome::Hit, Outcome::Miss, Outcome::Error];
            assert_eq!(outcomes_split_at(Resp::default(), stream, split), expected);
        }
    }

    #[test]
    fn the_elements_of_an_earlier_read_are_not_parsed_again() {
        let mut resp = Resp::default();
        assert_eq!(resp.reply(b"*2\r\n:1\r\n$1"), Ok(None));
        assert_eq!(resp.reply(b"????????$1\r\na\r\n").unwrap().unwrap().bytes, 15);
        assert_eq!((resp.reply(b"*2\r\n:1\r\n$1"), resp.forget_beginning()), (Ok(None), 8));
        assert_eq!(resp.reply(b"$1\r\na\r\n").unwrap().unwrap().bytes, 7);
    }

    #[test]
    fn other_bytes_are_malformed() {
        assert_eq!(Resp::default().reply(b"ERROR\r\n"), Err(Malformed));
        assert_eq!(Resp::default().reply(b"$x\r\n"), Err(Malformed));
        assert_eq!(Resp::default().reply(b"*1\r\n?\r\n"), Err(Malformed));
    }

    #[test]
    fn an_error_is_described_by_its_line() {
        assert_eq!(Resp::default().describe(b"-OOM no room\r\n"), "-OOM no room");
        let waits = Resp::new(None, Some(2));
        assert_eq!(waits.describe(b"-OOM no room\r\n:0\r\n"), "-OOM no room");
        assert!(waits.describe(b"+OK\r\n:0\r\n").starts_with("WAIT: 0 of 2 replicas"));
    }

    #[test]
    fn a_write_and_its_wait_are_one() {
        let mut resp = Resp::new(Some(Level::One), Some(2));
        let mut output = Vec::new();
        assert_eq!(resp.greet(None, &mut output), 1);
        resp.encode(Request::Set { key: b"k", value: b"v" }, &mut output);
        resp.encode(Request::Get { key: b"k" }, &mut output);
        let expected = [
            &b"*2\r\n$11\r\nCONSISTENCY\r\n$3\r\none\r\n"[..],
            b"*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$1\r\nv\r\n*3\r\n$4\r\nWAIT\r\n$1\r\n2\r\n$4\r\n1000\r\n",
            b"*2\r\n$3\r\nGET\r\n$1\r\nk\r\n",
        ];
        assert_eq!(output, expected.concat());
        let stream = b"+OK\r\n:2\r\n$1\r\nv\r\n+OK\r\n:1\r\n-ERR no\r\n:2\r\n-ERR no\r\n";
        let expected = [Outcome::Stored, Outcome::Hit, Outcome::Error, Outcome::Error, Outcome::Error];
        for split in 0..=stream.len() {
            let mut resp = Resp::new(Some(Level::One), Some(2));
            let set = Request::Set { key: b"k", value: b"v" };
            let get = Request::Get { key: b"k" };
            [set, get, set, set, get].into_iter().for_each(|request| resp.encode(request, &mut Vec::new()));
            assert_eq!(outcomes_split_at(resp, stream, split), expected);
        }
    }
}
