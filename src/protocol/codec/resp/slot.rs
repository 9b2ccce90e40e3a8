//! The slot of a key in Redis Cluster.
//!
//! Source: Redis Cluster Specification, "Key distribution model".

use annulus_core::space::hash_tag;
use crc::{CRC_16_XMODEM, Crc};

/// Number of slots.
pub const SLOTS: u32 = 16_384;

const CRC16: Crc<u16> = Crc::<u16>::new(&CRC_16_XMODEM);

/// The slot of a key, computed from the hash tag between braces if there is one.
#[must_use]
pub fn slot_of(key: &[u8]) -> u16 {
    CRC16.checksum(hash_tag(key).unwrap_or(key)) % SLOTS as u16
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slots_are_those_of_redis() {
        for (key, slot) in
            [("123456789", 12_739), ("foo", 12_182), ("", 0), ("{foo}bar", 12_182), ("a{foo}{x}", 12_182)]
        {
            assert_eq!(slot_of(key.as_bytes()), slot, "{key}");
        }
        assert_eq!(
            slot_of(b"{}foo"),
            CRC16.checksum(b"{}foo") % SLOTS as u16,
            "nothing between braces is no tag"
        );
    }
}
