//! Reads the small files that people name: configurations, secrets and certificates.
//!
//! Invariant: no more than `FILE_BYTES_MAX` are read, whatever the file is. What editors add to a text is not part of
//! it. `-` is standard input. A pipe is read once, and keeps that content for the life of the process.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Read};
use std::os::unix::fs::FileTypeExt;
use std::path::{Path, PathBuf};

use parking_lot::Mutex;

/// Maximum length of a file. A bundle of all public authorities has a quarter of this.
const FILE_BYTES_MAX: u64 = 1 << 20;

/// The byte order mark in UTF-8.
pub const MARK: &[u8] = "\u{feff}".as_bytes();

/// What was read from pipes, such as `<(command)` of a shell. Another read would find nothing, or wait for ever.
static PIPES: Mutex<BTreeMap<PathBuf, Vec<u8>>> = Mutex::new(BTreeMap::new());

/// The bytes of a file as they are.
pub fn read_bytes(path: &Path) -> io::Result<Vec<u8>> {
    let mut pipes = PIPES.lock();
    if let Some(bytes) = pipes.get(path) {
        return Ok(bytes.clone());
    }
    let (bytes, is_pipe) = if path == Path::new("-") {
        (bounded(io::stdin().lock())?, true)
    } else {
        let file = File::open(path)?;
        let kind = file.metadata()?.file_type();
        (bounded(file)?, kind.is_fifo() || kind.is_char_device())
    };
    if is_pipe {
        pipes.insert(path.into(), bytes.clone());
    }
    Ok(bytes)
}

fn bounded(source: impl Read) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    if source.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes)? as u64 > FILE_BYTES_MAX {
        let why = format!("it is longer than {} MiB: is it the right file?", FILE_BYTES_MAX >> 20);
        return Err(io::Error::new(io::ErrorKind::FileTooLarge, why));
    }
    Ok(bytes)
}

/// The text of a file, without a byte order mark. UTF-16, which PowerShell writes, is converted to UTF-8.
pub fn read(path: &Path) -> io::Result<Vec<u8>> {
    read_bytes(path).map(|bytes| text_of(&bytes))
}

/// See [`read`].
pub fn text_of(bytes: &[u8]) -> Vec<u8> {
    from_utf16(bytes).map_or_else(|| bytes.strip_prefix(MARK).unwrap_or(bytes).to_vec(), String::into_bytes)
}

fn from_utf16(bytes: &[u8]) -> Option<String> {
    let text = match bytes {
        [0xff, 0xfe, rest @ ..] => String::from_utf16le(rest).ok()?,
        [0xfe, 0xff, rest @ ..] => String::from_utf16be(rest).ok()?,
        _ => return None,
    };
    // A secret of random bytes may begin like a mark.
    text.contains(|character: char| character.is_ascii()).then_some(text)
}

/// The secrets in a text: its lines without their line breaks, except those that are blank.
pub fn secrets(text: &[u8]) -> impl Iterator<Item = &[u8]> {
    let lines = text.split(|byte| *byte == b'\n').filter(|line| !line.trim_ascii().is_empty());
    lines.map(|line| line.strip_suffix(b"\r").unwrap_or(line))
}

#[test]
fn a_text_is_the_same_in_each_encoding_and_other_bytes_stay() {
    let units = || "\u{feff}größer 🔑\r\n".encode_utf16();
    let little: Vec<u8> = units().flat_map(u16::to_le_bytes).collect();
    let big: Vec<u8> = units().flat_map(u16::to_be_bytes).collect();
    for saved in [&little[..], &big[..], "\u{feff}größer 🔑\r\n".as_bytes(), "größer 🔑\r\n".as_bytes()]
    {
        assert_eq!(text_of(saved), "größer 🔑\r\n".as_bytes());
    }
    // An odd length, half a surrogate pair, no ASCII, and Latin-1.
    for bytes in [&b"\xff\xfea\0b"[..], b"\xff\xfea\0\0\xd8", b"\xfe\xffab", b"gr\xf6\xdfer"] {
        assert_eq!(text_of(bytes), bytes);
    }
}
