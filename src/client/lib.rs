//! A blocking client for the native protocol.
//!
//! Invariant: a [`Client`] sends each request once and returns its outcome, or an [`Error`] that says whether it may
//! have been applied. After a timeout or a lost connection, it stays disconnected until
//! [`reconnect`](Client::reconnect) is called, so that no late response is matched to another request. A [`Client`] is
//! connected to one node, which accepts requests for any key. A [`ClusterClient`] knows all nodes, sends each request
//! to a replica of the key, and repeats it at another node if it was certainly not applied.
//!
//! ```no_run
//! use annulus::{Client, Level, Operations, Request};
//!
//! # fn main() -> Result<(), annulus::Error> {
//! let mut client = Client::connect("127.0.0.1:7400")?.with_level(Level::Quorum);
//! client.put(b"greeting", b"hello")?;
//! let entry = client.get(b"greeting")?.expect("just written");
//! client.compare_and_set(b"greeting", entry.version, b"good morning")?;
//!
//! let mut pipeline = client.pipeline();
//! pipeline.push(Request::Increment { key: b"visits", delta: 1 })?;
//! pipeline.push(Request::Get { key: b"greeting" })?;
//! for outcome in pipeline.run()?.iter() {
//!     println!("{outcome:?}");
//! }
//! # Ok(())
//! # }
//! ```

use annulus_core::space::Space;

#[cfg(feature = "cli")]
#[doc(hidden)]
pub mod arguments;
mod cluster;
#[cfg(feature = "cli")]
mod commands;
#[doc(hidden)]
pub mod config;
mod connection;
mod error;
mod named_address;
mod operations;
mod pipeline;
mod scan;
mod stream;
#[cfg(test)]
mod tests;

use std::fmt;
use std::io;
use std::net::{SocketAddr, ToSocketAddrs};
use std::path::Path;
use std::time::Duration;

pub use cluster::ClusterClient;
#[cfg(feature = "cli")]
pub use commands::{CommandClient, CommandReply, EncodedCommands};
pub use error::Error;
pub use named_address::HostAndPort;
#[doc(hidden)]
pub use named_address::NamedAddress;
pub use operations::Operations;
pub use pipeline::{Answers, Batch, Pipeline};
pub use scan::Scan;
#[doc(hidden)]
pub use stream::open_socket;

use annulus_core::types::{Level, Version, WallTime};
use annulus_protocol::codec::client::encode_request;
use annulus_protocol::codec::frame::REQUEST_OVERHEAD_BYTES_MAX;
use annulus_protocol::codec::{Fault, Field, FrameLimits, ProtocolError};
use annulus_protocol::message::address::{Address, SocketPath};
use annulus_protocol::message::{Envelope, Hidden, Outcome, Reply, Request, RequestId};
#[cfg(feature = "tls")]
use annulus_protocol::tls::TlsOptions;
use connection::{Connection, Places};

/// Capacity of a buffer that is kept between requests.
const BUFFER_BYTES_KEPT: usize = 1 << 20;

/// Options of a client. Their `Debug` output does not contain the password.
#[derive(Clone)]
pub struct ClientOptions {
    /// Timeout of connecting, for each address.
    pub connect_timeout: Duration,
    /// Timeout of reading; `None` for no limit.
    pub read_timeout: Option<Duration>,
    /// Timeout of writing; `None` for no limit.
    pub write_timeout: Option<Duration>,
    /// Default consistency level of the connection; `None` for the node's default.
    pub level: Option<Level>,
    /// Whether responses wait until a loss of power cannot undo their requests, also under `--durability interval`.
    /// Nodes that save nothing refuse such requests.
    pub durable: bool,
    /// The name of the user to log in as with the password; empty for the default user.
    pub user: String,
    /// The password, if the nodes require one.
    pub password: Option<Vec<u8>>,
    /// Connects with TLS, to a port of `--tls-listen`. A Unix socket never uses TLS.
    #[cfg(feature = "tls")]
    pub tls: Option<TlsOptions>,
    /// Maximum sizes of requests and responses.
    pub limits: FrameLimits,
    /// How long a [`ClusterClient`] repeats a request that was certainly not applied.
    pub retry_for: Duration,
}

