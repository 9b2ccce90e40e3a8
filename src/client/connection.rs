//! A connection to a node: the handshake, and sending and receiving frames.
//!
//! Invariant: the receive buffer grows with received bytes, not with declared lengths. A response is matched by its id
//! and decoded once before it is returned. After an error, the connection cannot be used again.

use std::io::{self, BufRead, BufReader, Read};
use std::net::TcpStream;
use std::ops::Range;

use super::stream::{Stream, Writing, open_socket};
use super::{ClientOptions, Error, NamedAddress};
use crate::config::{CHUNK_BYTES, SENT_AT_ONCE_BYTES_MAX};
use annulus_protocol::codec::FrameLimits;
use annulus_protocol::codec::client::decode_response;
use annulus_protocol::codec::frame::{Split, split_frame};
use annulus_protocol::codec::preamble::{
    Greeting, PREAMBLE_BYTES, Preamble, decode_greeting, encode_preamble,
};
use annulus_protocol::message::address::Address;
use annulus_protocol::message::{Refusal, RequestId};

/// When so much of a frame has arrived, it gets room for the rest, because a buffer that doubles leaves copies behind.
const LONG_FRAME_BYTES: usize = 4 << 20;

/// What a node sends in place of a greeting while it loads its values or waits to join. The reason follows.
const LOADING: &[u8; PREAMBLE_BYTES] = b"-LOADING";

pub(crate) struct Connection {
    stream: Stream,
    limits: FrameLimits,
    chunk: Box<[u8]>,
}

/// Positions of the responses in the received bytes: that of request `first_id + i` is `places[i]`.
#[derive(Debug)]
pub(crate) struct Places {
    pub(crate) first_id: u32,
    pub(crate) places: Vec<Option<Range<usize>>>,
}

impl Places {
    pub(crate) fn awaiting(first_id: RequestId, count: u32) -> Self {
        Self { first_id: first_id.0, places: vec![None; count as usize] }
    }

    fn take(&mut self, id: RequestId, place: Range<usize>) -> Result<(), Error> {
        let index = id.0.wrapping_sub(self.first_id) as usize;
        match self.places.get_mut(index) {
            Some(empty @ None) => {
                *empty = Some(place);
                Ok(())
            }
            _ => Err(Error::UnexpectedAnswer),
        }
    }
}

impl Connection {
    pub(crate) fn open(addresses: &[NamedAddress], options: &ClientOptions) -> Result<Self, Error> {
        let (mut stream, address) = open_stream(addresses, options)?;
        let greeting =
            greet(&mut stream, options).map_err(|source| Error::unreached(Some(address), source))?;
        if greeting == *LOADING {
            return Err(not_serving_yet(&mut stream));
        }
        match decode_greeting(greeting)? {
            Greeting::Welcome { .. } => {}
            Greeting::VersionUnsupported { spoken } => return Err(Error::VersionUnsupported { spoken }),
            Greeting::Overloaded => {
                let message = "too many connections".to_owned();
                return Err(Error::Refused { reason: Refusal::Overloaded, message });
            }
        }
        Ok(Self { stream, limits: options.limits, chunk: vec![0; CHUNK_BYTES].into() })
    }

    /// Whether the node has sent data or closed the connection while no request was outstanding.
    pub(crate) fn is_stale(&self) -> bool {
        self.stream.is_stale()
    }

    /// Sends one frame, and receives the response.
    pub(crate) fn exchange(
        &mut self,
        sent: &[u8],
        received: &mut Vec<u8>,
        answers: &mut Places,
    ) -> Result<(), Error> {
        let written = self.stream.send(sent).map_err(Error::of_socket);
        self.receive_rest(Reception::new(received, answers), written)
    }

    /// Sends several frames, and receives responses whenever the socket is full.
    pub(crate) fn exchange_many(
        &mut self,
        mut unsent: &[u8],
        received: &mut Vec<u8>,
        answers: &mut Places,
    ) -> Result<(), Error> {
        if unsent.len() <= SENT_AT_ONCE_BYTES_MAX {
            return self.exchange(unsent, received, answers);
        }
        let mut reception = Reception::new(received, answers);
        let written = loop {
            match self.stream.write_until_input(&mut unsent).map_err(Error::of_socket) {
                Ok(Writing::HasInput) if reception.missing > 0 => self.receive(&mut reception)?,
                Err(Error::TimedOut) => return Err(Error::TimedOut),
                written => break written.map(drop),
            }
        };
        self.receive_rest(reception, written)
    }

    /// Receives the missing responses, also after a failed write: a node may refuse a frame before it has read all of
    /// it.
    fn receive_rest(
        &mut self,
        mut reception: Reception<'_>,
        written: Result<(), Error>,
    ) -> Result<(), Error> {
        while reception.missing > 0 {
            if let Err(error) = self.receive(&mut reception) {
                return written.and(Err(error));
            }
        }
        Ok(())
    }

