//! A value under change: its edits are kept beside its base, which stays as it is.
//!
//! Invariant: reading or changing a range costs the length of the range and of the edits that it touches, not that of
//! the value. [`Edits`] have a meaning only together with the base that they were made on.

use std::borrow::Cow;
use std::ops::Range;

use super::parts::{Part, Parts};
use super::{Encoder, PATCHED_BYTES_ABOVE, Patch};

/// So many parts seldom lie in one page of a large value, nor does one more for each so many of its bytes.
const FEW_PARTS: usize = 32;
const BYTES_PER_FEW_PART: usize = 8 << 10;

/// What was changed in a value.
#[derive(Clone, Default, Debug)]
pub struct Edits {
    /// The value is so many bytes of the base with the `parts` in them, followed by the `tail`.
    kept_bytes: usize,
    /// The changed parts, whose bytes are in `buffer`.
    parts: Parts,
    buffer: Vec<u8>,
    tail: Vec<u8>,
}

impl Edits {
    /// Forgets all edits: the value is its base, which has so many bytes.
    #[inline]
    pub fn reset(&mut self, base_bytes: usize) {
        self.kept_bytes = base_bytes;
        self.parts.clear();
        self.buffer.clear();
        self.tail.clear();
    }

    /// Makes them those of `view`, in order to go on with its base.
    #[inline]
    pub fn start_from(&mut self, view: View<'_>) {
        self.reset(view.edits.map_or(view.base.len(), |edits| edits.kept_bytes));
        if let Some(edits) = view.edits {
            edits.parts.iter().for_each(|part| self.parts.insert(part));
            self.buffer.extend_from_slice(&edits.buffer);
            self.tail.extend_from_slice(&edits.tail);
        }
    }

    /// Replaces the value by the bytes that the caller puts into the returned buffer, which is empty.
    pub fn replace(&mut self) -> &mut Vec<u8> {
        self.reset(0);
        &mut self.tail
    }

    /// The length of the value.
    #[must_use]
    #[inline]
    pub const fn value_bytes(&self) -> usize {
        self.kept_bytes + self.tail.len()
    }

    /// The value, if it has nothing of the base.
    #[must_use]
    #[inline]
    pub fn whole(&self) -> Option<&[u8]> {
        (self.kept_bytes == 0).then_some(&self.tail)
    }

    /// Bytes that they hold.
    #[must_use]
    #[inline]
    pub const fn allocated_bytes(&self) -> usize {
        self.buffer.len() + self.tail.len()
    }

    /// Frees the memory that is unused, beyond `bytes_max` bytes.
    #[inline]
    pub fn shrink_to(&mut self, bytes_max: usize) {
        self.buffer.shrink_to(bytes_max.max(2 * self.buffer.len()));
        self.tail.shrink_to(bytes_max.max(2 * self.tail.len()));
    }

    /// Forgets all edits and frees their memory, if a buffer has room for more than `bytes_max` bytes.
    #[inline]
    pub fn free_if_above(&mut self, bytes_max: usize) {
        if self.buffer.capacity().max(self.tail.capacity()) > bytes_max {
            *self = Self::default();
        }
    }

