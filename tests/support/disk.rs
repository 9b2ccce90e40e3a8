//! A simulated disk: what was not synced may be lost when the power fails, in any part.
//!
//! Invariant: a sector of a file is as it was when it was last synced, or as it was last written; names that the
//! program was promised to be on disk are there. After a failed sync the written sectors stay readable until the power
//! fails, and further syncs do not save them. Where a file has grown since its last sync, it may show what a removed
//! file had there, as on file systems that save lengths before contents.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io;
use std::rc::Rc;

use annulus::durability::{Disk, DiskFile, is_full};

const SECTOR: usize = 512;

/// Number of removed files whose contents may show again.
const FREED_MAX: usize = 8;

/// Repeats what a full disk has refused.
///
/// # Errors
/// Any other error.
pub fn until_there_is_space<T>(mut attempt: impl FnMut() -> io::Result<T>) -> io::Result<T> {
    loop {
        match attempt() {
            Err(error) if is_full(&error) => {}
            done => return done,
        }
    }
}

/// What a disk does wrong, so that the tests can be seen to notice it.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub enum Flaw {
    /// Nothing.
    #[default]
    None,
    /// Nothing is synced.
    SyncDoesNothing,
    /// A new name is lost with the power.
    NameNotSynced,
    /// Sectors are written elsewhere in the file.
    Misdirected,
}

#[derive(Clone, Default)]
struct Content {
    cached: Vec<u8>,
    durable: Vec<u8>,
    /// Sectors that the next sync writes.
    dirty: BTreeSet<usize>,
    /// A byte whose sector cannot be read.
    unreadable: Option<usize>,
    /// Whether a sync has failed, and its sectors are still cached. Only file systems that overwrite in place keep
    /// them, and those need no space to write them again.
    caches_failed: bool,
}

#[derive(Default)]
struct State {
    files: BTreeMap<String, Rc<RefCell<Content>>>,
    /// Removed or replaced files that a loss of power may bring back.
    removed: BTreeMap<String, Rc<RefCell<Content>>>,
    /// The contents of the last removed segments, which the disk still has.
    freed: VecDeque<Vec<u8>>,
    /// New names that were not synced; only a flawed disk has some.
    unsynced: BTreeSet<String>,
    /// After so many operations every further one fails, because the process or the power is gone.
    left: usize,
    fails_sync: bool,
    /// Every so many operations that need space, one finds none.
    fills: Option<u32>,
    needs: u32,
    flaw: Flaw,
}

/// The disk; clones share it.
#[derive(Clone, Default)]
pub struct SimulatedDisk(Rc<RefCell<State>>);

/// An open file.
pub struct SimulatedFile {
    content: Rc<RefCell<Content>>,
    disk: SimulatedDisk,
}

fn sector(bytes: &[u8], index: usize) -> [u8; SECTOR] {
    let mut sector = [0; SECTOR];
    let rest = bytes.get(index * SECTOR..).unwrap_or_default();
    let length = rest.len().min(SECTOR);
    sector[..length].copy_from_slice(&rest[..length]);
    sector
}

impl SimulatedDisk {
    /// An empty disk.
    #[must_use]
    pub fn new(flaw: Flaw) -> Self {
        let disk = Self::default();
        disk.0.borrow_mut().flaw = flaw;
        disk.mend();
        disk
    }

    /// Lets so many further operations succeed.
    pub fn survive(&self, operations: usize) {
        self.0.borrow_mut().left = operations;
    }

    /// Lets all further operations succeed.
    pub fn mend(&self) {
        let mut state = self.0.borrow_mut();
        (state.left, state.fails_sync, state.fills) = (usize::MAX, false, None);
    }

    /// Has the next sync fail.
    pub fn fail_sync(&self) {
        self.0.borrow_mut().fails_sync = true;
    }

    /// From now on there is no space for one in `every` operations that need some.
    pub fn fill(&self, every: u32) {
        self.0.borrow_mut().fills = Some(every);
    }

    fn need_space(&self) -> io::Result<()> {
        let mut state = self.0.borrow_mut();
        state.needs += 1;
        match state.fills {
            Some(every) if state.needs.is_multiple_of(every) => Err(io::ErrorKind::StorageFull.into()),
            _ => Ok(()),
        }
    }

