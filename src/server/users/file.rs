//! The file in which a standalone node keeps its users, and how they pass to and from the metadata of a cluster node.
//!
//! Invariant: a directory that is started with `--id` added or left out keeps its users as it keeps its values, or the
//! node does not start. If both the file and the metadata exist, the one that was written last has the present users.
//! A file that cannot be read, or that may have lost what locks the default user, never counts as one without users.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Read, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use annulus_command::users::{DEFAULT_USER, User};
use annulus_control::{MetadataFileError, read_metadata};
use annulus_machine::files::{VALUES, check_format, create_directory};
use annulus_protocol::config::USERS_BYTES_MAX;
use annulus_protocol::message::consensus::Metadata;
use annulus_protocol::message::topology::{StoredUser, UserRules, UserTable};
use annulus_protocol::node::ClusterConfig;
use annulus_protocol::topology::validate::are_few_users;

/// The name of the file.
const NAME: &str = "users";

/// The version of its format, which its first line names. A file without that line has the first one.
const FORMAT: u32 = 1;

/// Maximum length of the file: the rules of all users, and room for what an operator has added by hand.
const FILE_BYTES_MAX: u64 = 8 * USERS_BYTES_MAX as u64;

/// The file of a standalone node with a line for each user, as ACL LIST shows it.
pub(crate) struct UserFile(PathBuf);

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
    /// The node has belonged to a cluster, and the users that it had there cannot be read.
    #[error("cannot read the users that this node had with --id: {0}")]
    Metadata(#[from] MetadataFileError),
    /// The node would serve its values under the users of a cluster, which are not those of the file.
    #[error(
        "{path} has the users of a standalone node, which {why}. To go on with the users of the cluster instead, move \
         this file away, and create the missing ones with ACL SETUSER"
    )]
    WouldBeDropped {
        /// The file.
        path: String,
        /// Why the cluster does not get them.
        why: &'static str,
    },
    /// The node's cluster knows neither the users nor the values that it has had since.
    #[error(
        "{0} was used without --id after this node had belonged to a cluster, which would drop its users or its keys. \
         To keep both, remove the files metadata and metadata.copy there: the node then creates a new cluster. To \
         return to the old one, with only the users and keys that its nodes have, remove the file users"
    )]
    WasStandalone(String),
}

impl UserFile {
    /// The file in the directory of a node. It need not exist.
    pub(crate) fn in_directory(directory: &Path) -> Self {
        Self(directory.join(NAME))
    }

    fn directory(&self) -> &Path {
        self.0.parent().expect("the path ends with a name")
    }

    fn failed(&self, source: io::Error) -> UserFileError {
        UserFileError::Io { path: self.0.display().to_string(), source }
    }

    /// Creates the directory if needed, and returns the users with which a standalone node starts.
    pub(crate) fn open(&self) -> Result<UserTable, UserFileError> {
        create_directory(self.directory()).map_err(|error| self.failed(error))?;
        let table = self.for_standalone()?;
        if self.metadata_written_at().is_some() && !self.is_newer_than_metadata() {
            // The file keeps the users if the metadata is removed, and tells a later start with `--id` of this one.
            self.write(&table).map_err(|error| self.failed(error))?;
        }
        Ok(table)
    }

    /// The users with which a standalone node starts. Changes nothing.
    pub(crate) fn for_standalone(&self) -> Result<UserTable, UserFileError> {
        let own = self.read()?;
        let metadata = if self.is_newer_than_metadata() { None } else { read_metadata(self.directory())? };
        let of_cluster = metadata.map(|metadata| metadata.persistent_state.latest_topology().users);
        Ok(of_cluster.filter(|table| !table.users.is_empty()).or(own).unwrap_or_default())
    }

    /// The users that the node gives to a cluster if it creates one; `found` is its metadata. Changes nothing.
    pub(crate) fn for_cluster(
        &self,
        config: &ClusterConfig,
        found: Option<&Metadata>,
    ) -> Result<UserTable, UserFileError> {
        let known = found.map(|found| found.persistent_state.latest_topology());
        let is_member = known.as_ref().is_some_and(|known| known.open || known.nodes.len() > 1);
        if is_member && !self.is_newer_than_metadata() {
            return Ok(UserTable::default());
        }
        let Some(own) = self.read()? else { return Ok(UserTable::default()) };
        if let Some(known) = known.filter(|_| self.is_newer_than_metadata()) {
            // A member takes no values that were saved outside its cluster, and without replicas there are no others.
            let loses_keys =
                is_member && known.ring().replicas() < 2 && self.directory().join(VALUES).exists();
            if loses_keys || lines(&known.users) != lines(&own) {
                return Err(UserFileError::WasStandalone(self.directory().display().to_string()));
            }
        }
        let why = if !is_member && !config.join.is_empty() && !own.users.is_empty() {
            "a cluster takes only from the node that creates it: start this node without --join, and let the others \
             join it"
        } else if !are_few_users(&own) {
            "are more than a cluster can have"
        } else {
            return Ok(own);
        };
        Err(UserFileError::WouldBeDropped { path: self.0.display().to_string(), why })
    }

