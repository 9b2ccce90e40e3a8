//! The folder of a recording: the names of its files, and its manifest.
//!
//! Invariant: the manifest is written last and has the length of each file, so a recording that was cut, at its making
//! or in a later copy, is never opened.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use annulus_backup::{FileEntry, RdbError, RdbReader, SavedLibrary};
use serde::{Deserialize, Serialize};

/// The version of the format. A change that an earlier release would misread needs the next one.
pub(crate) const VERSION: u32 = 1;

pub(crate) const MANIFEST: &str = "recording.json";
/// The keys and functions, as the server has sent them.
pub(crate) const KEYS: &str = "keys.rdb";
/// The writes between that snapshot and the first request, as the server sends them to a replica.
pub(crate) const CHANGES: &str = "changes.resp";
/// The output of MONITOR.
pub(crate) const TRAFFIC: &str = "traffic.txt";
/// The folder with the texts of scripts, under any names.
pub(crate) const SCRIPTS: &str = "scripts";
/// The files whose lengths are in the manifest.
pub(crate) const MEASURED: [&str; 3] = [KEYS, CHANGES, TRAFFIC];

/// What a recording says about itself.
#[derive(Serialize, Deserialize, Default)]
pub(crate) struct Manifest {
    pub(crate) version: u32,
    /// The name and the release of the server.
    pub(crate) server: String,
    /// The server's time from which the lifetimes of the keys count, in milliseconds since 1970.
    pub(crate) began_ms: u64,
    /// Number of the commands that clients have sent.
    pub(crate) commands: u64,
    /// Number of the keys that a replay restores, and of the others by the reason.
    pub(crate) keys: u64,
    pub(crate) keys_left_out: BTreeMap<String, u64>,
    /// The digests of the scripts that were called by their digests.
    pub(crate) scripts: BTreeSet<String>,
    /// Those of them whose text a client has sent after such a call, which may therefore have failed.
    pub(crate) scripts_sent_again: BTreeSet<String>,
    /// The lengths of the files.
    pub(crate) bytes: BTreeMap<String, u64>,
}

/// A whole recording.
pub(crate) struct Folder {
    pub(crate) path: PathBuf,
    pub(crate) manifest: Manifest,
}

impl Folder {
    /// # Errors
    /// A line that says why the folder is no whole recording.
    pub(super) fn open(path: &Path) -> Result<Self, String> {
        #[derive(Deserialize)]
        struct Versioned {
            version: u32,
        }
        let name = path.display();
        let unreadable =
            |file: &str, error: &dyn std::fmt::Display| format!("cannot read {name}/{file}: {error}");
        let text = fs::read(path.join(MANIFEST)).map_err(|error| match error.kind() {
            ErrorKind::NotFound if path.join(TRAFFIC).exists() => format!(
                "{name} is not a whole recording, because it has no {MANIFEST}; record again, or replay \
                 {name}/{TRAFFIC} without the keys"
            ),
            ErrorKind::NotFound => format!("{name} is not a recording; make one with annulus-load record"),
            _ => unreadable(MANIFEST, &error),
        })?;
        let Versioned { version } = serde_json::from_slice(&text).map_err(|it| unreadable(MANIFEST, &it))?;
        if version != VERSION {
            return Err(format!(
                "{name} has version {version} of the format, and this annulus-load reads version {VERSION}; replay \
                 it with the release that has recorded it"
            ));
        }
        let manifest: Manifest = serde_json::from_slice(&text).map_err(|it| unreadable(MANIFEST, &it))?;
        for file in MEASURED {
            let found = fs::metadata(path.join(file)).map_err(|error| unreadable(file, &error))?.len();
            let written = manifest.bytes.get(file).copied().unwrap_or_default();
            if found != written {
                return Err(format!(
                    "{name} is not a whole recording: {file} has {found} bytes, and was recorded with {written}"
                ));
            }
        }
        Ok(Self { path: path.to_owned(), manifest })
    }

    /// The libraries of functions.
    pub(crate) fn libraries(&self) -> Result<Vec<SavedLibrary>, String> {
        let mut snapshot = Snapshot::open(&self.path, None)?;
        let mut libraries = Vec::new();
        // Servers write their libraries before the first key.
        loop {
            match snapshot.next()? {
                Some(FileEntry::Library(library)) => libraries.push(library),
                Some(FileEntry::PassedOver(..)) => {}
                _ => return Ok(libraries),
            }
        }
    }
}

/// The file with the keys of a recording, while it is read.
pub(crate) struct Snapshot {
    pub(crate) reader: RdbReader<File>,
    path: PathBuf,
}

impl Snapshot {
    /// Opens that of a `folder` for the keys of one `database`, or of the first 16.
    pub(crate) fn open(folder: &Path, database: Option<u64>) -> Result<Self, String> {
        let path = folder.join(KEYS);
        let reader = File::open(&path).map_err(RdbError::Io).and_then(|file| RdbReader::open(file, database));
        Ok(Self { reader: reader.map_err(|error| format!("cannot read {}: {error}", path.display()))?, path })
    }

    pub(crate) fn next(&mut self) -> Result<Option<FileEntry>, String> {
        self.reader.read_entry().map_err(|error| format!("cannot read {}: {error}", self.path.display()))
    }
}
