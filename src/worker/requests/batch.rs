//! The requests that a turn has read from many connections: parsed and hashed, not yet executed.
//!
//! Invariant: a request is only a range of its connection's input, so one that is not executed can be parsed again
//! later. All buffers are reused.

use std::cell::Cell;
use std::ops::Range;

use crate::config::{CONNECTION_COMMANDS_MAX, INPUT_BYTES, READ_BYTES};
use annulus_command::parse::database;
use annulus_command::spec::{self, CommandId, GET, SELECT, SET};
use annulus_core::config::LONG_VALUE_BYTES_MIN;
use annulus_core::space::Space;
use annulus_core::types::KeyHash;
use annulus_protocol::codec::client::key_of;
use annulus_protocol::codec::frame::{Split, split_frame};
use annulus_protocol::codec::preamble::PREAMBLE_BYTES;
use annulus_protocol::codec::resp::request::{self, Argument, ParseProgress, Parsed, RequestError, Short};
use annulus_protocol::codec::{FrameLimits, ProtocolError};
use annulus_protocol::node::Limits;
use annulus_reactor::config::KEPT_ARGUMENTS_MAX;
use annulus_shared::session::{Protocol, Session};

/// Maximum number of requests in one native batch.
const BATCH_COUNT_MAX: u32 = 4096;

/// Maximum length of a request of an unauthenticated client, in bytes.
const UNAUTHENTICATED_REQUEST_BYTES_MAX: usize = 16 << 10;

/// Number of the declared keys of a script that are prefetched while earlier requests run.
const DECLARED_KEYS_AHEAD: usize = 4;

/// The location of a span's bytes.
#[derive(Clone, Copy)]
pub(crate) enum Source {
    /// In the worker's input buffer, from this offset on.
    Arena(usize),
    /// In the connection's own buffer.
    Own,
    /// In the connection's own buffer, which can be shared because a long request is most of it.
    Held,
}

/// What follows the requests of a span.
pub(crate) enum Behind {
    /// Nothing, or bytes that were left for another turn.
    Unseen,
    /// An incomplete request.
    Incomplete {
        /// Number of bytes that must be present before parsing continues.
        needed: usize,
        /// How far it was parsed.
        progress: ParseProgress,
    },
    /// Invalid bytes.
    Failure(Failure),
}

impl Behind {
    /// How many bytes are needed before parsing continues, and how far they were parsed.
    pub(crate) fn parsed(&self) -> (usize, ParseProgress) {
        match *self {
            Self::Incomplete { needed, progress } => (needed, progress),
            Self::Unseen | Self::Failure(_) => (0, ParseProgress::default()),
        }
    }
}

/// The requests of one connection in a turn.
pub(crate) struct Span {
    pub(crate) connection: usize,
    pub(crate) source: Source,
    /// Length of the input.
    pub(crate) length: usize,
    /// Length of its requests.
    pub(crate) consumed: usize,
    pub(crate) behind: Behind,
    /// Index of the first request, and the index after the last one.
    pub(crate) first: usize,
    pub(crate) end: usize,
}

