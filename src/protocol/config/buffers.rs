//! Limits of the buffers of clients' connections. Their total is limited by a setting of the node, `buffered_bytes_max`
//! in `Limits`.

/// Room is reserved for at most this many times the bytes that have arrived. Reserved room uses no memory until it
/// is filled.
pub const ROOM_FACTOR: usize = 16;

/// Written bytes are removed from the front of a buffer only if there are at least this many.
pub const COMPACTED_BYTES_MIN: usize = 64 << 10;
