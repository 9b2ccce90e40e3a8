//! Reads collections from a running cluster, in [blocks](annulus_command::dump::blocks).
//!
//! Invariant: a collection is returned exactly as it was at one moment, with its type and expiry time of that moment,
//! unless long values are [withheld](KnownBlocks::withholds). Long ones are read one at a time.

use super::blocks::{Blocks, Head};
use super::commands::{Commands, Words};
use super::known::KnownBlocks;
use super::saved_key::{LONG_BYTES, SavedKey};
use annulus_client::Error;
use annulus_client::config::SENT_AT_ONCE_BYTES_MAX;
use annulus_command::dump::blocks::{BLOCK_BYTES, BLOCKS_MAX, Digest};
use annulus_core::space::Space;
use annulus_protocol::message::Refusal;

/// How often all blocks of a value are compared before it counts as changing too fast.
const PASSES_MAX: u32 = 100;

/// Bytes of a request beside its key, at most.
const REQUEST_BYTES: usize = 80;

/// The words of DUMPBLOCKS. The default level of the cluster may be `one`.
fn request<'w>(key: &'w [u8], first: &'w str, count: &'w str, digests: &'w [Digest]) -> Words<'w> {
    let name = Space::of(key).1;
    vec![b"AT", b"quorum", b"DUMPBLOCKS", name, first.as_bytes(), count.as_bytes(), digests.as_flattened()]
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
                let mut blocks = known.as_mut().and_then(|known| known.take(key)).unwrap_or_default();
                let mut head = blocks.add(sent.reply?)?;
                if let (Some(known), Some(Head { next: Some(_), .. })) = (&known, head) {
                    known.admit(&mut blocks);
                }
                let withholds = known.as_ref().is_some_and(|known| known.withholds);
                head = self.complete(key, &mut blocks, head, withholds)?;
                if blocks.is_lost() {
                    blocks = Blocks::default();
                    let first =
                        blocks.add(self.call(Space::of(key).0, request(key, "0", &count, &[])).reply?)?;
                    head = self.complete(key, &mut blocks, first, withholds)?;
                }
                let kept = head.filter(|head| head.bytes > LONG_BYTES && blocks.is_in_file());
                if kept.is_none() || !withholds {
                    let saved = head.map(|head| blocks.key(key, head)).transpose();
                    each(key, saved.map_err(|_| Error::UnexpectedAnswer)?)?;
                }
                if let (Some(known), Some(head)) = (&mut known, kept) {
                    known.keep(key, blocks, head);
                }
            }
        }
        Ok(())
    }

    /// Reads the rest of a value, after a reply that has begun at its first block. Unless it `may_be_torn`, the last
    /// request compares all blocks at once.
    fn complete(
        &mut self,
        key: &[u8],
        blocks: &mut Blocks,
        mut head: Option<Head>,
        may_be_torn: bool,
    ) -> Result<Option<Head>, Error> {
        if let Some(head) = head.as_mut().filter(|head| head.next < Some(blocks.digests.len())) {
            // The blocks are known from before, so the next request may be that last one.
            head.next = head.next.and(Some(0));
        }
        let mut first = 0;
        let mut passes = 0;
        let count = BLOCKS_MAX.to_string();
        while let Some(last) = head {
            first = match last.next {
                None if first == 0 || may_be_torn => break,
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
            let number = first.to_string();
            let known = blocks.digests.get(first..).unwrap_or_default();
            let reply = self.call(Space::of(key).0, request(key, &number, &count, known)).reply?;
            head = blocks.add(reply)?;
        }
        Ok(head)
    }
}
