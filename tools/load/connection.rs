//! A connection of the generator: the socket, outstanding requests, and buffers.
//!
//! Invariant: memory is limited by the outstanding requests and one partial reply, and buffers are reused, so that
//! nothing is allocated in steady state. A connection does not choose keys, read the clock, count replies or decide
//! when to send.

use std::collections::VecDeque;
use std::io::{self, ErrorKind, Read as _, Write as _};
use std::ops::Range;
use std::time::Instant;

use crate::VALUE_BYTES_MAX;
use thiserror::Error;

use crate::load::dialect::{Dialect, Malformed, Outcome, Reply};
use crate::load::distribution::Stream;
use crate::load::explain::Tap;
use crate::socket::Socket;

/// Maximum number of bytes per read.
const READ_BYTES_MAX: usize = 256 * 1024;
/// An incomplete reply of up to this length is copied in front of the next read. A longer one stays where it is, and
/// the next read is appended: copying it for each read would take a time quadratic in its length.
const COPIED_BYTES_MAX: usize = 64 * 1024;
/// In every protocol, a value is surrounded by a line with the key and a few numbers.
const REPLY_BYTES_MAX: usize = VALUE_BYTES_MAX + 64 * 1024;

/// The connection has failed, because of the server or the network.
#[derive(Debug, Error)]
pub(crate) enum Broken {
    #[error("the target closed a connection")]
    Closed,
    #[error("the target closed a connection and said: {0}")]
    Refused(String),
    #[error("a connection failed: {0}")]
    Socket(#[from] io::Error),
    #[error(transparent)]
    Malformed(#[from] Malformed),
    #[error("a reply came that nothing asked for")]
    Unasked,
    #[error("a reply is longer than {0} bytes")]
    TooLong(usize),
    #[error("the target is no longer the primary")]
    Demoted,
    #[error("{0}")]
    Unopened(String),
    #[error("no reply for {0} ms")]
    Silent(u128),
}

impl Broken {
    /// Whether the server closed the connection without an error message.
    pub(crate) const fn is_end(&self) -> bool {
        matches!(self, Self::Closed | Self::Socket(_) | Self::Unasked)
    }
}

/// The result of a read.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Read {
    /// The socket was empty.
    Nothing,
    /// Fewer bytes than requested: the socket is now empty, unless the server has closed the connection and the end of
    /// the stream is still to be read.
    Short,
    /// As many bytes as requested: there may be more.
    Full,
}

/// The receive buffer, shared by all connections of a thread.
pub(crate) struct ReadBuffer {
    bytes: Vec<u8>,
    /// The content, if it begins with a long reply; otherwise empty.
    long: Vec<u8>,
    /// Bytes requested per read. If fewer are returned, the socket is empty.
    read_bytes: usize,
    /// Length of the buffer's content: the incomplete reply and the bytes of the last read.
    filled: usize,
}

impl ReadBuffer {
    /// A buffer for replies of `D` with values of `value_bytes_mean` bytes on average. A read returns about
    /// `replies` replies, or all if it is `None`.
    pub(crate) fn new<D: Dialect>(value_bytes_mean: f64, replies: Option<usize>) -> Self {
        let reply_bytes = value_bytes_mean as usize + D::REPLY_OVERHEAD_BYTES;
        let read_bytes = replies.map_or(READ_BYTES_MAX, |replies| READ_BYTES_MAX.min(replies * reply_bytes));
        Self { bytes: vec![0; COPIED_BYTES_MAX + READ_BYTES_MAX], long: Vec::new(), read_bytes, filled: 0 }
    }

    pub(crate) fn filled(&self) -> &[u8] {
        if self.long.is_empty() { &self.bytes[..self.filled] } else { &self.long }
    }
}

/// When an operation was scheduled and when it was sent; equal in a closed loop.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Times {
    pub(crate) due: Instant,
    pub(crate) sent: Instant,
}

