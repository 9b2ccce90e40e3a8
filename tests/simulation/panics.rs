//! Tells the assertion that a seeded bug trips from any other panic.

use std::panic::{UnwindSafe, catch_unwind, resume_unwind};

/// Returns `None` if `run` panics with these words. Any other panic fails the test.
pub(crate) fn unless_asserted<R>(words: &str, run: impl FnOnce() -> R + UnwindSafe) -> Option<R> {
    let panic = match catch_unwind(run) {
        Ok(result) => return Some(result),
        Err(panic) => panic,
    };
    let message =
        panic.downcast_ref::<String>().map(String::as_str).or_else(|| panic.downcast_ref().copied());
    if message.is_some_and(|message| message.contains(words)) { None } else { resume_unwind(panic) }
}

#[test]
#[should_panic = "another rule"]
fn only_the_named_assertion_is_caught() {
    assert_eq!(unless_asserted("this rule", || panic!("this rule holds")), None::<()>);
    unless_asserted::<()>("this rule", || panic!("another rule holds"));
}
