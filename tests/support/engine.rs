//! Opens engines, and runs a test as the child of itself.
#![allow(clippy::unwrap_used, reason = "only tests call this")]

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;
use std::{env, thread};

use annulus::{Change, Durability, Engine, EngineError, WriteBatch};

use crate::scratch::Scratch;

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

/// Passes an empty directory to `test`, in a new process.
pub fn alone(test: impl FnOnce(&Path)) {
    alone_under(|_| Some(Vec::new()), test);
}

/// The same behind the variables and the program that `prefix` returns. Without any, the test is skipped.
pub fn alone_under(prefix: impl FnOnce(&Path) -> Option<Vec<String>>, test: impl FnOnce(&Path)) {
    if let Some(directory) = env::var_os(CHILD) {
        return test(Path::new(&directory));
    }
    let directory = Scratch::new();
    let Some(prefix) = prefix(&directory) else { return };
    let output = Command::new("env").args(prefix).args(this_test()).env(CHILD, &*directory).output().unwrap();
    let said = [output.stdout, output.stderr].concat();
    let said = String::from_utf8_lossy(&said);
    assert!(output.status.success() && said.contains("1 passed"), "{said}");
}

/// The results of all kinds of writes of a key.
pub fn every_write(engine: &Engine, key: &str) -> [Result<(), EngineError>; 15] {
    [
        engine.put(key, "new"),
        engine.put_for(key, vec![7; 100_000], HOUR),
        engine.put_each(&[(key, "new")]),
        engine.compare_and_set(key, None, None).map(drop),
        engine.update(key, |_| Change::Remove).map(drop),
        engine.remove(key).map(drop),
        engine.take(key).map(drop),
        engine.apply(WriteBatch::new().require(key, None).put(key, "new")),
        engine.apply(WriteBatch::new().put(key, "new")),
        engine.apply(WriteBatch::new().remove(key)),
        engine.increment(key, 1).map(drop),
        engine.increment_for(key, 1, HOUR).map(drop),
        engine.set_lifetime(key, Some(Duration::ZERO)).map(drop),
        engine.retain(|_, _| false).map(drop),
        engine.clear().map(drop),
    ]
}