    fn operate(&self) -> io::Result<()> {
        let mut state = self.0.borrow_mut();
        state.left = state.left.checked_sub(1).ok_or_else(|| io::Error::other("the process has ended"))?;
        Ok(())
    }

    /// The first so many bytes that were not synced reach the disk by themselves, and the sector after them never does.
    pub fn write_back(&self, name: &str, bytes: usize) {
        let content = &self.0.borrow().files[name];
        let Content { cached, durable, dirty, .. } = &mut *content.borrow_mut();
        for index in std::iter::from_fn(|| dirty.pop_first()).take(bytes / SECTOR) {
            put_sector(durable, index, sector(cached, index));
        }
        dirty.pop_first();
    }

    /// Another disk with the same files, all of them synced.
    #[must_use]
    pub fn copy(&self) -> Self {
        let copy = Self::new(Flaw::None);
        self.0.borrow().files.iter().for_each(|(name, file)| copy.put(name, &file.borrow().cached));
        copy
    }

    /// The power fails.
    pub fn lose_power(&self, random: &mut fastrand::Rng) {
        let mut state = self.0.borrow_mut();
        for (name, content) in std::mem::take(&mut state.removed) {
            if random.bool() {
                state.files.entry(name).or_insert(content);
            }
        }
        for name in std::mem::take(&mut state.unsynced) {
            if random.bool() {
                state.files.remove(&name);
            }
        }
        for content in state.files.values() {
            let mut content = content.borrow_mut();
            let dirty = std::mem::take(&mut content.dirty);
            let (sectors, synced) =
                (content.cached.len().div_ceil(SECTOR), content.durable.len().div_ceil(SECTOR));
            let freed = random.choice(&state.freed).map_or(&[][..], |freed| freed);
            let arrives = random.u8(..4);
            for index in dirty.into_iter().filter(|index| *index < sectors) {
                if random.u8(..4) < arrives {
                    let written = sector(&content.cached, index);
                    put_sector(&mut content.durable, index, written);
                } else if index >= synced.max(1) && (index + 1) * SECTOR <= freed.len() {
                    put_sector(&mut content.durable, index, sector(freed, index));
                }
            }
            (content.cached, content.caches_failed) = (content.durable.clone(), false);
        }
    }

    /// Changes one bit of a file.
    pub fn rot(&self, name: &str, at: usize) {
        let content = &self.0.borrow().files[name];
        let Content { cached, durable, .. } = &mut *content.borrow_mut();
        cached[at] ^= 1;
        durable.clone_from(cached);
    }

    /// Has every read of the sector with this byte fail.
    pub fn lose_sector(&self, name: &str, at: usize) {
        self.0.borrow().files[name].borrow_mut().unreadable = Some(at);
    }

    /// What a file has.
    #[must_use]
    pub fn content(&self, name: &str) -> Vec<u8> {
        self.0.borrow().files[name].borrow().cached.clone()
    }

    /// Adds a file that is on disk.
    pub fn put(&self, name: &str, bytes: &[u8]) {
        let content = Content { cached: bytes.into(), durable: bytes.into(), ..Content::default() };
        self.0.borrow_mut().files.insert(name.into(), Rc::new(RefCell::new(content)));
    }

    /// The files and their lengths.
    pub fn lengths(&self) -> Vec<(String, usize)> {
        let state = self.0.borrow();
        state.files.iter().map(|(name, file)| (name.clone(), file.borrow().cached.len())).collect()
    }
}

fn put_sector(bytes: &mut Vec<u8>, index: usize, sector: [u8; SECTOR]) {
    let end = (index + 1) * SECTOR;
    if bytes.len() < end {
        bytes.resize(end, 0);
    }
    bytes[index * SECTOR..end].copy_from_slice(&sector);
}

impl Disk for SimulatedDisk {
    type File = SimulatedFile;

    fn names(&self) -> io::Result<Vec<String>> {
        self.operate()?;
        Ok(self.0.borrow().files.keys().cloned().collect())
    }

