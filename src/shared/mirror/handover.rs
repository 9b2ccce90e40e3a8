//! The queue through which the log writer of a mirror's member gets its groups.
//!
//! Invariant: only the thread that numbers the groups of the mirror takes them from the journal, so each group on disk
//! ends at a position and names it. The log writer gets consecutive groups from the moment at which it has begun. The
//! journal records changes while the node is the primary, or while the log writer takes groups.

use std::collections::VecDeque;
use std::path::{Path, PathBuf};

use parking_lot::Mutex;

use annulus_cluster::mirror::GroupBacklog;
use annulus_core::seeded_bug::seeded_bug;
use annulus_store::config::DOMAINS;
use annulus_store::{Journal, Records};

/// What the log writer does with the files that it has left.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub enum LeftFiles {
    /// It replaces them by a snapshot of the store.
    #[default]
    Replace,
    /// The same, but they stay for the operator, because they may have writes that the store lacks.
    Quarantine,
    /// It keeps them, and writes nothing.
    Keep,
    /// It loads them into the store, which is empty.
    Load,
}

#[derive(Default)]
struct State {
    is_primary: bool,
    /// Whether the log writer has a log that the next group continues.
    is_taking: bool,
    left_files: LeftFiles,
    /// Whether the next process would still load the files that were left.
    has_left_files: bool,
    /// The last group that was taken from the journal, and the last one that is saved.
    last: u64,
    saved: u64,
    queue: VecDeque<(u64, Records)>,
    queued_bytes: usize,
    /// The bytes that the log writer has taken and not saved yet.
    taken_bytes: u64,
    /// The last groups of the files that were loaded, until they are taken.
    loaded: Option<GroupBacklog>,
    /// Where the log writer writes its log.
    directory: PathBuf,
}

#[derive(Default)]
pub struct Handover(Mutex<State>);

impl State {
    fn switch_journal(&self, journal: &Journal) {
        journal.set_recording(self.is_primary || self.is_taking);
    }

    fn stop_taking(&mut self, journal: &Journal) {
        self.is_taking = false;
        self.queued_bytes = 0;
        self.queue.clear();
        self.switch_journal(journal);
    }
}

impl Handover {
    pub fn set_primary(&self, is_primary: bool, journal: &Journal) {
        let mut state = self.0.lock();
        state.is_primary = is_primary;
        state.switch_journal(journal);
    }

    /// Takes the next group from the journal into `records`, and gives the log writer what `to_save` makes of them.
    /// Returns its number in the journal; `None` if nothing has changed.
    pub fn cut(
        &self,
        journal: &Journal,
        records: &mut [Records; DOMAINS],
        to_save: impl FnOnce(u64, &mut [Records; DOMAINS], bool) -> Option<Records>,
    ) -> Option<u64> {
        let mut state = self.0.lock();
        state.last = journal.take(records)?;
        if let Some(group) = to_save(state.last, records, state.is_taking) {
            state.queued_bytes += group.bytes();
            let number = state.last;
            state.queue.push_back((number, group));
        }
        records.iter_mut().for_each(Records::clear);
        Some(state.last)
    }

    /// The last group of the journal that this node holds: it is saved, or nothing is.
    pub fn held(&self) -> u64 {
        let state = self.0.lock();
        if state.is_taking { state.saved } else { state.last }
    }

    /// The last group that is saved and, if later ones wait, the bytes of those that the log writer has taken.
    pub fn progress(&self) -> (u64, Option<u64>) {
        let state = self.0.lock();
        (state.saved, (state.is_taking && state.saved < state.last).then_some(state.taken_bytes))
    }

    /// The last group of the journal that can be read in the log; `None` if there is no log.
    pub fn written(&self) -> Option<u64> {
        let state = self.0.lock();
        state.is_taking.then_some(state.saved)
    }

    pub fn directory(&self) -> PathBuf {
        self.0.lock().directory.clone()
    }

    pub fn set_directory(&self, directory: &Path) {
        self.0.lock().directory = directory.into();
    }

    pub fn queued_bytes(&self) -> usize {
        self.0.lock().queued_bytes
    }

    pub fn is_taking(&self) -> bool {
        self.0.lock().is_taking
    }

    /// Has the log writer leave its files as they are, because the store is about to be replaced.
    pub fn leave_files(&self, journal: &Journal) {
        // A running snapshot now waits for a group that it never gets, so it cannot end with cells of the new store.
        journal.begin_group();
        let mut state = self.0.lock();
        state.left_files = LeftFiles::Keep;
        state.has_left_files |= state.is_taking;
        seeded_bug!(LeftFilesForgotten => state.has_left_files = false);
        state.stop_taking(journal);
    }

    pub fn has_left_files(&self) -> bool {
        self.0.lock().has_left_files
    }

    /// Records that those files were replaced, or set aside.
    pub fn record_left_files_gone(&self) {
        self.0.lock().has_left_files = false;
    }

    pub fn left_files(&self) -> LeftFiles {
        self.0.lock().left_files
    }

    pub fn set_left_files(&self, left_files: LeftFiles) {
        self.0.lock().left_files = left_files;
    }

    /// Has the log writer take the groups after those of files that it has loaded, which end with `group` and
    /// `backlog`.
    pub fn continue_loaded(&self, group: u64, backlog: GroupBacklog, journal: &Journal) {
        let mut state = self.0.lock();
        journal.take(&mut std::array::from_fn(|_| Records::default()));
        journal.begin(group);
        state.is_taking = true;
        state.left_files = LeftFiles::Replace;
        state.has_left_files = false;
        state.last = group;
        state.saved = group;
        state.loaded = Some(backlog);
    }

    /// Records that the files could not be loaded, so the store continues no group.
    pub fn record_nothing_loaded(&self) {
        let mut state = self.0.lock();
        state.left_files = LeftFiles::Keep;
        state.loaded = Some(GroupBacklog::default());
    }

    /// The last groups of the files that were loaded since the last call.
    pub fn take_loaded(&self) -> Option<GroupBacklog> {
        self.0.lock().loaded.take()
    }

    /// Has the log writer take the next groups for new files, unless the store is being replaced; returns the last
    /// group before them.
    pub fn begin_taking(&self, journal: &Journal) -> Option<u64> {
        let mut state = self.0.lock();
        if matches!(state.left_files, LeftFiles::Keep | LeftFiles::Load) {
            return None;
        }
        state.is_taking = true;
        state.saved = state.last;
        state.left_files = LeftFiles::Replace;
        state.switch_journal(journal);
        Some(state.last)
    }

    pub fn stop_taking(&self, journal: &Journal) {
        self.0.lock().stop_taking(journal);
    }

    /// The next group for the log writer.
    pub fn take(&self) -> Option<(u64, Records)> {
        let mut state = self.0.lock();
        let (number, records) = state.queue.pop_front()?;
        state.queued_bytes -= records.bytes();
        state.taken_bytes += records.bytes() as u64;
        Some((number, records))
    }

    pub fn set_saved(&self, group: u64) {
        let mut state = self.0.lock();
        state.saved = group;
        state.taken_bytes = 0;
    }
}