impl fmt::Debug for ClientOptions {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut options = out.debug_struct("ClientOptions");
        options
            .field("connect_timeout", &self.connect_timeout)
            .field("read_timeout", &self.read_timeout)
            .field("write_timeout", &self.write_timeout)
            .field("level", &self.level)
            .field("durable", &self.durable)
            .field("user", &self.user)
            .field("password", &self.password.as_ref().map(|_| Hidden));
        #[cfg(feature = "tls")]
        options.field("tls", &self.tls);
        options.field("limits", &self.limits).field("retry_for", &self.retry_for).finish()
    }
}

impl Default for ClientOptions {
    fn default() -> Self {
        Self {
            connect_timeout: Duration::from_secs(2),
            read_timeout: Some(Duration::from_secs(5)),
            write_timeout: Some(Duration::from_secs(5)),
            level: None,
            durable: false,
            user: String::new(),
            password: None,
            #[cfg(feature = "tls")]
            tls: None,
            limits: FrameLimits::default(),
            retry_for: Duration::from_secs(5),
        }
    }
}

impl ClientOptions {
    #[doc(hidden)]
    pub const fn uses_tls(&self) -> bool {
        #[cfg(feature = "tls")]
        return self.tls.is_some();
        #[cfg(not(feature = "tls"))]
        false
    }
}

/// The content of a key.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Entry {
    /// Its version.
    pub version: Version,
    /// Its expiry time, if any.
    pub expires_at: Option<WallTime>,
    /// The value, or the requested part of it.
    pub value: Vec<u8>,
}

/// The result of a conditional write.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ConditionalWrite {
    /// The condition was met, and this version was written.
    Written(Version),
    /// The condition was not met, and nothing was written.
    NotWritten {
        /// The existing version, if any.
        current: Option<Version>,
    },
}

/// A connection to a node. It sends one request at a time, or several with a [`Pipeline`] or a [`Batch`].
pub struct Client {
    addresses: Vec<NamedAddress>,
    options: ClientOptions,
    connection: Option<Connection>,
    level: Option<Level>,
    next_id: u32,
    sent: Vec<u8>,
    received: Vec<u8>,
}

/// The buffers are left out, because the last request may have been the login.
impl fmt::Debug for Client {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.debug_struct("Client")
            .field("addresses", &self.addresses)
            .field("options", &self.options)
            .field("is_connected", &self.is_connected())
            .field("level", &self.level)
            .finish_non_exhaustive()
    }
}

impl Client {
    /// Connects with the default [`ClientOptions`].
    ///
    /// # Errors
    ///
    /// If no node responds, or the node refuses.
    pub fn connect(address: impl ToSocketAddrs) -> Result<Self, Error> {
        Self::connect_with(&lookup(address)?[..], ClientOptions::default())
    }

    /// Connects, and authenticates if the options contain a password. With TLS, the certificate of the node must have
    /// the host of `address`.
    ///
    /// # Errors
    ///
    /// If no node responds, or the node refuses.
    pub fn connect_with(address: impl HostAndPort, options: ClientOptions) -> Result<Self, Error> {
        Self::connect_to_named(&resolve(address)?, options)
    }

    /// Connects to the Unix socket of a node on this machine, with the default [`ClientOptions`].
    ///
    /// # Errors
    ///
    /// If no node responds, or the node refuses.
    pub fn connect_unix(path: impl AsRef<Path>) -> Result<Self, Error> {
        Self::connect_unix_with(path, ClientOptions::default())
    }

    /// The same with the given options.
    ///
    /// # Errors
    ///
    /// If no node responds, or the node refuses.
    pub fn connect_unix_with(path: impl AsRef<Path>, options: ClientOptions) -> Result<Self, Error> {
        Self::connect_to(&[unix_address(path.as_ref())?], options)
    }

    /// Connects to the first of these addresses that accepts. With TLS, the certificate must have its IP address.
    #[doc(hidden)]
    pub fn connect_to(addresses: &[Address], options: ClientOptions) -> Result<Self, Error> {
        Self::connect_to_named(
            &addresses.iter().copied().map(NamedAddress::from).collect::<Vec<_>>(),
            options,
        )
    }

