//! Finds the programs of servers.

use std::env;
use std::path::{Path, PathBuf};

/// The file that a shell would run for `program`: a name is looked up in PATH.
pub fn find(program: impl AsRef<Path>) -> Option<PathBuf> {
    let program = program.as_ref();
    if program.components().count() > 1 {
        return program.is_file().then(|| program.to_owned());
    }
    env::split_paths(&env::var_os("PATH")?)
        .map(|directory| directory.join(program))
        .find(|path| path.is_file())
}

/// The place of the program `name` in the directory of this one.
#[must_use]
pub fn beside_us(name: &str) -> PathBuf {
    env::current_exe().unwrap_or_default().with_file_name(name)
}
