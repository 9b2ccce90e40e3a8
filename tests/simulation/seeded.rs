//! The injected bug of the current thread.
//!
//! Invariant: it is [`SeededBug::None`] on all other threads, and after the function with the bug has returned.

use std::cell::Cell;

use annulus::seeded_bug::SeededBug;

thread_local! {
    static BUG: Cell<SeededBug> = const { Cell::new(SeededBug::None) };
}

/// The injected bug of this thread.
pub(crate) fn seeded_bug() -> SeededBug {
    BUG.get()
}

/// Runs a function with this bug.
pub(crate) fn with_bug<R>(bug: SeededBug, run: impl FnOnce() -> R) -> R {
    struct Seeded;
    impl Drop for Seeded {
        fn drop(&mut self) {
            BUG.set(SeededBug::None);
        }
    }
    BUG.set(bug);
    let _seeded = Seeded;
    run()
}
