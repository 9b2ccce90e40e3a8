//! The engine in a user's process, where a test needs Linux or a node. The other tests are in `tests/engine`.

mod changes;
mod children;
mod clock;
mod compute;
mod directory;
mod failures;
mod guide;
mod listener;
mod memory;
mod process;
mod seeded;
mod statistics;

use std::time::Duration;

use annulus::{Change, Engine, EngineError, WriteBatch};
use support::engine::{HOUR, files, in_memory, open};

/// The results of all kinds of writes of a key.
fn every_write(engine: &Engine, key: &str) -> [Result<(), EngineError>; 12] {
    [
        engine.put(key, "new"),
        engine.put_for(key, vec![7; 100_000], HOUR),
        engine.put_each(&[(key, "new")]),
        engine.compare_and_set(key, None, None).map(drop),
        engine.update(key, |_| Change::Remove).map(drop),
        engine.remove(key).map(drop),
        engine.apply(WriteBatch::new().put(key, "new")),
        engine.apply(WriteBatch::new().remove(key)),
        engine.increment(key, 1).map(drop),
        engine.set_lifetime(key, Some(Duration::ZERO)).map(drop),
        engine.retain(|_, _| false).map(drop),
        engine.clear().map(drop),
    ]
}
