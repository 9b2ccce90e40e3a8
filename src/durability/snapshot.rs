//! Writes a snapshot of a store while it changes: the parts of the ring in which anything has changed since the last
//! one, and a manifest.
//!
//! Invariant: the manifest gets its name when all parts are on disk, and the log too, up to the last change that they
//! may contain. Only then what it replaces is removed. A cell that changes meanwhile may be in it as it was before or
//! after: the segments of the log since its beginning have the change.
//!
//! ```text
//! ring        │ unchanged │  changed  │  changed  │ unchanged │
//! snapshot 7  │ part 7-1  │ part 7-2  │ part 7-3  │ part 7-4  │
//! snapshot 9  │ part 7-1  │ part 9-1 │ part 9-2   │ part 7-4  │
//! ```
//!
//! If space is short, it lists its parts in the last manifest as it goes, in place of the old ones, which it removes.
//! That is safe for the same reason: the log since the last snapshot has every change that they lack.

use std::collections::VecDeque;
use std::io;

use crate::cell_file::CellFileWriter;
use crate::config::PART_BYTES;
use crate::disk::Disk;
use crate::load::newest_snapshot;
use crate::manifest::{Manifest, Part, RING, remove_replaced};
use crate::names::{UNFINISHED, part_name, snapshot_name};
use annulus_core::types::{Token, TokenSpan};
use annulus_store::Store;

/// Size of a page of a snapshot, approximately. A client may wait for a core while one is written …
const SNAPSHOT_PAGE_BYTES_MIN: usize = 64 << 10;

/// … but each one begins by sorting a shard, so it has at least so many bytes for each cell of that.
const SNAPSHOT_PAGE_BYTES_PER_CELL: usize = 64;

/// Approximate lengths in bytes.
#[derive(Clone, Copy, Debug)]
pub struct SnapshotSizes {
    /// Of a page, which is one step.
    pub page: usize,
    /// Of a part, which is one file.
    pub part: u64,
}

impl SnapshotSizes {
    /// The sizes for a store.
    #[must_use]
    pub fn of(store: &Store) -> Self {
        let (_, cells, _) = store.greatest_shard();
        Self { page: SNAPSHOT_PAGE_BYTES_MIN.max(cells * SNAPSHOT_PAGE_BYTES_PER_CELL), part: PART_BYTES }
    }
}

/// What a step has done.
#[derive(Debug)]
pub enum SnapshotStep {
    /// It has written a page.
    Wrote,
    /// Nothing, because the log must be synced first.
    Waits,
    /// The snapshot has replaced the last one, and the log before it.
    Complete(Manifest),
}

/// A snapshot that is being written. If it is dropped before its end, its files are removed.
pub struct SnapshotWriter<D: Disk> {
    disk: D,
    sizes: SnapshotSizes,
    random: fastrand::Rng,
    /// The parts before `next`.
    manifest: Manifest,
    /// The first token that was not read yet.
    next: Option<Token>,
    /// The parts of the last snapshot from there on that stay.
    kept: VecDeque<Part>,
    open: Option<(Part, CellFileWriter<D::File>)>,
    /// Number of parts that it has begun, and of those that a manifest may list.
    begun: u64,
    listed: u64,
    /// The snapshot on disk, if its parts are replaced one after another.
    replaced: Option<Manifest>,
    /// What had been written when that was done last, and whether it is due again.
    listed_bytes: u64,
    lists_next: bool,
    written_bytes: u64,
    /// The last group with a change that it may have read.
    last_group: u64,
    keeps_spares: bool,
}

impl<D: Disk> SnapshotWriter<D> {
    /// Begins a snapshot that replaces `last`, and the log before `segment`, which must have begun before. `seed`
    /// determines the ids of files.
    pub fn begin(
        disk: D,
        store: &Store,
        last: &mut Manifest,
        segment: u64,
        sizes: SnapshotSizes,
        seed: u64,
    ) -> Self {
        last.record_changes(store);
        // Short parts are written again, so that they join their neighbours.
        let kept = last.parts.iter().filter(|part| !part.is_outdated && part.bytes >= sizes.part / 4);
        Self {
            disk,
            sizes,
            random: fastrand::Rng::with_seed(seed),
            manifest: Manifest { segment, hash_seed: Some(store.seed()), ..Manifest::default() },
            next: Some(RING.first),
            kept: kept.cloned().collect(),
            open: None,
            begun: 0,
            listed: 0,
            replaced: None,
            listed_bytes: 0,
            lists_next: false,
            written_bytes: 0,
            last_group: 0,
            keeps_spares: false,
        }
    }

    /// Has each old part removed as soon as its successor is written. That needs less space, and more syncs.
    pub fn free_space_early(&mut self) {
        // An earlier writer may have failed half-way, so only the disk knows which parts there are.
        self.replaced =
            newest_snapshot(&self.disk).ok().filter(|last| last.hash_seed == self.manifest.hash_seed);
    }

