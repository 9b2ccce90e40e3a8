//! The changed parts of a value, in a hash table of the *zones* that they touch. A zone is one KiB of the value.
//!
//! Invariant: a part has a link in the chain of each zone that it touches, so a search costs the same among a few parts
//! and among millions. A part only ever shrinks. One without bytes is dead, and stays until the table is rebuilt.

use std::ops::Range;

use super::recent::Recent;

const ZONE_BYTES: usize = if cfg!(test) { 16 } else { 1024 };

/// Number of chains for the first parts. It is a power of two, and more than a command batch of commands needs.
const CHAINS_MIN: usize = if cfg!(test) { 4 } else { 1024 };

/// A zone with more parts than this is crowded.
const ZONE_PARTS_MAX: usize = if cfg!(test) { 3 } else { 6 };

/// The end of a chain.
const END: u32 = u32::MAX;

/// A range of the value whose new bytes are in a buffer.
#[derive(Clone, Copy, Debug)]
pub(super) struct Part {
    pub(super) offset: usize,
    pub(super) end: usize,
    /// Where it begins in the buffer.
    pub(super) start: usize,
}

impl Part {
    const DEAD: Self = Self { offset: 0, end: 0, start: 0 };

    /// Its range of the buffer.
    #[inline]
    pub(super) const fn place(self) -> Range<usize> {
        self.start..self.start + (self.end - self.offset)
    }

    /// What it has of a range of the value, which must overlap it.
    #[inline]
    pub(super) fn within(self, range: Range<usize>) -> Self {
        let offset = self.offset.max(range.start);
        let end = self.end.min(range.end);
        Self { offset, end, start: self.start + (offset - self.offset) }
    }

    #[inline]
    const fn overlaps(self, range: &Range<usize>) -> bool {
        self.offset < range.end && range.start < self.end
    }
}

/// Says that a part touches a zone, or did so before it shrank.
#[derive(Clone, Copy, Debug)]
struct Link {
    zone: u32,
    part: u32,
    next: u32,
}

/// Parts that do not overlap.
#[derive(Clone, Default, Debug)]
pub(super) struct Parts {
    parts: Vec<Part>,
    dead: usize,
    links: Vec<Link>,
    /// The first link of each chain. There are none before the first part, and then at least as many as links.
    chains: Vec<u32>,
    /// It is made with the chains.
    recent: Option<Box<Recent>>,
}

/// The zones that a range with bytes touches.
#[inline]
const fn zones_of(range: &Range<usize>) -> Range<usize> {
    range.start / ZONE_BYTES..range.end.div_ceil(ZONE_BYTES)
}

impl Parts {
    #[inline]
    pub(super) const fn is_empty(&self) -> bool {
        self.parts.is_empty()
    }

    /// Number of parts.
    #[inline]
    pub(super) const fn len(&self) -> usize {
        self.parts.len() - self.dead
    }

    /// Removes all parts. The memory for a few stays.
    #[inline]
    pub(super) fn clear(&mut self) {
        if !self.is_empty() {
            self.clear_table();
        }
    }

    #[inline(never)]
    fn clear_table(&mut self) {
        if self.chains.len() > CHAINS_MIN {
            *self = Self::default();
            return;
        }
        self.links.drain(..).for_each(|link| self.chains[link.zone as usize % CHAINS_MIN] = END);
        self.parts.clear();
        self.dead = 0;
        self.recent.iter_mut().for_each(|recent| recent.clear());
    }

    /// Where a range begins in the buffer, if it was [remembered](Self::remember) lately.
    #[inline(always)]
    pub(super) fn recall(&self, range: &Range<usize>) -> Option<usize> {
        self.recent.as_ref()?.start_of(range)
    }

    /// Notes where a range within one part begins in the buffer.
    #[inline]
    pub(super) fn remember(&mut self, range: &Range<usize>, start: usize) {
        self.recent.iter_mut().for_each(|recent| recent.add(range, start));
    }

    /// The parts, in any order.
    #[inline]
    pub(super) fn iter(&self) -> impl Iterator<Item = Part> {
        self.parts.iter().copied().filter(|part| part.end > 0)
    }

    pub(super) fn iter_mut(&mut self) -> impl Iterator<Item = &mut Part> {
        self.recent.iter_mut().for_each(|recent| recent.clear());
        self.parts.iter_mut().filter(|part| part.end > 0)
    }

    /// Calls `each` with the parts in the order of their offsets.
    pub(super) fn in_order(&self, mut each: impl FnMut(Part)) {
        // The few parts of a command are sorted without an allocation.
        let mut few = [0; 32];
        let mut many = Vec::new();
        let keys = few.get_mut(..self.parts.len()).unwrap_or_else(|| {
            many.resize(self.parts.len(), 0);
            &mut many
        });
        for ((key, part), index) in keys.iter_mut().zip(&self.parts).zip(0..) {
            *key = (part.offset as u64) << u32::BITS | index;
        }
        keys.sort_unstable();
        keys.iter()
            .map(|key| self.parts[*key as u32 as usize])
            .filter(|part| part.end > 0)
            .for_each(&mut each);
    }

    /// The index of the chain of a zone. It is beyond the chains if there are none.
    #[inline]
    const fn chain_of(&self, zone: usize) -> usize {
        zone & self.chains.len().wrapping_sub(1)
    }

