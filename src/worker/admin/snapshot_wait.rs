//! The task of a SAVE that waits for its snapshot.
//!
//! Invariant: it gets one reply, soon after its snapshot has ended or can no longer be written.

use std::time::Duration;

use crate::clients::task_context::reply_plainly;
use crate::state::features::{Features, TaskContext};
use annulus_command::saving_error::SavingError;
use annulus_command::{CommandError, Dialect};
use annulus_core::config::Durability;
use annulus_execute::worker_context::WorkerContext;
use annulus_protocol::codec::resp::RespVersion;
use annulus_protocol::message::trace::WaitReason;
use annulus_reactor::task::{Cancellation, Poll, Task};
use annulus_shared::Shared;
use annulus_shared::description::survey::durability_in_effect;

const CHECK_INTERVAL: Duration = Duration::from_millis(20);

/// It has the number of its request for a snapshot.
pub(super) struct SnapshotWait(pub(super) u64);

impl Task<Features> for SnapshotWait {
    fn poll(&mut self, context: &mut TaskContext<'_>) -> Poll {
        let Some(outcome) = outcome(&context.worker.shared, self.0) else {
            return context.sleep_until(context.worker.now.after(CHECK_INTERVAL), WaitReason::Log);
        };
        let outcome = outcome.map(|()| None).map_err(Into::into);
        if let Err(error) = &outcome {
            context.worker.recorder.error(CommandError::kind(error), None);
        }
        reply_plainly(context, Dialect::Resp(RespVersion::Two), &outcome)
    }

    fn cancel(&mut self, _: &WorkerContext) -> Cancellation {
        Cancellation::Continues
    }

    fn uses_store(&self) -> bool {
        false
    }
}

fn outcome(shared: &Shared, request: u64) -> Option<Result<(), SavingError>> {
    match shared.saving.requests.outcome(request) {
        _ if shared.saving.wanted() == Durability::None => Some(Err(SavingError::NoDurability)),
        // The first snapshot of a node counts a moment after it is complete.
        Some(true) if durability_in_effect(shared) != Durability::None => Some(Ok(())),
        Some(false) => Some(Err(SavingError::Incomplete)),
        _ => shared.is_told_to_stop().then_some(Err(SavingError::Incomplete)),
    }
}
