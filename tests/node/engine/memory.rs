//! The resident memory of an engine, under the system's allocator.

use std::fs;

use annulus::{Engine, EngineError, Eviction, WriteBatch};

use super::process::alone;

/// A field of the process's status.
fn kib(field: &str) -> u64 {
    let status = fs::read_to_string("/proc/self/status").unwrap();
    status.split_whitespace().skip_while(|word| *word != field).nth(1).unwrap().parse().unwrap()
}

#[test]
fn what_cannot_fit_is_refused_without_a_copy_and_with_advice_that_applies() {
    alone(|_| {
        let value = vec![7; 64 << 20];
        let mut batch = WriteBatch::new();
        value.chunks(1 << 20).enumerate().for_each(|(key, part)| _ = batch.put([key as u8], part));
        let before = kib("VmHWM:");
        for eviction in [Eviction::Never, Eviction::All] {
            let engine = Engine::builder().memory_limit(32 << 20).eviction(eviction).open().unwrap();
            let compared = engine.compare_and_set("k", None, Some(&value)).map(drop);
            let errors = [engine.apply(&batch), engine.put("k", &value), compared].map(Result::unwrap_err);
            assert!(kib("VmHWM:") < before + (16 << 10), "{} KiB more", kib("VmHWM:") - before);
            for error in errors {
                assert!(matches!(error, EngineError::MemoryFull) && !error.to_string().contains("eviction"));
            }
        }
    });
}
