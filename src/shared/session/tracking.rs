//! What a client has chosen with CLIENT TRACKING and CLIENT CACHING. Its worker has the keys that it has read.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// Which keys a client is told of.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Mode {
    /// Those that it has read.
    Reads,
    /// Those that it has read after CLIENT CACHING YES.
    OptIn,
    /// Those that it has read, except after CLIENT CACHING NO.
    OptOut,
    /// Those that begin with one of its prefixes.
    Broadcast,
}

/// The commands for which CLIENT CACHING has made an exception.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Exception {
    None,
    /// The next command other than CLIENT.
    Next,
    /// The commands of the transaction that the last MULTI has begun.
    Transaction,
}

/// The choices of a client that tracks.
#[derive(Debug)]
pub struct Tracking {
    pub mode: Mode,
    pub exception: Exception,
    /// NOLOOP: the client need not be told of its own changes.
    pub skips_own: bool,
    /// The id of the client that gets the invalidations; 0 stands for the client itself.
    pub redirection: u64,
    /// Whether that client was gone when an invalidation was due.
    pub is_broken: bool,
    /// The prefixes of the mode `Broadcast`, in ascending order.
    pub prefixes: Vec<Bytes>,
}

impl Tracking {
    /// Whether the keys of a read are recorded, if CLIENT CACHING has made an exception for it or not.
    pub const fn records(&self, is_exception: bool) -> bool {
        match self.mode {
            Mode::Reads => true,
            Mode::OptIn => is_exception,
            Mode::OptOut => !is_exception,
            Mode::Broadcast => false,
        }
    }
}

/// The client that receives the invalidations: 0 for the client itself, -1 for none.
pub fn redirection(tracking: Option<&Tracking>) -> i64 {
    tracking.map_or(-1, |tracking| tracking.redirection.cast_signed())
}

/// The flags of CLIENT LIST that concern tracking, each with whether it is set.
pub(crate) fn marks(tracking: Option<&Tracking>) -> [(bool, char); 3] {
    [
        (tracking.is_some(), 't'),
        (tracking.is_some_and(|tracking| tracking.is_broken), 'R'),
        (tracking.is_some_and(|tracking| tracking.mode == Mode::Broadcast), 'B'),
    ]
}
