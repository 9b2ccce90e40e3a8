//! What `restore` and `inspect` read: a backup, an RDB file, a pipe with either, or the directories of nodes.
//!
//! Invariant: a source can be read several times, so that all of it is checked before any key is written. A pipe is
//! copied to a temporary file for that. The check of an RDB file keeps the decoded keys, if there is room.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, IsTerminal, Read, Seek, Write};
use std::os::fd::AsFd;
use std::path::{Path, PathBuf};
use std::{fmt, mem};

use serde_json::{Value, json};

use super::omissions::Omissions;
use super::progress::Progress;
use super::reading::{Keys, decoded_keys};
use super::rotation::backups_in;
use super::survivors::{self, share};
use crate::clock::wall_time;
use crate::output::CliError;
use crate::times::{TypedTime, in_utc};
use annulus_backup::{
    BEGINNING_BYTES, BackupDescription, DecodedKeys, DecodedKeysWriter, FileDraft, FileEntry, KeyFile,
    KeyFileError, LeftOut, PassedOver, RdbError, SavedKey, SavedLibrary, SavedUsers, check_beginning,
    directory_of, is_incremental, is_rdb_file, open_incremental,
};
use annulus_command::keyspace::held::hides_times;
use annulus_core::space::Space;
use annulus_core::types::{Token, ValueType, WallTime};
use annulus_protocol::message::peer::Cell;
use annulus_store::{Store, Wanted};
use annulus_value::glob::Pattern;

/// Something with keys.
pub(crate) enum KeySource {
    /// A backup or an RDB file. The draft is the copy of a pipe. With a time, hashes are read as
    /// [`RdbReader::persist_fields_at`](annulus_backup::RdbReader::persist_fields_at) says.
    File { path: PathBuf, file: File, _copy: Option<FileDraft>, persists_fields_at: Option<WallTime> },
    /// The directory of an incremental backup.
    Incremental(PathBuf),
    /// What was merged from the directories of nodes.
    Directories {
        keys: Vec<SavedKey>,
        libraries: Vec<SavedLibrary>,
        scripts: Vec<SavedLibrary>,
        /// The time whose state this is, if it is an earlier one.
        moment: Option<WallTime>,
        users: Option<SavedUsers>,
        missing_permille: u16,
        /// Whether they are known to lack writes, apart from that share of the ring.
        lacks_writes: bool,
        remarks: String,
    },
}

/// The only database of a source that is read, and the one that its keys are moved to.
#[derive(Clone, Copy)]
pub(crate) struct Chosen {
    pub(crate) from: u64,
    pub(crate) into: Space,
}

impl Chosen {
    fn apply(self, found: FileEntry) -> FileEntry {
        let FileEntry::Key(saved) = found else { return found };
        let (database, name) = Space::of(&saved.key);
        let database = database.number().into();
        let name = name.to_vec();
        if database == self.from {
            SavedKey { key: name, ..saved }.moved(database, self.into)
        } else {
            FileEntry::LeftOut { why: LeftOut::Database(database), database, name }
        }
    }
}

/// The part of a source that is read. The default is all of it.
#[derive(Default)]
pub(crate) struct Selection {
    pub(crate) chosen: Option<Chosen>,
    /// Only keys whose names match one of these are read, if there are any.
    pub(crate) patterns: Vec<Pattern>,
}

impl Selection {
    fn wants(&self, entry: &FileEntry) -> bool {
        let name = match entry {
            FileEntry::Key(saved) => Space::of(&saved.key).1,
            FileEntry::LeftOut { name, .. } => name,
            FileEntry::Library(_) | FileEntry::PassedOver(..) => return self.patterns.is_empty(),
        };
        self.matches(name)
    }

    fn matches(&self, name: &[u8]) -> bool {
        self.patterns.is_empty() || self.patterns.iter().any(|pattern| pattern.matches(name))
    }

    /// How much must be loaded of a stored key in a node's directory.
    pub(super) fn needs(&self, key: &[u8]) -> Wanted {
        match Space::of(key) {
            // The record of a transaction has the values of locked keys.
            (Space::RECORDS, _) => Wanted::Value,
            (space, _) if !space.is_database() && self.patterns.is_empty() => Wanted::Value,
            (space, name) if !space.is_database() || !self.matches(name) => Wanted::Nothing,
            (space, _) if self.chosen.is_some_and(|it| it.from != u64::from(space.number())) => Wanted::Name,
            _ => Wanted::Value,
        }
    }
}

