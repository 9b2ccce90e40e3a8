//! A long value that is read as it was at one moment, a segment at a time, while writers change it in place.
//!
//! Invariant: each segment that a reader has not read is either saved for it, or unchanged in the source. A writer
//! saves a segment before it changes or cuts off any byte of it. A reader locks only the source, which a writer locks
//! after its shard.
//!
//! ```text
//! value   │   0   │   1   │ 2 new │   3   │ 4 new │ appended
//! reader  │ read  │ read  │ saved │       │ saved │
//! ```
//!
//! The source has one reference to the bytes, which a writer takes away for the time of its patch. Any other reference
//! forces the writer to copy the value. Then, as when the value is replaced or removed, the source keeps the old bytes
//! for its readers, and one of these is charged for them.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::mem;
use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock};

use bytes::Bytes;

use crate::allocation::guest::recycle_long;
use crate::cell::background_bytes::{Account, Charge};
use crate::config::{SPARE_SHARE, VALUE_SEGMENT_BYTES};
use annulus_core::patch::Difference;
use annulus_core::unpoisoned::Unpoisoned;

/// The allocator rounds a long value up to a multiple of this, at most.
const ALLOCATION_UNIT_BYTES: usize = 64 << 10;

/// A reply shares a shorter value whole, because a write copies that quickly.
const UNREAD_BYTES_MIN: usize = 16 * VALUE_SEGMENT_BYTES;

/// A reply also shares a value whole that has so many readers, because a write saves its segments for each of them.
const READERS_MAX: usize = 4;

/// A value that lies outside its cell.
#[derive(Default)]
pub(crate) struct ExternalValue {
    bytes: Bytes,
    /// It is made for the first reader.
    source: OnceLock<Arc<Mutex<Source>>>,
    /// Whether a patch has changed it, so that further ones are likely.
    is_edited: bool,
}

/// What the readers of a value share with its writers.
#[derive(Default)]
struct Source {
    /// The present value; empty while there is no reader.
    bytes: Bytes,
    readers: Vec<Progress>,
    begun_readers: u64,
    /// The charge for the bytes, after their cell has given them up.
    abandoned: Option<Charge>,
}

/// The state of one reader.
struct Progress {
    number: u64,
    segment_bytes: usize,
    /// It begins with a segment, and ends where the value ended at the reader's moment.
    unread: Range<usize>,
    /// Old segments by their offsets, and the charge for them.
    saved: BTreeMap<usize, Bytes>,
    charge: Charge,
}

/// A reader of a value as it was at one moment.
pub(crate) struct ValueReader {
    source: Arc<Mutex<Source>>,
    number: u64,
}

impl From<Bytes> for ExternalValue {
    fn from(bytes: Bytes) -> Self {
        Self { bytes, source: OnceLock::new(), is_edited: false }
    }
}

impl ExternalValue {
    /// A copy to which a patch was applied.
    pub(crate) fn edited(value: Vec<u8>) -> Self {
        Self { bytes: value.into(), source: OnceLock::new(), is_edited: true }
    }

    #[inline]
    pub(crate) const fn bytes(&self) -> &Bytes {
        &self.bytes
    }

    /// Whether a snapshot, a capture or a reply reads it in segments.
    pub(crate) fn has_readers(&self) -> bool {
        self.source.get().is_some_and(|source| !lock(source).readers.is_empty())
    }

    /// The same bytes for another cell, which takes the place of one without readers.
    pub(crate) fn twin(&self) -> Self {
        Self { bytes: self.bytes.clone(), source: OnceLock::new(), is_edited: self.is_edited }
    }

    /// Begins to read the present value. What is kept for the reader is charged to `account`.
    pub(crate) fn reader(&self, account: &Arc<Account>, segment_bytes: usize) -> ValueReader {
        let shared = self.source.get_or_init(Arc::default);
        let mut source = lock(shared);
        source.bytes = self.bytes.clone();
        source.begun_readers += 1;
        let number = source.begun_readers;
        let unread = 0..self.bytes.len();
        let charge = Charge::new(account, 0);
        source.readers.push(Progress { number, segment_bytes, unread, saved: BTreeMap::new(), charge });
        ValueReader { source: Arc::clone(shared), number }
    }

