//! Whether a connection runs its requests, or what it waits for.
//!
//! Invariant: a connection waits for one thing at a time, and runs no request meanwhile.

use crate::invariant::{assert_invariants, first_violation};

/// The state of a connection between two of its requests.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub(crate) enum Readiness {
    #[default]
    Ready,
    /// Its next request must follow the replies that replicas still owe.
    BehindReplies,
    /// A request has left a pause to the worker.
    Paused,
    /// The pause is that of a blocking command which has found nothing, so it can take any time.
    Blocked,
}

impl Readiness {
    #[inline]
    pub(crate) const fn waits(self) -> bool {
        !matches!(self, Self::Ready)
    }

    pub(crate) const fn is_blocked(self) -> bool {
        matches!(self, Self::Blocked)
    }

    /// Goes to another state.
    pub(crate) fn change_to(&mut self, next: Self) {
        assert_invariants(first_violation!([
            (
                !matches!(next, Self::BehindReplies | Self::Paused) || !self.waits(),
                "a connection that waits runs nothing"
            ),
            (next != Self::Blocked || *self == Self::Paused, "a blocking command waits in a pause"),
        ]));
        *self = next;
    }
}

#[test]
fn a_connection_waits_for_one_thing_at_a_time() {
    use Readiness::{BehindReplies, Blocked, Paused, Ready};
    let change = |states: &[Readiness]| {
        let mut readiness = Ready;
        states.iter().for_each(|next| readiness.change_to(*next));
    };
    change(&[BehindReplies, Ready, Paused, Blocked, Ready]);
    let violated = |states: &[Readiness]| crate::invariant::violated(|| change(states));
    assert_eq!(violated(&[Paused, BehindReplies]), "a connection that waits runs nothing");
    assert_eq!(violated(&[BehindReplies, Blocked]), "a blocking command waits in a pause");
}
