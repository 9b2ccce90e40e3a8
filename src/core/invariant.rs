//! Assertions of the state machines, checked in release builds too: a state machine in an invalid state must stop
//! before it sends another message.
//!
//! Invariant: no message of a peer or client can violate an assertion; messages are validated where they arrive.

/// Returns the first violated rule of a list of conditions and their descriptions. It is a macro so that a rule that
/// holds costs only its comparison; an array would be written to memory each time.
#[macro_export]
macro_rules! first_violation {
    ([$(($holds:expr, $rule:expr $(,)?)),+ $(,)?]) => {
        'rules: {
            $(
                let holds: bool = $holds;
                if !holds {
                    break 'rules Some($rule);
                }
            )+
            None::<&'static str>
        }
    };
}

pub use first_violation;

/// Panics if a rule is violated, unless a seeded bug is on: the simulator must find that by its effect on clients.
#[inline]
#[track_caller]
pub fn assert_invariants(broken: Option<&'static str>) {
    if let Some(rule) = broken {
        #[cfg(all(feature = "simulation", debug_assertions))]
        if crate::seeded_bug::is_any_on() {
            return;
        }
        end(rule);
    }
}

#[cold]
#[track_caller]
fn end(rule: &str) -> ! {
    panic!("invariant violated: {rule}")
}

/// Returns the rule for which `code` panics.
#[cfg(any(test, feature = "examples"))]
pub fn violated(code: impl FnOnce()) -> String {
    let ended = std::panic::catch_unwind(std::panic::AssertUnwindSafe(code)).expect_err("a rule is broken");
    let reported = ended.downcast_ref::<String>().expect("it is told which");
    reported.strip_prefix("invariant violated: ").expect("it is a rule").to_owned()
}

#[test]
fn the_first_broken_rule_is_told() {
    assert_eq!(first_violation!([(true, "a"), (true, "b")]), None);
    assert_eq!(first_violation!([(true, "a"), (false, "b"), (false, "c")]), Some("b"));
    assert_invariants(None);
    assert_eq!(violated(|| assert_invariants(Some("b"))), "b");
}