/// Why a connection must be closed.
pub(crate) enum Failure {
    Resp(RequestError),
    Native(ProtocolError),
    /// The client uses this other protocol.
    Foreign(&'static str),
}

/// The kind of a request.
#[derive(Clone, Copy)]
pub(crate) enum Kind {
    /// A command of the table.
    Command(CommandId),
    /// A RESP request whose command is not in the table.
    UnknownCommand,
    /// A native frame.
    Frame,
    /// The preamble of a native connection.
    Preamble,
}

/// One request.
#[derive(Clone, Copy)]
pub(crate) struct Request {
    pub(crate) kind: Kind,
    /// Its offset in the span.
    pub(crate) start: usize,
    /// Index of its first argument in the list of arguments.
    pub(crate) first_argument: usize,
    pub(crate) end_argument: usize,
    /// The database in which it runs if each SELECT before it succeeds.
    pub(crate) space: Space,
    /// Outside database 0, the offset of its first stored key in [`Batch::keys`].
    pub(crate) key_at: usize,
    /// The hash of its first stored key, if there is one.
    pub(crate) hash: Option<KeyHash>,
    /// Whether it is a GET or SET without options.
    pub(crate) is_short: bool,
    /// Whether its command may be a part of a command batch, and whether the next one of its connection may too, with
    /// the same key.
    pub(crate) may_join_command_batch: bool,
    pub(crate) begins_command_batch: bool,
}

impl Request {
    #[inline(always)]
    pub(super) const fn is_get(&self) -> bool {
        matches!(self.kind, Kind::Command(GET))
    }
}

/// The requests of one turn.
#[derive(Default)]
pub(crate) struct Batch {
    pub(crate) spans: Vec<Span>,
    pub(crate) requests: Vec<Request>,
    pub(crate) arguments: Vec<Argument>,
    pub(crate) scratch: Vec<u8>,
    pub(crate) keys: Vec<u8>,
    /// The first few keys of each request that says how many it has, as a script does, with the index of the request.
    pub(super) declared: Vec<(usize, KeyHash)>,
    has_declared_keys: bool,
    /// The cells of the requests before this index were prefetched.
    pub(super) prefetched: Cell<usize>,
    /// Whether any of them is a command of collections, whose cells are longer than most strings.
    pub(super) has_collections: bool,
    /// The database of the request that is parsed next.
    space: Space,
    pub(crate) frame_limits: FrameLimits,
}

/// The requests of one span while they run.
pub(crate) struct Pipeline<'b> {
    pub(crate) batch: &'b Batch,
    pub(crate) input: &'b [u8],
    pub(crate) requests: Range<usize>,
    /// Slot of the connection.
    pub(crate) slot: usize,
    /// The requests before this index run one by one, because their command batch has failed.
    pub(super) alone_until: Cell<usize>,
}

impl From<Failure> for Behind {
    fn from(failure: Failure) -> Self {
        Self::Failure(failure)
    }
}

impl Span {
    /// Whether its first request is long, and most of a buffer of `allocated_bytes`.
    fn is_long(&self, requests: &[Request], allocated_bytes: usize) -> bool {
        let end = requests.get(self.first + 1).map_or(self.consumed, |second| second.start);
        let bytes = requests.get(self.first).map_or(0, |first| end - first.start);
        bytes >= LONG_VALUE_BYTES_MIN && bytes >= allocated_bytes / 4 * 3
    }
}

impl Batch {
    /// Records that the latest span is in its connection's own buffer, which takes `allocated_bytes`.
    pub(crate) fn record_own(&mut self, allocated_bytes: usize) {
        let Some(span) = self.spans.last_mut() else { return };
        span.source = if span.is_long(&self.requests, allocated_bytes) { Source::Held } else { Source::Own };
    }

    pub(crate) fn new(limits: &Limits) -> Self {
        Self { frame_limits: frame_limits(limits), ..Self::default() }
    }

    /// Sets the limits.
    pub(crate) fn limit(&mut self, limits: &Limits) {
        self.frame_limits = frame_limits(limits);
    }

    pub(crate) fn clear(&mut self) {
        self.prefetched.set(0);
        self.has_collections = false;
        self.has_declared_keys = false;
        self.spans.clear();
        self.requests.clear();
        self.arguments.clear();
        self.scratch.clear();
        self.keys.clear();
        self.declared.clear();
        // Requests with a million arguments are rare, so the memory for their lists is not kept.
        self.arguments.shrink_to(KEPT_ARGUMENTS_MAX);
        self.scratch.shrink_to(KEPT_ARGUMENTS_MAX);
        self.keys.shrink_to(INPUT_BYTES);
    }

    /// Parses the requests at the beginning of `input`, and adds them as the span of `connection`. `progress` says how
    /// far the first one was parsed before.
    pub(crate) fn add(
        &mut self,
        connection: usize,
        session: &mut Session,
        input: &[u8],
        progress: ParseProgress,
        seed: u64,
    ) -> &mut Span {
        let first = self.requests.len();
        self.space = session.database();
        let bytes_max = if session.is_authenticated() {
            self.frame_limits.frame_bytes_max as usize
        } else {
            UNAUTHENTICATED_REQUEST_BYTES_MAX
        };
        let begun = if session.protocol == Protocol::Unknown || progress.is_begun() {
            self.begin(&mut session.protocol, input, bytes_max, progress)
        } else {
            Ok(0)
        };
        let (consumed, behind) = match begun {
            Ok(at) => self.take_in(session, input, at, bytes_max, seed),
            Err(behind) => (0, behind),
        };
        if self.has_declared_keys {
            self.add_declared(first, input, seed);
        }
        let source = Source::Arena(0);
        let length = input.len();
        let end = self.requests.len();
        self.spans.push(Span { connection, source, length, consumed, behind, first, end });
        self.spans.last_mut().expect("just pushed")
    }

