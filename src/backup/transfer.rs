//! Receives what a server sends after SYNC or PSYNC: an RDB file, and then commands.
//!
//! Invariant: a transfer that ends early is an error, and nothing behind the file is taken from the input.

use std::io::{self, BufRead, Read, Write};
use std::sync::atomic::{AtomicU64, Ordering};

use annulus_client::CommandReply;

/// Length of the mark that ends a snapshot of unknown length.
const MARK_BYTES: usize = 40;

/// The next line that is not empty. A source sends empty ones while it prepares a snapshot.
pub fn receive_line(input: &mut impl BufRead) -> io::Result<String> {
    let mut line = Vec::new();
    while line.trim_ascii().is_empty() {
        line.clear();
        if input.by_ref().take(4096).read_until(b'\n', &mut line)? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
    }
    Ok(String::from_utf8_lossy(line.trim_ascii()).into())
}

/// Writes the snapshot that follows the line `head` to a file, and counts its bytes.
pub fn receive_snapshot(
    head: &str,
    input: &mut impl BufRead,
    mut file: impl Write,
    received: &AtomicU64,
) -> io::Result<()> {
    let mark = head.strip_prefix("$EOF:").filter(|mark| mark.len() == MARK_BYTES);
    let length = mark.map_or_else(|| head.strip_prefix('$')?.parse().ok(), |_| Some(usize::MAX));
    let mut left = length.ok_or_else(|| io::Error::other(head.to_owned()))?;
    let mut tail = Vec::new();
    // Nothing follows the mark until the source has got an acknowledgement.
    while left > 0 && mark.is_none_or(|mark| tail != mark.as_bytes()) {
        let bytes = input.fill_buf()?;
        let bytes = &bytes[..bytes.len().min(left)];
        if bytes.is_empty() {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        file.write_all(bytes)?;
        tail.extend_from_slice(&bytes[bytes.len().saturating_sub(MARK_BYTES)..]);
        tail.drain(..tail.len().saturating_sub(MARK_BYTES));
        let length = bytes.len();
        input.consume(length);
        received.fetch_add(length as u64, Ordering::Relaxed);
        left -= length;
    }
    Ok(())
}

/// Reads a command of at least one word, and adds its length to `offset`.
pub fn read_command(input: &mut impl BufRead, offset: &mut u64) -> io::Result<Vec<Vec<u8>>> {
    let malformed = || io::Error::new(io::ErrorKind::InvalidData, "its stream is not understood");
    let mut counted = input.take(u64::MAX);
    let Some(CommandReply::Array(items)) = CommandReply::read(&mut counted)? else { return Err(malformed()) };
    *offset += u64::MAX - counted.limit();
    let word = |item| if let CommandReply::Bulk(word) = item { Some(word) } else { None };
    let words: Option<Vec<_>> = items.into_iter().map(word).collect();
    words.filter(|words| !words.is_empty()).ok_or_else(malformed)
}
