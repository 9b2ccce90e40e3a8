//! What a user must know about a recording before it is replayed.
//!
//! Invariant: a script that would be missing is named before the run, if the beginning of the recording calls it.

use super::Replay;
use super::folder::SCRIPTS;
use crate::load::settings::{Refused, Settings};
use crate::readable::printable;

/// Maximum number of scripts that a line names.
const NAMED_MAX: usize = 8;

/// Names scripts or functions.
pub(crate) fn listed(subjects: &[impl AsRef<str>]) -> String {
    let named = Vec::from_iter(subjects.iter().take(NAMED_MAX).map(AsRef::as_ref)).join(", ");
    match subjects.len().saturating_sub(NAMED_MAX) {
        0 => named,
        more => format!("{named} and {more} more"),
    }
}

impl Replay {
    /// The scripts and functions that are called, and that neither the recording nor a target has.
    fn unknown(&self) -> Vec<String> {
        self.notes.lock().stand_ins.keys().cloned().collect()
    }

    fn remedy(&self) -> String {
        match &self.folder {
            Some(folder) => {
                format!("put a file with the text of each into {}", folder.path.join(SCRIPTS).display())
            }
            None => "load them on the target first, or record with annulus-load record".to_owned(),
        }
    }

    /// A line for each thing that will not be replayed as it was recorded.
    pub(crate) fn notices(&self) -> Vec<String> {
        let stray = |path: &std::path::PathBuf| {
            format!("{} has the SHA-1 of no script that the recording calls, and is ignored", path.display())
        };
        let mut notices = Vec::from_iter(self.scripts.strays.iter().map(stray));
        let unknown = self.unknown();
        if !unknown.is_empty() {
            notices.push(format!(
                "the recording and the target lack the scripts {}, so the commands that they have run stand in for \
                 them; to run the scripts themselves, {}",
                listed(&unknown),
                self.remedy()
            ));
        }
        notices.iter().map(|notice| printable(notice)).collect()
    }
}

/// Refuses a replay with scripts for which nothing can stand in, or for which only one side has stand-ins.
pub(crate) fn check_scripts(a: &Settings, b: Option<&Settings>) -> Result<(), Refused> {
    let Some(replay) = &a.replay else { return Ok(()) };
    let mut unknown = replay.unknown();
    let of_b = b.and_then(|b| b.replay.as_ref()).map(Replay::unknown);
    let fault = if let Some(of_b) = of_b.filter(|of_b| *of_b != unknown) {
        let only_of_b = Vec::from_iter(of_b.iter().filter(|it| !unknown.contains(it)).cloned());
        unknown.retain(|it| !of_b.contains(it));
        unknown.extend(only_of_b);
        "only one side has them, so the sides would do different work"
    } else if !unknown.is_empty() && !replay.has_snapshot() && !replay.notes.lock().has_commands_of_scripts {
        "the target lacks them, and the recording has neither their texts nor the commands that they have run"
    } else {
        return Ok(());
    };
    Err(Refused::Recording(format!(
        "{} calls the scripts {}, but {fault}; {}",
        replay.path,
        listed(&unknown),
        replay.remedy()
    )))
}