    /// The links of a zone, and those of the other zones in its chain.
    #[inline]
    fn chain(&self, zone: usize) -> impl Iterator<Item = Link> {
        let mut next = self.chains.get(self.chain_of(zone)).copied().unwrap_or(END);
        std::iter::from_fn(move || self.links.get(next as usize).copied().inspect(|link| next = link.next))
    }

    /// Whether it is plain that no part touches the zones of a range, which is mostly so for a page.
    #[inline(always)]
    pub(super) fn are_far_from(&self, range: &Range<usize>) -> bool {
        let first_link = |offset: usize| self.chains.get(self.chain_of(offset / ZONE_BYTES)).copied();
        range.end.wrapping_sub(range.start).wrapping_sub(1) < ZONE_BYTES
            && first_link(range.start).unwrap_or(END) & first_link(range.end - 1).unwrap_or(END) == END
    }

    /// A part that overlaps a range with bytes.
    #[inline(always)]
    pub(super) fn any_in(&self, range: Range<usize>) -> Option<&Part> {
        let mut zone = range.start / ZONE_BYTES;
        let last = (range.end - 1) / ZONE_BYTES;
        loop {
            let mut next = *self.chains.get(self.chain_of(zone))?;
            while let Some(link) = self.links.get(next as usize) {
                let part = self.parts.get(link.part as usize)?;
                if part.overlaps(&range) {
                    return Some(part);
                }
                next = link.next;
            }
            if zone == last {
                return None;
            }
            zone += 1;
        }
    }

    /// Calls `each` once with each part that overlaps a range with bytes.
    #[inline]
    pub(super) fn each_in(&self, range: Range<usize>, mut each: impl FnMut(Part)) {
        if zones_of(&range).len() > self.parts.len() {
            return self.iter().filter(|part| part.overlaps(&range)).for_each(each);
        }
        for zone in zones_of(&range) {
            for link in self.chain(zone).filter(|link| link.zone as usize == zone) {
                let part = self.parts[link.part as usize];
                if part.overlaps(&range) && part.offset.max(range.start) / ZONE_BYTES == zone {
                    each(part);
                }
            }
        }
    }

    /// The zone of an offset, if it has so many parts that they should become one.
    #[inline]
    pub(super) fn crowded_zone(&self, offset: usize) -> Option<Range<usize>> {
        let zone = offset / ZONE_BYTES;
        let links = || self.chain(zone).filter(|link| link.zone as usize == zone);
        (self.len() > ZONE_PARTS_MAX && links().count() > ZONE_PARTS_MAX)
            .then(|| zone * ZONE_BYTES..(zone + 1) * ZONE_BYTES)
    }

    /// Adds a part that has bytes and overlaps no other.
    #[inline]
    pub(super) fn insert(&mut self, part: Part) {
        let zones = zones_of(&(part.offset..part.end));
        if self.links.len() + zones.len() > self.chains.len() {
            self.rebuild(zones.len());
        }
        self.link(part);
    }

    #[inline]
    fn link(&mut self, part: Part) {
        for zone in zones_of(&(part.offset..part.end)) {
            let chain = self.chain_of(zone);
            let next = std::mem::replace(&mut self.chains[chain], self.links.len() as u32);
            self.links.push(Link { zone: zone as u32, part: self.parts.len() as u32, next });
        }
        self.parts.push(part);
    }

    /// Drops what is dead, and makes room for so many more links, and then for as many again as there are.
    #[cold]
    fn rebuild(&mut self, added_links: usize) {
        let parts: Vec<_> = self.iter().collect();
        let links = parts.iter().map(|part| zones_of(&(part.offset..part.end)).len()).sum::<usize>();
        self.parts.clear();
        self.links.clear();
        self.chains.clear();
        self.chains.resize((2 * links + added_links).next_power_of_two().max(CHAINS_MIN), END);
        self.dead = 0;
        self.recent.get_or_insert_default();
        parts.into_iter().for_each(|part| self.link(part));
    }

    /// Removes a range with bytes from the parts. No part may reach beyond both of its ends.
    pub(super) fn cut_out(&mut self, range: Range<usize>) {
        self.recent.iter_mut().for_each(|recent| recent.forget(&range));
        let mut dead = 0;
        let mut cut = |part: &mut Part| {
            if !part.overlaps(&range) {
            } else if part.offset < range.start {
                part.end = range.start;
            } else if part.end > range.end {
                *part = part.within(range.end..part.end);
            } else {
                *part = Part::DEAD;
                dead += 1;
            }
        };
        if zones_of(&range).len() > self.parts.len().max(2) {
            self.parts.iter_mut().for_each(cut);
        } else if !self.is_empty() {
            for zone in zones_of(&range) {
                let chain = self.chain_of(zone);
                let mut previous = END;
                let mut index = self.chains[chain];
                while let Some(&link) = self.links.get(index as usize) {
                    let part = &mut self.parts[link.part as usize];
                    cut(part);
                    // A link that has lost its part leaves the chain, which so stays short.
                    if zones_of(&(part.offset..part.end)).contains(&(link.zone as usize)) {
                        previous = index;
                    } else if let Some(previous) = self.links.get_mut(previous as usize) {
                        previous.next = link.next;
                    } else {
                        self.chains[chain] = link.next;
                    }
                    index = link.next;
                }
            }
        }
        self.dead += dead;
    }
}