    /// Parses requests from `at` on; returns where it stopped, and what follows.
    #[inline]
    fn take_in(
        &mut self,
        session: &mut Session,
        input: &[u8],
        mut at: usize,
        bytes_max: usize,
        seed: u64,
    ) -> (usize, Behind) {
        let end = input.len().min(READ_BYTES);
        let requests_max = self.requests.len() + (CONNECTION_COMMANDS_MAX >> session.parse_backoff);
        session.parse_backoff = session.parse_backoff.saturating_sub(1);
        while at < end && self.requests.len() < requests_max {
            let rest = &input[at..];
            let added = match session.protocol {
                Protocol::Native => self.add_frame(rest, at, bytes_max, seed),
                _ => self.add_command(rest, at, bytes_max, seed),
            };
            match added {
                Ok(bytes) => at += bytes,
                Err(behind) => return (at, behind),
            }
        }
        (at, Behind::Unseen)
    }

    /// Parses the beginning of a connection, or continues with an incomplete request; returns the offset of the first
    /// complete request, if there is one. An inline request can be recognised only when its whole line is present.
    #[cold]
    fn begin(
        &mut self,
        protocol: &mut Protocol,
        input: &[u8],
        bytes_max: usize,
        progress: ParseProgress,
    ) -> Result<usize, Behind> {
        let begins = *protocol == Protocol::Unknown;
        if let Some(name) = foreign(input).filter(|_| begins) {
            return Err(Behind::Failure(Failure::Foreign(name)));
        }
        if begins && input.first().is_some_and(|&byte| byte >= 0x80) {
            if input.len() < PREAMBLE_BYTES {
                return Err(Behind::Incomplete { needed: PREAMBLE_BYTES, progress });
            }
            *protocol = Protocol::Native;
            self.requests.push(self.request(Kind::Preamble, 0, None));
            return Ok(PREAMBLE_BYTES);
        }
        if progress.is_begun() || input.first() != Some(&b'*') {
            let looked = request::resume(input, bytes_max, progress);
            if let Parsed::Incomplete { needed, progress } = looked.map_err(Failure::Resp)? {
                return Err(Behind::Incomplete { needed, progress });
            }
        }
        *protocol = Protocol::Resp;
        Ok(0)
    }

    /// Adds a RESP request; returns its length.
    #[inline]
    fn add_command(&mut self, input: &[u8], at: usize, bytes_max: usize, seed: u64) -> Result<usize, Behind> {
        let first_argument = self.arguments.len();
        let short = request::parse_short(input, bytes_max, &mut self.arguments);
        if let Some(Short { key, consumed, sets }) = short {
            let id = if sets { SET } else { GET };
            let key_at = self.keys.len();
            let hash = Some(hash_in(self.space, key, &mut self.keys, seed));
            let request = self.request(Kind::Command(id), at, hash);
            self.requests.push(Request { first_argument, key_at, is_short: true, ..request });
            return Ok(consumed);
        }
        let parsed = request::parse(input, bytes_max, &mut self.arguments, &mut self.scratch);
        let consumed = match parsed.map_err(Failure::Resp)? {
            Parsed::Complete { consumed } => consumed,
            Parsed::Incomplete { needed, progress } => return Err(Behind::Incomplete { needed, progress }),
        };
        let arguments = request::Arguments::new(input, &self.scratch, &self.arguments[first_argument..]);
        let Some(name) = arguments.get(0) else { return Ok(consumed) };
        let mut request = Request { first_argument, ..self.request(Kind::UnknownCommand, at, None) };
        if let Some(id) = spec::find(name) {
            let spec = spec::entry(id);
            request.kind = Kind::Command(id);
            if let Some(key) = spec.first_key(&arguments) {
                request.hash = Some(hash_in(self.space, key, &mut self.keys, seed));
            }
            match (id, arguments.len()) {
                _ if spec.may_join_command_batch() => {
                    let last = self.requests.last_mut().filter(|last| last.start < at);
                    if let Some(last) = last {
                        last.begins_command_batch = last.may_join_command_batch && last.hash == request.hash;
                    }
                    request.may_join_command_batch = true;
                    self.has_collections = true;
                }
                (GET, 2) | (SET, 3) => request.is_short = true,
                (SELECT, 2) => self.space = database(&arguments[1]).unwrap_or(self.space),
                _ => self.has_declared_keys |= spec.declares_keys(),
            }
        }
        self.requests.push(request);
        Ok(consumed)
    }

