//! RESP, the protocol of Redis, in its versions 2 and 3: commands as arrays of bulk strings.
//!
//! Invariant: a reply is complete only with its last byte, and each of its complete elements is parsed once.

use std::collections::VecDeque;

use annulus_core::types::Level;

use super::{Dialect, Malformed, Outcome, Recorded, Reply, Request, decimal_line, line_bytes, push_decimal};

/// The dialect with its consistency level, the number of replicas for WAIT after each write, and the state of the
/// greeting.
#[derive(Clone, Default)]
pub(crate) struct Resp {
    level: Option<Level>,
    /// The user that has the password, unless it is the default one.
    user: Option<String>,
    wait: Option<u8>,
    /// Number of missing replies to the greeting.
    greetings: usize,
    /// Number of replies to each outstanding operation that was encoded elsewhere.
    expected: VecDeque<usize>,
    /// The selected database.
    database: u32,
    is_version_3: bool,
    parsed: Parsed,
}

/// How far the replies of the oldest operation have been parsed.
#[derive(Clone, Copy, Default)]
struct Parsed {
    bytes: usize,
    /// Number of replies that have begun, and of the elements that the last one still lacks.
    replies: usize,
    missing: usize,
    /// That of the last reply, or an error if any has contained one.
    outcome: Option<Outcome>,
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

    /// Goes on with so many replies, which count as one.
    #[inline]
    fn replies(&mut self, bytes: &[u8], replies: usize) -> Result<Option<Reply>, Malformed> {
        let parsed = &mut self.parsed;
        while parsed.missing > 0 || parsed.replies < replies {
            let Some((length, children, outcome)) = element(&bytes[parsed.bytes..])? else { return Ok(None) };
            let is_first = parsed.missing == 0;
            if outcome == Outcome::Error || is_first && parsed.outcome != Some(Outcome::Error) {
                parsed.outcome = Some(outcome);
            }
            parsed.replies += usize::from(is_first);
            parsed.missing = parsed.missing.saturating_sub(1) + children;
            parsed.bytes += length;
        }
        let Parsed { bytes, outcome, .. } = std::mem::take(parsed);
        Ok(Some(Reply { bytes, outcome: outcome.unwrap_or(Outcome::Stored), answers: None }))
    }

    /// Parses the reply to a write, which has a length of `first_bytes`, and to the WAIT after it.
    fn waited(&self, bytes: &[u8], first_bytes: usize, outcome: Outcome) -> Result<Option<Reply>, Malformed> {
        let rest = &bytes[first_bytes..];
        let Some(replicas_bytes) = line_bytes(rest) else { return Ok(None) };
        let number = rest[..replicas_bytes].strip_prefix(b":").ok_or(Malformed)?;
        let number = number.trim_ascii_end().iter().try_fold(0_u64, |sum, byte| {
            let digit = byte.is_ascii_digit().then(|| u64::from(byte - b'0'))?;
            sum.checked_mul(10)?.checked_add(digit)
        });
        let enough = number.ok_or(Malformed)? >= u64::from(self.wait.unwrap_or(0));
        let outcome = if enough { outcome } else { Outcome::Error };
        Ok(Some(Reply { bytes: first_bytes + replicas_bytes, outcome, answers: None }))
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
        self.greetings = sent.into_iter().map(usize::from).sum();
        self.greetings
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
        if let Some(replicas) = self.wait.filter(|_| !matches!(request, Request::Get { .. })) {
            // The timeout is in milliseconds.
            push_command(output, &["WAIT", itoa::Buffer::new().format(replicas), "1000"]);
        }
    }

    fn expect(&mut self, replies: usize) {
        self.expected.push_back(replies);
    }

    fn pass(&mut self, recorded: &Recorded, output: &mut Vec<u8>) {
        let other = recorded.database.filter(|database| *database != self.database);
        if let Some(database) = other {
            push_command(output, &["SELECT", itoa::Buffer::new().format(database)]);
        }
        output.extend_from_slice(&recorded.bytes);
        self.database = recorded.selects.or(other).unwrap_or(self.database);
        self.expect(recorded.replies + usize::from(other.is_some()));
    }

    fn forget_beginning(&mut self) -> usize {
        let is_needed = self.parsed.outcome == Some(Outcome::Error);
        if is_needed { 0 } else { std::mem::take(&mut self.parsed.bytes) }
    }

    fn describe(&self, reply: &[u8]) -> String {
        let reply = if self.wait.is_some() { reply } else { from_first_error(reply) };
        let mut lines =
            reply.split(|&byte| byte == b'\r').map(|line| String::from_utf8_lossy(line.trim_ascii()));
        let first = lines.next().unwrap_or_default();
        match (self.wait, lines.next()) {
            (Some(wanted), Some(replicas)) if !first.starts_with('-') => {
                let having = replicas.trim_start_matches(':');
                format!("WAIT: {having} of {wanted} replicas have the write; has the target so many?")
            }
            _ => first.into_owned(),
        }
    }

    fn reply(&mut self, bytes: &[u8]) -> Result<Option<Reply>, Malformed> {
        let Some(reply) = self.replies(bytes, self.expected.front().copied().unwrap_or(1))? else {
            return Ok(None);
        };
        if self.greetings > 0 {
            self.greetings -= 1;
        } else if self.expected.pop_front().is_none()
            && self.wait.is_some()
            && matches!(reply.outcome, Outcome::Stored | Outcome::Error)
        {
            return self.waited(bytes, reply.bytes, reply.outcome);
        }
        Ok(Some(reply))
    }
}

/// The length of a complete element without the elements in it, the number of those, and its outcome as a reply.
#[inline]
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
        b'*' | b'~' | b'%' => Ok(decimal_line(rest)?
            .map(|(count, head)| (1 + head, count << u8::from(kind == b'%'), Outcome::Hit))),
        b'_' => line(Outcome::Miss),
        b'+' | b':' | b'#' | b'(' => line(Outcome::Stored),
        b',' => line(Outcome::Hit),
        b'-' => line(Outcome::Error),
        _ => Err(Malformed),
    }
}

/// The rest of `replies` from the first error in them on.
fn from_first_error(mut replies: &[u8]) -> &[u8] {
    while !replies.starts_with(b"-")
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

fn push_bulk(output: &mut Vec<u8>, bytes: &[u8]) {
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
            [2, 3, 2, 1].into_iter().for_each(|replies| resp.expect(replies));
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
        let stream = b"+OK\r\n+OK\r\n:2\r\n$1\r\nv\r\n+OK\r\n:1\r\n-ERR no\r\n:2\r\n";
        let expected = [Outcome::Stored, Outcome::Stored, Outcome::Hit, Outcome::Error, Outcome::Error];
        for split in 0..=stream.len() {
            let mut resp = Resp::new(Some(Level::One), Some(2));
            resp.greet(None, &mut Vec::new());
            assert_eq!(outcomes_split_at(resp, stream, split), expected);
        }
    }
}