    /// Renames the file of a node that belongs to a cluster with these users, so that its outdated rules never return.
    pub(crate) fn retire(&self, of_cluster: &UserTable) -> Result<(), UserFileError> {
        let own = self.read().ok().flatten().unwrap_or_default();
        let old = self.0.with_extension("old");
        match fs::rename(&self.0, &old) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
            renamed => renamed.map_err(|error| self.failed(error))?,
        }
        let missing = own.users.keys().filter(|name| !of_cluster.users.contains_key(*name));
        let missing: Vec<&str> = missing.map(String::as_str).collect();
        if !missing.is_empty() {
            let missing = missing.join(", ");
            let old = old.display();
            tracing::warn!(
                "the cluster lacks users that this node had without --id: {missing}; they are in {old}"
            );
        }
        Ok(())
    }

    /// Whether the file exists, and was written after any metadata.
    fn is_newer_than_metadata(&self) -> bool {
        written_at(&self.0).is_some_and(|own| Some(own) > self.metadata_written_at())
    }

    fn metadata_written_at(&self) -> Option<SystemTime> {
        ["metadata", "metadata.copy"].iter().filter_map(|copy| written_at(&self.directory().join(copy))).max()
    }

    fn damaged(&self, why: &str) -> UserFileError {
        let remedy = "correct or restore it; without this file, the node starts with no users";
        self.failed(io::Error::new(io::ErrorKind::InvalidData, format!("{why}: {remedy}")))
    }

    /// The text of the file; `None` if it does not exist.
    fn text(&self) -> Result<Option<String>, UserFileError> {
        match fs::metadata(&self.0) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(self.failed(error)),
            Err(_) if self.0.is_symlink() => return Err(self.damaged("it is a link to a missing file")),
            Err(_) => return Ok(None),
            // Opening a pipe would wait for ever.
            Ok(found) if !found.is_file() => return Err(self.damaged("it is not a regular file")),
            Ok(_) => {}
        }
        let mut bytes = Vec::new();
        let read = File::open(&self.0).and_then(|file| file.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes));
        if read.map_err(|error| self.failed(error))? as u64 > FILE_BYTES_MAX {
            return Err(self.failed(io::ErrorKind::FileTooLarge.into()));
        }
        let text = String::from_utf8(bytes).ok().filter(|text| !text.contains('\0'));
        let text = text.ok_or_else(|| self.damaged("it is not a text in UTF-8"))?;
        let text = text.trim_start_matches('\u{feff}');
        Ok(Some(if text.contains('\n') { text.into() } else { text.replace('\r', "\n") }))
    }

    /// The users in the file; `None` if it does not exist.
    fn read(&self) -> Result<Option<UserTable>, UserFileError> {
        let Some(text) = self.text()? else { return Ok(None) };
        let header = text.lines().next().and_then(|line| line.strip_prefix('#'));
        let words = header.unwrap_or_default();
        check_format(NAME, words, FORMAT).map_err(|error| self.failed(error))?;
        let has_format = words.contains("format=");
        if words.trim().contains('\r') || has_format && words.contains("user ") {
            return Err(self.damaged("its first line runs into the next one"));
        }
        let mut table = UserTable::default();
        let mut is_open = true;
        let lines = text.lines().zip(1..).skip(usize::from(header.is_some()));
        for (text, line) in lines.filter(|(text, _)| !text.trim().is_empty()) {
            let wrong = |reason| UserFileError::Line { path: self.0.display().to_string(), line, reason };
            let parts = text.strip_prefix("user ").and_then(|text| text.split_once(' '));
            let (name, rules) = parts.ok_or_else(|| wrong("expected: user NAME RULES".into()))?;
            let user = User::parse(name, rules)
                .map_err(|error| wrong(String::from_utf8_lossy(&error.text("")).into()))?;
            if name == DEFAULT_USER {
                is_open = user.is_enabled() && user.has_nopass();
            }
            let rules = UserRules(rules.into());
            table.users.insert(name.into(), StoredUser { rules, created_at: 0, changed_at: 0 });
        }
        // A node whose last user was deleted has written the first line alone.
        if table.users.is_empty() && !words.trim().starts_with("format=") {
            return Err(self.damaged("it has no users"));
        }
        if is_open && !text.ends_with('\n') {
            return Err(self.damaged("its last line lacks a line break, so the file may be cut off"));
        }
        Ok(Some(table))
    }

    /// Replaces the file, and returns when it is on disk. After an error, the old one is there.
    pub(crate) fn write(&self, table: &UserTable) -> io::Result<()> {
        // No lack of descriptors may come between the new name and its sync.
        let directory = File::open(self.directory())?;
        let unfinished = self.0.with_extension("new");
        let mut options = OpenOptions::new();
        let mut file = options.write(true).create(true).truncate(true).mode(0o600).open(&unfinished)?;
        file.write_all(format!("# format={FORMAT}\n{}", lines(table)).as_bytes())?;
        file.sync_all()?;
        fs::rename(&unfinished, &self.0)?;
        // The directory has the name of the file.
        directory.sync_all()
    }
}

/// The users in the file of a standalone node with this directory; `None` if it has no such file. Changes nothing.
///
/// # Errors
/// [`UserFileError`].
pub fn read_users(directory: &Path) -> Result<Option<UserTable>, UserFileError> {
    UserFile::in_directory(directory).read()
}

/// A link to a missing file counts as a file, so that reading it fails.
fn written_at(path: &Path) -> Option<SystemTime> {
    fs::metadata(path).or_else(|_| fs::symlink_metadata(path)).and_then(|file| file.modified()).ok()
}

/// The lines of the file for these users. The default user comes first, so that a file that is cut off keeps it.
fn lines(table: &UserTable) -> String {
    let mut users = Vec::from_iter(&table.users);
    users.sort_by_key(|(name, _)| *name != DEFAULT_USER);
    users.iter().map(|(name, user)| format!("user {name} {}\n", user.rules.0)).collect()
}
