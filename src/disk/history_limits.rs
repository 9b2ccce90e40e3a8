//! The file `history.limits`, from which a node takes the limits of its kept log that its options leave open.
//!
//! Invariant: only an explicit 0 removes a limit, so a forgotten option never removes the history. The log writer
//! stores a change before it answers the next group, and before it keeps or removes a file by the new limits.
//!
//! ```text
//! format=1 keep-log-for=86400 keep-log-size=0
//! ```

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering;

use crate::earlier::earlier_in;
use crate::files::Directory;
use crate::history::{HISTORY, files_in};
use annulus_durability::layout::read_marker;
use annulus_durability::{DiskFile, unless_passing};
use annulus_machine::files::{NodeFile, VALUES, check_format, open_private, sync_path};
use annulus_machine::reserve::free_bytes;
use annulus_protocol::message::settings::of_node::{KEEP_LOG_FOR, KEEP_LOG_SIZE};
use annulus_shared::Shared;

/// A history whose limits are not known may grow to at least this size, if the disk has twice as much free.
const ASSUMED_HISTORY_BYTES_MIN: u64 = 1 << 30;

/// The name of the file, beside the directory of values, and its name until it is complete.
const NAME: &str = "history.limits";
const UNFINISHED: &str = "history.limits.new";

const FORMAT: u32 = 1;

/// The last word of the file if nobody has chosen the size.
const ASSUMED: &str = "assumed";

/// The limits as the options count them, with 0 for none.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
struct HistoryLimits {
    seconds: u64,
    bytes: u64,
    /// Whether the node has chosen the size for a history whose limits were not known.
    is_assumed: bool,
}

impl HistoryLimits {
    fn of(shared: &Shared) -> Self {
        Self {
            seconds: shared.settings.keep_log_for().map_or(0, |time| time.as_secs()),
            bytes: shared.settings.keep_log_bytes() as u64,
            is_assumed: shared.saving.assumes_history_size.load(Ordering::Relaxed),
        }
    }

    fn parse(text: &str) -> Option<Self> {
        let words: Vec<&str> = text.strip_suffix('\n')?.split(' ').collect();
        let number = |name| words.iter().find_map(|word| word.strip_prefix(name)?.strip_prefix('='));
        Some(Self {
            seconds: number(KEEP_LOG_FOR)?.parse::<u32>().ok()?.into(),
            bytes: number(KEEP_LOG_SIZE)?.parse::<i64>().ok()?.try_into().ok()?,
            is_assumed: words.contains(&ASSUMED),
        })
    }

    fn text(self) -> String {
        let Self { seconds, bytes, is_assumed } = self;
        let assumed = if is_assumed { format!(" {ASSUMED}") } else { String::new() };
        format!("format={FORMAT} {KEEP_LOG_FOR}={seconds} {KEEP_LOG_SIZE}={bytes}{assumed}\n")
    }

    /// The limits in a `--data-dir`; `None` if the file is missing or damaged.
    fn read(data_dir: &Path) -> io::Result<Option<Self>> {
        let text = read_marker(data_dir, NAME)?.unwrap_or_default();
        check_format(NAME, &text, FORMAT)?;
        Ok(Self::parse(&text))
    }

    fn write(self, data_dir: &Path) -> io::Result<()> {
        let unfinished = data_dir.join(UNFINISHED);
        let mut file = NodeFile(open_private(&unfinished, true)?);
        file.truncate(0)?;
        DiskFile::write(&mut file, 0, &[self.text().as_bytes()])?;
        file.sync()?;
        fs::rename(unfinished, data_dir.join(NAME))?;
        sync_path(data_dir)
    }

    /// Limits for a history that has none, as earlier releases have left it; `None` if there is no history. They leave
    /// it room for the files that the next snapshots replace, but never more than half of the free space.
    fn assumed(data_dir: &Path) -> io::Result<Option<Self>> {
        let bytes_in =
            |path: PathBuf| -> u64 { files_in(&path).iter().flatten().map(|(_, file)| file.len()).sum() };
        let earlier = earlier_in(data_dir).into_iter().flat_map(|it| [it.join(HISTORY), it.join(VALUES)]);
        let kept: u64 = earlier.chain([data_dir.join(HISTORY)]).map(bytes_in).sum();
        if kept == 0 {
            return Ok(None);
        }
        let wanted = (2 * (kept + bytes_in(data_dir.join(VALUES)))).max(ASSUMED_HISTORY_BYTES_MIN);
        let bytes = wanted.min(kept.saturating_add(free_bytes(data_dir)? / 2));
        Ok(Some(Self { seconds: 0, bytes, is_assumed: true }))
    }
}

/// Gives a starting node the last limits of its history, where its options name none. Changes no file.
///
/// # Errors
/// The file cannot be read, or is of a later release.
pub fn resume_history_limits(data_dir: &Path, shared: &Shared) -> io::Result<()> {
    let options = HistoryLimits::of(shared);
    let has_time = options.seconds > 0 || shared.limits.given_rows.contains(&KEEP_LOG_FOR);
    let has_size = options.bytes > 0 || shared.limits.given_rows.contains(&KEEP_LOG_SIZE);
    let has_option = has_time || has_size;
    let last = match HistoryLimits::read(data_dir)? {
        None if !has_option => HistoryLimits::assumed(data_dir)?,
        stored => stored.filter(|stored| !(stored.is_assumed && has_option)),
    };
    let Some(last) = last else { return Ok(()) };
    let seconds = if has_time { options.seconds } else { last.seconds };
    let bytes = if has_size { options.bytes } else { last.bytes };
    shared.settings.set_row(KEEP_LOG_FOR, seconds.cast_signed());
    shared.settings.set_row(KEEP_LOG_SIZE, bytes.cast_signed());
    shared.saving.assumes_history_size.store(last.is_assumed, Ordering::Relaxed);
    if last.is_assumed {
        tracing::info!(bytes, "the limits of the kept log are not known, so it is kept up to this size");
    } else if HistoryLimits::of(shared) != options {
        tracing::info!(seconds, bytes, "the kept log has its last limits; only an explicit 0 removes one");
    }
    Ok(())
}

/// The file of a running node.
pub(super) struct LimitsFile {
    disk: Directory,
    /// What the next process would take from it; `None` if that one would have to assume limits.
    stored: Option<HistoryLimits>,
}

impl LimitsFile {
    pub(super) fn of(disk: Directory) -> Self {
        // A node that never keeps its log needs no file.
        let without_file = (!disk.has_history()).then(HistoryLimits::default);
        let stored = HistoryLimits::read(disk.data_dir()).ok().and_then(|stored| stored.or(without_file));
        Self { disk, stored }
    }

    /// Stores the present limits if they have changed. After a passing error, the next call tries again.
    pub(super) fn update(&mut self, shared: &Shared) -> io::Result<()> {
        let limits = HistoryLimits::of(shared);
        if self.stored == Some(limits) {
            return Ok(());
        }
        if unless_passing(self.disk.reserve().spend(0, || limits.write(self.disk.data_dir())))?.is_some() {
            self.stored = Some(limits);
        }
        Ok(())
    }
}
