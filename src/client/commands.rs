//! A connection for commands of the Redis protocol: the command line changes clusters and users with them.
//!
//! Invariant: it connects and logs in as a [`Client`](super::Client) with the same options does, so a password never
//! crosses a network without TLS if the options ask for TLS. Memory grows with received bytes, not with declared
//! lengths. Replies are read while the socket is full, so a pipeline may have any length.

use std::io::{self, BufRead, BufReader, Read};
use std::str::FromStr;
use std::time::Duration;

use super::connection::open_stream;
use super::stream::{Stream, Writing};
use super::{ClientOptions, Error, NamedAddress};
use crate::config::{CHUNK_BYTES, SENT_AT_ONCE_BYTES_MAX};
use annulus_protocol::codec::resp::reply::{END, array_head, bulk, bulk_head};
use annulus_protocol::message::Refusal;

/// Maximum length of a reply without a declared length.
const LINE_BYTES_MAX: u64 = 64 << 10;

/// Lines up to this length, such as all with a number, are parsed where they were received.
const SHORT_LINE_BYTES: usize = 32;

/// A string gets room for at most so many bytes before they arrive, and an array for so many items.
const RESERVED_BYTES_MAX: usize = 64 << 10;
const ITEMS_RESERVED_MAX: usize = 1024;

/// Requests are written in parts of about this length, so that no long word is in memory twice.
const WRITTEN_BYTES: usize = 256 << 10;

/// Maximum length that a string or an array declares.
const LENGTH_MAX: i64 = 1 << 40;

/// Maximum number of arrays within each other.
const DEPTH_MAX: u32 = 8;

/// A reply in version 2 of the Redis protocol.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum CommandReply {
    /// A short text, such as `OK`.
    Status(String),
    /// An error, without its minus sign.
    Error(String),
    /// A whole number.
    Integer(i64),
    /// A string of any bytes.
    Bulk(Vec<u8>),
    /// An absent string or array.
    Null,
    /// Several replies.
    Array(Vec<Self>),
}

/// A connection to one node.
#[derive(Debug)]
pub struct CommandClient {
    /// `None` after an error, so that no late reply is taken for that of another command.
    stream: Option<BufReader<Stream>>,
}

/// Commands in the bytes that are sent.
#[derive(Default, Debug)]
pub struct EncodedCommands {
    bytes: Vec<u8>,
    count: usize,
}

impl EncodedCommands {
    /// Adds a command.
    pub fn add(&mut self, words: &[&[u8]]) {
        array_head(&mut self.bytes, words.len());
        words.iter().for_each(|word| bulk(&mut self.bytes, word));
        self.count += 1;
    }

    /// Removes all commands, and keeps the memory.
    pub fn clear(&mut self) {
        self.bytes.clear();
        self.count = 0;
    }
}

/// Commands that are being sent, and their replies.
struct Exchange<'a> {
    stream: &'a mut BufReader<Stream>,
    each: &'a mut dyn FnMut(CommandReply),
    /// Number of the replies that were not read yet.
    missing: usize,
    /// Number of the bytes that were passed to [`Self::write`].
    sent_bytes: usize,
    line: Vec<u8>,
}

impl Exchange<'_> {
    fn write(&mut self, mut unsent: &[u8]) -> Result<(), Error> {
        self.sent_bytes += unsent.len();
        if self.sent_bytes <= SENT_AT_ONCE_BYTES_MAX {
            return self.stream.get_mut().send(unsent).map_err(Error::of_socket);
        }
        while self.stream.get_mut().write_until_input(&mut unsent).map_err(Error::of_socket)? != Writing::Done
        {
            // A server ends a reply that it has begun, whether or not it gets further requests.
            self.read()?;
            while !self.stream.buffer().is_empty() {
                self.read()?;
            }
        }
        Ok(())
    }

    fn read(&mut self) -> Result<(), Error> {
        let reply = read_reply(self.stream, &mut self.line, 0).map_err(Error::of_socket)?;
        self.missing = self.missing.checked_sub(1).ok_or(Error::UnexpectedAnswer)?;
        (self.each)(reply.ok_or(Error::UnexpectedAnswer)?);
        Ok(())
    }
}

/// Encodes commands, and passes them to `write` in parts.
fn write_in_parts<W: AsRef<[u8]>, E>(
    commands: &[impl AsRef<[W]>],
    mut write: impl FnMut(&[u8]) -> Result<(), E>,
) -> Result<(), E> {
    let mut part = Vec::new();
    for words in commands.iter().map(AsRef::as_ref) {
        array_head(&mut part, words.len());
        for word in words.iter().map(AsRef::as_ref) {
            bulk_head(&mut part, word.len());
            if part.len() + word.len() >= WRITTEN_BYTES {
                write(&part)?;
                part.clear();
            }
            if word.len() >= WRITTEN_BYTES {
                write(word)?;
            } else {
                part.extend_from_slice(word);
            }
            part.extend_from_slice(END);
        }
    }
    write(&part)
}

