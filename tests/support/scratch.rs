//! The temporary files and directories of tests.
//!
//! Invariant: they are removed with their owner, unless the test has failed: then its logs are kept.

use std::ops::Deref;
use std::path::{Path, PathBuf};
use std::{fs, process, thread};

use tempfile::TempDir;

/// A temporary path.
pub struct Scratch(pub PathBuf);

impl Scratch {
    /// An empty directory.
    #[expect(clippy::new_without_default, reason = "it writes to the disk")]
    pub fn new() -> Self {
        // The number of the process keeps a name from other processes while nothing exists at it.
        Self(TempDir::with_prefix(format!("annulus-{}-", process::id())).expect("there is space").keep())
    }

    /// A path at which nothing exists yet.
    pub fn unused() -> Self {
        let scratch = Self::new();
        fs::remove_dir(&scratch).expect("the directory is empty");
        scratch
    }

    pub fn path(&self, name: &str) -> String {
        self.join(name).to_str().expect("text").into()
    }

    /// Writes a file, and returns its path.
    pub fn file(&self, name: &str, content: impl AsRef<[u8]>) -> String {
        fs::write(self.path(name), content).expect("there is space");
        self.path(name)
    }
}

impl Deref for Scratch {
    type Target = PathBuf;

    fn deref(&self) -> &PathBuf {
        &self.0
    }
}

impl AsRef<Path> for Scratch {
    fn as_ref(&self) -> &Path {
        self
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        if thread::panicking() {
            println!("the files and logs are in {}", self.display());
        } else {
            let _ = fs::remove_dir_all(&self.0).or_else(|_| fs::remove_file(&self.0));
        }
    }
}
