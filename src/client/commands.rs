//! A connection for commands of the Redis protocol: the command line changes clusters and users with them.
//!
//! Invariant: it connects and logs in as a [`Client`](super::Client) with the same options does, so a password never
//! crosses a network without TLS if the options ask for TLS. Memory grows with received bytes, not with declared
//! lengths.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::str::FromStr;
use std::time::Duration;

use super::connection::open_stream;
use super::stream::Stream;
use super::{ClientOptions, Error, NamedAddress};
use annulus_protocol::codec::resp::reply::{END, array_head, bulk_head};
use annulus_protocol::message::Refusal;

/// Maximum length of a reply without a declared length.
const LINE_BYTES_MAX: u64 = 64 << 10;

/// Requests are written in parts of about this length, so that no long word is in memory twice.
const WRITTEN_BYTES: usize = 1 << 20;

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

impl CommandClient {
    /// Connects to the first of `addresses` that accepts, and logs in if the options contain a password.
    pub fn connect_with(addresses: &[NamedAddress], options: &ClientOptions) -> Result<Self, Error> {
        let (stream, address) = open_stream(addresses, options)?;
        let mut client = Self { stream: Some(BufReader::new(stream)) };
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

    /// Sends all commands, and then passes their replies to `each`.
    pub fn call_all<W: AsRef<[u8]>>(
        &mut self,
        commands: &[impl AsRef<[W]>],
        mut each: impl FnMut(CommandReply),
    ) -> Result<(), Error> {
        let sent = self.send(commands);
        let mut stream = self.stream.take().ok_or(Error::NotConnected)?;
        sent.map_err(Error::of_socket)?;
        for _ in commands {
            each(CommandReply::read(&mut stream).map_err(Error::of_socket)?.ok_or(Error::UnexpectedAnswer)?);
        }
        self.stream = Some(stream);
        Ok(())
    }

    /// Sends commands and reads no reply, as a replica of Redis does.
    pub fn send<W: AsRef<[u8]>>(&mut self, commands: &[impl AsRef<[W]>]) -> io::Result<()> {
        let mut stream = self.stream.as_ref().ok_or(io::ErrorKind::NotConnected)?.get_ref();
        let mut request = Vec::new();
        for words in commands.iter().map(AsRef::as_ref) {
            array_head(&mut request, words.len());
            for word in words.iter().map(AsRef::as_ref) {
                bulk_head(&mut request, word.len());
                for part in word.chunks(WRITTEN_BYTES) {
                    request.extend_from_slice(part);
                    if request.len() >= WRITTEN_BYTES {
                        stream.write_all(&request)?;
                        request.clear();
                    }
                }
                request.extend_from_slice(END);
            }
        }
        stream.write_all(&request)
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

fn read_reply(input: &mut impl BufRead, line: &mut Vec<u8>, depth: u32) -> io::Result<Option<CommandReply>> {
    line.clear();
    if input.take(LINE_BYTES_MAX).read_until(b'\n', line)? < LINE_BYTES_MAX as usize && !line.ends_with(b"\n")
    {
        return Err(io::ErrorKind::UnexpectedEof.into());
    }
    let [kind, text @ .., b'\r', b'\n'] = &line[..] else { return Ok(None) };
    let text = String::from_utf8_lossy(text);
    Ok(Some(match (*kind, text.parse()) {
        (b'+', _) => CommandReply::Status(text.into()),
        (b'-', _) => CommandReply::Error(text.into()),
        (b':', Ok(number)) => CommandReply::Integer(number),
        (b'$' | b'*', Ok(-1)) => CommandReply::Null,
        (b'$', Ok(length @ 0..=LENGTH_MAX)) => {
            let mut bytes = Vec::with_capacity(LINE_BYTES_MAX.min(length as u64 + 2) as usize);
            if input.take(length as u64 + 2).read_to_end(&mut bytes)? < length as usize + 2 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
            let is_ended = bytes.drain(length as usize..).as_slice() == END;
            return Ok(is_ended.then_some(CommandReply::Bulk(bytes)));
        }
        (b'*', Ok(length @ 0..=LENGTH_MAX)) if depth < DEPTH_MAX => {
            let items: io::Result<Option<_>> =
                (0..length).map(|_| read_reply(input, line, depth + 1)).collect();
            return Ok(items?.map(CommandReply::Array));
        }
        _ => return Ok(None),
    }))
}
