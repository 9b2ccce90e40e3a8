//! Keeps the state from before a commit readable until the commit takes effect, with a single store.
//!
//! Invariant: before a writer changes a slot or a cell, it adds an undo record to the *sequence lock* (seqlock) of the
//! shard, and raises the seqlock's count. A reader uses the records until the commit is shown, and accepts what it has
//! read only if the count is still the same. So it reads again only when a writer has made progress. The memory of
//! records is reused without regard to readers, who check the count before they follow an address that they have found
//! there.
//!
//! ```text
//! seqlock: count, newest ─► record: earlier | hash | length, flag | cell | overwritten words ─► earlier record
//!                                                            └─► whether the commit is shown
//! ```
#![allow(unsafe_code)]

use std::sync::atomic::Ordering::{Acquire, Relaxed, Release};

use super::slots::ADDRESS_BITS;
use super::word::{Word, address, pointer, zeros};

/// A bit of a count: a commit is under way, and readers use its undo records.
const OPEN: u64 = 1;
/// A bit of a count: readers must take the lock.
const BARRED: u64 = 2;
const STEP: u64 = 4;

/// The words of a record before the saved ones.
const HEAD_WORDS: usize = 4;

/// Lengths of records that stand for something else than so many saved words.
const WAS_ABSENT: u64 = u16::MAX as u64;
const WAS_VIEW: u64 = WAS_ABSENT - 1;

/// What a key or a shard was before a commit.
pub enum Before<'w, W> {
    /// The key had no cell. This is the word of its new one.
    Absent(u64),
    /// It had the cell with this word. If that is changed in place, these are its former contents.
    Cell(u64, &'w [W]),
    /// The shard had the view with this address. No other record of the commit is in the same shard.
    View(u64),
}

/// The sequence lock of a shard, which tells its readers about its changes.
#[derive(Default)]
#[repr(align(16))]
pub struct SeqLock<W> {
    count: W,
    newest: W,
}

/// A state of a shard: two equal sequences mean that readers have seen no change in between.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Sequence {
    count: u64,
    /// The newest record of a commit that is not shown yet, or 0.
    pending: u64,
}

impl Sequence {
    /// Whether no commit was under way, so that the state has stayed while the sequence [lasts](SeqLock::lasts).
    #[inline]
    #[must_use]
    pub const fn is_quiet(self) -> bool {
        self.count & OPEN == 0
    }
}

/// Why a reader has no result.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Miss {
    /// A writer has made progress.
    Changed,
    /// It must take the lock.
    Barred,
}

impl<W: Word> SeqLock<W> {
    /// Whether a commit is under way in the shard.
    #[inline]
    pub fn is_open(&self) -> bool {
        self.count.load(Acquire) & OPEN != 0
    }

    /// Begins a read, unless a commit is under way.
    #[inline(always)]
    pub fn quiet_sequence(&self) -> Option<Sequence> {
        Some(Sequence { count: self.count.load(Acquire), pending: 0 }).filter(|sequence| sequence.is_quiet())
    }

    /// Begins a read in any case.
    ///
    /// # Errors
    /// [`Miss`].
    ///
    /// # Safety
    /// No page of records that was in use at this call or later is dropped while the sequence is used.
    #[inline(always)]
    pub unsafe fn sequence(&self) -> Result<Sequence, Miss> {
        let count = self.count.load(Acquire);
        if count & OPEN == 0 {
            Ok(Sequence { count, pending: 0 })
        } else {
            // SAFETY: the caller's promise is passed on.
            unsafe { self.sequence_of_commit(count) }
        }
    }

    #[cold]
    unsafe fn sequence_of_commit(&self, count: u64) -> Result<Sequence, Miss> {
        if count & BARRED != 0 {
            return Err(Miss::Barred);
        }
        let sequence = Sequence { count, pending: self.newest.load(Acquire) };
        // SAFETY: the seqlock is open, so `newest` was a record at some time since the count was read.
        let [_, _, length, _] = unsafe { self.head(sequence, sequence.pending) }?;
        // SAFETY: the record names the first word of a first page, and those are never dropped.
        let is_shown = unsafe { &*pointer::<W>(length & ((1 << ADDRESS_BITS) - 1)) }.load(Acquire) != 0;
        Ok(if is_shown { Sequence { count, pending: 0 } } else { sequence })
    }

