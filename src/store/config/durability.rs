//! Constants of the journal.

/// Number of buckets of keys for which the last unsaved change is known. A read waits for another key's change only if
/// its bucket has two keys with such changes.
pub const KEY_BUCKETS: usize = 1 << 15;

/// While a thread has recorded more than this since the disk has taken a group, no value of a client is stored.
/// On a node with all keys the writes wait, and in a ring they are refused. The calls of an engine always wait.
pub const UNSAVED_BYTES_MAX: usize = 64 << 20;

/// Beyond so many of these bytes, a connection whose replies wait for the disk runs no further request, and no
/// long write begins. Clients then slow down to the pace of the disk, long before that bound.
pub const CROWDED_BYTES: usize = UNSAVED_BYTES_MAX / 16;

/// While the replies of so many turns of connections wait for the disk on one worker, such a connection runs no further
/// request.
pub const PENDING_TURNS_MAX: usize = 4096;