impl CommandClient {
    /// Connects to the first of `addresses` that accepts, and logs in if the options contain a password.
    pub fn connect_with(addresses: &[NamedAddress], options: &ClientOptions) -> Result<Self, Error> {
        let (stream, address) = open_stream(addresses, options)?;
        let mut client = Self { stream: Some(BufReader::with_capacity(CHUNK_BYTES, stream)) };
        let Some(password) = &options.password else { return Ok(client) };
        let user = if options.user.is_empty() { "default" } else { &options.user };
        match client.call(&[b"AUTH", user.as_bytes(), password]) {
            Ok(CommandReply::Status(_)) => Ok(client),
            Ok(CommandReply::Error(message)) => {
                let is_loading = message.starts_with("LOADING");
                let reason = if is_loading { Refusal::Loading } else { Refusal::AuthenticationFailed };
                Err(Error::Refused { reason, message })
            }
            Ok(_) => Err(Error::unreached(Some(address), io::Error::other("the login got no valid reply"))),
            // No command was sent yet, so the outcome is not in doubt.
            Err(error) => Err(Error::unreached(Some(address), io::Error::other(error))),
        }
    }

    /// Sends a command, and returns its reply. An error of the node is a reply too.
    pub fn call(&mut self, words: &[&[u8]]) -> Result<CommandReply, Error> {
        let mut last = CommandReply::Null;
        self.call_all(&[words], |reply| last = reply).map(|()| last)
    }

    /// Sends all commands, and passes their replies to `each`.
    pub fn call_all<W: AsRef<[u8]>>(
        &mut self,
        commands: &[impl AsRef<[W]>],
        mut each: impl FnMut(CommandReply),
    ) -> Result<(), Error> {
        self.exchange(commands.len(), &mut each, &|it| write_in_parts(commands, |part| it.write(part)))
    }

    /// The same for commands that are encoded already.
    pub fn call_encoded(
        &mut self,
        commands: &EncodedCommands,
        each: &mut dyn FnMut(CommandReply),
    ) -> Result<(), Error> {
        self.exchange(commands.count, each, &|exchange| exchange.write(&commands.bytes))
    }

    /// Has `write` send so many commands, and reads their replies.
    fn exchange(
        &mut self,
        count: usize,
        each: &mut dyn FnMut(CommandReply),
        write: &dyn Fn(&mut Exchange<'_>) -> Result<(), Error>,
    ) -> Result<(), Error> {
        let mut stream = self.stream.take().ok_or(Error::NotConnected)?;
        let mut exchange =
            Exchange { stream: &mut stream, each, missing: count, sent_bytes: 0, line: Vec::new() };
        write(&mut exchange)?;
        while exchange.missing > 0 {
            exchange.read()?;
        }
        self.stream = Some(stream);
        Ok(())
    }

    /// Sends commands and reads no reply, as a replica of Redis does.
    pub fn send<W: AsRef<[u8]>>(&mut self, commands: &[impl AsRef<[W]>]) -> io::Result<()> {
        let stream = self.stream.as_mut().ok_or(io::ErrorKind::NotConnected)?.get_mut();
        write_in_parts(commands, |part| stream.send(part))
    }

    /// The value of a setting, if the server has it and tells it to this user.
    pub fn setting<T: FromStr>(&mut self, name: &str) -> Option<T> {
        self.call(&[b"CONFIG", b"GET", name.as_bytes()]).ok()?.item(1).parse()
    }

    /// Reads bytes that are no reply. The error `WouldBlock` means that none have come in time.
    pub fn receive_bytes(&mut self, buffer: &mut [u8], patience: Duration) -> io::Result<usize> {
        let stream = self.stream.as_mut().ok_or(io::ErrorKind::NotConnected)?;
        stream.get_ref().set_read_timeout(patience)?;
        stream.read(buffer)
    }
}

impl CommandReply {
    /// The reply at the beginning of these bytes.
    pub fn decode(mut bytes: &[u8]) -> Option<Self> {
        Self::read(&mut bytes).ok()?
    }

    /// The next reply, or the next command that a server sends to its replicas; `None` if it is malformed.
    pub fn read(input: &mut impl BufRead) -> io::Result<Option<Self>> {
        read_reply(input, &mut Vec::new(), 0)
    }

    /// Its text; other replies have none.
    pub fn bytes(&self) -> &[u8] {
        match self {
            Self::Bulk(bytes) => bytes,
            Self::Status(text) | Self::Error(text) => text.as_bytes(),
            Self::Integer(_) | Self::Null | Self::Array(_) => &[],
        }
    }

    /// What its number or string stands for.
    pub fn parse<T: FromStr>(&self) -> Option<T> {
        match self {
            Self::Integer(number) => number.to_string().parse().ok(),
            Self::Bulk(bytes) => str::from_utf8(bytes).ok()?.parse().ok(),
            _ => None,
        }
    }

