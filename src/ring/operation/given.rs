//! What is known of a request before it is divided into operations on keys.

use annulus_command::Dialect;
use annulus_core::types::{KeyHash, RequestContext};

/// Properties of a request about keys.
#[derive(Clone, Copy)]
pub(crate) struct Given {
    /// The operation for the metrics.
    pub(crate) operation: u16,
    /// The protocol of the client.
    pub(crate) dialect: Dialect,
    /// The hash of the first key.
    pub(crate) hash: KeyHash,
    pub(crate) context: RequestContext,
    /// Whether the level was set for this request.
    pub(crate) explicit: bool,
}