/// The entries of a source, until its end or an error.
pub(crate) type Entries<'s> = Box<dyn Iterator<Item = Result<FileEntry, CliError>> + 's>;

/// A file that cannot be read.
pub(super) fn unreadable(path: &Path, error: &dyn fmt::Display) -> CliError {
    let name = if path == Path::new("-") { Path::new("standard input") } else { path };
    CliError::NotDone(format!("cannot read {}: {error}", name.display()))
}

/// Whether a path is to be read as the `--data-dir` of a node.
pub(crate) fn is_data_dir(path: &Path) -> bool {
    path.is_dir() && !is_incremental(path) && misnamed(path).is_none()
}

/// What to name in place of a directory that has backups, or the append-only files of Redis.
fn misnamed(directory: &Path) -> Option<String> {
    if directory.join("values").is_dir() {
        return None;
    }
    if let Some(newest) = backups_in(directory).ok()?.first() {
        return Some(format!("name one of its backups, such as {}", newest.display()));
    }
    let mut names = directory.read_dir().ok()?.flatten().map(|entry| entry.file_name());
    names
        .any(|name| name.to_string_lossy().ends_with(".aof.manifest"))
        .then(|| RdbError::AppendOnly.to_string())
}

/// Visits the cells of a store, dead ones too, until an error.
pub(crate) fn each_cell<E>(
    store: &Store,
    mut visit: impl FnMut(&[u8], Cell<'_>) -> Result<(), E>,
) -> Result<(), E> {
    let mut from = Some(Token(0));
    let mut failed = None;
    while let Some(token) = from.filter(|_| failed.is_none()) {
        let visit = |key: &[u8], cell: Cell<'_>| {
            failed = failed.take().or_else(|| visit(key, cell).err());
            failed.is_none()
        };
        from = store.bulk().stream(token, |_| true, visit);
    }
    failed.map_or(Ok(()), Err)
}

/// Copies a pipe to a temporary file, unless its first bytes show that it has no keys: it may be endless.
fn copy_of(path: &Path, mut pipe: File) -> Result<FileDraft, CliError> {
    if pipe.is_terminal() {
        return Err(CliError::Usage(
            "a backup is not read from a terminal: name a file, or use a pipe".into(),
        ));
    }
    let mut beginning = Vec::new();
    let begun = (&mut pipe).take(BEGINNING_BYTES as u64).read_to_end(&mut beginning);
    begun.map_err(|error| unreadable(path, &error))?;
    check_beginning(&beginning).map_err(|error| unreadable(path, &error))?;
    let directory = std::env::temp_dir();
    let mut copy = || {
        let draft = FileDraft::create(&directory)?;
        draft.file()?.write_all(&beginning)?;
        io::copy(&mut pipe, &mut draft.file()?).map(|_| draft)
    };
    let advice =
        |error| format!("copying it to {} failed: {error}; TMPDIR names another place", directory.display());
    copy().map_err(|error| unreadable(path, &advice(error)))
}

impl KeySource {
    /// Opens one file or backup, or reads the directories of any number of nodes.
    pub(crate) fn of(paths: &[PathBuf], accepts_loss: bool, json: bool) -> Result<Self, CliError> {
        Self::of_selected(paths, accepts_loss, &Selection::default(), json)
    }

    /// The same, if only this selection will be read.
    pub(crate) fn of_selected(
        paths: &[PathBuf],
        accepts_loss: bool,
        selection: &Selection,
        json: bool,
    ) -> Result<Self, CliError> {
        match (paths, paths.iter().find(|path| !is_data_dir(path))) {
            (_, None) => {
                survivors::read_directories(paths, accepts_loss, None, selection, &mut Progress::new(json))
            }
            ([path], _) if !accepts_loss => Self::of_file(path),
            (_, Some(path)) => {
                path.metadata().map_err(|error| unreadable(path, &error))?;
                Err(CliError::Usage(format!(
                    "{} is not the --data-dir of a node: only those are read together, or with --accept-loss",
                    path.display()
                )))
            }
        }
    }

    /// Reads a selection from the directories of nodes as they were at an earlier time.
    pub(crate) fn until(
        paths: &[PathBuf],
        until: &TypedTime,
        selection: &Selection,
        json: bool,
    ) -> Result<Self, CliError> {
        if let Some(path) = paths.iter().find(|path| !is_data_dir(path)) {
            path.metadata().map_err(|error| unreadable(path, &error))?;
            return Err(CliError::Usage(format!(
                "--until needs the --data-dir of a node: {} has only one state, which `annulus inspect` names",
                path.display()
            )));
        }
        survivors::read_directories(paths, false, Some(until), selection, &mut Progress::new(json))
    }