    fn create(&self, name: &str) -> io::Result<SimulatedFile> {
        self.operate()?;
        self.need_space()?;
        let content = Rc::new(RefCell::new(Content::default()));
        let mut state = self.0.borrow_mut();
        state.removed.remove(name);
        if state.flaw == Flaw::NameNotSynced {
            state.unsynced.insert(name.to_owned());
        }
        state.files.insert(name.to_owned(), Rc::clone(&content));
        drop(state);
        Ok(SimulatedFile { content, disk: self.clone() })
    }

    fn open(&self, name: &str) -> io::Result<SimulatedFile> {
        self.operate()?;
        let content = self.0.borrow().files.get(name).cloned().ok_or(io::ErrorKind::NotFound)?;
        Ok(SimulatedFile { content, disk: self.clone() })
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        self.operate()?;
        let mut state = self.0.borrow_mut();
        let content = state.files.remove(from).ok_or(io::ErrorKind::NotFound)?;
        state.files.insert(to.to_owned(), content);
        Ok(())
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        self.operate()?;
        let mut state = self.0.borrow_mut();
        let content = state.files.remove(name).ok_or(io::ErrorKind::NotFound)?;
        if name.starts_with("log-") {
            state.freed.truncate(FREED_MAX - 1);
            state.freed.push_front(content.borrow().durable.clone());
        }
        state.removed.insert(name.to_owned(), content);
        Ok(())
    }
}

impl DiskFile for SimulatedFile {
    fn length(&self) -> io::Result<u64> {
        Ok(self.content.borrow().cached.len() as u64)
    }

    fn read(&self, offset: u64, bytes: &mut [u8]) -> io::Result<()> {
        let content = self.content.borrow();
        let from = offset as usize;
        let sectors = from / SECTOR..(from + bytes.len()).div_ceil(SECTOR);
        if content.unreadable.is_some_and(|at| sectors.contains(&(at / SECTOR))) {
            return Err(rustix::io::Errno::IO.into());
        }
        let found = content.cached.get(from..from + bytes.len()).ok_or(io::ErrorKind::UnexpectedEof)?;
        bytes.copy_from_slice(found);
        Ok(())
    }

    fn write(&mut self, offset: u64, parts: &[&[u8]]) -> io::Result<()> {
        let bytes = parts.concat();
        let content = self.content.borrow();
        let is_in_place = content.caches_failed && offset as usize + bytes.len() <= content.cached.len();
        drop(content);
        let lives =
            self.disk.operate().and_then(|()| if is_in_place { Ok(()) } else { self.disk.need_space() });
        // The process may end in the middle of a write, or the space.
        let length = if lives.is_ok() { bytes.len() } else { bytes.len() / 2 };
        let misdirected =
            self.disk.0.borrow().flaw == Flaw::Misdirected && (offset as usize).is_multiple_of(7 * SECTOR);
        let from = offset as usize + if misdirected { SECTOR } else { 0 };
        let mut content = self.content.borrow_mut();
        if content.cached.len() < from + length {
            content.cached.resize(from + length, 0);
        }
        content.cached[from..from + length].copy_from_slice(&bytes[..length]);
        content.dirty.extend(from / SECTOR..(from + length).div_ceil(SECTOR));
        lives
    }

    fn truncate(&mut self, length: u64) -> io::Result<()> {
        self.disk.operate()?;
        let mut content = self.content.borrow_mut();
        content.cached.truncate(length as usize);
        // A simplification: the length is on disk at once.
        content.durable.truncate(length as usize);
        Ok(())
    }

    fn share(&self) -> io::Result<Self> {
        Ok(Self { content: Rc::clone(&self.content), disk: self.disk.clone() })
    }

    fn sync(&mut self) -> io::Result<()> {
        self.disk.operate()?;
        let mut state = self.disk.0.borrow_mut();
        let mut content = self.content.borrow_mut();
        let dirty = std::mem::take(&mut content.dirty);
        if std::mem::take(&mut state.fails_sync) {
            content.caches_failed = true;
            return Err(io::Error::other("the disk has failed"));
        }
        if state.flaw == Flaw::SyncDoesNothing {
            return Ok(());
        }
        for index in dirty {
            let written = sector(&content.cached, index);
            put_sector(&mut content.durable, index, written);
        }
        let length = content.cached.len();
        content.durable.resize(length, 0);
        Ok(())
    }
}