    /// Whether more than its readers refer to the bytes, so that a change must copy them.
    pub(crate) fn is_shared(&self) -> bool {
        let Some(mut source) = self.source.get().map(|it| lock(it)).filter(|it| !it.readers.is_empty())
        else {
            return !self.bytes.is_unique();
        };
        source.bytes = Bytes::new();
        let is_unique = self.bytes.is_unique();
        source.bytes = self.bytes.clone();
        !is_unique
    }

    /// Applies a difference in place, and returns how many bytes it has saved for readers. `None`, with nothing
    /// changed, if the value must be copied.
    pub(crate) fn patch(&mut self, difference: Difference<'_>) -> Option<usize> {
        if !changes_value(difference, self.bytes.len()) {
            return Some(0);
        }
        self.is_edited = true;
        let Some(mut source) = self.source.get().map(|it| lock(it)).filter(|it| !it.readers.is_empty())
        else {
            return self.bytes.is_unique().then(|| apply(&mut self.bytes, difference)).map(|()| 0);
        };
        // It is cheaper to copy what stays than to save what goes.
        if difference.new_bytes() < self.bytes.len() / 2 {
            return None;
        }
        source.bytes = Bytes::new();
        let saved_bytes = self.bytes.is_unique().then(|| {
            let saved_bytes =
                source.readers.iter_mut().map(|it| it.save_before(&self.bytes, difference)).sum();
            apply(&mut self.bytes, difference);
            saved_bytes
        });
        source.bytes = self.bytes.clone();
        saved_bytes
    }
}

impl Drop for ExternalValue {
    #[inline(never)]
    fn drop(&mut self) {
        if let Some(source) = self.source.get() {
            lock(source).charge_abandoned();
        }
        recycle_long(&mut self.bytes);
    }
}

/// Whether a difference changes a value of this length. One that comes with a new expiry time does not.
pub(crate) fn changes_value(difference: Difference<'_>, value_bytes: usize) -> bool {
    difference.new_bytes() != value_bytes
        || match difference {
            Difference::Patch(patch) => patch.ranges().any(|(_, part)| !part.is_empty()),
            Difference::Edits(edits) => edits.ranges().any(|(_, part)| !part.is_empty()),
        }
}

fn lock(source: &Mutex<Source>) -> MutexGuard<'_, Source> {
    source.lock().unpoisoned()
}

/// Cuts a value, or fills it with zeros. Some spare memory keeps a value that grows from being moved each time.
pub(crate) fn resize(value: &mut Vec<u8>, bytes: usize) {
    let spare_bytes = bytes / SPARE_SHARE;
    if bytes > value.capacity() {
        value.reserve_exact(bytes - value.len() + spare_bytes);
    }
    value.resize(bytes, 0);
    if value.capacity() > bytes + 2 * spare_bytes {
        value.shrink_to(bytes + spare_bytes);
    }
}

/// Changes bytes to which nothing else refers, and which therefore are not copied.
fn apply(bytes: &mut Bytes, difference: Difference<'_>) {
    let mut value = Vec::from(mem::take(bytes));
    resize(&mut value, difference.new_bytes());
    difference.overwrite(&mut value);
    *bytes = Bytes::from(value);
}

impl Source {
    fn charge_abandoned(&mut self) {
        let bytes = self.bytes.len().next_multiple_of(ALLOCATION_UNIT_BYTES);
        self.abandoned = None;
        self.abandoned = self.readers.first().map(|it| Charge::new(it.charge.account(), bytes));
    }

    fn place_of(&self, number: u64) -> usize {
        self.readers
            .iter()
            .position(|it| it.number == number)
            .expect("a reader is listed until it is dropped")
    }
}