impl Times {
    /// For an operation that is sent when it is scheduled.
    pub(crate) const fn both(at: Instant) -> Self {
        Self { due: at, sent: at }
    }
}

/// An outstanding request.
#[derive(Clone, Copy, Debug)]
pub(crate) struct UnderWay {
    pub(crate) times: Times,
    /// Index of the key.
    pub(crate) index: u64,
    /// Position of the operation in the mix.
    pub(crate) place: usize,
    pub(crate) kind: Kind,
}

/// What is special about a request.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Kind {
    Plain,
    /// The read of a read-modify-write, whose write follows.
    WritesNext,
    /// A recorded command that blocks. Its time is no latency.
    Wait,
    /// An increment that has found no counter, and creates it first.
    CreatesCounter,
}

impl UnderWay {
    pub(crate) const fn new(times: Times, index: u64, place: usize) -> Self {
        Self { times, index, place, kind: Kind::Plain }
    }
}

/// What a client draws its requests from.
#[derive(Clone)]
pub(crate) struct Source {
    pub(crate) stream: Stream,
    /// Indexes of the keys that it still has to preload.
    pub(crate) to_preload: Range<u64>,
    /// Number of operations that it may still draw before its connection is replaced, with `--reconnect-every`.
    pub(crate) operations_left: usize,
}

impl Source {
    const fn new(stream: Stream) -> Self {
        Self { stream, to_preload: 0..0, operations_left: usize::MAX }
    }

    pub(crate) fn without_preload(&self) -> Self {
        Self::new(self.stream.clone())
    }
}

/// A connection.
pub(crate) struct Connection<D> {
    pub(crate) socket: Socket,
    pub(crate) dialect: D,
    pub(crate) source: Source,
    /// Index of the server.
    pub(crate) target: usize,
    /// That of the primary, if the run follows one.
    pub(crate) generation: u64,
    /// When the connection before it was lost, if only a reply shows that the server is back.
    pub(crate) away_since: Option<Instant>,
    /// In a Redis Cluster, the commands of its latest operations, which include all that are outstanding.
    remembered: VecDeque<Vec<u8>>,
    /// Encoded requests that are not completely written.
    pub(crate) output: Vec<u8>,
    written: usize,
    /// Number of bytes that were written and have left `output`.
    drained: u64,
    /// Records the times of its requests, with `--explain`.
    pub(crate) tap: Option<Box<Tap>>,
    /// The incomplete reply at the end of the last read.
    partial: Vec<u8>,
    /// Length of the part of that reply that has been parsed, and is no longer in `partial`.
    pub(crate) forgotten: usize,
    /// Outstanding requests; the first has the number `first`. Answered ones after an older outstanding one are `None`.
    under_way: VecDeque<Option<UnderWay>>,
    first: u32,
    /// Number of outstanding requests.
    pub(crate) outstanding: usize,
    /// The last reply, if it was an error.
    pub(crate) error: Option<String>,
    /// When the last reply arrived, or the first request was sent after an idle period.
    pub(crate) heard_at: Instant,
}

impl<D: Dialect> Connection<D> {
    /// A connection over `socket`, whose greeting is complete, to the server with the index `target`.
    pub(crate) fn new(socket: Socket, dialect: D, stream: Stream, target: usize, now: Instant) -> Self {
        Self {
            socket,
            dialect,
            source: Source::new(stream),
            target,
            generation: 0,
            away_since: None,
            remembered: VecDeque::new(),
            output: Vec::new(),
            written: 0,
            drained: 0,
            tap: None,
            partial: Vec::new(),
            forgotten: 0,
            under_way: VecDeque::new(),
            first: 0,
            outstanding: 0,
            error: None,
            heard_at: now,
        }
    }

    /// Adds an encoded request. It must still be written.
    pub(crate) fn push(&mut self, under_way: UnderWay) {
        if self.outstanding == 0 {
            self.heard_at = under_way.times.sent;
        }
        self.outstanding += 1;
        self.under_way.push_back(Some(under_way));
        if let Some(tap) = &mut self.tap {
            tap.add_request(self.drained + self.output.len() as u64);
        }
    }

