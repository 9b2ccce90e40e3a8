//! Keeps the keys of a ring and their later changes in a file without a name, until the last change is known.
//!
//! Invariant: the changes are read back from the last to the first, and only the first that is met of a key counts.
//! Memory is needed only for the keys that have changed.

use std::collections::HashSet;
use std::fs::File;
use std::io;
use std::path::Path;

use super::change::{BackupError, Change, Sink};
use super::draft::FileDraft;
use super::layers::id_of;
use annulus_core::encoding::record::Record;
use annulus_core::space::{Space, Spaces};
use annulus_durability::DiskFile;
use annulus_protocol::config::PAGE_BYTES;
use annulus_store::Records;

pub struct Spool {
    file: File,
    _draft: FileDraft,
    /// Where each page ends.
    ends: Vec<u64>,
    /// The number of the first pages, which have no key twice.
    first_pages: usize,
    page: Records,
}

impl Spool {
    pub fn create(directory: &Path) -> io::Result<Self> {
        let draft = FileDraft::create(directory)?;
        Ok(Self {
            file: draft.file()?,
            _draft: draft,
            ends: Vec::new(),
            first_pages: 0,
            page: Records::default(),
        })
    }

    pub fn add(&mut self, change: Change<'_>) -> io::Result<()> {
        self.page.push(&change.record());
        if self.page.bytes() >= PAGE_BYTES { self.end_page() } else { Ok(()) }
    }

    fn end_page(&mut self) -> io::Result<()> {
        let offset = self.ends.last().copied().unwrap_or(0);
        let mut parts = Vec::new();
        self.page.add_parts(&mut parts);
        self.file.write(offset, &parts)?;
        self.ends.push(offset + self.page.bytes() as u64);
        self.page.clear();
        Ok(())
    }

    /// Records that whatever follows replaces keys that were added.
    pub(crate) fn begin_changes(&mut self) -> io::Result<()> {
        self.end_page().map(|()| self.first_pages = self.ends.len())
    }

    /// Passes on the last state of each key that exists.
    pub(crate) fn replay(mut self, sink: Sink<'_>) -> Result<(), BackupError> {
        self.end_page()?;
        let mut met = HashSet::new();
        let mut flushed = Spaces::default();
        while let Some(end) = self.ends.pop() {
            let start = self.ends.last().copied().unwrap_or(0);
            let mut page = vec![0; (end - start) as usize];
            self.file.read(start, &mut page)?;
            // The backup grows in the same place.
            self.file.truncate(start)?;
            let changes: Option<Vec<_>> = Record::all(&page).map(|record| Change::of(record?)).collect();
            for change in
                changes.ok_or_else(|| io::Error::other("its temporary file is damaged"))?.into_iter().rev()
            {
                let key = match change {
                    Change::Value(key, _) | Change::Absent(key) | Change::AsBefore(key) => key,
                    Change::Flushed(spaces) => {
                        flushed = Spaces::from_bits(flushed.bits() | spaces.bits());
                        continue;
                    }
                };
                let is_last = match self.ends.len() < self.first_pages {
                    true => met.is_empty() || !met.contains(&id_of(key)),
                    false => met.insert(id_of(key)),
                };
                if is_last && !flushed.contains(Space::of(key).0) && !matches!(change, Change::Absent(_)) {
                    sink(change)?;
                }
            }
        }
        Ok(())
    }
}