impl Progress {
    /// Saves the unread segments of `value` that a difference will change or cut off; returns their bytes.
    fn save_before(&mut self, value: &[u8], difference: Difference<'_>) -> usize {
        let cut_bytes = self.save(value, difference.new_bytes()..value.len());
        let save = |(offset, part): (usize, &[u8])| self.save(value, offset..offset + part.len());
        cut_bytes
            + match difference {
                Difference::Patch(patch) => patch.ranges().map(save).sum::<usize>(),
                Difference::Edits(edits) => edits.ranges().map(save).sum(),
            }
    }

    fn save(&mut self, value: &[u8], changed: Range<usize>) -> usize {
        let from = changed.start.max(self.unread.start);
        let until = changed.end.min(self.unread.end);
        if from >= until {
            return 0;
        }
        let mut saved_bytes = 0;
        for start in (from - from % self.segment_bytes..until).step_by(self.segment_bytes) {
            let segment = self.segment_at(start);
            if let Entry::Vacant(place) = self.saved.entry(start) {
                saved_bytes += place.insert(Bytes::copy_from_slice(&value[segment])).len();
            }
        }
        self.charge.add(saved_bytes);
        saved_bytes
    }

    fn segment_at(&self, start: usize) -> Range<usize> {
        start..self.unread.end.min(start + self.segment_bytes)
    }
}

impl ValueReader {
    /// The next segment, and whether it is the last one. An unchanged value of at most `shared_bytes_max` bytes is
    /// shared whole instead, so a write copies it while the caller keeps it.
    pub(crate) fn read(&mut self, shared_bytes_max: usize) -> (Bytes, bool) {
        let mut source = lock(&self.source);
        let place = source.place_of(self.number);
        let Source { bytes, readers, .. } = &mut *source;
        let progress = &mut readers[place];
        let start = progress.unread.start;
        let part = match progress.saved.remove(&start) {
            Some(saved) => {
                progress.charge.subtract(saved.len());
                saved
            }
            None if start == 0 && progress.saved.is_empty() && bytes.len() <= shared_bytes_max => {
                bytes.slice(progress.unread.clone())
            }
            None => Bytes::copy_from_slice(&bytes[progress.segment_at(start)]),
        };
        progress.unread.start += part.len();
        (part, progress.unread.is_empty())
    }
}

impl Drop for ValueReader {
    fn drop(&mut self) {
        let mut source = lock(&self.source);
        let place = source.place_of(self.number);
        let progress = source.readers.remove(place);
        // Under the lock, or a writer could find the bytes shared although they have no reader.
        if source.readers.is_empty() {
            source.bytes = Bytes::new();
        }
        if source.abandoned.is_some() {
            source.charge_abandoned();
        }
        // No writer waits while the saved segments are freed.
        drop(source);
        drop(progress);
    }
}

/// The rest of a long value for a reply. What is kept for it counts as a buffer of its connection.
pub struct UnreadValue {
    reader: ValueReader,
    account: Arc<Account>,
    bytes: usize,
    /// Its share of the value when it was made.
    share_bytes: usize,
}

impl UnreadValue {
    /// `None` if a reply should share the value whole, which costs no copy as long as nobody changes it.
    pub(crate) fn of(value: &ExternalValue) -> Option<Self> {
        let bytes = Some(value.bytes.len()).filter(|bytes| value.is_edited && *bytes >= UNREAD_BYTES_MIN)?;
        let readers = value.source.get().map_or(0, |source| lock(source).readers.len());
        (readers < READERS_MAX).then(|| {
            let account = Arc::default();
            let reader = value.reader(&account, VALUE_SEGMENT_BYTES);
            Self { reader, account, bytes, share_bytes: bytes / (readers + 2) }
        })
    }

    /// The number of bytes that were not read yet.
    #[must_use]
    pub const fn bytes(&self) -> usize {
        self.bytes
    }

    /// The memory that is kept for it, and at least its share of the value.
    #[must_use]
    pub fn allocated_bytes(&self) -> usize {
        self.account.bytes().max(self.share_bytes)
    }

