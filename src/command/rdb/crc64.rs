//! The checksum of RDB files and of their payloads: CRC-64 with the polynomial of W. T. Jones, least significant bit
//! first.

use crc::{CRC_64_REDIS, Crc, Table};

/// Takes 16 bytes in each step.
static CRC64: Crc<u64, Table<16>> = Crc::<u64, Table<16>>::new(&CRC_64_REDIS);

/// The checksum of `bytes` after bytes with the checksum `before`. The checksum of no bytes is 0.
pub fn crc64(before: u64, bytes: &[u8]) -> u64 {
    // The library reverses the bits of an initial value.
    let mut digest = CRC64.digest_with_initial(before.reverse_bits());
    digest.update(bytes);
    digest.finalize()
}

#[test]
fn the_checksum_is_that_of_the_catalogue() {
    assert_eq!(crc64(crc64(0, b"1234"), b"56789"), 0xe9c6_d914_c4b8_d9ca);
    assert_eq!(crc64(0, b"123456789"), 0xe9c6_d914_c4b8_d9ca);
}
