//! The store in the process of the program, with a directory. Each run counts one more visit.
//!
//! `cargo run --example engine --no-default-features --features engine`

use std::time::Duration;

use annulus::{Change, Durability, Engine, EngineError, WriteBatch};

fn main() -> Result<(), EngineError> {
    let directory = std::env::temp_dir().join("annulus-engine-example");
    let engine = Engine::builder().memory_limit(64 << 20).directory(directory, Durability::Always).open()?;

    engine.put("greeting", "hello")?;
    engine.put_for("session", "ada", Duration::from_secs(60))?;
    engine.apply(WriteBatch::new().put("city", "Oslo").put("country", "Norway"))?;

    // The closure runs again if another thread changes the key meanwhile.
    engine.update("visits", |value| {
        let visits: u64 = value.and_then(|bytes| str::from_utf8(bytes).ok()?.parse().ok()).unwrap_or(0);
        Change::Set((visits + 1).to_string().into())
    })?;

    for entry in engine.scan() {
        let (key, value) = entry?;
        println!("{} = {}", key.escape_ascii(), value.escape_ascii());
    }
    engine.close()
}