    /// Keeps the `commands` of the request that is added next, and returns memory that is free.
    pub(crate) fn remember(&mut self, commands: Vec<u8>) -> Vec<u8> {
        let free = (self.remembered.len() > self.outstanding).then(|| self.remembered.pop_front());
        self.remembered.push_back(commands);
        free.flatten().unwrap_or_default()
    }

    /// The commands of the request that has just been answered, if they were kept.
    pub(crate) fn last_answered(&self) -> Option<&[u8]> {
        self.remembered.iter().nth_back(self.outstanding).map(Vec::as_slice)
    }

    pub(crate) const fn has_answered(&self) -> bool {
        self.first > 0
    }

    /// Since when its server has been away, unless it has answered.
    pub(crate) fn unanswered_since(&self) -> Option<Instant> {
        self.away_since.filter(|_| !self.has_answered())
    }

    /// Sets the times of the last `count` requests: those of a batch are sent when all are encoded.
    pub(crate) fn stamp(&mut self, count: usize, times: Times) {
        let from = self.under_way.len() - count;
        self.under_way.range_mut(from..).flatten().for_each(|under_way| under_way.times = times);
        if count == self.outstanding {
            self.heard_at = times.sent;
        }
    }

    /// Outstanding requests, which will not be answered.
    pub(crate) fn lost(&self) -> impl Iterator<Item = &UnderWay> {
        self.under_way.iter().flatten()
    }

    /// Whether the oldest outstanding request is one that blocks.
    pub(crate) fn waits(&self) -> bool {
        self.lost().next().is_some_and(|oldest| oldest.kind == Kind::Wait)
    }

    /// Whether any outstanding request is not one that blocks.
    pub(crate) fn lacks_reply(&self) -> bool {
        self.lost().any(|request| request.kind != Kind::Wait)
    }

    /// Lets the requests behind one that has blocked until `now` count from then.
    pub(crate) fn end_wait(&mut self, now: Instant) {
        for request in self.under_way.iter_mut().flatten() {
            request.times = Times::both(now);
            if request.kind == Kind::Wait {
                break;
            }
        }
    }

    /// The reason for the failure: the last error reply, if the server closed the connection after it.
    pub(crate) fn explained(&mut self, reason: Broken) -> Broken {
        match self.error.take() {
            Some(error) if reason.is_end() => Broken::Refused(error),
            _ => reason,
        }
    }

    /// Writes as much output as the socket accepts.
    pub(crate) fn flush(&mut self) -> Result<(), Broken> {
        let begun = self.tap.is_some().then(Instant::now);
        let written = self.write();
        if let (Some(tap), Some(begun)) = (&mut self.tap, begun) {
            tap.note_write(begun);
        }
        written
    }

