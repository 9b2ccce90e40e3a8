//! Temporary directories for the data and the logs of servers.

use std::fs::Permissions;
use std::io;
use std::ops::Deref;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use tempfile::{Builder, TempDir};

/// A temporary directory that is removed with this value.
#[derive(Debug)]
pub struct Scratch(TempDir);

impl Scratch {
    /// Makes a new directory that only this user can read.
    pub fn new() -> io::Result<Self> {
        Builder::new().prefix("annulus-").permissions(Permissions::from_mode(0o700)).tempdir().map(Self)
    }
}

impl Deref for Scratch {
    type Target = Path;

    fn deref(&self) -> &Path {
        self.0.path()
    }
}
