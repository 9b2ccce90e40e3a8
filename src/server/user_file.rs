//! The file in which a standalone node keeps its users, and how they pass to and from the metadata of a cluster node.
//!
//! Invariant: a directory that is started with `--id` added or left out keeps its users as it keeps its values, or the
//! node does not start. If both the file and the metadata exist, the one that was written last has the present users.

use std::fs::{self, File, OpenOptions};
use std::io::{self, Read, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use crate::cluster::topology::validate::are_few_users;
use crate::command::users::User;
use crate::config::ClusterConfig;
use crate::config::topology::USERS_BYTES_MAX;
use crate::message::consensus::Metadata;
use crate::message::topology::{StoredUser, UserRules, UserTable};
use crate::server::control::{MetadataFileError, read_metadata};
use crate::server::machine::files::{check_format, create_directory};

/// The name of the file.
const NAME: &str = "users";

/// The version of its format, which its first line names. A file without that line has the first one.
const FORMAT: u32 = 1;

/// Maximum length of the file: the rules of all users, and room for what an operator has added by hand.
const FILE_BYTES_MAX: u64 = 8 * USERS_BYTES_MAX as u64;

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
}

impl UserFile {
    /// The file in the directory of a node. It need not exist.
    pub(super) fn in_directory(directory: &Path) -> Self {
        Self(directory.join(NAME))
    }

    fn directory(&self) -> &Path {
        self.0.parent().expect("the path ends with a name")
    }

    fn failed(&self, source: io::Error) -> UserFileError {
        UserFileError::Io { path: self.0.display().to_string(), source }
    }

    /// Creates the directory if needed.
    pub(super) fn prepare(&self) -> Result<(), UserFileError> {
        create_directory(self.directory()).map_err(|error| self.failed(error))
    }

    /// The users with which a standalone node starts. Changes nothing.
    pub(super) fn for_standalone(&self) -> Result<UserTable, UserFileError> {
        let own = self.read()?;
        let metadata = if self.is_newer_than_metadata() { None } else { read_metadata(self.directory())? };
        let of_cluster = metadata.map(|metadata| metadata.persistent_state.latest_topology().users);
        Ok(of_cluster.filter(|table| !table.users.is_empty()).or(own).unwrap_or_default())
    }

    /// The users that the node gives to a cluster if it creates one; `found` is its metadata. Changes nothing.
    pub(super) fn for_cluster(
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
        let why = match known {
            _ if !is_member && !config.join.is_empty() && !own.users.is_empty() => {
                "a cluster takes only from the node that creates it: start this node without --join, and let the \
                 others join it"
            }
            Some(known) if self.is_newer_than_metadata() && lines(&known.users) != lines(&own) => {
                "were changed after it last ran with --id"
            }
            _ if !are_few_users(&own) => "are more than a cluster can have",
            _ => return Ok(own),
        };
        Err(UserFileError::WouldBeDropped { path: self.0.display().to_string(), why })
    }

    /// Renames the file of a node that belongs to a cluster with these users, so that its outdated rules never return.
    pub(super) fn retire(&self, of_cluster: &UserTable) -> Result<(), UserFileError> {
        let own = self.read().ok().flatten().unwrap_or_default();
        let old = self.0.with_extension("old");
        match fs::rename(&self.0, &old) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
            renamed => renamed.map_err(|error| self.failed(error))?,
        }
        let missing = own.users.keys().filter(|name| !of_cluster.users.contains_key(*name));
        let missing: Vec<&str> = missing.map(String::as_str).collect();
        if !missing.is_empty() {
            let (missing, old) = (missing.join(", "), old.display());
            tracing::warn!(
                "the cluster lacks users that this node had without --id: {missing}; they are in {old}"
            );
        }
        Ok(())
    }

    /// Whether the file exists, and no metadata was written after it.
    fn is_newer_than_metadata(&self) -> bool {
        let written_at =
            |name| fs::metadata(self.directory().join(name)).and_then(|file| file.modified()).ok();
        written_at(NAME)
            .is_some_and(|own| ["metadata", "metadata.copy"].iter().all(|copy| Some(own) >= written_at(copy)))
    }

    /// The users in the file; `None` if it does not exist.
    fn read(&self) -> Result<Option<UserTable>, UserFileError> {
        let mut text = String::new();
        match File::open(&self.0).and_then(|file| file.take(FILE_BYTES_MAX + 1).read_to_string(&mut text)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(self.failed(error)),
            Ok(bytes) if bytes as u64 > FILE_BYTES_MAX => {
                return Err(self.failed(io::ErrorKind::FileTooLarge.into()));
            }
            Ok(_) => {}
        }
        let mut table = UserTable::default();
        let text = text.trim_start_matches('\u{feff}');
        let header = text.lines().next().and_then(|line| line.strip_prefix('#'));
        check_format(NAME, header.unwrap_or_default(), FORMAT).map_err(|error| self.failed(error))?;
        let lines = text.lines().zip(1..).skip(usize::from(header.is_some()));
        for (text, line) in lines.filter(|(text, _)| !text.trim().is_empty()) {
            let wrong = |reason| UserFileError::Line { path: self.0.display().to_string(), line, reason };
            let parts = text.strip_prefix("user ").and_then(|text| text.split_once(' '));
            let (name, rules) = parts.ok_or_else(|| wrong("expected: user NAME RULES".into()))?;
            User::parse(name, rules)
                .map_err(|error| wrong(String::from_utf8_lossy(&error.text("")).into()))?;
            let rules = UserRules(rules.into());
            table.users.insert(name.into(), StoredUser { rules, created_at: 0, changed_at: 0 });
        }
        Ok(Some(table))
    }

    /// Replaces the file, and returns when it is on disk. After an error, the old one is there.
    pub(super) fn write(&self, table: &UserTable) -> io::Result<()> {
        let unfinished = self.0.with_extension("new");
        let mut options = OpenOptions::new();
        let mut file = options.write(true).create(true).truncate(true).mode(0o600).open(&unfinished)?;
        file.write_all(format!("# format={FORMAT}\n{}", lines(table)).as_bytes())?;
        file.sync_all()?;
        fs::rename(&unfinished, &self.0)?;
        // The directory has the name of the file.
        File::open(self.directory())?.sync_all()
    }
}
/// The lines of the file for these users.
fn lines(table: &UserTable) -> String {
    table.users.iter().map(|(name, user)| format!("user {name} {}\n", user.rules.0)).collect()
}