    /// Opens a backup or an RDB file; `-` is standard input.
    pub(crate) fn of_file(path: &Path) -> Result<Self, CliError> {
        let failed = |error: io::Error| unreadable(path, &error);
        if is_incremental(path) {
            return Ok(Self::Incremental(path.into()));
        }
        if path.is_dir() {
            return Err(unreadable(path, &misnamed(path).unwrap_or_else(|| "it is no regular file".into())));
        }
        if path.ends_with("description") && is_incremental(directory_of(path)) {
            return Err(unreadable(path, &KeyFileError::OfNode));
        }
        // A replica makes the snapshot of its primary its base, and nothing in that file says so.
        if path.to_string_lossy().ends_with(".base.rdb") {
            return Err(unreadable(path, &RdbError::AppendOnly));
        }
        let is_input = path == Path::new("-") || path == Path::new("/dev/stdin");
        let file = if is_input {
            io::stdin().as_fd().try_clone_to_owned().map(File::from)
        } else {
            File::open(path)
        };
        let file = file.map_err(failed)?;
        if file.metadata().map_err(failed)?.is_file() {
            return Ok(Self::File { path: path.into(), file, _copy: None, persists_fields_at: None });
        }
        let copy = copy_of(path, file)?;
        Ok(Self::File {
            path: path.into(),
            file: copy.file().map_err(failed)?,
            _copy: Some(copy),
            persists_fields_at: None,
        })
    }

    /// The time whose state it has, if that is known.
    pub(crate) fn moment(&self, contents: &FileContents) -> Option<String> {
        match self {
            Self::Directories { moment, .. } => moment.map(in_utc),
            _ => contents.description.as_ref()?.moment.clone(),
        }
    }

    /// The share of the ring, in thousandths, whose keys it lacks because no replica of them was read.
    pub(crate) fn missing_permille(&self, contents: &FileContents) -> u16 {
        match self {
            Self::Directories { missing_permille, .. } => *missing_permille,
            _ => contents.description.as_ref().map_or(0, |it| it.missing_permille),
        }
    }

    /// Whether it is known to lack keys or writes that its cluster has acknowledged.
    pub(crate) fn is_short(&self, contents: &FileContents) -> bool {
        self.missing_permille(contents) > 0 || matches!(self, Self::Directories { lacks_writes: true, .. })
    }

    /// Has the hashes of an RDB file read without the expiry times of their fields.
    pub(crate) fn drop_field_expiry(&mut self) {
        if let Self::File { persists_fields_at, .. } = self {
            *persists_fields_at = Some(wall_time());
        }
    }

    /// Begins to read it. Only one reading may be in progress.
    fn open(&self, chosen: Option<Chosen>) -> Result<(Entries<'_>, Option<BackupDescription>), CliError> {
        let choose =
            |chosen: Option<Chosen>| move |found| chosen.into_iter().fold(found, |found, it| it.apply(found));
        let (path, opened) = match self {
            Self::Directories { keys, .. } => {
                return Ok((
                    Box::new(keys.iter().cloned().map(FileEntry::Key).map(choose(chosen)).map(Ok)),
                    None,
                ));
            }
            Self::Incremental(path) => (path, open_incremental(path)),
            Self::File { path, file, .. } => {
                let file = file.try_clone().and_then(|mut file| file.rewind().map(|()| file));
                (
                    path,
                    KeyFile::open(file.map_err(|error| unreadable(path, &error))?, chosen.map(|it| it.from)),
                )
            }
        };
        let mut file = opened.map_err(|error| unreadable(path, &error))?;
        if let (KeyFile::Rdb(reader), Self::File { persists_fields_at: Some(now), .. }) = (&mut file, self) {
            reader.persist_fields_at(*now);
        }
        // An RDB file can have more than 16 databases, so its reader has chosen already, and returns database 0.
        let is_rdb = matches!(file, KeyFile::Rdb(_));
        let choose = choose(chosen.map(|it| if is_rdb { Chosen { from: 0, ..it } } else { it }));
        let description = file.description().cloned();
        Ok((
            Box::new(
                std::iter::from_fn(move || file.next_entry())
                    .map(move |found| found.map(choose).map_err(|error| unreadable(path, &error))),
            ),
            description,
        ))
    }

    /// Its entries.
    pub(crate) fn keys<'s>(&'s self, selection: &'s Selection) -> Result<Entries<'s>, CliError> {
        let entries = self.open(selection.chosen)?.0;
        Ok(Box::new(
            entries.filter(|entry| entry.as_ref().is_ok_and(|it| selection.wants(it)) || entry.is_err()),
        ))
    }

