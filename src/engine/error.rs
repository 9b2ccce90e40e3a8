//! Why a call of the engine has failed.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use annulus_core::config::{KEY_BYTES_MAX, VALUE_BYTES_MAX_BOUND};

/// Why a call has failed. Unless it is [`Unsaved`](Self::Unsaved) or [`Incomplete`](Self::Incomplete), the call has
/// changed nothing.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum EngineError {
    /// The key is longer than 64 KiB.
    #[error("the key has {0} bytes, and at most {KEY_BYTES_MAX} are allowed")]
    KeyTooLong(usize),
    /// The key begins with the eight bytes that mark the other databases of a node. No text does.
    #[error("a key must not begin with the bytes FF DF C0 DE 5A DC F5 DD: put a prefix before it")]
    ReservedKey,
    /// The value is longer than 512 MiB.
    #[error("the value has {0} bytes, and at most {VALUE_BYTES_MAX_BOUND} are allowed")]
    ValueTooLong(usize),
    /// A node has stored a collection under the key. It can be replaced or removed.
    #[error("the key holds a collection, such as a hash or a list, which only a node can read")]
    WrongType,
    /// The key is the position of an import, or an unfinished import keeps it from expiring.
    #[error("the key belongs to an import: finish the import with a node, or use another key")]
    OfImport,
    /// The value of an [incremented](crate::Engine::increment) key is not the decimal text of an `i64`.
    #[error("the value is not a 64-bit integer in decimal text: store one such as \"0\", or remove the key")]
    NotAnInteger,
    /// The sum of an [increment](crate::Engine::increment) is no `i64`.
    #[error("the sum does not fit into a signed 64-bit integer: add less, or reset the key")]
    Overflow,
    /// The write needs more memory than the limit leaves. With eviction, it needs more than a quarter of the limit, or
    /// too few keys may be evicted.
    #[error("the memory limit leaves no room for this write: raise the limit, or store less")]
    MemoryFull,
    /// The disk of the directory has less than 128 MiB free. Keys can still be read and removed.
    #[error("the disk of the directory is nearly full: free some space")]
    DiskFull,
    /// The closure of an [update](crate::Engine::update) has written in each of many tries, and its key has changed
    /// each time. The writes of the closure stay.
    #[error("the closure of an update writes, and so keeps changing the key: write after the update")]
    NestedWrite,
    /// Other threads have changed the key each time that the closure of an [update](crate::Engine::update) ran.
    #[error(
        "the key has changed during each of many tries of an update: make its closure faster, or try again"
    )]
    Contended,
    /// A key of a [batch](crate::WriteBatch::require) lacks the value that the batch requires.
    #[error("a key lacks the value that the batch requires: read it again, and make a new batch")]
    Conflict,
    /// The closure of a [computation](crate::Engine::get_or_compute) needs its own key again and again, perhaps through
    /// other keys.
    #[error("the computation of a key needs that key itself: compute it only from keys that do not need it")]
    Cycle,
    /// The call has waited for the closure of another one, which has failed or panicked. That call has the reason.
    #[error("the computation for which this call has waited has failed: see the error of its own caller")]
    ComputationFailed,
    /// The closure of another call has not ended [within the given time](crate::Engine::get_or_compute_within).
    #[error("another call is still computing the value: try again later, or wait longer")]
    TimedOut,
    /// A change is in memory, and may be missing when the directory is opened again. After a lack of space, of file
    /// descriptors or of the system's memory, it is saved when that lack ends. After any other error, further writes
    /// are [refused](Self::Stopped).
    #[error("a change cannot be saved, and may be lost: {0}")]
    Unsaved(#[source] Arc<io::Error>),
    /// A write or a sync has failed for good, or a file of the directory is gone. Saved keys can still be read.
    #[error("the engine can save nothing more ({0}): correct that, and open the directory again")]
    Stopped(#[source] Arc<io::Error>),
    /// This process has inherited the engine through a `fork`, and the directory stays with the parent.
    #[error("a child of `fork` cannot save in its parent's engine: open the engine after the fork")]
    Forked,
    /// [`put_each`](crate::Engine::put_each) has stored and saved its first pairs, and none of the others.
    #[error("only the first {stored} pairs were stored, because {reason}")]
    Incomplete {
        /// The number of those pairs.
        stored: usize,
        /// Why the next one was refused.
        reason: Box<Self>,
    },
    /// A setting of the builder is invalid, for this reason.
    #[error("{0}")]
    Setting(&'static str),
    /// Another engine or a node uses the directory.
    #[error("{0} is in use by another engine or a node: close that one, or choose another directory")]
    InUse(PathBuf),
    /// The directory belongs to a node of a cluster, whose values other nodes rely on.
    #[error(
        "{0} belongs to a node of a cluster: restore a backup to a standalone node, and open that directory"
    )]
    OfCluster(PathBuf),
    /// Saved values cannot be read.
    #[error(
        "{directory} cannot be opened, because {finding}: restore it from a backup, or run `annulus node --data-dir \
         {directory} --durability interval --accept-loss` once, to go on with what can be read"
    )]
    Damaged {
        /// The directory.
        directory: PathBuf,
        /// What is damaged or missing.
        finding: String,
    },
    /// The directory cannot be used. A write gets this while the process lacks file descriptors, or the system memory.
    #[error("cannot use {directory}: {source}")]
    Directory {
        /// The directory.
        directory: PathBuf,
        /// What is wrong.
        source: io::Error,
    },
    /// The engine's thread cannot be started.
    #[error("cannot start the thread of the engine: {0}")]
    Thread(#[source] io::Error),
}
