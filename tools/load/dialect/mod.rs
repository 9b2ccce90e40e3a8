//! Protocols of the generator: encode requests, and find the end of the next reply.
//!
//! A new protocol needs an implementation of [`Dialect`] in a file of its own, a variant of `Protocol`, and a match arm
//! in `protocols`. Invariant: encoding appends, and allocates only by growing the buffer. Parsing returns `None`
//! until the reply is complete, and then gets the same bytes with further ones. A dialect neither uses sockets nor
//! counts replies. Each connection has its own, so it can number requests.

mod expected;
mod memcached;
mod native;
mod redirection;
mod resp;

pub(crate) use expected::{Expected, without_level};
pub(crate) use memcached::Memcached;
pub(crate) use native::Native;
pub(crate) use redirection::{Redirection, elements, repeated, turned_away, units};
pub(crate) use resp::{Resp, element, push_bulk, push_command, push_head};

use thiserror::Error;

/// A request.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Request<'a> {
    /// Reads `key`.
    Get { key: &'a [u8] },
    /// Writes `key`.
    Set { key: &'a [u8], value: &'a [u8] },
    /// Removes `key`.
    Delete { key: &'a [u8] },
    /// Adds 1 to the number at `key`.
    Increment { key: &'a [u8] },
}

/// An operation of a recording, which is already encoded.
#[derive(Default)]
pub(crate) struct Recorded {
    pub(crate) bytes: Vec<u8>,
    pub(crate) expected: Expected,
    /// The database that must be selected before it, and the one that it selects.
    pub(crate) database: Option<u32>,
    pub(crate) selects: Option<u32>,
    /// Whether it blocks until something happens.
    pub(crate) waits: bool,
    /// Whether it blocks and its client is unknown, so that it may take any connection that is kept for such requests.
    pub(crate) is_detached: bool,
}

/// The result in a reply.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Outcome {
    /// Each read found something.
    Hit,
    /// A read found nothing, or there was no key to change, if the protocol reports that.
    Miss,
    /// A write succeeded.
    Stored,
    /// An error.
    Error,
}

/// A complete reply.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Reply {
    /// Length of the reply.
    pub(crate) bytes: usize,
    /// Its result.
    pub(crate) outcome: Outcome,
    /// Number of the request that it answers, counted from 0 after the greeting; `None` if replies are in the order of
    /// requests.
    pub(crate) answers: Option<u32>,
}

/// The bytes are not a reply of this protocol. The server is wrong, or `--protocol`.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
#[error("the target's answer is not a reply of this protocol")]
pub(crate) struct Malformed;

/// The protocol state of one connection.
pub(crate) trait Dialect: Clone + Send + Sync {
    /// Approximate length of a hit without its value. It is used to limit the number of replies per read.
    const REPLY_OVERHEAD_BYTES: usize;

    /// Whether an increment creates its counter. If not, [`create_counter`](Self::create_counter) does.
    const CREATES_COUNTERS: bool = true;

    /// Whether each connection writes only keys of its own.
    const WRITES_OWN_KEYS: bool = false;

    /// Tells a new connection its number among those of the run. A replacement has that of the one before it.
    fn name_connection(&mut self, _number: u32) {}

    /// Appends the first messages of a connection, with the password if there is one, and returns the number of replies
    /// to them. The reply to a refused greeting is an error.
    fn greet(&mut self, password: Option<&[u8]>, output: &mut Vec<u8>) -> usize;

    /// Appends a request.
    fn encode(&mut self, request: Request<'_>, output: &mut Vec<u8>);

    /// Appends a request without a reply that sets `key` to 0 if it is absent.
    fn create_counter(&mut self, _key: &[u8], _output: &mut Vec<u8>) {}

    /// Notes an operation that was encoded elsewhere; its replies count as one. Only RESP has such operations, and they
    /// are not outstanding together with those of [`encode`](Self::encode).
    fn expect(&mut self, _expected: &Expected) {}

    /// Appends `ASKING`, which belongs to the request that is encoded next. So many others are `outstanding`.
    fn push_asking(&mut self, _outstanding: usize, _output: &mut Vec<u8>) {}

    /// Whether a part of the operation that has just failed may have run, so that it must not be sent again.
    fn has_run_in_part(&self) -> bool {
        false
    }

    /// Appends an operation of a recording.
    fn pass(&mut self, recorded: &Recorded, output: &mut Vec<u8>) {
        output.extend_from_slice(&recorded.bytes);
    }

    /// The reply at the start of `bytes`; `None` while it is incomplete.
    fn reply(&mut self, bytes: &[u8]) -> Result<Option<Reply>, Malformed>;

    /// The length of the beginning of an incomplete reply that is not needed any more. The next bytes lack it.
    fn forget_beginning(&mut self) -> usize {
        0
    }

    /// The text of an error reply: its first line.
    fn describe(&self, reply: &[u8]) -> String {
        let line = reply.split(|&byte| byte == b'\r').next().unwrap_or(reply);
        String::from_utf8_lossy(line).into_owned()
    }
}

/// Appends `number` in decimal.
fn push_decimal(output: &mut Vec<u8>, number: usize) {
    output.extend_from_slice(itoa::Buffer::new().format(number).as_bytes());
}

/// Parses `digits\r\n` at the start of `bytes`: the number, and the length of the line.
fn decimal_line(bytes: &[u8]) -> Result<Option<(usize, usize)>, Malformed> {
    /// Maximum number of digits: no expected reply is longer than ten billion bytes.
    const DIGITS_MAX: usize = 10;
    let mut number = 0;
    for (count, &byte) in bytes.iter().enumerate() {
        match byte {
            b'0'..=b'9' if count < DIGITS_MAX => number = number * 10 + usize::from(byte - b'0'),
            b'\r' if count > 0 => return Ok(bytes.get(count + 1).map(|_| (number, count + 2))),
            _ => return Err(Malformed),
        }
    }
    Ok(None)
}

/// Length of the first line, including `\r\n`; `None` while it is incomplete.
fn line_bytes(bytes: &[u8]) -> Option<usize> {
    /// No line is longer. Without a bound, each read of an endless one would search all of it again.
    const LINE_BYTES_MAX: usize = 64 * 1024;
    bytes.iter().take(LINE_BYTES_MAX).position(|&byte| byte == b'\n').map(|at| at + 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Parses a stream that arrives in two reads, split at `split`. The second read continues after the first one's
    /// incomplete reply.
    pub(super) fn outcomes_split_at<D: Dialect>(mut dialect: D, stream: &[u8], split: usize) -> Vec<Outcome> {
        let mut outcomes = Vec::new();
        let mut taken = 0;
        for end in [split, stream.len()] {
            while let Some(reply) = dialect.reply(&stream[taken..end]).unwrap() {
                outcomes.push(reply.outcome);
                taken += reply.bytes;
                assert!(taken <= end, "a reply reaches beyond what arrived");
            }
        }
        assert_eq!(taken, stream.len(), "split at {split}");
        outcomes
    }

    #[test]
    fn decimal_lines() {
        assert_eq!(decimal_line(b"64\r\nrest"), Ok(Some((64, 4))));
        assert_eq!(decimal_line(b"6"), Ok(None));
        assert_eq!(decimal_line(b"64\r"), Ok(None));
        assert_eq!(decimal_line(b"\r\n"), Err(Malformed));
        assert_eq!(decimal_line(b"x"), Err(Malformed));
        assert_eq!(decimal_line(b"12345678901\r\n"), Err(Malformed));
    }
}