    /// Replaces the content of `out` by the patch that makes these edits in `base`.
    pub fn patch<'o>(&self, base: &[u8], out: &'o mut Vec<u8>) -> Patch<'o> {
        let mut encoder = Encoder::new(base, self.value_bytes(), out);
        self.parts.in_order(|part| encoder.add(part.offset, &self.buffer[part.place()]));
        encoder.add(self.kept_bytes, &self.tail);
        encoder.finish()
    }

    /// The bytes that may differ from the base, each range with its offset. They do not overlap, and have any order.
    pub fn ranges(&self) -> impl Iterator<Item = (usize, &[u8])> {
        let parts = self.parts.iter().map(|part| (part.offset, &self.buffer[part.place()]));
        parts.chain([(self.kept_bytes, &self.tail[..])])
    }

    /// A range of the value, if it lies in one piece.
    #[inline(always)]
    fn borrow<'a>(&'a self, base: &'a [u8], range: Range<usize>) -> Option<&'a [u8]> {
        match self.parts.recall(&range) {
            Some(start) => self.buffer.get(start..start + (range.end - range.start)),
            None => self.borrow_other(base, range),
        }
    }

    #[inline(never)]
    fn borrow_other<'a>(&'a self, base: &'a [u8], range: Range<usize>) -> Option<&'a [u8]> {
        let is_unchanged =
            range.end <= self.kept_bytes && (self.parts.is_empty() || self.parts.are_far_from(&range));
        if is_unchanged { base.get(range) } else { self.search(base, range) }
    }

    #[inline(never)]
    fn search<'a>(&'a self, base: &'a [u8], range: Range<usize>) -> Option<&'a [u8]> {
        if range.end > self.kept_bytes {
            return self.tail.get(range.start.checked_sub(self.kept_bytes)?..range.end - self.kept_bytes);
        }
        match if range.is_empty() { None } else { self.parts.any_in(range.clone()) } {
            None => base.get(range),
            Some(part) if part.offset <= range.start && range.end <= part.end => self
                .buffer
                .get(part.start + (range.start - part.offset)..part.start + (range.end - part.offset)),
            Some(_) => None,
        }
    }

    /// Frees the bytes of parts that later ones have replaced. A script could otherwise pile them up without a bound.
    #[cold]
    fn drop_replaced_parts(&mut self) {
        let mut buffer = Vec::new();
        for part in self.parts.iter_mut() {
            let place = part.place();
            part.start = buffer.len();
            buffer.extend_from_slice(&self.buffer[place]);
        }
        self.buffer = buffer;
    }

    /// Makes a range that overlaps no part a new one, and returns where it begins in the buffer.
    #[inline(always)]
    fn add_part(&mut self, base: &[u8], range: Range<usize>) -> usize {
        let start = self.buffer.len();
        self.buffer.extend_from_slice(&base[range.clone()]);
        self.parts.insert(Part { offset: range.start, end: range.end, start });
        start
    }

    /// Where a range of the kept bytes begins in the buffer. It becomes a part unless one has all of it.
    #[inline(never)]
    fn find_or_add_part(&mut self, base: &[u8], wanted: Range<usize>) -> usize {
        let found = self.parts.any_in(wanted.clone());
        if let Some(part) = found.filter(|part| part.offset <= wanted.start && wanted.end <= part.end) {
            return part.start + (wanted.start - part.offset);
        }
        let range = match self.parts.crowded_zone(wanted.start) {
            Some(zone) => zone.start..zone.end.min(self.kept_bytes).max(wanted.end),
            None if found.is_some() => wanted.clone(),
            None => return self.add_part(base, wanted),
        };
        self.join_parts(base, range.clone()) + (wanted.start - range.start)
    }

    /// Makes one part of a range and of what other parts have of it, and returns where it begins in the buffer.
    #[inline(never)]
    fn join_parts(&mut self, base: &[u8], range: Range<usize>) -> usize {
        if self.buffer.len() > 2 * self.kept_bytes {
            self.drop_replaced_parts();
        }
        let start = self.buffer.len();
        self.buffer.extend_from_slice(&base[range.clone()]);
        self.parts.each_in(range.clone(), |part| {
            let part = part.within(range.clone());
            self.buffer.copy_within(part.place(), start + (part.offset - range.start));
        });
        self.parts.cut_out(range.clone());
        self.parts.insert(Part { offset: range.start, end: range.end, start });
        start
    }
}

/// A value for reading, with or without edits.
#[derive(Clone, Copy, Default, Debug)]
pub struct View<'a> {
    base: &'a [u8],
    edits: Option<&'a Edits>,
}

impl<'a> From<&'a [u8]> for View<'a> {
    fn from(base: &'a [u8]) -> Self {
        Self { base, edits: None }
    }
}

impl<'a> View<'a> {
    /// The value that `edits` make of `base`.
    #[must_use]
    pub const fn new(base: &'a [u8], edits: Option<&'a Edits>) -> Self {
        Self { base, edits }
    }

    /// Its base, and its edits.
    #[must_use]
    pub const fn parts(self) -> (&'a [u8], Option<&'a Edits>) {
        (self.base, self.edits)
    }

