//! The slot of a key in Redis Cluster.
//!
//! Source: Redis Cluster Specification, "Key distribution model".

use annulus_core::space::hash_tag;

/// Number of slots.
pub const SLOTS: u32 = 16_384;

/// CRC-16/XMODEM of each byte.
const CRC_OF_BYTE: [u16; 256] = {
    let mut table = [0; 256];
    let mut step = 0;
    while step < 256 * 8 {
        let crc = if step % 8 == 0 { ((step / 8) as u16) << 8 } else { table[step / 8] };
        table[step / 8] = if crc & 0x8000 == 0 { crc << 1 } else { crc << 1 ^ 0x1021 };
        step += 1;
    }
    table
};

/// The slot of a key, computed from the hash tag between braces if there is one.
#[must_use]
pub fn slot_of(key: &[u8]) -> u16 {
    crc16(hash_tag(key).unwrap_or(key)) % SLOTS as u16
}

fn crc16(bytes: &[u8]) -> u16 {
    bytes.iter().fold(0, |crc, &byte| crc << 8 ^ CRC_OF_BYTE[usize::from((crc >> 8) as u8 ^ byte)])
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
        assert_eq!(slot_of(b"{}foo"), crc16(b"{}foo") % SLOTS as u16, "nothing between braces is no tag");
    }
}
