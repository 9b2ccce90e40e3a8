//! Reads a key without the lock of its shard.
//!
//! Invariant: the result is the key's state at one moment during the call. The reader writes nothing, and waits for
//! nobody. Its caller keeps the cells, views and records that it may meet from being freed.
#![allow(unsafe_code)]

use super::slots::{Published, View};
use super::undo::{Before, Miss, SeqLock, Sequence};
use super::word::{Word, pointer};

/// The steps that a reader has, and those that another try costs. It then takes the lock, so that one long commit in a
/// store with few shards cannot keep it busy.
const STEPS_MAX: usize = 1 << 14;
const STEPS_PER_TRY: usize = 16;

/// A cell as a reader finds it.
pub struct Met<'w, W> {
    /// Its word.
    pub word: u64,
    /// Its slot, unless a pending commit has changed that.
    pub slot: Option<&'w W>,
    /// Its former contents, if a pending commit changes them; otherwise nothing.
    pub saved: &'w [W],
}

impl<W> Clone for Met<'_, W> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<W> Copy for Met<'_, W> {}

/// Passes the first cell with the key's fingerprint to `copy`, with its slot. That is nearly always the key's own.
/// Returns `None` if the shard is being written, or if `copy` does.
///
/// # Safety
/// As for [`read`].
#[inline(always)]
pub unsafe fn read_quiet<W: Word, T>(
    (seq_lock, published): (&SeqLock<W>, &Published<W>),
    hash: u64,
    copy: impl FnOnce(Option<(&W, u64)>) -> Option<T>,
) -> Option<(T, Sequence)> {
    let sequence = seq_lock.quiet_sequence()?;
    // SAFETY: the caller's promise covers the view.
    let copied = copy(unsafe { published.find(hash, |_| true) })?;
    seq_lock.lasts(sequence).then_some((copied, sequence))
}

/// Passes the key's cell to `copy`, until what that has read was not changed meanwhile. Returns `None` if the reader
/// must take the lock.
///
/// # Safety
/// The seqlock and the view belong to one shard. Nothing that a writer retires after the call has begun is freed before
/// it ends.
#[inline(always)]
pub unsafe fn read<W: Word, T>(
    (seq_lock, published): (&SeqLock<W>, &Published<W>),
    (hash, is_key): (u64, impl Fn(u64) -> bool + Copy),
    mut copy: impl FnMut(Option<Met<'_, W>>) -> T,
) -> Option<(T, Sequence)> {
    let mut steps = STEPS_MAX;
    loop {
        // SAFETY: the caller's promise covers the records and the views.
        match unsafe { meet(seq_lock, published, hash, is_key, &mut steps) } {
            Ok((met, sequence)) => {
                let copied = copy(met);
                if seq_lock.lasts(sequence) {
                    return Some((copied, sequence));
                }
            }
            Err(Miss::Changed) => {}
            Err(Miss::Barred) => return None,
        }
        steps = steps.checked_sub(STEPS_PER_TRY)?;
    }
}

#[inline(always)]
unsafe fn meet<'w, W: Word>(
    seq_lock: &SeqLock<W>,
    published: &Published<W>,
    hash: u64,
    is_key: impl Fn(u64) -> bool + Copy,
    steps: &mut usize,
) -> Result<(Option<Met<'w, W>>, Sequence), Miss> {
    // SAFETY: as for `read`. A record of a view has the address of one that was published when the commit began.
    unsafe {
        let sequence = seq_lock.sequence()?;
        let view = match seq_lock.before(sequence, hash, is_key, steps)? {
            None => published.view(),
            Some(Before::View(view)) => pointer::<View<W>>(view).as_ref(),
            Some(Before::Absent(_)) => return Ok((None, sequence)),
            Some(Before::Cell(word, saved)) => return Ok((Some(Met { word, slot: None, saved }), sequence)),
        };
        Ok((find(view, (hash, is_key)), sequence))
    }
}

#[inline(always)]
fn find<W: Word>(view: Option<&View<W>>, (hash, is_key): (u64, impl Fn(u64) -> bool)) -> Option<Met<'_, W>> {
    view?.find(hash, is_key).map(|(slot, word)| Met { word, slot: Some(slot), saved: &[] })
}
