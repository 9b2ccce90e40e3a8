//! How the buffers of long values grow.
//!
//! Invariant: room is reserved only after many bytes have really arrived, never for a length that is merely declared.

/// A buffer that is longer gets all the room that it may need at once. Pages that it never uses cost no memory, whereas
/// the allocator keeps the earlier copies of a buffer that doubles.
pub const DOUBLED_BYTES_MAX: usize = 4 << 20;

/// Makes room for `bytes_max` bytes in a buffer that has become long. If the system refuses that, it goes on doubling.
pub fn reserve_if_long(buffer: &mut Vec<u8>, bytes_max: usize) {
    if buffer.len() > DOUBLED_BYTES_MAX {
        _ = buffer.try_reserve_exact(bytes_max.saturating_sub(buffer.len()));
    }
}
