//! Removes expired fields on a standalone node, and on the primary of a mirror.
//!
//! Invariant: a removal is a program like that of a client, so it gets a version, is logged, and reaches followers,
//! watches and tracking clients in the same way. One that fails is made again when the next sweep finds its hash.

use crate::execute::commit::{Manner, carry_out};
use crate::execute::deferred::Deferred;
use crate::execute::engine::Engine;
use crate::session::transaction::Watches;
use annulus_core::config::turn::SWEEP_SLOTS;
use annulus_core::types::KeyHash;
use annulus_program::{Outcome, Program};
use annulus_store::Sweeper;
use annulus_store::expired_fields::{DueHash, DueHashes, Expiring};

/// Maximum number of a worker's removals that wait for a helper or for held keys.
const DEFERRED_MAX: usize = 16;

/// The removals that could not end at once, each with the hash of its key.
#[derive(Default)]
pub(crate) struct LocalRemovals(Vec<(KeyHash, Box<Deferred>)>);

impl LocalRemovals {
    /// Makes the removals for the sweeper's next shards. The result has the hashes for which that has succeeded.
    pub(crate) fn step(&mut self, engine: &mut Engine, sweeper: &mut Sweeper) -> DueHashes {
        let is_wanted = |hash| self.0.iter().all(|(deferred, _)| *deferred != hash);
        let (store, now) = (&engine.shared.store, engine.clock.wall());
        let mut due = store.find_expired(Expiring::Fields, sweeper, now, SWEEP_SLOTS, is_wanted);
        self.remove_found(engine, &mut due.found);
        due
    }

    /// Makes the removals for these hashes, and keeps those for which that has succeeded.
    pub(crate) fn remove_found(&mut self, engine: &mut Engine, found: &mut Vec<DueHash>) {
        found.retain(|due| self.0.iter().all(|(hash, _)| *hash != due.hash) && self.remove(engine, due));
        engine.ends_turn = false;
    }

    fn remove(&mut self, engine: &mut Engine, due: &DueHash) -> bool {
        let (mut program, mut outcome) =
            (Program::removing_expired_fields(&due.key, engine.clock.wall()), Outcome::default());
        match carry_out(engine, &mut program, None, Manner::Small, &mut outcome) {
            Ok(None) => return !outcome.reply.starts_with(b"-"),
            Ok(Some(hindrance)) if self.0.len() < DEFERRED_MAX => {
                self.0.push((due.hash, Deferred::new(engine, program, Watches::new(), hindrance)));
                engine.shared.remind(engine.publishing.worker);
            }
            Ok(Some(_)) | Err(_) => {}
        }
        false
    }

    /// Lets the deferred removals go on, or gives them up unless the worker `may_write`. Returns whether one has ended.
    pub(crate) fn resume(&mut self, engine: &mut Engine, may_write: bool) -> bool {
        let before = self.0.len();
        self.0.retain_mut(|(_, deferred)| may_write && deferred.resume(engine).is_none());
        engine.ends_turn = false;
        self.0.len() < before
    }
}
