//! Opens engines, and runs a test as the child of itself.
#![allow(clippy::unwrap_used, reason = "only tests call this")]

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{env, thread};

use annulus::{Durability, Engine, EngineError};

pub const HOUR: Duration = Duration::from_secs(3600);

pub fn in_memory() -> Engine {
    Engine::builder().open().unwrap()
}

pub fn open(path: impl AsRef<Path>) -> Result<Engine, EngineError> {
    Engine::builder().directory(path.as_ref(), Durability::Interval).open()
}

pub fn files(directory: &Path, prefix: &str) -> Vec<PathBuf> {
    let paths = fs::read_dir(directory.join("values")).unwrap().map(|entry| entry.unwrap().path());
    paths.filter(|path| path.file_name().unwrap().to_str().unwrap().starts_with(prefix)).collect()
}

/// Names the directory of a test that runs as the child of itself.
pub const CHILD: &str = "ENGINE_DIRECTORY";

/// The arguments that run the present test again.
pub fn this_test() -> [String; 4] {
    let (program, name) = (env::current_exe().unwrap(), thread::current().name().unwrap().to_owned());
    [program.to_str().unwrap(), "--exact", &name, "--nocapture"].map(String::from)
}
