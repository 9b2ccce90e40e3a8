//! An entry as a leaf holds it. A long entry has a block of its own, and its record is a stub that names the block.
//!
//! Invariant: a record has at most [`BODY_BYTES_MAX`] bytes, and tells its lead without a look at its block.
//!
//! ```text
//!         by position              with a key                               with a long key
//! plain   value                    key length 1 | key | value
//! stub    place 4 | value length   place 4 | value length | key length | key   … | key length | lead 8
//! block   value                    value                                    key | value
//! ```

use std::ops::Range;

use xxhash_rust::xxh3::xxh3_64;

use super::heap;
use crate::collection::bytes::{require, u32_at, u64_at, variable, variable_at};
use crate::collection::{CollectionResult, Damaged, Order};
use annulus_core::patch::Draft;

/// Longer entries would leave too much of a leaf unused.
pub(super) const BODY_BYTES_MAX: usize = 96;

/// A stub holds a key of up to so many bytes.
const STUB_KEY_BYTES_MAX: usize = 80;

/// Hashes have so many bits, because they serve as cursors, which some clients keep in floating-point numbers.
const HASH_BITS: u32 = 52;

/// The highest lead of an order.
pub(super) const fn lead_max(order: Order) -> u64 {
    if matches!(order, Order::Any) { u64::MAX >> (u64::BITS - HASH_BITS) } else { u64::MAX }
}

/// The number by which a key is ordered first. Keys with the same lead are compared byte by byte.
#[inline(always)]
pub(super) fn lead_of(order: Order, key: &[u8]) -> u64 {
    match (order, key.first_chunk()) {
        (Order::Any, _) => hashed_lead(key),
        (_, Some(first)) => u64::from_be_bytes(*first),
        (_, None) => padded_lead(key),
    }
}

#[inline(never)]
fn hashed_lead(key: &[u8]) -> u64 {
    xxh3_64(key) >> (u64::BITS - HASH_BITS)
}

#[inline(never)]
fn padded_lead(key: &[u8]) -> u64 {
    key.iter().zip((0..8).rev()).map(|(byte, index)| u64::from(*byte) << (8 * index)).sum()
}

#[derive(Clone, Copy)]
pub(super) struct Record<'r> {
    pub(super) body: &'r [u8],
    pub(super) is_stub: bool,
}

/// Where the parts of an entry are.
pub(super) struct Parts {
    /// A range of the record's body, or of the collection if the key is long.
    pub(super) key: Range<usize>,
    /// The lead of a long key.
    pub(super) long_lead: Option<u64>,
    /// A range of the record's body, or of the collection if the record is a stub.
    pub(super) value: Range<usize>,
}

impl Parts {
    /// The content of a stub's block.
    pub(super) const fn block(&self) -> Range<usize> {
        (if self.long_lead.is_some() { self.key.start } else { self.value.start })..self.value.end
    }
}

impl Record<'_> {
    #[inline]
    pub(super) fn parts(self, order: Order) -> Result<Parts, Damaged> {
        if self.is_stub {
            return self.stub_parts(order);
        }
        let key = match order {
            Order::Position => 0..0,
            Order::Key | Order::Any => 1..1 + usize::from(*self.body.first().ok_or(Damaged)?),
        };
        require(key.end <= self.body.len())?;
        Ok(Parts { value: key.end..self.body.len(), key, long_lead: None })
    }

    fn stub_parts(self, order: Order) -> Result<Parts, Damaged> {
        let place = u32_at(self.body, 0)?;
        let (value_bytes, next) = variable_at(self.body, 4)?;
        let (key_bytes, next) =
            if order == Order::Position { (0, next) } else { variable_at(self.body, next)? };
        if key_bytes <= STUB_KEY_BYTES_MAX {
            require(next + key_bytes == self.body.len())?;
            return Ok(Parts {
                key: next..self.body.len(),
                long_lead: None,
                value: place..place + value_bytes,
            });
        }
        let key = place..place + key_bytes;
        let long_lead = Some(u64_at(self.body, next)?);
        Ok(Parts { value: key.end..key.end + value_bytes, key, long_lead })
    }

    pub(super) fn lead(self, order: Order) -> Result<u64, Damaged> {
        let parts = self.parts(order)?;
        Ok(parts.long_lead.unwrap_or_else(|| lead_of(order, &self.body[parts.key])))
    }

    /// The place of its block, if it is a stub.
    pub(super) fn place(self) -> Result<Option<usize>, Damaged> {
        self.is_stub.then(|| u32_at(self.body, 0)).transpose()
    }
}

/// A record that is not in a leaf yet.
pub(super) struct NewRecord {
    body: [u8; BODY_BYTES_MAX],
    body_bytes: usize,
    is_stub: bool,
}

impl NewRecord {
    /// Makes the record of an entry, and writes its block if it needs one.
    #[inline]
    pub(super) fn new(
        draft: &mut Draft<'_>,
        order: Order,
        key: &[u8],
        value: &[u8],
    ) -> CollectionResult<Self> {
        let has_key = order != Order::Position;
        let is_stub = usize::from(has_key) + key.len() + value.len() > BODY_BYTES_MAX;
        let mut record = Self { body: [0; BODY_BYTES_MAX], body_bytes: 0, is_stub };
        if is_stub {
            record.write_stub(draft, order, key, value)?;
        } else {
            if has_key {
                record.push(&[key.len() as u8]);
                record.push(key);
            }
            record.push(value);
        }
        Ok(record)
    }

    fn write_stub(
        &mut self,
        draft: &mut Draft<'_>,
        order: Order,
        key: &[u8],
        value: &[u8],
    ) -> CollectionResult<()> {
        let long_key = if key.len() > STUB_KEY_BYTES_MAX { key } else { &[] };
        let place = heap::allocate(draft, long_key.len() + value.len())?;
        let block = draft.get_mut(place..place + long_key.len() + value.len()).ok_or(Damaged)?;
        block[..long_key.len()].copy_from_slice(long_key);
        block[long_key.len()..].copy_from_slice(value);
        self.push(&(place as u32).to_le_bytes());
        self.push_variable(value.len());
        if order != Order::Position {
            self.push_variable(key.len());
            if long_key.is_empty() {
                self.push(key);
            } else {
                self.push(&lead_of(order, key).to_le_bytes());
            }
        }
        Ok(())
    }

    #[inline]
    fn push(&mut self, bytes: &[u8]) {
        self.body[self.body_bytes..self.body_bytes + bytes.len()].copy_from_slice(bytes);
        self.body_bytes += bytes.len();
    }

    fn push_variable(&mut self, number: usize) {
        let (bytes, count) = variable(number);
        self.push(&bytes[..count]);
    }

    #[inline]
    pub(super) fn record(&self) -> Record<'_> {
        Record { body: &self.body[..self.body_bytes], is_stub: self.is_stub }
    }
}
