//! Whether a connection runs its requests, or what it waits for.
//!
//! Invariant: a connection waits for one thing at a time, and runs no request meanwhile. Replies that wait for the
//! commit log are no reason to wait, unless there are too many.

use annulus_core::invariant::{assert_invariants, first_violation};
use annulus_core::types::KeyHash;
use annulus_protocol::message::trace::WaitReason;
use annulus_reactor::scheduler::TaskId;

/// The state of a connection between two of its requests.
#[derive(Default, Debug)]
pub enum Readiness {
    #[default]
    Ready,
    /// It waits for this task, which waits for this reason.
    InTask(TaskId, WaitReason),
    /// Its next request must follow replies that are not complete, or not committed.
    BehindReplies(Until),
    /// Its session is on the primary, or on its way there. This node only carries its bytes.
    PassedOn,
    /// A follower has opened it, and the session of the client has not been continued yet.
    AwaitsSession,
}

/// The condition for starting the next request.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Until {
    /// All earlier requests are answered.
    Empty,
    /// No request about its key is in progress.
    Free(KeyHash),
    /// Fewer operations or bytes are in progress.
    Room { under_way: usize, request_bytes: usize },
    /// One of the replies that await their commit has left.
    Committed,
}

impl Readiness {
    #[inline]
    pub const fn waits(&self) -> bool {
        !matches!(self, Self::Ready)
    }

    #[inline]
    pub const fn task(&self) -> Option<TaskId> {
        if let Self::InTask(task, _) = self { Some(*task) } else { None }
    }

    /// Whether its blocking command has found nothing, so that it can wait for any time.
    pub(crate) const fn is_blocked(&self) -> bool {
        matches!(self, Self::InTask(_, WaitReason::Blocked))
    }

    /// Whether its password is being checked, or the error for a wrong one is due later.
    #[inline]
    pub const fn awaits_login(&self) -> bool {
        matches!(self, Self::InTask(_, WaitReason::Login))
    }

    pub const fn is_behind_commit(&self) -> bool {
        matches!(self, Self::BehindReplies(Until::Committed))
    }

    /// Whether it waits for no command of its own, but at most for the permission to begin the next one.
    pub const fn is_before_request(&self) -> bool {
        matches!(self, Self::Ready | Self::InTask(_, WaitReason::ClientPause | WaitReason::Primary))
            || self.is_behind_commit()
    }

    /// Whether a command of it has begun, and is expected to end soon.
    pub const fn is_within_command(&self) -> bool {
        matches!(self, Self::InTask(..) | Self::BehindReplies(_))
            && !self.is_before_request()
            && !self.is_blocked()
    }

    /// Whether the silence of its client is no reason for a timeout.
    pub const fn excuses_silence(&self) -> bool {
        matches!(self, Self::InTask(..) | Self::PassedOn)
    }

    /// Begins a wait.
    pub fn wait(&mut self, state: Self) {
        assert_invariants(first_violation!([(!self.waits(), "a connection that waits runs nothing")]));
        *self = state;
    }
}

#[test]
fn a_connection_waits_for_one_thing_at_a_time() {
    use annulus_core::invariant::violated;
    let twice =
        || Readiness::InTask(TaskId(1), WaitReason::Turn).wait(Readiness::BehindReplies(Until::Empty));
    assert_eq!(violated(twice), "a connection that waits runs nothing");
}
