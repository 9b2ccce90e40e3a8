//! Puts a value together from the replies of [DUMPBLOCKS](annulus_command::dump::blocks), in memory or in a file.
//!
//! Invariant: each digest is that of a block which is stored, unless the blocks are [lost](Blocks::is_lost).

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::{io, mem};

use super::saved_key::SavedKey;
use annulus_client::{CommandReply, Error};
use annulus_command::dump::blocks::{BLOCK_BYTES, Digest, digest};
use annulus_command::rdb::DOUBLED_BYTES_MAX;
use annulus_core::types::{ValueType, WallTime};

enum Place {
    Memory(Vec<u8>),
    File(File),
    /// The file could not be written.
    Lost,
}

/// The blocks of a value that have arrived, each as it was at some moment.
pub(crate) struct Blocks {
    place: Place,
    pub(crate) digests: Vec<Digest>,
}

/// What a reply says apart from its blocks.
#[derive(Clone, Copy)]
pub struct Head {
    pub value_type: ValueType,
    expires_at: Option<WallTime>,
    pub bytes: usize,
    /// The block at which the reply has stopped, unless it has reached the end.
    pub(crate) next: Option<usize>,
}

impl Default for Blocks {
    fn default() -> Self {
        Self { place: Place::Memory(Vec::new()), digests: Vec::new() }
    }
}

impl Blocks {
    pub(crate) const fn is_in_file(&self) -> bool {
        matches!(self.place, Place::File(_))
    }

    pub(crate) const fn is_lost(&self) -> bool {
        matches!(self.place, Place::Lost)
    }

    /// Keeps these and further blocks in an empty file, if it can be written.
    pub(crate) fn move_to(&mut self, file: File) {
        if matches!(&self.place, Place::Memory(bytes) if file.write_all_at(bytes, 0).is_ok()) {
            self.place = Place::File(file);
        }
    }

    /// Takes in the blocks of a reply; `None` if the key does not exist.
    pub(crate) fn add(&mut self, reply: CommandReply) -> Result<Option<Head>, Error> {
        let mut items = match reply {
            CommandReply::Null => return Ok(None),
            CommandReply::Array(items) => items.into_iter(),
            _ => return Err(Error::UnexpectedAnswer),
        };
        let mut number = || match items.next() {
            Some(CommandReply::Integer(number)) => Ok(u64::try_from(number).ok()),
            _ => Err(Error::UnexpectedAnswer),
        };
        let value_type = number()?.and_then(|number| ValueType::of(number.try_into().ok()?));
        let head = Head {
            value_type: value_type.ok_or(Error::UnexpectedAnswer)?,
            expires_at: number()?.map(WallTime),
            bytes: number()?.ok_or(Error::UnexpectedAnswer)? as usize,
            next: number()?.map(|next| next as usize),
        };
        if let Place::Memory(bytes) = &mut self.place
            && bytes.len() > DOUBLED_BYTES_MAX
        {
            _ = bytes.try_reserve(head.bytes.saturating_sub(bytes.len()));
        }
        while let Some(item) = items.next() {
            let (CommandReply::Integer(number), Some(CommandReply::Bulk(block))) = (item, items.next())
            else {
                return Err(Error::UnexpectedAnswer);
            };
            let number = usize::try_from(number).ok().filter(|number| *number <= self.digests.len());
            self.put(number.filter(|_| block.len() <= BLOCK_BYTES).ok_or(Error::UnexpectedAnswer)?, &block);
        }
        // A block beyond the end says nothing about the value if that grows again.
        self.digests.truncate(head.bytes.div_ceil(BLOCK_BYTES));
        Ok(Some(head))
    }

    fn put(&mut self, number: usize, block: &[u8]) {
        let range = number * BLOCK_BYTES..number * BLOCK_BYTES + block.len();
        match &mut self.place {
            Place::Memory(bytes) => {
                bytes.resize(bytes.len().max(range.end), 0);
                bytes[range].copy_from_slice(block);
            }
            Place::File(file) if file.write_all_at(block, range.start as u64).is_ok() => {}
            Place::File(_) | Place::Lost => self.place = Place::Lost,
        }
        self.digests.resize(self.digests.len().max(number + 1), Digest::default());
        self.digests[number] = digest(block);
    }

    /// The key, after replies that have covered all blocks. Blocks in a file stay there.
    pub(crate) fn key(&mut self, key: &[u8], head: Head) -> io::Result<SavedKey> {
        let Head { value_type, expires_at, bytes, .. } = head;
        let mut value = match &mut self.place {
            Place::Memory(value) if value.len() >= bytes => mem::take(value),
            Place::File(file) if self.digests.len() == bytes.div_ceil(BLOCK_BYTES) => {
                let mut value = vec![0; bytes];
                file.read_exact_at(&mut value, 0).map(|()| value)?
            }
            _ => return Err(io::ErrorKind::UnexpectedEof.into()),
        };
        value.truncate(bytes);
        Ok(SavedKey { key: key.into(), value_type, value, expires_at, version: None })
    }
}