    /// The length of the value.
    #[must_use]
    #[inline]
    pub fn len(self) -> usize {
        self.edits.map_or(self.base.len(), Edits::value_bytes)
    }

    /// Whether the value has no bytes.
    #[must_use]
    pub fn is_empty(self) -> bool {
        self.len() == 0
    }

    /// A range of the value; `None` if it reaches beyond the end. It is copied only if an edit begins or ends in it.
    #[inline]
    #[must_use]
    pub fn get(self, range: Range<usize>) -> Option<Cow<'a, [u8]>> {
        match self.edits {
            Some(edits) => match edits.borrow(self.base, range.clone()) {
                Some(bytes) => Some(Cow::Borrowed(bytes)),
                None => self.assemble(edits, range).map(Cow::Owned),
            },
            None => self.base.get(range).map(Cow::Borrowed),
        }
    }

    /// So many bytes from `offset` on; `None` if they reach beyond the end, or if [`View::get`] would copy them.
    #[inline]
    #[must_use]
    pub fn chunk<const BYTES: usize>(self, offset: usize) -> Option<&'a [u8; BYTES]> {
        match self.edits {
            Some(edits) => edits.borrow(self.base, offset..offset + BYTES)?.first_chunk(),
            None => self.base.get(offset..)?.first_chunk(),
        }
    }

    #[cold]
    fn assemble(self, edits: &Edits, range: Range<usize>) -> Option<Vec<u8>> {
        if range.start > range.end || range.end > edits.value_bytes() {
            return None;
        }
        let kept_end = range.end.min(edits.kept_bytes);
        let mut bytes = Vec::with_capacity(range.len());
        bytes.extend_from_slice(self.base.get(range.start..kept_end)?);
        edits.parts.each_in(range.start..kept_end, |part| {
            let part = part.within(range.start..kept_end);
            bytes[part.offset - range.start..part.end - range.start]
                .copy_from_slice(&edits.buffer[part.place()]);
        });
        bytes.extend_from_slice(&edits.tail[..range.end - kept_end]);
        Some(bytes)
    }

    /// The patch that makes the value of its base, in `out`; `None` if the whole value is hardly longer.
    pub fn as_patch(self, out: &mut Vec<u8>) -> Option<Patch<'_>> {
        let edits = self.edits.filter(|_| self.base.len().min(self.len()) > PATCHED_BYTES_ABOVE)?;
        Some(edits.patch(self.base, out)).filter(|patch| patch.bytes().len() <= self.len() / 2)
    }

    /// The whole value, which is copied if it has both edits and bytes of its base.
    #[must_use]
    #[inline(always)]
    pub fn whole(self) -> Cow<'a, [u8]> {
        match self.edits {
            None => Cow::Borrowed(self.base),
            Some(edits) if edits.kept_bytes == 0 => Cow::Borrowed(&edits.tail),
            Some(edits) if edits.allocated_bytes() == 0 => Cow::Borrowed(&self.base[..edits.kept_bytes]),
            Some(_) => self.assemble_whole(),
        }
    }

    #[inline(never)]
    fn assemble_whole(self) -> Cow<'a, [u8]> {
        self.get(0..self.len()).expect("edits are read with their own base")
    }
}

/// A value for changing.
pub struct Draft<'a> {
    base: &'a [u8],
    edits: &'a mut Edits,
    is_touched: bool,
}

impl<'a> Draft<'a> {
    /// Goes on with `edits` that were made on `base`, or [reset](Edits::reset) for it.
    #[inline]
    pub fn new(base: &'a [u8], edits: &'a mut Edits) -> Self {
        assert!(edits.kept_bytes <= base.len(), "edits are used with their own base");
        Self { base, edits, is_touched: false }
    }

