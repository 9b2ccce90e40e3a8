//! Reads the lines of a recording from a file or from standard input.
//!
//! Invariant: a line is returned without its ending, a byte order mark and surrounding spaces, and empty lines are left
//! out. No line takes more memory than its limit.

use std::fs::File;
use std::io::{self, BufRead, BufReader, Read};

/// Maximum length of a line.
pub(crate) const LINE_BYTES_MAX: u64 = 64 << 20;
/// How files begin that are not plain text, and what to do about them.
const FOREIGN: [(&[u8], &str); 4] = [
    (b"\x28\xb5\x2f\xfd", "it is compressed; use zstd -dc FILE | annulus-load --replay -"),
    (b"\x1f\x8b", "it is compressed; use gzip -dc FILE | annulus-load --replay -"),
    (b"\xff\xfe", "it is in UTF-16; save it as UTF-8"),
    (b"\xfe\xff", "it is in UTF-16; save it as UTF-8"),
];

/// The lines of a recording.
pub(super) struct Lines {
    name: String,
    reader: BufReader<Box<dyn Read + Send>>,
    /// The current line with its ending, and its number.
    line: Vec<u8>,
    number: u64,
    /// Whether that line is still to be returned.
    is_kept: bool,
}

impl Lines {
    /// Opens the file at `path`; `-` is standard input.
    pub(super) fn open(path: &str) -> Result<Self, String> {
        let (name, source): (_, Box<dyn Read + Send>) = match path {
            "-" => ("standard input", Box::new(io::stdin())),
            _ => (path, Box::new(File::open(path).map_err(|error| format!("cannot read {path}: {error}"))?)),
        };
        let mut reader = BufReader::with_capacity(1 << 16, source);
        let beginning = reader.fill_buf().map_err(|error| format!("cannot read {name}: {error}"))?;
        if let Some((_, advice)) = FOREIGN.iter().find(|(magic, _)| beginning.starts_with(magic)) {
            return Err(format!("cannot read {name}: {advice}"));
        }
        Ok(Self { name: name.to_owned(), reader, line: Vec::new(), number: 0, is_kept: false })
    }

    /// The next line.
    pub(super) fn next(&mut self) -> Result<Option<&[u8]>, String> {
        while !std::mem::take(&mut self.is_kept) {
            self.line.clear();
            self.number += 1;
            match self.reader.by_ref().take(LINE_BYTES_MAX + 1).read_until(b'\n', &mut self.line) {
                Ok(0) => return Ok(None),
                Ok(bytes) if bytes as u64 > LINE_BYTES_MAX => {
                    return Err(self.fault("it is longer than 64 MiB"));
                }
                Ok(_) if self.current().contains(&b'\r') => {
                    return Err(self.fault("it contains a carriage return; end each line with LF or CRLF"));
                }
                Ok(_) => self.is_kept = !self.current().is_empty(),
                Err(error) => return Err(self.fault(&error.to_string())),
            }
        }
        Ok(Some(self.current()))
    }

    /// The next line, which is then returned once more.
    pub(super) fn peek(&mut self) -> Result<Option<&[u8]>, String> {
        self.is_kept = self.next()?.is_some();
        Ok(self.is_kept.then(|| self.current()))
    }

    fn current(&self) -> &[u8] {
        self.line.strip_prefix(b"\xef\xbb\xbf").unwrap_or(&self.line).trim_ascii()
    }

    /// Whether the current line ends the file without a line break, as when a recorder is stopped in the middle of it.
    pub(super) fn may_be_cut(&self) -> bool {
        self.number > 1 && !self.line.ends_with(b"\n")
    }

    /// The error for the current line. It does not repeat the line, which may hold a secret.
    pub(super) fn fault(&self, reason: &str) -> String {
        format!("{}, line {}: {reason}", self.name, self.number)
    }
}
