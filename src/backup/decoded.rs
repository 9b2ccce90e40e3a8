//! Keeps the keys that the check of an RDB file has decoded in a temporary file, so that they are decoded only once.
//!
//! Invariant: the file has all keys that were added, or is given up. That is no error, because the RDB file can be read
//! again. It takes a small share of the free space at most, since the temporary directory may be in memory.
//!
//! ```text
//! length of the key 8 | length of the value 8 | type 1 | whether it expires 1 | expiry time 8 | key | value
//! ```

use std::fs::File;
use std::io::{self, BufReader, BufWriter, Read, Seek, Write};
use std::path::Path;

use super::draft::FileDraft;
use super::saved_key::SavedKey;
use annulus_command::dump::payload::TRAILER_BYTES;
use annulus_core::types::{ValueType, WallTime};

/// The file takes at most the free space divided by this.
const SHARE: u64 = 4;

/// Strings of this length are read from the RDB file as quickly as from this one. So the file is given up when they
/// exceed both the second length and three quarters of it.
const LONG_STRING_BYTES: usize = 4 << 10;
const LONG_STRINGS_BYTES_LOW: u64 = 4 << 20;

const BUFFER_BYTES: usize = 256 << 10;
const HEAD_BYTES: usize = 26;

/// Keys that are being added.
#[derive(Debug)]
pub struct DecodedKeysWriter(Option<Writing>);

#[derive(Debug)]
struct Writing {
    file: BufWriter<File>,
    draft: FileDraft,
    keys: u64,
    bytes: u64,
    long_strings_bytes: u64,
    room_bytes: u64,
}

/// All keys of an RDB file, in its order.
#[derive(Debug)]
pub struct DecodedKeys {
    draft: FileDraft,
    keys: u64,
}

impl DecodedKeysWriter {
    /// Begins a file in a directory, if that has room for the keys of this RDB file.
    pub fn beside(rdb: &File, directory: &Path) -> Self {
        let begin = || {
            let draft = FileDraft::create(directory).ok()?;
            let file = BufWriter::with_capacity(BUFFER_BYTES, draft.file().ok()?);
            let space = rustix::fs::fstatvfs(file.get_ref()).ok()?;
            // A write beyond the limit of files would end the process with a signal.
            let limit = rustix::process::getrlimit(rustix::process::Resource::Fsize).current;
            let room_bytes =
                (space.f_bavail.saturating_mul(space.f_frsize) / SHARE).min(limit.unwrap_or(u64::MAX));
            (rdb.metadata().ok()?.len() <= room_bytes).then_some(Writing {
                file,
                draft,
                keys: 0,
                bytes: 0,
                long_strings_bytes: 0,
                room_bytes,
            })
        };
        Self(begin())
    }

    /// Adds a key, without its version.
    pub fn add(&mut self, saved: &SavedKey) {
        self.0.take_if(|writing| !writing.admit(saved) || writing.add(saved).is_err());
    }

    /// `None` if the file was given up.
    pub fn finish(self) -> Option<DecodedKeys> {
        let Writing { mut file, draft, keys, .. } = self.0?;
        file.flush().ok().map(|()| DecodedKeys { draft, keys })
    }
}

impl Writing {
    /// Counts a key, and returns whether the file is to go on.
    fn admit(&mut self, SavedKey { key, value_type, value, .. }: &SavedKey) -> bool {
        self.bytes += (HEAD_BYTES + key.len() + value.len()) as u64;
        if *value_type == ValueType::String && value.len() >= LONG_STRING_BYTES {
            self.long_strings_bytes += value.len() as u64;
        }
        self.bytes <= self.room_bytes
            && self.long_strings_bytes <= LONG_STRINGS_BYTES_LOW.max(self.bytes / 4 * 3)
    }

    fn add(&mut self, SavedKey { key, value_type, value, expires_at, .. }: &SavedKey) -> io::Result<()> {
        let mut head = [0; HEAD_BYTES];
        head[..8].copy_from_slice(&(key.len() as u64).to_le_bytes());
        head[8..16].copy_from_slice(&(value.len() as u64).to_le_bytes());
        head[16] = *value_type as u8;
        head[17] = expires_at.is_some().into();
        head[18..].copy_from_slice(&expires_at.map_or(0, |at| at.0).to_le_bytes());
        self.keys += 1;
        self.file.write_all(&head)?;
        self.file.write_all(key)?;
        self.file.write_all(value)
    }
}

impl DecodedKeys {
    /// Reads the keys. Only one reading may be in progress.
    ///
    /// # Errors
    /// An I/O error.
    pub fn read(&self) -> io::Result<impl Iterator<Item = io::Result<SavedKey>> + use<>> {
        let mut file = BufReader::with_capacity(BUFFER_BYTES, self.draft.file()?);
        file.rewind()?;
        Ok((0..self.keys).map(move |_| read_key(&mut file)))
    }
}

fn read_key(file: &mut BufReader<File>) -> io::Result<SavedKey> {
    let mut head = [0; HEAD_BYTES];
    file.read_exact(&mut head)?;
    let number = |at: usize| u64::from_le_bytes(*head[at..].first_chunk().expect("the head has it"));
    let mut bytes = |length: u64| {
        // A collection gets a trailer when it is sent, which must not move it.
        let mut bytes = Vec::with_capacity(length as usize + TRAILER_BYTES);
        bytes.resize(length as usize, 0);
        file.read_exact(&mut bytes).map(|()| bytes)
    };
    Ok(SavedKey {
        key: bytes(number(0))?,
        value: bytes(number(8))?,
        value_type: ValueType::of(head[16]).ok_or(io::ErrorKind::InvalidData)?,
        expires_at: (head[17] != 0).then(|| WallTime(number(18))),
        version: None,
    })
}