    fn write(&mut self) -> Result<(), Broken> {
        match self.socket.flush() {
            Err(error) if error.kind() == ErrorKind::WouldBlock => return Ok(()),
            flushed => flushed?,
        }
        while self.written < self.output.len() {
            match self.socket.write(&self.output[self.written..]) {
                Ok(0) => return Err(Broken::Closed),
                Ok(written) => self.written += written,
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) if error.kind() == ErrorKind::WouldBlock => break,
                Err(error) => return Err(error.into()),
            }
        }
        // Otherwise, written bytes would accumulate on a connection that always has pending output.
        // Waiting for half of them keeps a long value from being moved after each write.
        if self.written >= self.output.len().div_ceil(2) {
            self.output.drain(..self.written);
            self.drained += std::mem::take(&mut self.written) as u64;
        }
        Ok(())
    }

    /// Reads once. Then pass the content of `buffer` to [`answer`](Self::answer) and [`keep`](Self::keep).
    pub(crate) fn read(&mut self, buffer: &mut ReadBuffer) -> Result<Read, Broken> {
        let is_long = self.partial.len() > COPIED_BYTES_MAX;
        let kept = if is_long { 0 } else { self.partial.len() };
        buffer.long.clear();
        buffer.bytes[..kept].copy_from_slice(&self.partial[..kept]);
        // Reads grow with a long reply, because each costs a system call and a copy of what is kept.
        let read_bytes = buffer.read_bytes.max(self.forgotten + self.partial.len()).min(READ_BYTES_MAX);
        let room = &mut buffer.bytes[kept..kept + read_bytes];
        loop {
            match self.socket.read(room) {
                Ok(0) => return Err(Broken::Closed),
                Ok(read) => {
                    buffer.filled = kept + read;
                    if is_long {
                        self.partial.extend_from_slice(&buffer.bytes[..read]);
                        std::mem::swap(&mut self.partial, &mut buffer.long);
                    }
                    return Ok(if read == read_bytes { Read::Full } else { Read::Short });
                }
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) if error.kind() == ErrorKind::WouldBlock => return Ok(Read::Nothing),
                Err(error) => return Err(error.into()),
            }
        }
    }

    /// The reply at the start of `bytes`, if it is complete, and its request.
    #[inline]
    pub(crate) fn answer(&mut self, bytes: &[u8]) -> Result<Option<(Reply, UnderWay)>, Broken> {
        let Some(reply) = self.dialect.reply(bytes)? else { return Ok(None) };
        self.forgotten = 0;
        let at = reply.answers.map_or(0, |number| number.wrapping_sub(self.first) as usize);
        let answered = self.under_way.get_mut(at).and_then(Option::take);
        let Some(answered) = answered else {
            self.note_error(&reply, bytes);
            return Err(Broken::Unasked);
        };
        while let Some(None) = self.under_way.front() {
            self.under_way.pop_front();
            self.first = self.first.wrapping_add(1);
        }
        self.outstanding -= 1;
        Ok(Some((reply, answered)))
    }

    /// Stores an error reply at the start of `bytes`; otherwise clears the stored one.
    #[inline]
    pub(crate) fn note_error(&mut self, reply: &Reply, bytes: &[u8]) {
        if reply.outcome == Outcome::Error {
            self.error = Some(self.dialect.describe(&bytes[..reply.bytes]));
        } else if self.error.is_some() {
            self.error = None;
        }
    }

    /// Keeps the last `rest` bytes of the buffer, an incomplete reply, as far as the next read needs them.
    pub(crate) fn keep(&mut self, rest: usize, buffer: &mut ReadBuffer) -> Result<(), Broken> {
        let forgotten = self.dialect.forget_beginning();
        self.tap.iter_mut().for_each(|tap| tap.add_part(forgotten));
        self.forgotten += forgotten;
        let rest = rest - forgotten;
        if rest > REPLY_BYTES_MAX {
            return Err(Broken::TooLong(REPLY_BYTES_MAX));
        }
        if rest > 0 && rest == buffer.long.len() {
            std::mem::swap(&mut self.partial, &mut buffer.long);
        } else {
            let filled = buffer.filled();
            self.partial.clear();
            self.partial.extend_from_slice(&filled[filled.len() - rest..]);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;
    use std::time::Duration;

    use super::*;
    use crate::load::dialect::{Native, Outcome, Request, Resp};
    use crate::load::distribution::{Distribution, Shape};
    use crate::socket::BlockingSocket;

    fn connection<D: Dialect>(dialect: D) -> (Connection<D>, std::net::TcpStream) {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let socket = BlockingSocket::open(listener.local_addr().unwrap(), Duration::from_secs(9), None)
            .unwrap()
            .polled()
            .unwrap();
        let stream = Distribution::new(Shape::Uniform, 1).stream(0, 0, 1);
        (Connection::new(socket, dialect, stream, 0, Instant::now()), listener.accept().unwrap().0)
    }

    fn request(index: u64) -> UnderWay {
        let now = Instant::now();
        UnderWay::new(Times::both(now), index, 0)
    }

    #[test]
    fn what_a_read_ends_in_is_kept_for_the_next() {
        let (mut connection, mut peer) = connection(Resp::default());
        let mut buffer = ReadBuffer::new::<Resp>(0.0, None);
        connection.push(request(7));
        peer.write_all(b"$3\r\na").unwrap();
        assert_eq!(connection.read(&mut buffer).unwrap(), Read::Short);
        assert!(connection.answer(buffer.filled()).unwrap().is_none());
        connection.keep(buffer.filled().len(), &mut buffer).unwrap();
        peer.write_all(b"bc\r\n+OK\r\n").unwrap();
        connection.read(&mut buffer).unwrap();
        let (reply, answered) = connection.answer(buffer.filled()).unwrap().unwrap();
        assert_eq!((reply.outcome, answered.index, connection.outstanding), (Outcome::Hit, 7, 0));
        assert!(matches!(connection.answer(&buffer.filled()[reply.bytes..]), Err(Broken::Unasked)));
    }

    #[test]
    fn the_short_reads_of_a_window_grow_with_a_long_reply_and_only_for_it() {
        let (mut connection, mut peer) = connection(Resp::default());
        let mut buffer = ReadBuffer::new::<Resp>(100.0, Some(1));
        let string = format!("$30000\r\n{}\r\n", "x".repeat(30_000));
        let array = format!("*4000\r\n{}", "$1\r\nx\r\n".repeat(4_000));
        for reply in [&string, &array, &array] {
            connection.push(request(0));
            peer.write_all(reply.as_bytes()).unwrap();
            let mut reads = 0;
            while connection.outstanding > 0 {
                if connection.read(&mut buffer).unwrap() != Read::Nothing {
                    reads += 1;
                    let taken = connection.answer(buffer.filled()).unwrap().map_or(0, |it| it.0.bytes);
                    connection.keep(buffer.filled().len() - taken, &mut buffer).unwrap();
                }
            }
            assert!((5..20).contains(&reads), "{reads} reads for {reply:.5}");
        }
    }

    #[test]
    fn replies_find_their_requests_in_any_order() {
        let (mut connection, _peer) = connection(Native::default());
        let greeting =
            annulus_protocol::codec::preamble::Greeting::Welcome { authentication_required: false };
        let welcome = annulus_protocol::codec::preamble::encode_greeting(greeting);
        connection.dialect.reply(&welcome).unwrap().unwrap();
        for index in 0..4 {
            connection.dialect.encode(Request::Get { key: b"k" }, &mut connection.output);
            connection.push(request(100 + index));
        }
        let mut answer = |number: u32| {
            let mut bytes = Vec::new();
            annulus_protocol::codec::client::encode_absent(
                annulus_protocol::message::RequestId(number),
                &mut bytes,
            );
            let answer = connection.answer(&bytes).map(|answer| answer.unwrap().1.index);
            (answer.ok(), connection.outstanding)
        };
        assert_eq!(answer(2), (Some(102), 3));
        assert_eq!(answer(2), (None, 3), "no request is answered twice");
        assert_eq!(answer(0), (Some(100), 2));
        assert_eq!(answer(9), (None, 2), "nor is one that was not sent");
        assert_eq!(answer(3), (Some(103), 1));
        assert_eq!(answer(1), (Some(101), 0));
        assert!(connection.under_way.is_empty() && connection.first == 4);
    }

    #[test]
    fn a_batch_is_timed_from_when_its_last_request_was_encoded() {
        let (mut connection, _peer) = connection(Resp::default());
        connection.push(request(0));
        connection.push(request(1));
        let times = Times { due: Instant::now(), sent: Instant::now() };
        connection.stamp(1, times);
        let sent: Vec<bool> = connection.lost().map(|under_way| under_way.times.sent == times.sent).collect();
        assert_eq!(sent, [false, true]);
    }
}
