//! Has a helper, which may sleep, do the periodic work on the shards that a worker has found taken too often.
//!
//! Invariant: a worker has at most one such job, so the helpers always have threads left for requests. Each step that
//! changes the store runs under a permit of the worker, so none follows the end of a primary's role.

use crate::execute::engine::Engine;
use crate::shared::Shared;
use crate::shared::aside::{Aside, Lane, Permit};
use annulus_core::config::store::FREED_AT_ONCE_MAX;
use annulus_core::config::turn::SWEEP_SLOTS;
use annulus_core::seeded_bug::seeded_bug;
use annulus_core::types::WallTime;
use annulus_store::expired_fields::{DueHash, Expiring};
use annulus_store::{Patience, Sweeper};

/// What a worker could not do.
pub(super) struct OverdueWork {
    /// The overdue shards of the sweeps for expired keys and for expired fields.
    pub(super) keys: Option<Sweeper>,
    pub(super) fields: Option<Sweeper>,
    /// Whether a cache stays above its limit.
    pub(super) has_excess: bool,
}

/// What the helper has done of it.
#[derive(Default)]
pub(super) struct OverdueDone {
    pub(super) expired_keys: u64,
    /// The hashes from which the worker has yet to remove fields.
    pub(super) due_hashes: Vec<DueHash>,
}

pub(super) type OverdueJob = Aside<OverdueDone>;

impl OverdueWork {
    /// Gives it to a helper, unless there is nothing to do.
    pub(super) fn begin(self, engine: &Engine, worker: usize) -> Option<OverdueJob> {
        seeded_bug!(SkippedShardStarves => return None);
        if self.keys.is_none() && self.fields.is_none() && !self.has_excess {
            return None;
        }
        let permit = engine.shared.helpers.permit(worker);
        let now = engine.clock.wall();
        Some(engine.shared.run_in_lane(Lane::Brief, worker, move |shared| self.run(shared, permit, now)))
    }

    fn run(self, Shared { store, helpers, .. }: &Shared, permit: Permit, now: WallTime) -> OverdueDone {
        let mut done = OverdueDone::default();
        if let Some(mut sweeper) = self.keys {
            while !sweeper.has_come_round()
                && let Some(swept) =
                    helpers.with_permit(permit, || store.sweep(&mut sweeper, now, SWEEP_SLOTS))
            {
                done.expired_keys += swept;
            }
        }
        if self.has_excess {
            for _ in 0..FREED_AT_ONCE_MAX {
                if helpers.with_permit(permit, || store.evict_excess(Patience::Sleeps)) != Some(Ok(true)) {
                    break;
                }
            }
        }
        if let Some(mut sweeper) = self.fields {
            // The worker removes what one step finds, so that is bounded as its own steps are.
            while !sweeper.has_come_round() && done.due_hashes.is_empty() {
                done.due_hashes =
                    store.find_expired(Expiring::Fields, &mut sweeper, now, SWEEP_SLOTS, |_| true).found;
            }
        }
        done
    }
}