    /// Has it wait until the log has this group too.
    pub const fn wait_for(&mut self, group: u64) {
        self.last_group = group;
    }

    /// Has the segments that it replaces kept, so that the commit log can overwrite them.
    pub const fn keep_spares(&mut self) {
        self.keeps_spares = true;
    }

    /// Takes the next step, unless the last one has completed it or has failed. All groups up to `synced` are on disk.
    ///
    /// # Errors
    /// An I/O error. The log is still complete.
    pub fn advance(&mut self, store: &Store, synced: u64) -> io::Result<SnapshotStep> {
        if self.lists_next {
            if synced < self.last_group {
                return Ok(SnapshotStep::Waits);
            }
            self.list_written(store)?;
        }
        while let Some(part) = self.kept.pop_front_if(|part| Some(part.span.first) == self.next) {
            self.next = after(part.span.last);
            self.manifest.parts.push(part);
        }
        match self.next {
            Some(from) => self.write_page(store, from).map(|()| SnapshotStep::Wrote),
            // It could have a part of a change of several keys, and the log none of it.
            None if synced < self.last_group => Ok(SnapshotStep::Waits),
            None => self.complete(store).map(SnapshotStep::Complete),
        }
    }

    /// Length of the pages that it has written.
    pub const fn written_bytes(&self) -> u64 {
        self.written_bytes
    }

    fn write_page(&mut self, store: &Store, from: Token) -> io::Result<()> {
        let (mut part, mut pages) = self.open.take().map_or_else(|| self.begin_part(from), Ok)?;
        let end = self.kept.front().map_or(RING.last, |kept| before(kept.span.first));
        let old = self.replaced.iter().flat_map(|replaced| &replaced.parts).find(|old| old.span.last >= from);
        let old_end = old.map(|old| old.span.last);
        let last = old_end.map_or(end, |old_end| old_end.min(end));
        let (page, next, cells) = store.bulk().record_page(TokenSpan { first: from, last }, self.sizes.page);
        part.cells += cells;
        self.last_group = store.journal().last();
        let page_bytes = page.bytes() as u64;
        pages.write_page(page)?;
        self.written_bytes += page_bytes;
        part.span.last = next.map_or(last, |next| before(next).min(last));
        self.next = after(part.span.last);
        let is_worth = self.written_bytes - self.listed_bytes >= self.sizes.part / 4;
        self.lists_next = old_end == Some(part.span.last) && self.next.is_some() && is_worth;
        if part.span.last == end || self.lists_next || pages.bytes() >= self.sizes.part {
            self.manifest.parts.push(Part { bytes: pages.end()?, ..part });
        } else {
            self.open = Some((part, pages));
        }
        Ok(())
    }

    fn begin_part(&mut self, first: Token) -> io::Result<(Part, CellFileWriter<D::File>)> {
        self.begun += 1;
        let mut part = Part::new(self.manifest.segment, self.begun, self.random.u64(..));
        part.span.first = first;
        let pages = CellFileWriter::begin(self.disk.create(&part.name())?, part.id, part.snapshot)?;
        Ok((part, pages))
    }

    /// Replaces the old parts before `next`, which is the first token of one.
    fn list_written(&mut self, store: &Store) -> io::Result<()> {
        let Some(Manifest { segment, hash_seed, parts, .. }) = &self.replaced else { return Ok(()) };
        let rest = parts.iter().filter(|old| Some(old.span.first) >= self.next);
        let parts = self.manifest.parts.iter().chain(rest).cloned().collect();
        let mixed =
            Manifest { segment: *segment, hash_seed: *hash_seed, floor: store.bulk().removed_until(), parts };
        self.listed_bytes = self.written_bytes;
        self.lists_next = false;
        self.publish(&mixed)
    }

    fn complete(&mut self, store: &Store) -> io::Result<Manifest> {
        let manifest = Manifest { floor: store.bulk().removed_until(), ..self.manifest.clone() };
        self.publish(&manifest).map(|()| manifest)
    }

    fn publish(&mut self, manifest: &Manifest) -> io::Result<()> {
        manifest.write(self.disk.create(UNFINISHED)?, self.random.u64(..))?;
        // The new name may be there even if this fails.
        self.listed = self.begun;
        self.disk.rename(UNFINISHED, &snapshot_name(manifest.segment))?;
        remove_replaced(&self.disk, manifest, self.keeps_spares)
    }
}

impl<D: Disk> Drop for SnapshotWriter<D> {
    fn drop(&mut self) {
        // They take space that others need. What cannot be removed is left to the next snapshot.
        let unlisted = self.listed + 1..=self.begun;
        unlisted.for_each(|index| _ = self.disk.remove(&part_name(self.manifest.segment, index)));
    }
}

fn after(token: Token) -> Option<Token> {
    token.0.checked_add(1).map(Token)
}

/// The token before one that is not the first.
const fn before(token: Token) -> Token {
    Token(token.0 - 1)
}