    /// Whether all that was read since the sequence was read belongs to its state.
    #[inline(always)]
    pub fn lasts(&self, sequence: Sequence) -> bool {
        W::fence(Acquire);
        self.count.load(Relaxed) == sequence.count
    }

    /// Whether the shard has surely not changed since a read with this sequence.
    #[inline(always)]
    pub fn is_as_at(&self, sequence: Sequence) -> bool {
        sequence.is_quiet() && self.lasts(sequence)
    }

    /// The first words of a record that the sequence has led to.
    unsafe fn head(&self, sequence: Sequence, record: u64) -> Result<[u64; HEAD_WORDS], Miss> {
        // SAFETY: the caller knows that its page exists. It may have other contents by now.
        let head = unsafe { &*pointer::<[W; HEAD_WORDS]>(record) }.each_ref().map(|word| word.load(Relaxed));
        if self.lasts(sequence) { Ok(head) } else { Err(Miss::Changed) }
    }

    /// What a key was before the pending commit of a sequence; `None` if that has not changed it. Each record takes one
    /// of the `steps`.
    ///
    /// # Errors
    /// [`Miss`]. The reader is barred when the steps are used up.
    ///
    /// # Safety
    /// As for [`sequence`](Self::sequence), which has returned this sequence.
    #[inline(always)]
    pub unsafe fn before<'w>(
        &self,
        sequence: Sequence,
        hash: u64,
        is_key: impl Fn(u64) -> bool,
        steps: &mut usize,
    ) -> Result<Option<Before<'w, W>>, Miss> {
        // SAFETY: the caller's promise is passed on.
        if sequence.pending == 0 { Ok(None) } else { unsafe { self.search(sequence, hash, &is_key, steps) } }
    }

    #[cold]
    unsafe fn search<'w>(
        &self,
        sequence: Sequence,
        hash: u64,
        is_key: &dyn Fn(u64) -> bool,
        steps: &mut usize,
    ) -> Result<Option<Before<'w, W>>, Miss> {
        let mut record = sequence.pending;
        let mut oldest = None;
        while record != 0 {
            *steps = steps.checked_sub(1).ok_or(Miss::Barred)?;
            // SAFETY: the sequence has led to it.
            let [earlier, own_hash, length, word] = unsafe { self.head(sequence, record) }?;
            match length >> ADDRESS_BITS {
                WAS_VIEW => oldest = Some(Before::View(word)),
                _ if own_hash != hash || !is_key(word) => {}
                WAS_ABSENT => oldest = Some(Before::Absent(word)),
                length => {
                    // SAFETY: so many words follow the head in its page.
                    let words = unsafe {
                        std::slice::from_raw_parts(pointer::<W>(record).add(HEAD_WORDS), length as usize)
                    };
                    oldest = Some(Before::Cell(word, words));
                }
            }
            record = earlier;
        }
        Ok(oldest)
    }

    /// Raises the count, and has the writer's next stores follow that.
    #[inline(always)]
    fn raise(&self, count: u64) {
        self.count.store(count + STEP, Release);
        W::fence(Release);
    }

    /// Writes a record, and makes it the newest one of the shard, whose count is `count`.
    #[inline(always)]
    fn open(&self, count: u64, record: &[W], head: [u64; HEAD_WORDS], words: &[W]) {
        for (index, word) in head.into_iter().enumerate() {
            record[index].store(word, Relaxed);
        }
        if !words.is_empty() {
            W::copy(words, &record[HEAD_WORDS..]);
        }
        self.newest.store(address(record.as_ptr()), Release);
        self.raise(count | OPEN);
    }

    /// Has readers take the lock until the seqlock is closed. Returns whether that has opened it.
    pub fn bar(&self) -> bool {
        let count = self.count.load(Relaxed);
        self.raise(count | OPEN | BARRED);
        count & OPEN == 0
    }

    /// Ends the part of a shard in a commit that was [shown](Undo::show), or that has [one record](Undo::save_only).
    #[inline(always)]
    pub fn close(&self) {
        self.raise(self.count.load(Relaxed) & !(OPEN | BARRED));
    }
}