    /// The value as it is now.
    #[must_use]
    #[inline]
    pub const fn view(&self) -> View<'_> {
        View { base: self.base, edits: Some(self.edits) }
    }

    /// The same, without its edits if it has none yet, so that it is quicker to read.
    #[must_use]
    #[inline]
    pub fn plain_view(&self) -> View<'_> {
        if self.edits.allocated_bytes() == 0 {
            self.base[..self.edits.kept_bytes].into()
        } else {
            self.view()
        }
    }

    /// Whether it has so few edits that a read across the ends of one is still cheap.
    #[must_use]
    pub const fn has_few_edits(&self) -> bool {
        self.edits.parts.len() <= FEW_PARTS + self.edits.kept_bytes / BYTES_PER_FEW_PART
    }

    /// Whether any of the methods below was called.
    #[must_use]
    pub const fn is_touched(&self) -> bool {
        self.is_touched
    }

    /// A range of the value for changing; `None` if it reaches beyond the end. Later calls for this range or a part of
    /// it copy nothing.
    #[inline(always)]
    pub fn get_mut(&mut self, range: Range<usize>) -> Option<&mut [u8]> {
        let Some(start) = self.edits.parts.recall(&range) else { return self.search_mut(range) };
        self.is_touched = true;
        self.edits.buffer.get_mut(start..start + (range.end - range.start))
    }

    #[inline(never)]
    fn search_mut(&mut self, range: Range<usize>) -> Option<&mut [u8]> {
        if range.is_empty() || range.end > self.edits.kept_bytes {
            return self.get_mut_at_end(range);
        }
        self.is_touched = true;
        let start = match self.edits.parts.are_far_from(&range) {
            true => self.edits.add_part(self.base, range.clone()),
            false => self.edits.find_or_add_part(self.base, range.clone()),
        };
        self.edits.parts.remember(&range, start);
        self.edits.buffer.get_mut(start..start + (range.end - range.start))
    }

    /// The same for a range that is empty or reaches beyond the kept bytes.
    #[inline(never)]
    fn get_mut_at_end(&mut self, range: Range<usize>) -> Option<&mut [u8]> {
        if range.start > range.end || range.end > self.edits.value_bytes() {
            return None;
        }
        self.is_touched = true;
        if range.is_empty() {
            return Some(&mut []);
        }
        self.keep_at_most(range.start);
        let kept_bytes = self.edits.kept_bytes;
        self.edits.tail.get_mut(range.start - kept_bytes..range.end - kept_bytes)
    }

    /// Moves the bytes from `offset` on into the tail.
    fn keep_at_most(&mut self, offset: usize) {
        if offset < self.edits.kept_bytes {
            let moved = self.view().get(offset..self.edits.kept_bytes).unwrap_or_default();
            match moved {
                Cow::Borrowed(_) if self.edits.parts.is_empty() && self.edits.tail.is_empty() => {
                    self.edits.tail.extend_from_slice(&self.base[offset..self.edits.kept_bytes]);
                }
                moved => self.edits.tail = [&moved[..], &self.edits.tail].concat(),
            }
            self.cut(offset);
        }
    }

    /// Drops the bytes of the base from `offset` on, and the parts in them.
    fn cut(&mut self, offset: usize) {
        if offset == 0 {
            self.edits.parts.clear();
        } else {
            self.edits.parts.cut_out(offset..self.edits.kept_bytes);
        }
        self.edits.kept_bytes = offset;
    }

    /// Cuts the value to this length, or fills it with zeros.
    pub fn resize(&mut self, bytes: usize) {
        self.is_touched = true;
        if bytes < self.edits.kept_bytes {
            self.cut(bytes);
        }
        self.edits.tail.resize(bytes - self.edits.kept_bytes, 0);
    }

    /// Writes `part` at `offset`, and fills the value with zeros up to there if it is shorter.
    pub fn write(&mut self, offset: usize, part: &[u8]) {
        let end = offset + part.len();
        self.resize(end.max(self.edits.value_bytes()));
        if let Some(place) = self.get_mut(offset..end) {
            place.copy_from_slice(part);
        }
    }

    /// The whole value for changing. This copies what it still has of its base.
    #[inline]
    pub fn contiguous_mut(&mut self) -> &mut Vec<u8> {
        self.is_touched = true;
        if self.edits.allocated_bytes() == 0 && self.edits.parts.is_empty() {
            self.edits.tail.extend_from_slice(&self.base[..std::mem::take(&mut self.edits.kept_bytes)]);
        } else {
            self.keep_at_most(0);
        }
        &mut self.edits.tail
    }

    /// Replaces the value by the bytes that the caller puts into the returned buffer, which is empty.
    pub fn replace(&mut self) -> &mut Vec<u8> {
        self.is_touched = true;
        self.edits.replace()
    }

    /// Applies a patch that fits the value as it is now.
    pub fn apply(&mut self, patch: Patch<'_>) {
        self.resize(patch.new_bytes());
        patch.ranges().for_each(|(offset, part)| self.write(offset, part));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::patch::Difference;

    #[test]
    fn a_draft_and_its_patch_make_what_the_same_changes_make_of_a_copy() {
        for seed in 0..if cfg!(miri) { 5 } else { 3000 } {
            let random = &mut fastrand::Rng::with_seed(seed);
            let base: Vec<u8> = (0..random.usize(..300)).map(|_| random.u8(..3)).collect();
            let mut model = base.clone();
            let mut edits = Edits::default();
            edits.reset(base.len());
            let mut draft = Draft::new(&base, &mut edits);
            for _ in 0..random.usize(..40) {
                // Half of the seeds meet the same offsets again and again, as the pages of a collection are met.
                let grain = if seed % 2 == 0 { 1 } else { 20 };
                let offset = random.usize(..model.len() + 20) / grain * grain;
                let bytes = random.usize(..=1 << (seed % 7));
                match random.u8(..20) {
                    0 => assert_eq!(*draft.contiguous_mut(), model),
                    1 | 2 => {
                        draft.resize(offset);
                        model.resize(offset, 0);
                    }
                    _ => {
                        let part: Vec<u8> = (0..bytes).map(|_| random.u8(..3)).collect();
                        draft.write(offset, &part);
                        model.resize(model.len().max(offset + bytes), 0);
                        model[offset..offset + bytes].copy_from_slice(&part);
                    }
                }
                let start = random.usize(..model.len() + 5) / grain * grain;
                let range = start..start + random.usize(..80) / random.usize(1..8);
                assert_eq!(draft.view().get(range.clone()).as_deref(), model.get(range), "seed {seed}");
            }
            assert_eq!(draft.view().whole(), model, "seed {seed}");

            let mut bytes = Vec::new();
            let mut patched = base.clone();
            let mut edited = base.clone();
            edited.resize(model.len(), 0);
            Difference::Edits(&edits).overwrite(&mut edited);
            assert_eq!(edited, model, "seed {seed}");
            let patch = edits.patch(&base, &mut bytes);
            assert_eq!(Patch::decode(patch.bytes()), Some(patch), "seed {seed}");
            assert!(patch.fits(&base) && !patch.fits(&[&base[..], b"x"].concat()), "seed {seed}");
            patch.apply(&mut patched);
            assert_eq!(patched, model, "seed {seed}");
        }
    }

    #[test]
    fn overlapping_changes_hold_a_bounded_number_of_bytes() {
        let base = [0; 1000];
        let mut edits = Edits::default();
        edits.reset(base.len());
        let mut draft = Draft::new(&base, &mut edits);
        (0..=255).for_each(|round| draft.write(usize::from(round % 2) * 400, &[round; 600]));
        assert_eq!(*draft.view().whole(), [&[254; 400][..], &[255; 600]].concat());
        assert!(edits.allocated_bytes() <= 3 * base.len());
    }

    #[test]
    fn a_patch_has_only_what_differs_and_notices_other_bytes_there() {
        let mut base = vec![7; 100_000];
        let mut edits = Edits::default();
        let mut bytes = Vec::new();
        edits.reset(base.len());
        Draft::new(&base, &mut edits).get_mut(5000..9000).unwrap()[100] = 8;
        let patch = edits.patch(&base, &mut bytes);
        assert!(patch.bytes().len() <= 32 && patch.fits(&base));
        assert!(
            (1..patch.bytes().len()).all(|end| end == 8 || Patch::decode(&patch.bytes()[..end]).is_none())
        );
        base[5100] = 9;
        assert!(!patch.fits(&base));
    }
}