    /// Connects to the first of these servers that accepts.
    #[doc(hidden)]
    pub fn connect_to_named(addresses: &[NamedAddress], options: ClientOptions) -> Result<Self, Error> {
        let mut client = Self {
            addresses: addresses.to_vec(),
            options,
            connection: None,
            level: None,
            next_id: 0,
            sent: Vec::new(),
            received: Vec::new(),
        };
        client.reconnect()?;
        Ok(client)
    }

    /// Opens a new connection, after an error or instead of the current one.
    ///
    /// # Errors
    ///
    /// As for [`connect_with`](Self::connect_with).
    pub fn reconnect(&mut self) -> Result<(), Error> {
        self.connection = None;
        self.connection = Some(Connection::open(&self.addresses, &self.options)?);
        let ClientOptions { user, password: Some(password), .. } = self.options.clone() else {
            return Ok(());
        };
        let authenticated =
            match self.call(Request::Authenticate { user: user.as_bytes(), password: &password }) {
                Ok(Reply::Authenticated) => Ok(()),
                Ok(_) => Err(wrong_kind()),
                Err(error) => Err(error),
            };
        if authenticated.is_err() {
            self.connection = None;
        }
        authenticated
    }

    /// Whether requests can be sent.
    #[must_use]
    pub const fn is_connected(&self) -> bool {
        self.connection.is_some()
    }

    /// Sets the level of future requests, and returns the client.
    #[must_use]
    pub const fn with_level(mut self, level: Level) -> Self {
        self.level = Some(level);
        self
    }

    /// Sets the level of future requests; `None` for that of the connection.
    pub const fn set_level(&mut self, level: Option<Level>) {
        self.level = level;
    }

    /// Creates an empty pipeline: any number of requests, sent without waiting for each reply.
    pub const fn pipeline(&mut self) -> Pipeline<'_> {
        Pipeline::new(self)
    }

    /// Creates an empty batch: requests in one message, with one response. A cluster runs them concurrently, and
    /// refuses a second request about a key that the batch changes.
    pub fn batch(&mut self) -> Batch<'_> {
        Batch::new(self)
    }

    /// Sends a request and receives the response, which [`reply`](Self::reply) then returns.
    fn exchange(&mut self, request: Request<'_>) -> Result<(), Error> {
        self.check_size(&request)?;
        let id = self.next_id();
        let mut sent = std::mem::take(&mut self.sent);
        let mut received = std::mem::take(&mut self.received);
        sent.clear();
        received.clear();
        let durable = self.options.durable && request.key().is_some();
        encode_request(&Envelope { id, level: self.level, request, durable }, &mut sent);
        let mut place = Places::awaiting(id, 1);
        let exchanged =
            self.with_connection(|connection| connection.exchange(&sent, &mut received, &mut place));
        sent.shrink_to(BUFFER_BYTES_KEPT);
        received.shrink_to(BUFFER_BYTES_KEPT);
        self.sent = sent;
        self.received = received;
        exchanged?;
        if let Outcome::Done(reply) = pipeline::outcome_at(&self.received, &self.options.limits)
            && !answers(&reply, &request)
        {
            self.connection = None;
            return Err(wrong_kind());
        }
        self.reply().map(|_| ())
    }

    /// The response to the last request.
    fn reply(&self) -> Result<Reply<'_>, Error> {
        refusal_or_reply(pipeline::outcome_at(&self.received, &self.options.limits))
    }

    const fn next_id(&mut self) -> RequestId {
        let id = RequestId(self.next_id);
        self.next_id = self.next_id.wrapping_add(1);
        id
    }

    /// Whether the node has closed the connection, or sent data without a request.
    fn is_stale(&self) -> bool {
        self.connection.as_ref().is_none_or(Connection::is_stale)
    }

    /// Uses the connection, and closes it after an error.
    fn with_connection(
        &mut self,
        exchange: impl FnOnce(&mut Connection) -> Result<(), Error>,
    ) -> Result<(), Error> {
        let result = exchange(self.connection.as_mut().ok_or(Error::NotConnected)?);
        if result.is_err() {
            self.connection = None;
        }
        result
    }

    fn check_size(&self, request: &Request<'_>) -> Result<(), Error> {
        let (key, value): (&[u8], &[u8]) = match *request {
            Request::Ping | Request::Stats | Request::Cluster | Request::Scan { .. } => (&[], &[]),
            Request::Authenticate { user, password } => (user, password),
            Request::Get { key }
            | Request::GetRange { key, .. }
            | Request::Remove { key, .. }
            | Request::Increment { key, .. }
            | Request::Expire { key, .. } => (key, &[]),
            Request::Put { key, value, .. } | Request::Append { key, value } => (key, value),
            Request::Batch(batch) => (&[], batch.frames),
        };
        let limits = &self.options.limits;
        let frame_bytes = REQUEST_OVERHEAD_BYTES_MAX as usize + key.len() + value.len();
        let field = if Space::of(key).1.len() > limits.key_bytes_max as usize {
            Field::Key
        } else if value.len() > limits.value_bytes_max as usize && !matches!(request, Request::Batch(_)) {
            Field::Value
        } else if frame_bytes > limits.frame_bytes_max as usize {
            Field::FrameLength
        } else {
            return Ok(());
        };
        Err(Error::TooLarge { field })
    }
}