/// The undo records of one commit after the other.
pub struct Undo<W: 'static> {
    /// Its first word says whether the commit is shown.
    first: &'static [W],
    further: Vec<Vec<W>>,
    /// The numbers of used words of the first page, and of the last further one.
    used: usize,
    used_of_last: usize,
}

impl<W: Word> Undo<W> {
    /// Records in pages of so many words. The first page is never freed, because a reader may always have its address.
    #[must_use]
    pub fn new(page_words: usize) -> Self {
        let first = Box::leak(zeros(page_words));
        assert!(address(first.as_ptr()) >> ADDRESS_BITS == 0 && (page_words as u64) < WAS_VIEW);
        Self { first, further: Vec::new(), used: 1, used_of_last: 0 }
    }

    /// Adds a record to a shard that the caller has locked exclusively. Returns whether that has opened its seqlock.
    #[inline(always)]
    pub fn save(&mut self, seq_lock: &SeqLock<W>, hash: u64, before: &Before<'_, W>) -> bool {
        let (length, word, words) = match *before {
            Before::Absent(word) => (WAS_ABSENT, word, &[][..]),
            Before::Cell(word, words) => (words.len() as u64, word, words),
            Before::View(view) => (WAS_VIEW, view, &[][..]),
        };
        let first = self.first;
        let length_of_record = HEAD_WORDS + words.len();
        let record = match first.get(self.used..self.used + length_of_record) {
            Some(record) => {
                self.used += length_of_record;
                record
            }
            None => self.in_further_page(length_of_record),
        };
        let count = seq_lock.count.load(Relaxed);
        let earlier = if count & OPEN == 0 { 0 } else { seq_lock.newest.load(Relaxed) };
        seq_lock.open(
            count,
            record,
            [earlier, hash, length << ADDRESS_BITS | address(first.as_ptr()), word],
            words,
        );
        count & OPEN == 0
    }

    /// Saves the words of a cell that is changed in place, as the only record of a commit. That commit is never
    /// [shown](Self::show), and takes effect when its seqlock is [closed](SeqLock::close). No other one is under way.
    #[inline(always)]
    pub fn save_only(&self, seq_lock: &SeqLock<W>, hash: u64, word: u64, words: &[W]) {
        let count = seq_lock.count.load(Relaxed);
        debug_assert!(self.used == 1 && count & OPEN == 0);
        let length = (words.len() as u64) << ADDRESS_BITS | address(self.first.as_ptr());
        seq_lock.open(count, &self.first[1..1 + HEAD_WORDS + words.len()], [0, hash, length, word], words);
    }

    #[cold]
    fn in_further_page(&mut self, words: usize) -> &[W] {
        let page_words = self.first.len();
        if self.further.is_empty() || self.used_of_last + words > page_words {
            self.further.push(zeros(page_words).into_vec());
            self.used_of_last = 0;
        }
        self.used_of_last += words;
        &self.further[self.further.len() - 1][self.used_of_last - words..self.used_of_last]
    }

    /// Has the commit take effect, in all its shards at once.
    #[inline(always)]
    pub fn show(&self) {
        self.first[0].store(1, Release);
    }

    /// Begins the next commit, after all seqlocks were closed. Further pages go to `retire`: readers may be in them.
    #[inline(always)]
    pub fn reset(&mut self, retire: impl FnMut(Vec<W>)) {
        self.first[0].store(0, Relaxed);
        self.used = 1;
        if !self.further.is_empty() {
            std::mem::take(&mut self.further).into_iter().for_each(retire);
        }
    }
}