    /// The keys that its check has found, which must have had the same selection.
    pub(crate) fn checked_keys<'s>(
        &'s self,
        selection: &'s Selection,
        contents: &FileContents,
    ) -> Result<Keys<'s>, CliError> {
        if let Some(decoded) = &contents.decoded {
            return decoded_keys(decoded);
        }
        Ok(Box::new(self.keys(selection)?.filter_map(|entry| match entry {
            Ok(FileEntry::Key(saved)) => Some(Ok(saved)),
            Ok(_) => None,
            Err(error) => Some(Err(error)),
        })))
    }

    /// Reads all of it, and so checks it.
    pub(crate) fn check(&self, selection: &Selection, json: bool) -> Result<FileContents, CliError> {
        self.check_each(selection, json, &mut |_| {})
    }

    /// The same, if its keys will be read afterwards.
    pub(crate) fn check_for_copy(&self, selection: &Selection, json: bool) -> Result<FileContents, CliError> {
        let mut writer = match self {
            Self::File { file, .. } if is_rdb_file(file) => {
                DecodedKeysWriter::beside(file, &std::env::temp_dir())
            }
            _ => return self.check(selection, json),
        };
        let contents = self.check_each(selection, json, &mut |key| writer.add(key))?;
        Ok(FileContents { decoded: writer.finish(), ..contents })
    }

    fn check_each(
        &self,
        selection: &Selection,
        json: bool,
        each: &mut dyn FnMut(&SavedKey),
    ) -> Result<FileContents, CliError> {
        let chosen = selection.chosen;
        let mut progress = Progress::new(json);
        let mut contents = FileContents { description: self.open(chosen)?.1, ..FileContents::default() };
        (contents.libraries, contents.scripts) = match (self, &mut contents.description) {
            _ if !selection.patterns.is_empty() => Default::default(),
            (Self::Directories { libraries, scripts, .. }, _) => (libraries.clone(), scripts.clone()),
            (_, Some(it)) => (mem::take(&mut it.libraries), mem::take(&mut it.scripts)),
            (_, None) => Default::default(),
        };
        let mut left_out = BTreeMap::<LeftOut, u64>::new();
        for found in self.keys(selection)? {
            match found? {
                FileEntry::Key(key) => {
                    each(&key);
                    contents.hides_times |= hides_times(&key.key, &key.value, key.expires_at);
                    contents.keys += 1;
                    contents.types.count(key.value_type);
                    *contents.databases.entry(Space::of(&key.key).0.number()).or_default() += 1;
                    contents.keys_expiring += u64::from(key.expires_at.is_some());
                }
                FileEntry::LeftOut { why, database, name } => {
                    *left_out.entry(why).or_default() += 1;
                    // Whoever has chosen a database needs no list of the others.
                    if chosen.is_none_or(|chosen| chosen.from == database) {
                        contents.named.add(why, &name, Some(database));
                    }
                }
                FileEntry::Library(library) => contents.libraries.push(library),
                FileEntry::PassedOver(what, name) => contents.passed_over.add(what, &name, None),
            }
            if contents.keys % 64 == 1 {
                let _ = progress.note("checked", contents.keys, None);
            }
        }
        // Libraries belong to no database.
        for library in contents.libraries.extract_if(.., |_| chosen.is_some()) {
            contents.passed_over.add(PassedOver::Functions, library.name().as_bytes(), None);
        }
        contents.left_out = left_out.into_iter().map(|(why, count)| (why.to_string(), count)).collect();
        Ok(contents)
    }
}

