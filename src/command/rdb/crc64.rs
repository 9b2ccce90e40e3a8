//! The checksum of RDB files and of their payloads: CRC-64 with the polynomial of W. T. Jones, least significant bit
//! first.

/// The polynomial, with its bits in reverse order.
const POLYNOMIAL: u64 = 0x95ac_9329_ac4b_c9b5;

/// The remainder of each byte that is followed by 0 to 7 others, so that eight bytes are one step.
static TABLES: [[u64; 256]; 8] =
    [table(8), table(16), table(24), table(32), table(40), table(48), table(56), table(64)];

const fn table(bits: u32) -> [u64; 256] {
    let mut table = [0; 256];
    let mut byte = 0;
    while byte < 256 {
        let mut remainder = byte as u64;
        let mut bit = 0;
        while bit < bits {
            remainder = if remainder & 1 == 1 { remainder >> 1 ^ POLYNOMIAL } else { remainder >> 1 };
            bit += 1;
        }
        table[byte] = remainder;
        byte += 1;
    }
    table
}

/// The checksum of `bytes` after bytes with the checksum `before`. That of no bytes is 0.
pub fn crc64(before: u64, bytes: &[u8]) -> u64 {
    let (words, rest) = bytes.as_chunks();
    let checksum = words.iter().fold(before, |checksum, word| {
        let bytes = (checksum ^ u64::from_le_bytes(*word)).to_be_bytes();
        TABLES.iter().zip(bytes).fold(0, |sum, (table, byte)| sum ^ table[usize::from(byte)])
    });
    rest.iter().fold(checksum, |checksum, byte| TABLES[0][usize::from(checksum as u8 ^ byte)] ^ checksum >> 8)
}

#[test]
fn the_checksum_is_that_of_the_catalogue() {
    assert_eq!(crc64(crc64(0, b"1234"), b"56789"), 0xe9c6_d914_c4b8_d9ca);
    assert_eq!(crc64(0, b"123456789"), 0xe9c6_d914_c4b8_d9ca);
}
