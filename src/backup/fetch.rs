//! Reads collections from a running cluster, in [blocks](annulus_command::dump::blocks).
//!
//! Invariant: a collection is returned exactly as it was at one moment, with its type and expiry time of that moment.
//! Long ones are read one at a time.

use std::mem;

use super::commands::{Commands, Words};
use super::known::KnownBlocks;
use super::saved_key::{LONG_BYTES, SavedKey};
use annulus_client::{CommandReply, Error};
use annulus_command::dump::blocks::{BLOCK_BYTES, BLOCKS_MAX, Digest, digest};
use annulus_command::rdb::DOUBLED_BYTES_MAX;
use annulus_core::config::client::SENT_AT_ONCE_BYTES_MAX;
use annulus_core::message::Refusal;
use annulus_core::space::Space;
use annulus_core::types::{ValueType, WallTime};

/// How often all blocks of a value are compared before it counts as changing too fast.
const PASSES_MAX: u32 = 100;

/// Bytes of a request beside its key, at most.
const REQUEST_BYTES: usize = 80;

/// The words of DUMPBLOCKS. The default level of the cluster may be `one`.
fn request<'w>(key: &'w [u8], first: &'w str, count: &'w str, digests: &'w [Digest]) -> Words<'w> {
    let name = Space::of(key).1;
    vec![b"AT", b"quorum", b"DUMPBLOCKS", name, first.as_bytes(), count.as_bytes(), digests.as_flattened()]
}

/// The blocks of a value that have arrived, each as it was at some moment.
#[derive(Default)]
struct Blocks {
    bytes: Vec<u8>,
    digests: Vec<Digest>,
}

/// What a reply says apart from its blocks.
pub struct Head {
    pub value_type: ValueType,
    expires_at: Option<WallTime>,
    pub bytes: usize,
    /// The block at which the reply has stopped, unless it has reached the end.
    next: Option<usize>,
}

impl Blocks {
    /// Takes in the blocks of a reply; `None` if the key does not exist.
    fn add(&mut self, reply: CommandReply) -> Result<Option<Head>, Error> {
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
        if self.bytes.len() > DOUBLED_BYTES_MAX {
            _ = self.bytes.try_reserve(head.bytes.saturating_sub(self.bytes.len()));
        }
        while let Some(item) = items.next() {
            let (CommandReply::Integer(number), Some(CommandReply::Bulk(block))) = (item, items.next())
            else {
                return Err(Error::UnexpectedAnswer);
            };
            let number = usize::try_from(number).ok().filter(|number| *number <= self.digests.len());
            let number = number.filter(|_| block.len() <= BLOCK_BYTES).ok_or(Error::UnexpectedAnswer)?;
            let place = number * BLOCK_BYTES..number * BLOCK_BYTES + block.len();
            self.bytes.resize(self.bytes.len().max(place.end), 0);
            self.bytes[place].copy_from_slice(&block);
            self.digests.resize(self.digests.len().max(number + 1), Digest::default());
            self.digests[number] = digest(&block);
        }
        Ok(Some(head))
    }

    /// Takes the key, after a reply that has covered all blocks.
    fn key(
        &mut self,
        key: &[u8],
        Head { value_type, expires_at, bytes, .. }: Head,
    ) -> Result<SavedKey, Error> {
        self.bytes.truncate(bytes);
        self.digests.truncate(bytes.div_ceil(BLOCK_BYTES));
        let saved = SavedKey {
            key: key.into(),
            value_type,
            value: mem::take(&mut self.bytes),
            expires_at,
            version: None,
        };
        if saved.value.len() == bytes { Ok(saved) } else { Err(Error::UnexpectedAnswer) }
    }
}

impl Commands {
    /// The type and the length of a key's value, if it exists.
    pub fn describe(&mut self, key: &[u8]) -> Result<Option<Head>, Error> {
        Blocks::default().add(self.call(Space::of(key).0, request(key, "0", "0", &[])).reply?)
    }

    /// Reads keys of one database, and passes each to `each`, with what it holds if it exists.
    pub(crate) fn fetch_all<E: From<Error>>(
        &mut self,
        keys: &[&[u8]],
        mut known: Option<&mut KnownBlocks>,
        mut each: impl FnMut(&[u8], Option<SavedKey>) -> Result<(), E>,
    ) -> Result<(), E> {
        let longest = keys.iter().map(|key| key.len()).max().unwrap_or(0);
        let count = (LONG_BYTES / BLOCK_BYTES).to_string();
        for keys in keys.chunks(SENT_AT_ONCE_BYTES_MAX.div_ceil(longest + REQUEST_BYTES)) {
            let requests: Vec<_> = keys.iter().map(|key| request(key, "0", &count, &[])).collect();
            for (key, sent) in keys.iter().zip(self.call_all(Space::of(keys[0]).0, &requests)) {
                let (bytes, digests) = known.as_ref().and_then(|known| known.get(key)).unwrap_or_default();
                let mut blocks = Blocks { bytes, digests };
                let mut head = blocks.add(sent.reply?)?;
                if let Some(head) = head.as_mut().filter(|head| head.next < Some(blocks.digests.len())) {
                    // The next request then compares all blocks at once.
                    head.next = head.next.and(Some(0));
                }
                let saved = self.complete(key, &mut blocks, head)?;
                match (&mut known, saved.as_ref().filter(|saved| saved.value.len() > LONG_BYTES)) {
                    (Some(known), Some(long)) => known.keep(key, &long.value, blocks.digests),
                    (Some(known), None) => known.forget(key),
                    (None, _) => {}
                }
                each(key, saved)?;
            }
        }
        Ok(())
    }

    /// Reads the rest of a value, after a reply that has begun at its first block.
    fn complete(
        &mut self,
        key: &[u8],
        blocks: &mut Blocks,
        mut head: Option<Head>,
    ) -> Result<Option<SavedKey>, Error> {
        let (mut first, mut passes, count) = (0, 0, BLOCKS_MAX.to_string());
        while let Some(last) = head {
            first = match last.next {
                None if first == 0 => return blocks.key(key, last).map(Some),
                // The blocks before `first` may have changed since they were read.
                None => 0,
                Some(0) if passes == 0 => 0,
                Some(next) if next > first => next,
                Some(_) => return Err(Error::UnexpectedAnswer),
            };
            passes += u32::from(first == 0);
            if passes > PASSES_MAX {
                let name = String::from_utf8_lossy(Space::of(key).1);
                let message =
                    format!("the key {name:?} changes faster than it can be copied: try again later");
                return Err(Error::Refused { reason: Refusal::Overloaded, message });
            }
            let (number, known) = (first.to_string(), blocks.digests.get(first..).unwrap_or_default());
            let reply = self.call(Space::of(key).0, request(key, &number, &count, known)).reply?;
            head = blocks.add(reply)?;
        }
        Ok(None)
    }
}
