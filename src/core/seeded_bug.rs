//! Seeded bugs: mistakes that a hurried change could make, which the simulator switches on one at a time and must find.
//!
//! Invariant: a bug is a `seeded_bug!` statement beside the rule that it breaks, and the code is correct without that
//! statement. Without the feature `simulation` the statement expands to nothing, so no release contains any bug.
//! Only the statement and the tests know the name of a bug, so a new one rebuilds no crate below its own.

#[cfg(all(feature = "simulation", debug_assertions))]
use std::{cell::Cell, num::NonZeroU32};

/// Breaks a rule while the named bug is switched on.
///
/// - `seeded_bug!(Name => expression)` evaluates the expression, which may return.
/// - `seeded_bug!(Name => let name = value)` shadows a variable, so that no variable is `mut` only for a bug.
#[cfg(all(feature = "simulation", debug_assertions))]
#[macro_export]
macro_rules! seeded_bug {
    ($bug:ident => let $name:ident = $value:expr) => {
        let $name = if $crate::seeded_bug::is_on(const { $crate::seeded_bug::id_of(stringify!($bug)) }) {
            $value
        } else {
            $name
        };
    };
    ($bug:ident => $action:expr) => {
        if $crate::seeded_bug::is_on(const { $crate::seeded_bug::id_of(stringify!($bug)) }) {
            $action;
        }
    };
}

/// Expands to nothing.
#[cfg(not(all(feature = "simulation", debug_assertions)))]
#[macro_export]
macro_rules! seeded_bug {
    ($bug:ident => $($action:tt)+) => {};
}

pub use seeded_bug;

#[cfg(all(feature = "simulation", debug_assertions))]
thread_local! {
    static SWITCHED_ON: Cell<Option<NonZeroU32>> = const { Cell::new(None) };
}

/// Calls `run` with a bug switched on for this thread, and switches the bug off when `run` returns or panics.
#[cfg(all(feature = "simulation", debug_assertions))]
pub fn with_id<R>(bug: Option<NonZeroU32>, run: impl FnOnce() -> R) -> R {
    struct Restore(Option<NonZeroU32>);
    impl Drop for Restore {
        fn drop(&mut self) {
            SWITCHED_ON.set(self.0);
        }
    }
    let _restore = Restore(SWITCHED_ON.replace(bug));
    run()
}

/// Whether any bug is switched on for this thread.
#[cfg(all(feature = "simulation", debug_assertions))]
#[must_use]
pub fn is_any_on() -> bool {
    SWITCHED_ON.get().is_some()
}

/// Whether this bug is switched on for this thread.
#[cfg(all(feature = "simulation", debug_assertions))]
#[inline]
#[must_use]
pub fn is_on(bug: NonZeroU32) -> bool {
    SWITCHED_ON.get() == Some(bug)
}

/// The number that stands for the bug of this name: its FNV-1a hash, which can be computed at compile time.
#[cfg(all(feature = "simulation", debug_assertions))]
#[must_use]
pub const fn id_of(name: &str) -> NonZeroU32 {
    let mut hash: u32 = 0x811c_9dc5;
    let mut rest = name.as_bytes();
    while let [byte, further @ ..] = rest {
        hash = (hash ^ *byte as u32).wrapping_mul(0x0100_0193);
        rest = further;
    }
    NonZeroU32::MIN.saturating_add(hash)
}
