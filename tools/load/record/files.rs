//! Makes the folder and the files of a new recording.
//!
//! Invariant: only their owner can read them, from the moment at which they exist. No file is overwritten.

use std::fs::{self, DirBuilder, File, Permissions};
use std::io::{self, BufWriter, ErrorKind, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};

use crate::load::replay::folder::{MANIFEST, MEASURED, Manifest, SCRIPTS, TRAFFIC};

/// The folder.
pub(super) struct Files {
    path: PathBuf,
    /// Whether it was there before.
    has_existed: bool,
}

/// A file that is being written. Its errors name it.
pub(super) struct Output {
    file: BufWriter<File>,
    path: PathBuf,
}

fn unwritable(path: &Path) -> impl FnOnce(io::Error) -> io::Error {
    move |error| io::Error::other(format!("cannot write {}: {error}", path.display()))
}

impl Files {
    /// Makes the folder, or takes an empty one.
    pub(super) fn create(path: &Path) -> Result<Self, String> {
        let make = |path: &Path| DirBuilder::new().mode(0o700).create(path);
        let has_existed = match make(path) {
            Err(error) if error.kind() == ErrorKind::AlreadyExists => {
                if !fs::read_dir(path).is_ok_and(|mut files| files.next().is_none()) {
                    return Err(format!("{} exists; name a new folder for the recording", path.display()));
                }
                fs::set_permissions(path, Permissions::from_mode(0o700)).map(|()| true)
            }
            made => made.map(|()| false),
        };
        let made = has_existed.and_then(|has_existed| make(&path.join(SCRIPTS)).map(|()| has_existed));
        Ok(Self { path: path.to_owned(), has_existed: made.map_err(|it| unwritable(path)(it).to_string())? })
    }

    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    pub(super) fn has(&self, name: &str) -> bool {
        self.path.join(name).exists()
    }

    pub(super) fn has_bytes(&self, name: &str) -> bool {
        fs::metadata(self.path.join(name)).is_ok_and(|file| file.len() > 0)
    }

    pub(super) fn new_file(&self, name: &str) -> Result<Output, String> {
        let path = self.path.join(name);
        let file = File::options().write(true).create_new(true).mode(0o600).open(&path);
        let file = file.map_err(|error| unwritable(&path)(error).to_string())?;
        Ok(Output { file: BufWriter::with_capacity(1 << 16, file), path })
    }

    /// Writes a whole file.
    pub(super) fn add(&self, name: &str, bytes: &[u8]) -> Result<(), String> {
        let mut output = self.new_file(name)?;
        output.write_all(bytes).and_then(|()| output.end()).map_err(|error| error.to_string())
    }

    /// Adds the lengths of the files to the manifest, and writes it.
    pub(super) fn conclude(&self, manifest: &mut Manifest) -> Result<(), String> {
        let failed = |error| unwritable(&self.path)(error).to_string();
        for name in MEASURED {
            manifest.bytes.insert(name.to_owned(), fs::metadata(self.path.join(name)).map_err(failed)?.len());
        }
        let text = serde_json::to_string_pretty(manifest).map_err(|error| failed(error.into()))?;
        self.add(MANIFEST, (text + "\n").as_bytes())?;
        let sync = |path: &Path| File::open(path)?.sync_all();
        sync(&self.path.join(SCRIPTS)).and_then(|()| sync(&self.path)).map_err(failed)
    }

    /// Removes a recording that has failed, unless it has traffic, which may be hard to get again. Says which it was.
    pub(super) fn abandon(&self) -> String {
        // What cannot be removed has no manifest, or a part of one, and is refused by a replay.
        _ = fs::remove_file(self.path.join(MANIFEST));
        if self.has_bytes(TRAFFIC) {
            let traffic = self.path.join(TRAFFIC);
            return format!("the recording is not whole, and only {} can be replayed", traffic.display());
        }
        MEASURED.iter().for_each(|name| _ = fs::remove_file(self.path.join(name)));
        _ = fs::remove_dir_all(self.path.join(SCRIPTS));
        if !self.has_existed {
            _ = fs::remove_dir(&self.path);
        }
        "nothing was recorded".to_owned()
    }
}

impl Output {
    /// Returns when all is on disk. Some file systems report only now that they are full.
    pub(super) fn end(mut self) -> io::Result<()> {
        self.flush()?;
        self.file.get_ref().sync_all().map_err(unwritable(&self.path))
    }
}

impl Write for Output {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.file.write(bytes).map_err(unwritable(&self.path))
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.flush().map_err(unwritable(&self.path))
    }
}