    /// Notes the declared keys of the requests from `first` on, which are in this input, so that they are prefetched.
    #[inline(never)]
    fn add_declared(&mut self, first: usize, input: &[u8], seed: u64) {
        // The first request of a turn would wait for its keys just as long.
        for (index, request) in self.requests.iter().enumerate().skip(first.max(1)) {
            let Kind::Command(id) = request.kind else { continue };
            if !spec::entry(id).declares_keys() {
                continue;
            }
            let list = &self.arguments[request.first_argument..request.end_argument];
            let arguments = request::Arguments::new(&input[request.start..], &self.scratch, list);
            let places = spec::entry(id).key_places(&arguments).take(DECLARED_KEYS_AHEAD);
            for name in places.filter_map(|place| arguments.get(place)) {
                self.declared.push((index, hash_in(request.space, name, &mut self.keys, seed)));
            }
        }
    }

    /// Adds a native frame; returns its length.
    #[inline]
    fn add_frame(&mut self, input: &[u8], at: usize, bytes_max: usize, seed: u64) -> Result<usize, Behind> {
        let limits = &FrameLimits { frame_bytes_max: bounded(bytes_max), ..self.frame_limits };
        match split_frame(input, limits).map_err(Failure::Native)? {
            Split::Incomplete { needed_bytes_total } => {
                Err(Behind::Incomplete { needed: needed_bytes_total, progress: ParseProgress::default() })
            }
            Split::Frame(frame) => {
                // A malformed request is answered when its turn comes.
                self.requests.push(self.request(
                    Kind::Frame,
                    at,
                    key_of(frame).map(|key| KeyHash::of(key, seed)),
                ));
                Ok(frame.bytes_total())
            }
        }
    }

    /// A request without arguments.
    #[inline(always)]
    fn request(&self, kind: Kind, start: usize, hash: Option<KeyHash>) -> Request {
        let end_argument = self.arguments.len();
        let space = self.space;
        let key_at = self.keys.len();
        let first_argument = end_argument;
        let [is_short, may_join_command_batch, begins_command_batch] = [false; 3];
        Request {
            kind,
            start,
            first_argument,
            end_argument,
            space,
            key_at,
            hash,
            is_short,
            may_join_command_batch,
            begins_command_batch,
        }
    }
}

/// The hash of the stored key of a name. Outside database 0, that key is appended to `keys`.
#[inline(always)]
fn hash_in(space: Space, name: &[u8], keys: &mut Vec<u8>, seed: u64) -> KeyHash {
    let start = keys.len();
    let mut key = name;
    if space != Space::DEFAULT {
        space.put_key(name, keys);
        key = &keys[start..];
    }
    KeyHash::of(key, seed)
}

/// The name of an unsupported protocol, if the connection begins with one.
#[cold]
fn foreign(bytes: &[u8]) -> Option<&'static str> {
    /// The first byte of a TLS connection.
    const HANDSHAKE: u8 = 0x16;
    /// HTTP methods that are not commands.
    const METHODS: [&[u8]; 9] =
        [b"POST ", b"PUT ", b"HEAD ", b"DELETE ", b"OPTIONS ", b"PATCH ", b"CONNECT ", b"TRACE ", b"PRI "];
    let end = bytes.iter().position(|&byte| byte == b'\n');
    let line = end.map_or(&b""[..], |end| bytes[..end].trim_ascii_end());
    let is_http = METHODS.iter().any(|method| bytes.starts_with(method))
        || (line.starts_with(b"GET ") && (line.ends_with(b" HTTP/1.1") || line.ends_with(b" HTTP/1.0")));
    match bytes.first() {
        Some(&HANDSHAKE) => Some("TLS"),
        _ if is_http => Some("HTTP"),
        _ => None,
    }
}

