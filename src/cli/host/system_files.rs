//! Reads the files of `/proc` and `/sys`, and says why one is of no use.

use std::fs;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::str::FromStr;

use super::finding::Unknown;
use annulus_machine::control_groups;

/// The file system. Paths are relative to its root.
pub(super) struct SystemFiles {
    root: PathBuf,
}

impl SystemFiles {
    pub(super) fn below(root: &Path) -> Self {
        Self { root: root.to_owned() }
    }

    /// The text of a file, without the space around it.
    pub(super) fn text(&self, path: &str) -> Result<String, Unknown> {
        self.parse_with(path, |text| Some(text.to_owned()))
    }

    pub(super) fn parse<T: FromStr>(&self, path: &str) -> Result<T, Unknown> {
        self.parse_with(path, |text| text.parse().ok())
    }

    pub(super) fn parse_with<T>(
        &self,
        path: &str,
        parse: impl FnOnce(&str) -> Option<T>,
    ) -> Result<T, Unknown> {
        let path = self.root.join(path);
        let text = fs::read_to_string(&path).map_err(|error| unreadable(&path, &error))?;
        parse(text.trim()).ok_or_else(|| unreadable(&path, &ErrorKind::InvalidData.into()))
    }

    /// The numbers of the entries of a folder that are called `prefix` and a number, in their order. There is one at
    /// least.
    pub(super) fn numbered(&self, folder: &str, prefix: &str) -> Result<Vec<usize>, Unknown> {
        let folder = self.root.join(folder);
        let entries = fs::read_dir(&folder).map_err(|error| unreadable(&folder, &error))?;
        let number = |entry: fs::DirEntry| entry.file_name().to_str()?.strip_prefix(prefix)?.parse().ok();
        let mut numbers: Vec<usize> = entries.flatten().filter_map(number).collect();
        if numbers.is_empty() {
            return Err(unreadable(&folder.join(format!("{prefix}0")), &ErrorKind::NotFound.into()));
        }
        numbers.sort_unstable();
        Ok(numbers)
    }

    /// See [`control_groups::folders`].
    pub(super) fn control_groups(&self, controller: &str) -> Result<Vec<PathBuf>, Unknown> {
        Ok(control_groups::folders(&self.root, &self.text("proc/self/cgroup")?, controller))
    }
}

pub(super) fn unreadable(path: &Path, error: &io::Error) -> Unknown {
    let path = path.display();
    Unknown(match error.kind() {
        ErrorKind::NotFound => format!("{path} does not exist."),
        ErrorKind::InvalidData => format!("{path} has unexpected content."),
        _ => format!("{path} cannot be read: {error}."),
    })
}