    /// Its number, if it is one.
    pub const fn integer(&self) -> Option<i64> {
        if let Self::Integer(number) = self { Some(*number) } else { None }
    }

    /// Its items; other replies have none.
    pub fn items(&self) -> &[Self] {
        if let Self::Array(items) = self { items } else { &[] }
    }

    /// One of its items, or nil.
    pub fn item(&self, place: usize) -> &Self {
        self.items().get(place).unwrap_or(&Self::Null)
    }

    /// The item after a name, or nil.
    pub fn field(&self, name: &str) -> &Self {
        let found = self.items().as_chunks().0.iter().find(|[known, _]| known.bytes() == name.as_bytes());
        found.map_or(&Self::Null, |[_, value]| value)
    }
}

/// The first line of a reply.
enum Head {
    Whole(CommandReply),
    Bulk(usize),
    Array(usize),
}

impl Head {
    #[inline(always)]
    fn of(line: &[u8]) -> Option<Self> {
        let [kind, text @ .., b'\r', b'\n'] = line else { return None };
        let text_of = |text| String::from_utf8_lossy(text).into_owned();
        Some(match kind {
            b'+' => Self::Whole(CommandReply::Status(text_of(text))),
            b'-' => Self::Whole(CommandReply::Error(text_of(text))),
            _ => match (kind, number_in(text)?) {
                (b':', number) => Self::Whole(CommandReply::Integer(number)),
                (b'$' | b'*', -1) => Self::Whole(CommandReply::Null),
                (b'$', length @ 0..=LENGTH_MAX) => Self::Bulk(length.try_into().ok()?),
                (b'*', length @ 0..=LENGTH_MAX) => Self::Array(length.try_into().ok()?),
                _ => return None,
            },
        })
    }

    /// Reads it where it is, or through `line` if it is long or not all of it has arrived.
    #[inline]
    fn read(input: &mut impl BufRead, line: &mut Vec<u8>) -> io::Result<Option<Self>> {
        let buffered = buffered(input)?;
        if let Some(end) = buffered.iter().take(SHORT_LINE_BYTES).position(|byte| *byte == b'\n') {
            let head = Self::of(&buffered[..=end]);
            input.consume(end + 1);
            return Ok(head);
        }
        line.clear();
        if input.take(LINE_BYTES_MAX).read_until(b'\n', line)? < LINE_BYTES_MAX as usize
            && !line.ends_with(b"\n")
        {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        Ok(Self::of(line))
    }
}

#[inline(always)]
fn number_in(text: &[u8]) -> Option<i64> {
    match *text {
        // Most lengths are so short.
        [ones @ b'0'..=b'9'] => Some((ones - b'0').into()),
        [tens @ b'0'..=b'9', ones @ b'0'..=b'9'] => Some((10 * (tens - b'0') + (ones - b'0')).into()),
        _ => str::from_utf8(text).ok()?.parse().ok(),
    }
}

/// The next bytes, or none if a signal has interrupted the wait for them.
#[inline(always)]
fn buffered(input: &mut impl BufRead) -> io::Result<&[u8]> {
    match input.fill_buf() {
        Err(error) if error.kind() == io::ErrorKind::Interrupted => Ok(&[]),
        buffered => buffered,
    }
}

fn read_reply(input: &mut impl BufRead, line: &mut Vec<u8>, depth: u32) -> io::Result<Option<CommandReply>> {
    match Head::read(input, line)? {
        Some(Head::Whole(reply)) => Ok(Some(reply)),
        Some(Head::Bulk(length)) => Ok(read_bulk(input, length)?.map(CommandReply::Bulk)),
        Some(Head::Array(length)) if depth < DEPTH_MAX => {
            let mut items = Vec::with_capacity(length.min(ITEMS_RESERVED_MAX));
            for _ in 0..length {
                let Some(item) = read_reply(input, line, depth + 1)? else { return Ok(None) };
                items.push(item);
            }
            Ok(Some(CommandReply::Array(items)))
        }
        _ => Ok(None),
    }
}

fn read_bulk(input: &mut impl BufRead, length: usize) -> io::Result<Option<Vec<u8>>> {
    if let Some((bytes, rest)) = buffered(input)?.split_at_checked(length)
        && rest.starts_with(END)
    {
        let bytes = bytes.to_vec();
        input.consume(length + END.len());
        return Ok(Some(bytes));
    }
    let mut bytes = Vec::with_capacity(RESERVED_BYTES_MAX.min(length + END.len()));
    if input.take((length + END.len()) as u64).read_to_end(&mut bytes)? < length + END.len() {
        return Err(io::ErrorKind::UnexpectedEof.into());
    }
    let is_ended = bytes.ends_with(END);
    bytes.truncate(length);
    Ok(is_ended.then_some(bytes))
}