fn bounded(bytes: usize) -> u32 {
    u32::try_from(bytes).unwrap_or(u32::MAX)
}

/// The limits for the decoder of the native protocol.
fn frame_limits(limits: &Limits) -> FrameLimits {
    FrameLimits {
        key_bytes_max: bounded(limits.key_bytes_max),
        value_bytes_max: bounded(limits.value_bytes_max),
        frame_bytes_max: bounded(limits.request_bytes_max),
        batch_count_max: BATCH_COUNT_MAX,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use annulus_core::types::Timestamp;

    #[test]
    fn what_a_request_of_a_million_arguments_took_is_given_back() {
        let limits = Limits::default();
        let mut batch = Batch::new(&limits);
        let mut input = b"*1000000\r\n".to_vec();
        input.extend(b"$1\r\nk\r\n".repeat(1_000_000));
        let mut session = Session::new(0, Timestamp::default(), true, false);
        let span = batch.add(0, &mut session, &input, ParseProgress::default(), 0);
        assert_eq!(span.consumed, input.len());
        assert!(batch.arguments.capacity() >= 1_000_000);
        batch.clear();
        assert!(batch.arguments.capacity() <= KEPT_ARGUMENTS_MAX);
    }

    #[test]
    fn what_one_turn_does_not_run_is_not_parsed_in_it() {
        let mut batch = Batch::new(&Limits::default());
        let mut session = Session::new(0, Timestamp::default(), true, false);
        let request = [&b"*20001\r\n$4\r\nMGET\r\n"[..], &b"$5\r\nkey:1\r\n".repeat(20_000)].concat();
        let span = batch.add(0, &mut session, &request.repeat(100), ParseProgress::default(), 0);
        assert!(span.consumed == request.len() && matches!(span.behind, Behind::Unseen));
        assert_eq!(batch.arguments.len(), 20_001);
    }

    #[test]
    fn a_request_that_comes_in_pieces_is_looked_at_once_and_then_parsed() {
        let limits = Limits::default();
        let mut batch = Batch::new(&limits);
        let mut session = Session::new(0, Timestamp::default(), true, false);
        let whole = [&b"*1000\r\n"[..], &b"$1\r\nk\r\n".repeat(1000)].concat();
        let mut progress = ParseProgress::default();
        let mut seen = whole.clone();
        for length in (10..=whole.len()).step_by(10) {
            let span = batch.add(0, &mut session, &seen[..length], progress, 0);
            let Behind::Incomplete { needed, progress: further } = span.behind else {
                panic!("it is not whole")
            };
            assert!(span.first == span.end && needed > length);
            progress = further;
            // Parsing these bytes again would fail.
            seen[1..length / 2].fill(0xff);
        }
        let span = batch.add(0, &mut session, &whole, progress, 0);
        assert_eq!((span.consumed, span.end - span.first), (whole.len(), 1));
    }
    #[test]
    fn a_long_request_that_is_most_of_its_buffer_may_be_held() {
        let mut batch = Batch::new(&Limits::default());
        let mut session = Session::new(0, Timestamp::default(), true, false);
        let set = |bytes: usize| {
            let head = format!("*3\r\n$3\r\nSET\r\n$1\r\nk\r\n${bytes}\r\n").into_bytes();
            [head, vec![b'v'; bytes], b"\r\n".to_vec()].concat()
        };
        let long = set(1 << 20);
        let short = set(100);
        for (input, buffer_bytes, held) in [
            (&long, long.len(), true),
            // Sharing the buffer would waste more than half of it.
            (&long, 2 * long.len(), false),
            (&short, short.len(), false),
            (&[&short[..], &long].concat(), long.len() + short.len(), false),
        ] {
            batch.add(0, &mut session, input, ParseProgress::default(), 0);
            batch.record_own(buffer_bytes);
            let source = batch.spans.last().unwrap().source;
            assert!(matches!(source, Source::Held) == held && !matches!(source, Source::Arena(_)));
        }
    }
}
