//! Whether a connection runs its requests, or what it waits for.
//!
//! Invariant: a connection waits for one thing at a time, and runs no request meanwhile. Replies that wait for the
//! commit log are no reason to wait, unless there are too many.

use std::mem;
use std::sync::{Arc, Weak};

use annulus_core::invariant::{assert_invariants, first_violation};
use annulus_core::types::{KeyHash, Timestamp};

/// The state of a connection between two of its requests.
#[derive(Default, Debug)]
pub(crate) enum Readiness {
    #[default]
    Ready,
    /// Its next request must follow the replies that replicas still owe.
    BehindReplies(Until),
    /// Its next request must wait until one of its held replies has left.
    BehindSaving,
    /// Its next request waits for the end of CLIENT PAUSE, or for room in the log.
    HeldBack,
    /// Its next request has stopped at the gate of a mirror, and its worker is about to decide on it.
    AtGate,
    /// Its next request waits for a mirror's primary, until this time.
    AwaitsPrimary(Timestamp),
    /// Its session is on the primary, or on its way there. This node only carries its bytes.
    PassedOn,
    /// A follower has opened it, and the session of the client has not been continued yet.
    AwaitsSession,
    /// A request has left a pause to the worker.
    Paused(PauseEnd),
    /// The pause is that of a blocking command which has found nothing, so it can take any time.
    Blocked(PauseEnd),
    /// The pause is that of a login. The thread that hashes passwords skips it when this reference is gone.
    LoggingIn(PauseEnd, #[expect(dead_code, reason = "only its count is read")] Arc<()>),
}

/// The condition for starting the next request.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Until {
    /// All earlier requests are answered.
    Empty,
    /// No request about its key is in progress.
    Free(KeyHash),
    /// Fewer operations or bytes are in progress.
    Room { under_way: usize, request_bytes: usize },
}

/// What becomes of the reply at the end of a pause, according to CLIENT REPLY.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum PauseEnd {
    Replies,
    Silent,
}

impl Readiness {
    #[inline]
    pub(crate) const fn waits(&self) -> bool {
        !matches!(self, Self::Ready)
    }

    pub(crate) const fn is_blocked(&self) -> bool {
        matches!(self, Self::Blocked(_))
    }

    /// Whether it waits for no command of its own, but at most for the permission to begin the next one.
    pub(crate) const fn is_before_request(&self) -> bool {
        matches!(self, Self::Ready | Self::BehindSaving | Self::HeldBack | Self::AwaitsPrimary(_))
    }

    /// Whether the silence of its client is no reason for a timeout.
    pub(crate) const fn excuses_silence(&self) -> bool {
        matches!(self, Self::Blocked(_) | Self::HeldBack | Self::AwaitsPrimary(_) | Self::PassedOn)
    }

    /// Begins a wait.
    pub(crate) fn wait(&mut self, state: Self) {
        assert_invariants(first_violation!([(!self.waits(), "a connection that waits runs nothing")]));
        *self = state;
    }

    /// Notes that the pause is that of a blocking command which has found nothing.
    pub(crate) fn block(&mut self) {
        *self = Self::Blocked(self.take_plain_pause());
    }

    /// Notes that the pause is that of a login. The reference lasts while the client waits.
    pub(crate) fn log_in(&mut self) -> Weak<()> {
        let waiting = Arc::new(());
        let reference = Arc::downgrade(&waiting);
        *self = Self::LoggingIn(self.take_plain_pause(), waiting);
        reference
    }

    fn take_plain_pause(&mut self) -> PauseEnd {
        let is_plain = matches!(self, Self::Paused(_));
        assert_invariants(first_violation!([(is_plain, "a blocking command or a login begins in a pause")]));
        self.end_pause().unwrap_or(PauseEnd::Replies)
    }

    /// Ends the pause, if there is one.
    pub(crate) fn end_pause(&mut self) -> Option<PauseEnd> {
        match mem::take(self) {
            Self::Paused(end) | Self::Blocked(end) | Self::LoggingIn(end, _) => Some(end),
            other => {
                *self = other;
                None
            }
        }
    }
}

#[test]
fn a_connection_waits_for_one_thing_at_a_time() {
    use annulus_core::invariant::violated;
    let mut readiness = Readiness::Paused(PauseEnd::Silent);
    let login = readiness.log_in();
    assert_eq!(login.strong_count(), 1);
    assert_eq!((readiness.end_pause(), login.strong_count()), (Some(PauseEnd::Silent), 0));
    readiness.wait(Readiness::BehindSaving);
    assert_eq!((readiness.end_pause(), readiness.waits()), (None, true));
    let twice = || Readiness::Paused(PauseEnd::Replies).wait(Readiness::BehindSaving);
    assert_eq!(violated(twice), "a connection that waits runs nothing");
    assert_eq!(
        violated(|| Readiness::BehindReplies(Until::Empty).block()),
        "a blocking command or a login begins in a pause"
    );
}
