//! The checksum of RDB files and of their payloads: CRC-64 with the polynomial of W. T. Jones, least significant bit
//! first.

/// The polynomial, with its bits in reverse order.
const POLYNOMIAL: u64 = 0x95ac_9329_ac4b_c9b5;

const TABLE: [u64; 256] = table();

const fn table() -> [u64; 256] {
    let mut table = [0; 256];
    let mut byte = 0;
    while byte < 256 {
        let (mut remainder, mut bit) = (byte as u64, 0);
        while bit < 8 {
            remainder = if remainder & 1 == 1 { remainder >> 1 ^ POLYNOMIAL } else { remainder >> 1 };
            bit += 1;
        }
        table[byte] = remainder;
        byte += 1;
    }
    table
}

/// The checksum of `bytes` after bytes with the checksum `before`. That of no bytes is 0.
pub(crate) fn crc64(before: u64, bytes: &[u8]) -> u64 {
    bytes.iter().fold(before, |checksum, byte| TABLE[usize::from(checksum as u8 ^ byte)] ^ checksum >> 8)
}

#[test]
fn the_checksum_is_that_of_the_catalogue() {
    assert_eq!(crc64(crc64(0, b"1234"), b"56789"), 0xe9c6_d914_c4b8_d9ca);
}
