//! The limits and times that several files use. Units are the last part of a name.

/// Descriptors that no accepted socket may take, so that the commit log, snapshots and metadata can be opened.
pub const FILE_DESCRIPTORS: u64 = 32;

/// Descriptors that no client may take: those, and as many for links with other nodes and for health checks.
pub const KEPT_DESCRIPTORS: u64 = 2 * FILE_DESCRIPTORS;
