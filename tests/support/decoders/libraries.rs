//! What must hold of any bytes that are taken for a payload of FUNCTION RESTORE, or for the source of a library.

use annulus::command::functions::LibraryHeader;
use annulus::command::rdb::libraries::{open_libraries, seal_libraries};

/// CRC-64 of RDB files. Without the right one, an input would be refused before any of it is read.
fn checksum(bytes: &[u8]) -> u64 {
    let step = |sum: u64, _| sum >> 1 ^ if sum & 1 == 1 { 0x95ac_9329_ac4b_c9b5 } else { 0 };
    bytes.iter().fold(0, |sum, byte| (0..8).fold(sum ^ u64::from(*byte), step))
}

/// The input is a payload without its last ten bytes.
pub(super) fn libraries(input: &[u8]) {
    let mut payload = [input, &[80, 0]].concat();
    payload.extend(checksum(&payload).to_le_bytes());
    let Ok(sources) = open_libraries(&payload) else { return };
    // Three compressed bytes stand for 264 at most.
    assert!(sources.iter().map(|source| source.len()).sum::<usize>() <= 88 * input.len());
    let sealed = seal_libraries(sources.iter().map(AsRef::as_ref));
    assert_eq!(open_libraries(&sealed).as_ref(), Ok(&sources));
    for source in &sources {
        let Ok(LibraryHeader { name, code }) = LibraryHeader::of(source) else { continue };
        assert!(
            !name.is_empty() && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_'),
            "{name}"
        );
        assert!(code.starts_with(b"\n") && source.ends_with(code));
    }
}
