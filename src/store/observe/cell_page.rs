//! A page of records on its way to a snapshot, a capture or a follower's copy.
//!
//! Invariant: its bytes are those that [`Records`] would have, of each cell as it was when it was added. Short values
//! are copied at once. Long ones are read in [segments](crate::cell::segments) as the page is taken, so writers go on
//! changing them in place. All that the page holds is charged to an account.

use std::collections::VecDeque;
use std::mem;
use std::sync::Arc;

use bytes::Bytes;

use crate::cell::Cell;
use crate::cell::background_bytes::{Account, Charge};
use crate::cell::peer_cell::describe;
use crate::cell::segments::ValueReader;
use crate::cell::sharing::is_long;
use crate::config::VALUE_SEGMENT_BYTES;
use annulus_core::cells::cell::Cell as PeerCell;
use annulus_core::encoding::record::Record;
use annulus_core::space::{Space, Spaces};

/// No record of a page has more bytes beside its key and its value.
pub(crate) const RECORD_HEAD_BYTES_MAX: usize = 32;

enum Part {
    Ready(Bytes),
    Unread(ValueReader),
}

/// Encoded records, which are taken piece by piece.
pub struct CellPage {
    /// The records before those in `open`.
    sealed: VecDeque<Part>,
    /// The latest records without their long values, and where in `open` each of these belongs.
    open: Vec<u8>,
    long: Vec<(usize, ValueReader)>,
    bytes: usize,
    spaces: Spaces,
    charge: Charge,
}

impl std::fmt::Debug for CellPage {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(out, "CellPage({} bytes)", self.bytes)
    }
}

impl CellPage {
    pub(crate) fn new(account: &Arc<Account>) -> Self {
        Self {
            sealed: VecDeque::new(),
            open: Vec::new(),
            long: Vec::new(),
            bytes: 0,
            spaces: Spaces::from_bits(0),
            charge: Charge::new(account, 0),
        }
    }

    /// Adds a cell, under the lock of its shard.
    pub(crate) fn push_cell(&mut self, cell: &Cell) {
        self.push_cell_as(cell, describe(cell));
    }

    /// The same with a description that may differ from the cell in all but the value.
    pub(crate) fn push_cell_as(&mut self, cell: &Cell, described: PeerCell<'_>) {
        let long = cell.external_value().filter(|value| is_long(value.bytes()));
        let reader = long.map(|value| value.reader(self.charge.account(), VALUE_SEGMENT_BYTES));
        self.push_with(&Record::Stored { key: cell.key(), cell: described }, reader);
    }

    /// Adds a record, and copies its value.
    pub(crate) fn push(&mut self, record: &Record<'_>) {
        self.push_with(record, None);
    }

    fn push_with(&mut self, record: &Record<'_>, reader: Option<ValueReader>) {
        let (key, value_bytes) = match *record {
            Record::Stored { key, cell } if reader.is_none() => (Some(key), cell.value().len()),
            Record::Stored { key, .. } | Record::Dropped { key, .. } => (Some(key), 0),
            _ => (None, 0),
        };
        if let Some(key) = key {
            self.spaces = Spaces::from_bits(self.spaces.bits() | Spaces::from(Space::of(key).0).bits());
        }
        let start = self.open.len();
        let capacity = self.open.capacity();
        // A page that is filled up to a power of two then has no memory to spare.
        let needed = start + RECORD_HEAD_BYTES_MAX + key.map_or(0, <[u8]>::len) + value_bytes;
        if needed > capacity {
            self.open.reserve_exact(needed.next_power_of_two() - start);
        }
        let value = record.encode(&mut self.open);
        self.bytes += self.open.len() - start + value.len();
        match reader {
            Some(reader) => self.long.push((self.open.len(), reader)),
            None => self.open.extend_from_slice(value),
        }
        if self.open.capacity() > capacity {
            self.charge.add(self.open.capacity() - capacity);
        }
    }

    /// Has further records go into a new buffer, so that the present ones are not moved for them.
    pub(crate) fn seal(&mut self) {
        let mut short = Bytes::from(mem::take(&mut self.open));
        let mut taken = 0;
        for (at, reader) in self.long.drain(..) {
            let before = short.split_to(at - mem::replace(&mut taken, at));
            self.sealed.extend([Part::Ready(before), Part::Unread(reader)]);
        }
        self.sealed.extend((!short.is_empty()).then_some(Part::Ready(short)));
    }

    /// The number of bytes that were not taken yet.
    #[must_use]
    pub const fn bytes(&self) -> usize {
        self.bytes
    }

    /// Whether there are none.
    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.bytes == 0
    }

    /// The spaces of its keys.
    #[must_use]
    pub const fn spaces(&self) -> Spaces {
        self.spaces
    }

    /// Takes the next `bytes_max` bytes, or the rest. No part is empty. A long value that fits may be shared whole.
    pub fn take_piece(&mut self, bytes_max: usize) -> Vec<Bytes> {
        self.seal();
        let mut piece = Vec::new();
        let mut room = bytes_max;
        while room > 0 {
            let mut part = match self.sealed.pop_front() {
                None => break,
                Some(Part::Ready(part)) => part,
                Some(Part::Unread(mut reader)) => {
                    let (part, is_last) = reader.read(room);
                    if !is_last {
                        self.sealed.push_front(Part::Unread(reader));
                    }
                    part
                }
            };
            if part.len() > room {
                self.sealed.push_front(Part::Ready(part.split_off(room)));
            }
            room -= part.len();
            self.bytes -= part.len();
            piece.push(part);
        }
        piece
    }

    /// Copies all of its bytes into one buffer.
    #[must_use]
    pub fn into_vec(mut self) -> Vec<u8> {
        let mut all = Vec::with_capacity(self.bytes);
        while !self.is_empty() {
            self.take_piece(VALUE_SEGMENT_BYTES).iter().for_each(|part| all.extend_from_slice(part));
        }
        all
    }
}
