//! Finds the ends of the requests or replies in a stream of bytes, for a node that passes them on.
//!
//! Invariant: the bytes may be divided anywhere, and no more than the head of a message is kept. Values are skipped by
//! their lengths. Nothing is validated: malformed bytes give wrong boundaries, but no panic and no allocation.

use super::frame::LENGTH_BYTES;

/// The bytes that are kept of each message. They hold the name of any command, also behind `AT` and a level.
const HEAD_BYTES: usize = 64;

/// How messages are delimited.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Framing {
    /// RESP 2 or 3. A line that announces nothing further is a message, and so is an inline request.
    Resp,
    /// The frames of the native protocol.
    Native,
}

/// What the next byte belongs to.
#[derive(Clone, Copy, Debug)]
enum Place {
    /// The beginning of a value.
    Start,
    /// The line of a value of this type, which has had this number so far.
    Line { kind: u8, number: u64, is_negative: bool },
    /// The length of a frame, of which so many bytes have come.
    Length { seen: usize, length: u64 },
    /// The last so many bytes of a value.
    Body(u64),
}

/// The position in one direction of a connection.
#[derive(Debug)]
pub struct Boundaries {
    framing: Framing,
    place: Place,
    /// The values that the message still has behind the present one.
    further: u64,
    head: [u8; HEAD_BYTES],
    head_length: usize,
}

impl Boundaries {
    /// The position before a message.
    #[must_use]
    pub const fn new(framing: Framing) -> Self {
        Self { framing, place: Place::Start, further: 0, head: [0; HEAD_BYTES], head_length: 0 }
    }

    /// Follows the next bytes, and passes the head of each message that ends in them to `on_message`.
    pub fn follow(&mut self, mut bytes: &[u8], mut on_message: impl FnMut(&[u8])) {
        while !bytes.is_empty() {
            let end = self.find_end(bytes);
            let (part, rest) = bytes.split_at(end.unwrap_or(bytes.len()));
            bytes = rest;
            let kept = &part[..part.len().min(HEAD_BYTES - self.head_length)];
            if end.is_some() && self.head_length == 0 {
                on_message(kept);
                continue;
            }
            self.head[self.head_length..][..kept.len()].copy_from_slice(kept);
            self.head_length += kept.len();
            if end.is_some() {
                on_message(&self.head[..std::mem::take(&mut self.head_length)]);
            }
        }
    }

    /// Advances to the end of the present message, and returns that if it is within `bytes`.
    fn find_end(&mut self, bytes: &[u8]) -> Option<usize> {
        let mut at = 0;
        loop {
            let rest = &bytes[at..];
            self.place = match self.place {
                Place::Body(left) if left > rest.len() as u64 => {
                    self.place = Place::Body(left - rest.len() as u64);
                    return None;
                }
                Place::Body(left) => {
                    at += left as usize;
                    if self.further == 0 {
                        self.place = Place::Start;
                        return Some(at);
                    }
                    self.further -= 1;
                    Place::Start
                }
                Place::Start => match self.framing {
                    Framing::Resp => Place::Line { kind: *rest.first()?, number: 0, is_negative: false },
                    Framing::Native => Place::Length { seen: 0, length: 0 },
                },
                Place::Length { seen: LENGTH_BYTES, length } => Place::Body(length),
                Place::Length { seen, length } => {
                    at += 1;
                    Place::Length { seen: seen + 1, length: length | u64::from(*rest.first()?) << (8 * seen) }
                }
                Place::Line { kind, mut number, mut is_negative } => {
                    let length = rest.iter().position(|byte| {
                        match byte {
                            b'0'..=b'9' => {
                                number = number.saturating_mul(10).saturating_add((byte - b'0').into())
                            }
                            b'-' => is_negative = true,
                            _ => {}
                        }
                        *byte == b'\n'
                    });
                    self.place = Place::Line { kind, number, is_negative };
                    at += length? + 1;
                    // A negative length is a null.
                    Place::Body(if is_negative { 0 } else { self.announce(kind, number) })
                }
            };
        }
    }

    /// Adds the elements that a line announces to the message, and returns the bytes that its own value still has.
    const fn announce(&mut self, kind: u8, number: u64) -> u64 {
        let (elements, bytes) = match kind {
            b'*' | b'~' | b'>' => (number, 0),
            b'%' => (number.saturating_mul(2), 0),
            b'$' | b'=' | b'!' => (0, number.saturating_add(2)),
            _ => (0, 0),
        };
        self.further = self.further.saturating_add(elements);
        bytes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn assert_found(framing: Framing, messages: &[&[u8]]) {
        let stream = messages.concat();
        let heads: Vec<_> = messages.iter().map(|it| it[..it.len().min(HEAD_BYTES)].to_vec()).collect();
        for length in 1..=stream.len() {
            let mut boundaries = Boundaries::new(framing);
            let mut found = Vec::new();
            stream.chunks(length).for_each(|part| boundaries.follow(part, |head| found.push(head.to_vec())));
            assert_eq!(found, heads, "in parts of {length} bytes");
        }
    }

    #[test]
    fn messages_are_found_wherever_the_stream_is_divided() {
        let long = format!("*3\r\n$3\r\nSET\r\n$0\r\n\r\n$80\r\n{}\r\n", "*1\r\n".repeat(20));
        let messages = [
            &long,
            "GET key-7\r\n",
            "\n",
            "-ERR 12\r\n",
            "$-1\r\n",
            "*-1\r\n",
            "*0\r\n",
            "%1\r\n+a\r\n*2\r\n:-5\r\n~1\r\n_\r\n",
            ">2\r\n=6\r\ntxt:\r\n\r\n,1.5\r\n",
        ];
        assert_found(Framing::Resp, &messages.map(str::as_bytes));
        let frame = |length: u32| [&length.to_le_bytes()[..], &vec![b'\n'; length as usize]].concat();
        assert_found(Framing::Native, &[&frame(8), &frame(300), &frame(0), &frame(9)]);
    }

    #[test]
    fn lengths_that_no_message_can_have_only_end_the_finding() {
        for kind in ["*", "%", "$"] {
            let bytes = format!("{kind}{0}\r\n*{0}\r\n+OK\r\n", "9".repeat(30));
            Boundaries::new(Framing::Resp).follow(bytes.as_bytes(), |head| panic!("{head:?} has not ended"));
        }
    }
}
