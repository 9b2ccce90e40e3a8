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
use super::{ClientOptions, Error};
use annulus_core::message::Refusal;
use annulus_core::message::address::Address;
use annulus_core::protocol::resp::reply::{END, array_head, bulk_head};

/// Maximum length of a reply without a declared length.
const LINE_BYTES_MAX: u64 = 64 << 10;

/// Requests are written in parts of about this length, so that no long word is in memory twice.
const WRITTEN_BYTES: usize = 1 << 20;

/// Maximum number of arrays within each other.
const DEPTH_MAX: u32 = 8;

/// A reply in version 2 of the Redis protocol.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum CommandReply {
    /// A short text, such as `OK`.
    Status(String),
    /// An error, without its minus sign.
    Error(String),
    Integer(i64),
    Bulk(Vec<u8>),
    Null,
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
    pub fn connect_with(addresses: &[Address], options: &ClientOptions) -> Result<Self, Error> {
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
    pub fn call_all(
        &mut self,
        commands: &[&[&[u8]]],
        mut each: impl FnMut(CommandReply),
    ) -> Result<(), Error> {
        let mut stream = self.stream.take().ok_or(Error::NotConnected)?;
        let mut request = Vec::new();
        for words in commands {
            array_head(&mut request, words.len());
            for word in *words {
                bulk_head(&mut request, word.len());
                for part in word.chunks(WRITTEN_BYTES) {
                    request.extend_from_slice(part);
                    if request.len() >= WRITTEN_BYTES {
                        stream.get_ref().write_all(&request).map_err(Error::of_socket)?;
                        request.clear();
                    }
                }
                request.extend_from_slice(END);
            }
        }
        stream.get_ref().write_all(&request).map_err(Error::of_socket)?;
        commands.iter().try_for_each(|_| read_reply(&mut stream, 0).map(&mut each))?;
        self.stream = Some(stream);
        Ok(())
    }

    /// Sends bytes to which no reply belongs, as a replica of Redis does.
    pub fn send_bytes(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.stream.as_ref().ok_or(io::ErrorKind::NotConnected)?.get_ref().write_all(bytes)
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
        read_reply(&mut bytes, 0).ok()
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

fn read_reply(input: &mut impl BufRead, depth: u32) -> Result<CommandReply, Error> {
    let ended = || Error::of_socket(io::ErrorKind::UnexpectedEof.into());
    let mut line = Vec::new();
    input.take(LINE_BYTES_MAX).read_until(b'\n', &mut line).map_err(Error::of_socket)?;
    let (kind, rest) = line.split_first().ok_or_else(ended)?;
    let text = String::from_utf8_lossy(rest.strip_suffix(b"\r\n").ok_or(Error::UnexpectedAnswer)?);
    let length = || text.parse::<u32>().map_err(|_| Error::UnexpectedAnswer);
    Ok(match kind {
        b'+' => CommandReply::Status(text.into()),
        b'-' => CommandReply::Error(text.into()),
        b':' => CommandReply::Integer(text.parse().map_err(|_| Error::UnexpectedAnswer)?),
        b'$' | b'*' if text == "-1" => CommandReply::Null,
        b'$' => {
            let (length, mut bytes) = (length()? as usize, Vec::new());
            input.take(length as u64 + 2).read_to_end(&mut bytes).map_err(Error::of_socket)?;
            if bytes.len() < length + 2 {
                return Err(ended());
            }
            bytes.truncate(length);
            CommandReply::Bulk(bytes)
        }
        b'*' if depth < DEPTH_MAX => {
            let mut items = Vec::new();
            for _ in 0..length()? {
                items.push(read_reply(input, depth + 1)?);
            }
            CommandReply::Array(items)
        }
        _ => return Err(Error::UnexpectedAnswer),
    })
}