    /// Reads once, and places the responses that are then complete.
    fn receive(&mut self, reception: &mut Reception<'_>) -> Result<(), Error> {
        match self.stream.read(&mut self.chunk) {
            Ok(0) => Err(Error::of_socket(io::ErrorKind::UnexpectedEof.into())),
            Ok(bytes) => reception.add(&self.chunk[..bytes], &self.limits),
            Err(error) if error.kind() == io::ErrorKind::Interrupted => Ok(()),
            Err(error) => Err(Error::of_socket(error)),
        }
    }
}

/// The responses of one exchange, as far as they have arrived.
struct Reception<'a> {
    received: &'a mut Vec<u8>,
    answers: &'a mut Places,
    /// Where the next response begins.
    at: usize,
    missing: usize,
}

impl<'a> Reception<'a> {
    const fn new(received: &'a mut Vec<u8>, answers: &'a mut Places) -> Self {
        Self { missing: answers.places.len(), received, answers, at: 0 }
    }

    fn add(&mut self, bytes: &[u8], limits: &FrameLimits) -> Result<(), Error> {
        self.received.extend_from_slice(bytes);
        while self.missing > 0 {
            match split_frame(&self.received[self.at..], limits)? {
                Split::Frame(frame) => {
                    let (id, _) = decode_response(frame)?;
                    self.answers.take(id, self.at..self.at + frame.bytes_total())?;
                    self.at += frame.bytes_total();
                    self.missing -= 1;
                }
                Split::Incomplete { needed_bytes_total } => {
                    let arrived = self.received.len() - self.at;
                    if arrived > LONG_FRAME_BYTES {
                        _ = self.received.try_reserve(needed_bytes_total.saturating_sub(arrived));
                    }
                    return Ok(());
                }
            }
        }
        if self.at == self.received.len() { Ok(()) } else { Err(Error::UnexpectedAnswer) }
    }
}

/// Connects to the first of `addresses` that accepts, with TLS if the options ask for it; returns that address too.
pub(crate) fn open_stream(
    addresses: &[NamedAddress],
    options: &ClientOptions,
) -> Result<(Stream, Address), Error> {
    let (socket, server) = connect(addresses, options)?;
    let address = server.address;
    #[cfg(feature = "tls")]
    if let Some(tls) = options.tls.as_ref().filter(|_| !address.is_unix()) {
        let stream = Stream::encrypted(socket, tls, &server.hosts)
            .map_err(|source| Error::unreached(Some(address), source))?;
        return Ok((stream, address));
    }
    Ok((Stream::plain(socket), address))
}

/// The refusal of a node that has sent [`LOADING`].
fn not_serving_yet(stream: &mut Stream) -> Error {
    let mut reason = Vec::new();
    // What was read before an error is the reason.
    let _ = BufReader::new(stream.take(CHUNK_BYTES as u64)).read_until(b'\n', &mut reason);
    Error::Refused { reason: Refusal::Loading, message: String::from_utf8_lossy(&reason).trim().into() }
}

/// Connects to the first of `addresses` that accepts, and returns that address.
fn connect<'a>(
    addresses: &'a [NamedAddress],
    options: &ClientOptions,
) -> Result<(TcpStream, &'a NamedAddress), Error> {
    let no_address = io::Error::new(io::ErrorKind::InvalidInput, "the name has no address");
    let mut last = Error::unreached(None, no_address);
    for server in addresses {
        match open(server.address, options) {
            Ok(stream) => return Ok((stream, server)),
            Err(error) => last = Error::unreached(Some(server.address), error),
        }
    }
    Err(last)
}

fn open(address: Address, options: &ClientOptions) -> io::Result<TcpStream> {
    let stream = open_socket(address, options.connect_timeout)?;
    stream.set_read_timeout(options.read_timeout)?;
    stream.set_write_timeout(options.write_timeout)?;
    Ok(stream)
}

fn greet(stream: &mut Stream, options: &ClientOptions) -> io::Result<[u8; PREAMBLE_BYTES]> {
    stream.send(&encode_preamble(Preamble { level: options.level }))?;
    let mut greeting = [0; PREAMBLE_BYTES];
    stream.read_exact(&mut greeting)?;
    Ok(greeting)
}

/// Finds the responses within a batch response, which is the end of `received` from `at` on.
pub(crate) fn place_items(
    received: &[u8],
    mut at: usize,
    limits: &FrameLimits,
    answers: &mut Places,
) -> Result<(), Error> {
    while let Split::Frame(frame) = split_frame(&received[at..], limits)? {
        let (id, _) = decode_response(frame)?;
        answers.take(id, at..at + frame.bytes_total())?;
        at += frame.bytes_total();
    }
    Ok(())
}
