//! The configuration and the limits of the port for clients of Redis Sentinel.

use std::net::SocketAddr;
use std::time::Duration;

use crate::message::endpoint::Endpoint;
use crate::message::topology::Name;
use annulus_core::config::Password;

/// The default name of the service, which is that of Sentinel's sample configuration.
pub const NAME_DEFAULT: &str = "mymaster";

/// Maximum number of connections, unless the limit of the node's clients is lower.
pub const CONNECTIONS_MAX: usize = 4096;

/// Maximum length of a request.
pub const REQUEST_BYTES_MAX: usize = 4 << 10;

/// A connection with this many unsent bytes executes no further request.
pub const REPLY_BYTES: usize = 4 << 10;

/// A subscriber with more unsent bytes is closed when it is to get another message.
pub const UNSENT_BYTES_MAX: usize = 64 << 10;

/// Maximum number of channels and patterns of one connection. Sentinel has about 40 channels.
pub const SUBSCRIPTIONS_MAX: usize = 64;

/// Maximum length of such a channel or pattern.
pub const CHANNEL_BYTES_MAX: usize = 128;

/// Maximum number of connections that are accepted, and of events that are taken, in one turn.
pub const EVENTS_PER_TURN: usize = 64;

/// Interval at which the primary is looked up while a client subscribes to its changes.
pub const WATCH_INTERVAL: Duration = Duration::from_millis(10);

/// Interval at which the deadlines of connections are checked.
pub const SWEEP_INTERVAL: Duration = Duration::from_millis(100);

/// The port for clients of Sentinel.
#[derive(Clone, Debug)]
pub struct SentinelConfig {
    /// The address.
    pub listen: SocketAddr,
    /// The name under which clients ask for the service.
    pub name: Name,
    /// The password of this port; `None` if clients need none.
    pub password: Option<Password>,
    /// Whether its clients use TLS, with the certificate of the node's port with TLS.
    pub uses_tls: bool,
    /// The address that a standalone node tells of itself, if it differs from the listening address.
    pub advertise: Option<Endpoint>,
}
