//! The clients whose SAVE waits for its snapshot.
//!
//! Invariant: each gets one reply, at the first housekeeping after its snapshot has ended or can no longer be written.

use crate::execute::engine::Engine;
use crate::session::ConnectionId;
use crate::shared::Shared;
use crate::shared::description::survey::durability_in_effect;
use crate::worker::connection::BySession;
use crate::worker::connections::Connections;
use annulus_command::saving_error::SavingError;
use annulus_command::{CommandError, Dialect};
use annulus_core::config::Durability;
use annulus_core::protocol::resp::RespVersion;

/// The clients, each with the number of its request.
#[derive(Default)]
pub(super) struct SnapshotWaits(Vec<(ConnectionId, u64)>);

impl SnapshotWaits {
    pub(super) fn add(&mut self, client: ConnectionId, request: u64) {
        self.0.push((client, request));
    }

    /// Answers those that need not wait any more.
    pub(super) fn attend(&mut self, engine: &mut Engine, connections: &mut Connections) {
        self.0.retain(|&(client, request)| {
            let Some(outcome) = outcome(&engine.shared, request) else {
                return connections.slab.client(client).is_some();
            };
            let outcome = outcome.map(|()| None).map_err(Into::into);
            if let Err(error) = &outcome {
                engine.recorder.error(CommandError::kind(error), None);
            }
            connections.answer(engine, client, Dialect::Resp(RespVersion::Two), &outcome);
            false
        });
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
