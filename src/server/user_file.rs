//! The file in which a standalone node keeps its users.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use crate::command::users::User;
use crate::message::topology::{StoredUser, UserRules, UserTable};
use crate::server::machine::files::create_directory;

/// The file of a standalone node with a line for each user, as ACL LIST shows it.
pub(super) struct UserFile(PathBuf);

/// Why the users of a node cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum UserFileError {
    /// The file or its directory cannot be used.
    #[error("cannot read the users in {path}: {source}")]
    Io {
        /// The file.
        path: String,
        /// The error of the operating system.
        source: io::Error,
    },
    /// A line is invalid.
    #[error("cannot read the users in {path}: line {line}: {reason}; correct or delete this line")]
    Line {
        /// The file.
        path: String,
        /// The number of the line.
        line: usize,
        /// What is wrong with it.
        reason: String,
    },
}

impl UserFile {
    /// Reads the users in `directory`, which is created if needed.
    pub(super) fn open(directory: &Path) -> Result<(Self, UserTable), UserFileError> {
        let path = directory.join("users");
        let name = path.display().to_string();
        let failed = |source| UserFileError::Io { path: name.clone(), source };
        create_directory(directory).map_err(failed)?;
        let text = match fs::read_to_string(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => String::new(),
            read => read.map_err(failed)?,
        };
        let mut table = UserTable::default();
        for (number, line) in text.lines().enumerate() {
            let wrong = |reason| UserFileError::Line { path: name.clone(), line: number + 1, reason };
            let parts = line.strip_prefix("user ").and_then(|line| line.split_once(' '));
            let (name, rules) = parts.ok_or_else(|| wrong("expected: user NAME RULES".into()))?;
            User::parse(name, rules)
                .map_err(|error| wrong(String::from_utf8_lossy(&error.text("")).into()))?;
            let rules = UserRules(rules.into());
            table.users.insert(name.into(), StoredUser { rules, created_at: 0, changed_at: 0 });
        }
        Ok((Self(path), table))
    }

    /// Replaces the file, and returns when it is on disk. After an error, the old one is there.
    pub(super) fn write(&self, table: &UserTable) -> io::Result<()> {
        let unfinished = self.0.with_extension("new");
        let mut options = OpenOptions::new();
        let mut file = options.write(true).create(true).truncate(true).mode(0o600).open(&unfinished)?;
        let lines = table.users.iter().map(|(name, user)| format!("user {name} {}\n", user.rules.0));
        file.write_all(lines.collect::<String>().as_bytes())?;
        file.sync_all()?;
        fs::rename(&unfinished, &self.0)?;
        // The directory has the name of the file.
        self.0.parent().map_or(Ok(()), |directory| File::open(directory)?.sync_all())
    }
}
