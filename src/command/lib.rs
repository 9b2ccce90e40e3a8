//! Commands and replies, independent of the protocol, and the same for standalone nodes and clusters.
//!
//! Invariant: everything here is a function of its arguments, without access to sockets, the store, output buffers or
//! clocks. A command is parsed once and evaluated on its key's value, and its reply is encoded once, where it is sent.

#![expect(missing_docs, reason = "no user sees this crate, and its many errors and options name themselves")]

pub mod admin_error;
pub(crate) mod argument;
pub mod arities;
pub mod blocking;
mod bounds;
pub mod cells;
pub mod channels;
pub mod codec;
pub mod collections;
pub mod config;
pub mod counted;
pub mod decide;
pub mod dump;
pub mod elements;
mod encoding;
pub mod error;
mod evaluate;
pub mod events;
pub mod functions;
pub mod hash;
pub mod hyperloglog;
pub mod key_flags;
pub mod key_specifications;
pub mod keyspace;
pub mod level;
pub mod list;
pub mod monitor;
pub(crate) mod multi_key;
pub mod owned;
pub mod parse;
mod per_key;
pub mod program_error;
pub mod rdb;
mod read;
mod render;
mod reply;
mod request;
pub mod role;
pub mod saving_error;
pub mod set;
pub(crate) mod sort;
pub(crate) mod sorted_set;
pub mod spec;
pub(crate) mod stream;
pub mod string;
pub mod subcommand;
pub mod tracking_error;
pub mod unsupported;
pub mod update;
mod update_events;
pub mod users;
pub mod words;

use annulus_core::space::Space;
use annulus_protocol::codec::resp::request::Arguments;

pub use error::{CommandError, ScanEnd};
pub use keyspace::scan::Scan;
pub(crate) use multi_key::MultiKey;
pub use per_key::PerKey;
pub use read::Read;
pub use render::{Dialect, begin_value, end_value, refuse, write, write_resp, write_value};
pub use reply::Reply;
pub use update::{Computed, Update};

/// The release of Redis that a node reports. Clients choose their commands by it, so a node has all that they expect of
/// it: 7.4 has added fields that expire, and 8.0 would promise modules.
pub const REDIS_VERSION: &str = "7.4.0";

/// The same with one byte for each part.
pub const REDIS_VERSION_NUMBER: u32 = 0x07_04_00;

/// A command about keys, from either protocol. Its arguments are valid, and its expiry times are absolute.
#[derive(Debug)]
pub enum Command<'a> {
    /// Reads one key.
    Read { key: &'a [u8], read: Read },
    /// Changes one key.
    Update { key: &'a [u8], update: Update<'a> },
    /// Does the same with each of several keys.
    PerKey { each: PerKey, keys: usize, arguments: Arguments<'a> },
    /// Concerns all keys.
    Scan(Box<Scan>),
    /// Is atomic across several keys.
    MultiKey { multi_key: MultiKey, arguments: Arguments<'a> },
    /// Returns a help text.
    Help(&'static [&'static str]),
    /// Concerns the memory of the node.
    Memory(keyspace::MemoryTask),
}

impl Command<'_> {
    /// The stored key that MOVE or COPY writes in another database, and that its words therefore do not name.
    pub fn key_in_other_database(&self, own: Space) -> Option<Vec<u8>> {
        let Self::MultiKey { multi_key, arguments } = self else { return None };
        let (into, place) = match *multi_key {
            MultiKey::Relocate { into } => (into, 1),
            MultiKey::Copy { into, .. } => (into, 2),
            _ => return None,
        };
        (into != own).then(|| multi_key::same_name_in(into, &arguments[place]))
    }

    /// Whether its reply in RESP contains a version, which a transaction or a script cannot know.
    pub const fn returns_version(&self) -> bool {
        match self {
            Self::Read { read, .. } => matches!(read, Read::Versioned),
            Self::Update { update, .. } => update.returns_version(),
            Self::PerKey { .. } | Self::Scan(_) | Self::MultiKey { .. } | Self::Help(_) | Self::Memory(_) => {
                false
            }
        }
    }
}
