//! The commands of a disturbance's `send`, and their sending.
//!
//! Invariant: memory does not grow with `count`. Commands are encoded as the socket takes them, and replies are read
//! meanwhile and dropped. An error anywhere in a reply, also within a transaction, is a failure.

use std::io::{self, ErrorKind, Read, Write};
use std::sync::Arc;
use std::time::Duration;

use mio::{Events, Poll, Token};

use super::guard::is_harmful;
use crate::load::command::{Filling, NoCommand, Part, Template};
use crate::load::connection::Broken;
use crate::load::dialect::{Dialect, Outcome, Resp, push_bulk, push_command, push_head};
use crate::socket::BlockingSocket;

/// The most that one disturbance may send.
const BYTES_MAX: usize = 256 << 20;
/// So many bytes are encoded or read at a time.
const CHUNK_BYTES: usize = 64 << 10;

/// Commands `count` times, or once with so many times further words.
pub(crate) struct Pipeline {
    /// With `append`, the bytes before the further words.
    head: Option<Vec<u8>>,
    repeated: Template,
    count: usize,
    replies: usize,
    pub(super) is_harmful: bool,
    /// The commands, with the further words at most twice.
    pub(crate) commands: Vec<Vec<Vec<Part>>>,
}

impl Pipeline {
    pub(super) fn new(send: &str, append: Option<&str>, count: usize) -> Result<Self, String> {
        if !(1..=BYTES_MAX / (append.unwrap_or(send).len() + 16)).contains(&count) {
            return Err(format!("count must be at least 1, and give at most {} MiB", BYTES_MAX >> 20));
        }
        let sent = Template::repeated(send).map_err(|error| error.to_string())?;
        let appended = append.map(Template::arguments).transpose().map_err(|error| error.to_string())?;
        if sent.has_places || appended.as_ref().is_some_and(|it| it.has_places) {
            return Err("the only place of send and append is {n}; a load has the others".into());
        }
        if sent.expected.is_in_transaction() {
            return Err(NoCommand::Transaction.to_string());
        }
        let mut commands: Vec<_> = sent.outlines().collect();
        let Some(appended) = appended else {
            let is_harmful = commands.iter().any(|words| is_harmful(words));
            return Ok(Self {
                head: None,
                replies: sent.replies() * count,
                commands: sent.commands().to_vec(),
                repeated: sent,
                count,
                is_harmful,
            });
        };
        if send.contains("{n}") {
            return Err("with append, send is not repeated; move its {n} to append".into());
        }
        let further: Vec<String> = appended.outlines().flatten().collect();
        let (last, earlier) = commands.split_last_mut().expect("a template has a command");
        let mut head = Vec::new();
        earlier.iter().for_each(|words| push_command(&mut head, words));
        push_head(&mut head, b'*', last.len() + further.len() * count);
        last.iter().for_each(|word| push_bulk(&mut head, word.as_bytes()));
        last.extend(further);
        let is_harmful = commands.iter().any(|words| is_harmful(words));
        let mut commands = sent.commands().to_vec();
        let last = commands.last_mut().expect("a template has a command");
        (0..count.min(2)).for_each(|_| last.extend_from_slice(&appended.commands()[0]));
        Ok(Self {
            head: Some(head),
            repeated: appended,
            count,
            replies: sent.replies(),
            is_harmful,
            commands,
        })
    }

    /// Appends the repetition with this number.
    fn encode(&self, number: usize, output: &mut Vec<u8>) {
        let mut digits = itoa::Buffer::new();
        let filling = Filling { repetition: digits.format(number).as_bytes(), ..Filling::default() };
        let from = output.len();
        self.repeated.encode(&filling, |_, _| {}, output);
        // Further words are no command of their own, and lose its first line.
        if self.head.is_some()
            && let Some(end) = output[from..].iter().position(|byte| *byte == b'\n')
        {
            output.drain(from..=from + end);
        }
    }

    /// Sends everything, and waits for the replies while the server is not silent for this much `patience`.
    pub(super) fn send(&self, socket: BlockingSocket, patience: Duration) -> io::Result<()> {
        let mut poll = Poll::new()?;
        let mut events = Events::with_capacity(1);
        let mut socket = socket.polled()?;
        socket.register(&Arc::new(poll.registry().try_clone()?), Token(0))?;
        let mut numbers = 0..self.count;
        let mut output = self.head.clone().unwrap_or_default();
        let mut chunk = vec![0; CHUNK_BYTES];
        let mut replies = Replies { dialect: Resp::default(), received: Vec::new(), missing: self.replies };
        while replies.missing > 0 {
            while output.len() < CHUNK_BYTES
                && let Some(number) = numbers.next()
            {
                self.encode(number, &mut output);
            }
            let written = if output.is_empty() { socket.flush().map(|()| 0) } else { socket.write(&output) };
            // A server that refuses a command may close the connection, and its reply says more than the failed write.
            match unless_blocked(socket.read(&mut chunk))? {
                Some(0) => return Err(io::Error::other(Broken::Closed)),
                Some(read) => replies.take(&chunk[..read])?,
                None if written.as_ref().is_ok_and(|written| *written > 0) => {}
                None if written.as_ref().is_err_and(|error| error.kind() != ErrorKind::WouldBlock) => {
                    return written.map(drop);
                }
                None => {
                    if unless_blocked(poll.poll(&mut events, Some(patience)))?.is_some() && events.is_empty()
                    {
                        return Err(io::Error::other(Broken::Silent(patience.as_millis())));
                    }
                }
            }
            output.drain(..written.unwrap_or(0));
        }
        Ok(())
    }
}

/// `None` if the call is to be repeated later.
fn unless_blocked<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::Interrupted) => Ok(None),
        result => result.map(Some),
    }
}

/// The replies to a pipeline.
struct Replies {
    dialect: Resp,
    /// The part of an incomplete reply that is still needed.
    received: Vec<u8>,
    missing: usize,
}

impl Replies {
    fn take(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.received.extend_from_slice(bytes);
        let mut taken = 0;
        while let Some(reply) = self.dialect.reply(&self.received[taken..]).map_err(io::Error::other)? {
            if reply.outcome == Outcome::Error {
                let error = self.dialect.describe(&self.received[taken..][..reply.bytes]);
                return Err(io::Error::other(error.trim_start_matches('-').escape_debug().to_string()));
            }
            taken += reply.bytes;
            self.missing = self.missing.saturating_sub(1);
        }
        self.received.drain(..taken + self.dialect.forget_beginning());
        Ok(())
    }
}
