//! The load generator as a library, and what the tools share: its options and its report format.

#[cfg(feature = "bench")]
pub mod bench;
pub mod load;
pub mod quantities;
pub mod readable;
pub mod report;
pub mod resp;
pub mod servers;
pub mod socket;
pub mod statistics;
pub mod table;
pub mod targets;
pub mod tls;

use annulus_client::arguments::values::{OutOfBounds, Size};
use annulus_protocol::codec::FrameLimits;
pub use annulus_testbed::interrupt;
use clap::ValueEnum;
use serde::Serialize;

/// The longest value that a server can be configured to accept, in bytes.
pub const VALUE_BYTES_MAX: usize = 512 << 20;

/// Limits of the native protocol that allow such values.
#[must_use]
pub fn frame_limits() -> FrameLimits {
    let usual = FrameLimits::default();
    let value_bytes_max = VALUE_BYTES_MAX as u32;
    let frame_bytes_max = value_bytes_max + (usual.frame_bytes_max - usual.value_bytes_max);
    FrameLimits { value_bytes_max, frame_bytes_max, ..usual }
}

/// Parses the length of a value: bytes, or a size with a unit, such as `16MiB`.
///
/// # Errors
/// The text is no size, or one above [`VALUE_BYTES_MAX`].
pub fn value_bytes(text: &str) -> Result<usize, OutOfBounds> {
    text.parse().map(|size: Size<0, { VALUE_BYTES_MAX as u64 }>| size.bytes() as usize)
}

/// The protocols that the load generator supports. They are implemented as dialects.
#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
pub enum Protocol {
    /// RESP2, the protocol of Redis.
    Resp,
    /// The text protocol of memcached.
    Memcached,
    /// Annulus' native protocol.
    Native,
}

impl Protocol {
    /// The name on the command line and in reports.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Resp => "resp",
            Self::Memcached => "memcached",
            Self::Native => "native",
        }
    }
}

/// When a connection sends requests: the values of `--send`.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, ValueEnum, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Sending {
    /// A batch of requests is sent after all replies to the last batch.
    #[default]
    Batch,
    /// Each read of replies is followed by as many new requests. A read returns at most a quarter of the pipeline, so
    /// that requests are sent continuously.
    Window,
}

impl Sending {
    /// The name on the command line and in reports.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Batch => "batch",
            Self::Window => "window",
        }
    }
}