    /// The next segment; `None` after the last.
    pub fn next_segment(&mut self) -> Option<Bytes> {
        let (segment, _) = (self.bytes > 0).then(|| self.reader.read(0))?;
        self.bytes -= segment.len();
        Some(segment)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use annulus_core::patch::{Draft, Edits};
    use annulus_value::mutation::NewValue;

    /// A reader, and the bytes that it has yet to give.
    type Reading = (ValueReader, Vec<u8>);

    /// Overwrites, grows or cuts a value as the store does, and its model alike.
    fn change(value: &mut ExternalValue, model: &mut Vec<u8>, random: &mut fastrand::Rng) {
        let mut edits = Edits::default();
        let mut buffer = Vec::new();
        let base = model.clone();
        edits.reset(base.len());
        let mut draft = Draft::new(&base, &mut edits);
        for _ in 0..random.u8(1..3) {
            let part: Vec<u8> = (0..random.u8(1..12)).map(|_| random.u8(..)).collect();
            if random.u8(..6) == 0 {
                model.truncate(random.usize(model.len() / 3..=model.len()).max(1));
                draft.resize(model.len());
            } else {
                let splice = NewValue::Spliced { offset: random.usize(..model.len() + 20), part: &part };
                splice.apply_to(model);
                splice.apply_to_draft(&mut draft);
            }
        }
        let difference = match random.bool() {
            true => Difference::Patch(edits.patch(&base, &mut buffer)),
            false => Difference::Edits(&edits),
        };
        if value.patch(difference).is_none() {
            assert_eq!(value.bytes(), &base);
            *value = Bytes::from(model.clone()).into();
        }
        assert_eq!(value.bytes(), model);
    }

    /// Reads a segment; returns whether more follow.
    fn read((reader, expected): &mut Reading, shared_bytes_max: usize) -> bool {
        let (part, is_last) = reader.read(shared_bytes_max);
        assert_eq!(part, expected.drain(..part.len()).collect::<Vec<_>>());
        assert_eq!((is_last, part.is_empty()), (expected.is_empty(), false));
        !is_last
    }

    #[test]
    fn each_reader_gets_the_value_of_its_moment() {
        for seed in 0..if cfg!(miri) { 2 } else { 300 } {
            println!("seed {seed}");
            let random = &mut fastrand::Rng::with_seed(seed);
            let account = Arc::new(Account::default());
            let mut model: Vec<u8> = (0..200).collect();
            let mut value = ExternalValue::from(Bytes::from(model.clone()));
            let mut readings = Vec::<Reading>::new();
            let mut shared = None;
            for _ in 0..300 {
                let chosen = random.usize(..readings.len().max(1));
                match random.u8(..100) {
                    0..6 => {
                        readings.push((value.reader(&account.sibling(), random.usize(1..20)), model.clone()));
                    }
                    6 => value = value.bytes().clone().into(),
                    7 => shared = Some((value.bytes().clone(), model.clone())),
                    8..12 => shared.take().into_iter().for_each(|(bytes, old)| assert_eq!(bytes, old)),
                    12..50 => change(&mut value, &mut model, random),
                    _ if readings.is_empty() => {}
                    50 => drop(readings.remove(chosen)),
                    _ if read(&mut readings[chosen], random.usize(..250)) => {}
                    _ => drop(readings.remove(chosen)),
                }
            }
            drop(value);
            readings.into_iter().for_each(|mut reading| while read(&mut reading, 0) {});
            assert_eq!(account.total_bytes(), 0);
        }
    }

    #[test]
    fn an_abandoned_value_is_charged_once_while_any_reader_needs_it() {
        let value = ExternalValue::from(Bytes::from(vec![7; 100]));
        let node = Account::default();
        let accounts = [node.sibling(), node.sibling()];
        let [first, second] = accounts.each_ref().map(|account| value.reader(account, 10));
        let charged = || accounts.each_ref().map(|account| account.bytes());
        assert_eq!(charged(), [0, 0]);
        drop(value);
        assert_eq!(charged(), [ALLOCATION_UNIT_BYTES, 0]);
        drop(first);
        assert_eq!(charged(), [0, ALLOCATION_UNIT_BYTES]);
        drop(second);
        assert_eq!(charged(), [0, 0]);
    }
}