impl Operations for Client {
    fn call(&mut self, request: Request<'_>) -> Result<Reply<'_>, Error> {
        self.exchange(request)?;
        self.reply()
    }
}

fn lookup(names: impl ToSocketAddrs) -> Result<Vec<SocketAddr>, Error> {
    Ok(names.to_socket_addrs().map_err(|source| Error::unreached(None, source))?.collect())
}

fn resolve(names: impl HostAndPort) -> Result<Vec<NamedAddress>, Error> {
    NamedAddress::resolve(names).map_err(|source| Error::unreached(None, source))
}

fn unix_address(path: &Path) -> Result<Address, Error> {
    let invalid = |why| Error::unreached(None, io::Error::new(io::ErrorKind::InvalidInput, why));
    SocketPath::new(path).map(Address::Unix).map_err(invalid)
}

/// Converts a refusal or an unknown outcome to an error.
fn refusal_or_reply(outcome: Outcome<'_>) -> Result<Reply<'_>, Error> {
    match outcome {
        Outcome::Done(reply) => Ok(reply),
        Outcome::Refused { reason, message } => Err(Error::Refused { reason, message: message.to_owned() }),
        Outcome::Unknown { message } => Err(Error::Unknown { message: message.to_owned() }),
    }
}

/// Whether `reply` matches the type of `request`.
const fn answers(reply: &Reply<'_>, request: &Request<'_>) -> bool {
    match request {
        Request::Ping => matches!(reply, Reply::Pong),
        Request::Authenticate { .. } => matches!(reply, Reply::Authenticated),
        Request::Stats => matches!(reply, Reply::Stats(_)),
        Request::Cluster => matches!(reply, Reply::Cluster { .. }),
        Request::Scan { .. } => matches!(reply, Reply::Page { .. }),
        Request::Get { .. } | Request::GetRange { .. } => {
            matches!(reply, Reply::Absent | Reply::Value { .. })
        }
        Request::Put { .. } => matches!(reply, Reply::Written { .. }),
        Request::Expire { .. } => matches!(reply, Reply::Absent | Reply::Written { .. }),
        Request::Remove { .. } => matches!(reply, Reply::Removed { .. }),
        Request::Increment { .. } => matches!(reply, Reply::Integer { .. }),
        Request::Append { .. } => matches!(reply, Reply::Length { .. }),
        Request::Batch(_) => matches!(reply, Reply::Batch(_)),
    }
}

/// The error for a response that does not match its request.
const fn wrong_kind() -> Error {
    Error::Protocol(ProtocolError {
        field: Field::ReplyKind,
        fault: Fault::Misplaced,
        id: None,
        ends_connection: true,
    })
}
