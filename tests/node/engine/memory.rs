//! The resident memory of an engine, under the system's allocator.

use std::{fs, thread};

use annulus::{Engine, EngineError, Eviction, WriteBatch};

use support::waiting::wait_until;

use super::alone;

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

const LIMIT_KIB: u64 = 64 << 10;

/// Lets four threads write one and a half times the limit in values of each length. Checks the peak of the resident
/// memory, and what is left of it after the drop.
fn assert_memory_follows_the_limit(eviction: Eviction, lengths: &[usize]) {
    let before = kib("VmRSS:");
    let anonymous_before = kib("RssAnon:");
    let engine = Engine::builder().memory_limit(LIMIT_KIB << 10).eviction(eviction).open().unwrap();
    let write = |writer: u64| {
        let mut stored = Vec::new();
        let mut keys = (writer << 32..).map(u64::to_le_bytes);
        for value in lengths.iter().map(|length| vec![7; *length]) {
            for key in keys.by_ref().take((LIMIT_KIB << 10) as usize * 3 / 8 / value.len()) {
                while matches!(engine.put(key, &value), Err(EngineError::MemoryFull)) && !stored.is_empty() {
                    engine.remove(stored.swap_remove(fastrand::usize(..stored.len()))).unwrap();
                }
                stored.push(key);
            }
        }
    };
    thread::scope(|scope| (0..4).for_each(|writer| _ = scope.spawn(move || write(writer))));
    let peak = kib("VmHWM:") - before;
    assert!(peak > LIMIT_KIB * 3 / 4 && peak < LIMIT_KIB * 8 / 5, "{} MiB at the peak", peak >> 10);
    drop(engine);
    // The program's own code has become resident meanwhile, so only anonymous memory counts.
    let left = kib("RssAnon:").saturating_sub(anonymous_before);
    assert!(left < LIMIT_KIB / 10, "{left} KiB are left after the drop");
}

#[test]
fn a_cache_returns_the_memory_of_long_values() {
    alone(|_| assert_memory_follows_the_limit(Eviction::All, &[200_000, 3000, 100_000]));
}

#[test]
fn writers_close_the_holes_that_values_of_another_length_leave() {
    alone(|_| assert_memory_follows_the_limit(Eviction::Never, &[3000, 20_000, 70_000, 5000]));
}

#[test]
fn a_host_that_has_locked_its_memory_gets_it_back_too() {
    alone(|_| {
        if !support::locked_memory::lock_all() {
            return eprintln!("skipped: this user may not lock so much memory");
        }
        let before = kib("RssAnon:");
        let engine = Engine::builder().open().unwrap();
        let fill = || (0..30_000_u32).for_each(|key| engine.put(key.to_le_bytes(), [7; 3000]).unwrap());
        fill();
        // The allocator has locked memory of its own for the engine's thread.
        let (full, returned) = (kib("RssAnon:"), 70 << 10);
        assert!(full > before + returned);
        engine.clear().unwrap();
        wait_until("it has returned", || kib("RssAnon:") < full - returned);
        fill();
        drop(engine);
        assert!(kib("RssAnon:") < full - returned);
    });
}
