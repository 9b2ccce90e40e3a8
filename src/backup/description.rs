//! What a backup says about itself: when it was made, of which cluster, and its users, settings, scripts and
//! libraries of functions.
//!
//! Invariant: it is the first page of a file, as JSON. Fields are never removed, and unknown ones are ignored. So a
//! file with libraries gets a format that the releases without functions refuse.

use std::collections::BTreeMap;
use std::io;

use serde::{Deserialize, Serialize};

use super::libraries::SavedLibrary;
use annulus_durability::{CellFileError, CellFileReader, CellFileWriter, DiskFile};
use annulus_protocol::message::topology::UserRules;

/// The rules of each user as ACL LIST shows them, with the hashes of its passwords.
pub type SavedUsers = BTreeMap<String, UserRules>;

/// The description of a backup.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct BackupDescription {
    /// When the backup was begun, in UTC and in the format of RFC 3339.
    pub made_at: String,
    /// The moment whose state it has, in the same format; `None` if its keys were read at different times.
    #[serde(default)]
    pub moment: Option<String>,
    /// The id of the cluster; `None` for a standalone node.
    pub cluster: Option<String>,
    /// The names of the cluster's nodes, or the address of a standalone node.
    pub nodes: Vec<String>,
    /// The release of the program that made it.
    pub release: String,
    /// The users; `None` if the user that made the backup may not list them.
    pub users: Option<SavedUsers>,
    /// The share of the ring, in thousandths, of which no replica could be read.
    pub missing_permille: u16,
    /// The libraries of functions.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub libraries: Vec<SavedLibrary>,
    /// The sources of the loaded scripts.
    #[serde(default)]
    pub scripts: Vec<SavedLibrary>,
    /// The settings of the whole cluster, by their names.
    #[serde(default)]
    pub settings: BTreeMap<String, String>,
}

impl BackupDescription {
    /// Begins a backup in an empty file.
    pub fn begin<F: DiskFile>(&self, file: F) -> io::Result<CellFileWriter<F>> {
        CellFileWriter::begin_backup(file, fastrand::u64(..), &serde_json::to_vec(self)?)
    }

    /// Reads it from a file that was just opened; `None` if its format has no description.
    pub fn read<F: DiskFile>(file: &mut CellFileReader<F>) -> Result<Option<Self>, CellFileError> {
        if !file.is_described() {
            return Ok(None);
        }
        let damaged = CellFileError::Damaged(file.offset());
        let description = file.page()?.and_then(|page| serde_json::from_slice(&page).ok());
        description.map(Some).ok_or(damaged)
    }
}