/// The number of keys of each type that occurs, by the names that TYPE replies with.
#[derive(Default, Debug, serde::Serialize)]
pub(crate) struct TypeCounts(BTreeMap<&'static str, u64>);

impl TypeCounts {
    pub(crate) fn count(&mut self, value_type: ValueType) {
        *self.0.entry(value_type.name()).or_default() += 1;
    }

    pub(crate) fn has_collections(&self) -> bool {
        self.0.keys().any(|name| *name != ValueType::String.name())
    }

    /// A line that follows another one, unless there are only strings.
    pub(crate) fn remark(&self) -> String {
        let counts: Vec<_> = self.0.iter().map(|(name, keys)| format!("{name}: {keys}")).collect();
        if self.has_collections() { format!("\nkeys by type: {}", counts.join(", ")) } else { String::new() }
    }
}

/// What a source has.
#[derive(Default, Debug)]
pub(crate) struct FileContents {
    pub(crate) keys: u64,
    keys_expiring: u64,
    /// Whether it is of an import that keeps its keys from expiring.
    pub(crate) hides_times: bool,
    pub(crate) types: TypeCounts,
    /// The number of keys in each database that has any.
    databases: BTreeMap<u8, u64>,
    /// The types of the keys that cannot be restored, and how many have each.
    pub(crate) left_out: BTreeMap<String, u64>,
    /// Their names.
    pub(crate) named: Omissions,
    pub(crate) libraries: Vec<SavedLibrary>,
    pub(crate) scripts: Vec<SavedLibrary>,
    /// What it has besides keys, libraries and scripts.
    pub(crate) passed_over: Omissions,
    pub(crate) description: Option<BackupDescription>,
    decoded: Option<DecodedKeys>,
}

impl FileContents {
    /// Whether it has keys outside database 0.
    pub(crate) fn has_databases(&self) -> bool {
        self.databases.keys().any(|number| *number > 0)
    }

    /// Whether it has anything that a list of its keys lacks.
    pub(crate) fn has_omissions(&self) -> bool {
        !self.left_out.is_empty()
            || !self.passed_over.is_empty()
            || !self.libraries.is_empty()
            || self.hides_times
    }

    fn library_names(&self) -> Vec<String> {
        self.libraries.iter().map(SavedLibrary::name).collect()
    }

    /// The types and databases of the keys, those that are left out, and their origin, in lines after a first one.
    pub(crate) fn remarks(&self) -> String {
        let left_out: Vec<_> = self.left_out.iter().map(|(why, count)| format!("{why}: {count}")).collect();
        let mut text = self.types.remark();
        if self.has_databases() {
            let counts: Vec<_> =
                self.databases.iter().map(|(number, keys)| format!("{number}: {keys}")).collect();
            text += &format!("\nkeys by database: {}", counts.join(", "));
        }
        if !self.libraries.is_empty() {
            text += &format!("\nlibraries of functions: {}", self.library_names().join(", ").escape_debug());
        }
        if !self.scripts.is_empty() {
            text += &format!("\n{} loaded scripts", self.scripts.len());
        }
        if !left_out.is_empty() {
            text += &format!("\nleft out: {}", left_out.join(", "));
        }
        if self.hides_times {
            text += "\nthese keys are of an unfinished import of release 0.6.4, and do not expire until `annulus \
                     import --finish` has run";
        }
        text += &(self.named.lines("left out") + &self.passed_over.lines("passed over"));
        let Some(BackupDescription { made_at, moment, cluster, nodes, missing_permille, .. }) =
            &self.description
        else {
            return text;
        };
        let of = cluster.as_ref().map_or("a standalone node".into(), |id| format!("the cluster {id}"));
        text += &format!("\nthe backup was made at {made_at} of {of} ({})", nodes.join(", "));
        if *missing_permille > 0 {
            text += &format!(", when {} of the ring had no replica left", share(*missing_permille));
        }
        text + &moment
            .as_ref()
            .map_or("\nit is not the state of one moment".into(), |it| format!("\nit has the state of {it}"))
    }

    /// The names of the users, if the source has them.
    fn users(&self) -> Option<Vec<&str>> {
        Some(self.description.as_ref()?.users.as_ref()?.keys().map(String::as_str).collect())
    }

    /// The same as the text, for programs. The rules of users are left out.
    pub(crate) fn json(&self) -> Value {
        let description = self.description.as_ref();
        json!({
            "keys": self.keys,
            "keys_expiring": self.keys_expiring,
            "databases": self.databases,
            "types": self.types,
            "libraries": self.library_names(),
            "left_out": self.left_out,
            "left_out_keys": self.named.json(),
            "passed_over": self.passed_over.json(),
            "made_at": description.map(|it| &it.made_at),
            "moment": description.map(|it| &it.moment),
            "scripts": self.scripts.len(),
            "settings": description.map(|it| &it.settings),
            "cluster": description.map(|it| &it.cluster),
            "nodes": description.map(|it| &it.nodes),
            "release": description.map(|it| &it.release),
            "missing_permille": description.map(|it| it.missing_permille),
            "users": self.users(),
        })
    }
}

impl fmt::Display for FileContents {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { keys, keys_expiring, .. } = self;
        write!(out, "{keys} keys, {keys_expiring} of them with an expiry time{}", self.remarks())?;
        self.users().map_or(Ok(()), |users| write!(out, "\nusers: {}", users.join(", ")))
    }
}
