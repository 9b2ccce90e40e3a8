//! The value that a round is decided on, and the patch or the value that it sends.
//!
//! Invariant: the proposer borrows a large value from the local replica for one decision, and has returned it before
//! that replica applies the patch. A replica that finds its value shared has to copy it.

use bytes::Bytes;

use super::Proposer;
use crate::coordinator::effects::Effects;
use crate::coordinator::env::Env;
use annulus_core::config::LONG_VALUE_BYTES_MIN;
use annulus_core::patch::{PATCHED_BYTES_ABOVE, View};
use annulus_core::types::ValueType;
use annulus_protocol::message::peer::{Kind, PatchChain, Rank, Summary};

/// How the new cell of a round is sent.
pub(super) enum Sent {
    /// As this chain of one patch, which makes a value of so many bytes.
    Patch(Bytes, usize),
    /// As the present value.
    Whole,
}

const fn type_of(kind: Kind) -> Option<ValueType> {
    if let Kind::Value { value_type, .. } = kind { Some(value_type) } else { None }
}

impl Proposer {
    /// Makes the value of `cell`, if it has one, the present value. Returns `false` if that is not at hand.
    pub(super) fn hold<O: Effects>(&mut self, cell: Summary, env: &mut Env<'_, O>) -> bool {
        !matches!(cell.kind, Kind::Value { .. }) || self.hold_value(cell.rank, env)
    }

    fn hold_value<O: Effects>(&mut self, rank: Rank, env: &mut Env<'_, O>) -> bool {
        if self.held != Some(rank)
            && let Some(value) = env.out.local_value(self.hash, &self.key, rank.version)
        {
            match value.len() {
                0..=PATCHED_BYTES_ABOVE => self.value.set(&value, env.out),
                _ => self.value.share(value),
            }
            self.held = Some(rank);
            self.is_value_local = true;
        }
        self.held == Some(rank)
    }

    /// The same for the cell that the present patch makes, which the local replica may not have yet.
    pub(super) fn hold_patched<O: Effects>(&mut self, env: &mut Env<'_, O>) -> bool {
        let (Some(cell), Some(base)) = (self.base, self.acceptances.decided_on) else { return false };
        let patch = self.acceptances.patch.clone();
        self.hold(cell, env) || self.hold_made(base, &patch, cell, env)
    }

    /// The same for a cell that an earlier round has made, and that the local replica has refused.
    pub(super) fn hold_own_patch<O: Effects>(&mut self, cell: Summary, env: &mut Env<'_, O>) -> bool {
        let Some((version, patch)) = self.history.patch_of(cell.rank.version) else { return false };
        self.hold_made(Rank { version, expired: false }, &patch, cell, env)
    }

    /// Holds the value of `cell`, which a `series` makes of the local `base`.
    fn hold_made<O: Effects>(
        &mut self,
        base: Rank,
        patch_chain: &[u8],
        cell: Summary,
        env: &mut Env<'_, O>,
    ) -> bool {
        if !self.hold_value(base, env) {
            return false;
        }
        let mut value = self.value.bytes().to_vec();
        let patches = PatchChain::decode(patch_chain).into_iter().flat_map(PatchChain::patches);
        patches.for_each(|patch| patch.apply(&mut value));
        self.value.share(value.into());
        self.held = Some(cell.rank);
        self.is_value_local = false;
        true
    }

    /// Whether the present value is long enough for patches.
    pub(super) fn is_large(&self) -> bool {
        self.value.bytes().len() > PATCHED_BYTES_ABOVE
    }

    /// Drops a large value, which the next round can borrow again, and its edits.
    #[inline]
    pub(super) fn release_value<O>(&mut self, env: &Env<'_, O>) {
        if self.is_large() {
            self.value.clear(env.config.spare_bytes_max);
            self.evaluated.drop_edits(env.config.spare_bytes_max);
            self.held = None;
        }
    }

    /// Has the local replica brought up to date if a large value had to be fetched from another node, so that it is not
    /// fetched for every round.
    pub(super) fn record_if_fetched<O>(&mut self, env: &Env<'_, O>) {
        if !self.is_value_local
            && self.held.is_some()
            && self.is_large()
            && let Some(own) = self.replicas.place_of(env.view.own)
        {
            self.fall_behind(own, None);
        }
    }

    /// Goes from the `live` cell to the one of the round: to the evaluated one if that is `new`, or else to the same
    /// value in a new version. Afterwards the present value is that of the round, unless it was released.
    pub(super) fn advance_value<O>(
        &mut self,
        live: Option<Kind>,
        new: Option<Kind>,
        env: &Env<'_, O>,
    ) -> Sent {
        let rank = Rank { version: self.round.ballot, expired: false };
        let is_local = self.is_value_local;
        self.held = new.or(live).and_then(type_of).map(|_| rank);
        match new {
            Some(_) if self.evaluated.is_edited => {}
            Some(_) => {
                self.value.take(&mut self.evaluated);
                return Sent::Whole;
            }
            None if live.is_some() && self.is_large() => self.evaluated.edits.reset(self.value.bytes().len()),
            None => return Sent::Whole,
        }
        let base = self.value.bytes();
        let edits = &self.evaluated.edits;
        let mut buffer = Vec::new();
        let keeps_type = new.or(live).and_then(type_of) == live.and_then(type_of);
        let is_rewritten = edits.allocated_bytes() > LONG_VALUE_BYTES_MIN.max(edits.value_bytes() / 2);
        let patch = if keeps_type && !is_rewritten {
            View::new(base, Some(edits)).as_patch(&mut buffer)
        } else {
            None
        };
        let sent = patch
            .map_or(Sent::Whole, |patch| Sent::Patch(PatchChain::encode(patch).into(), patch.new_bytes()));
        // A read is answered with the string when the round has ended.
        let is_read = self.queue.front().is_some_and(|front| !front.changes())
            && !live.is_some_and(Kind::is_collection);
        if matches!(sent, Sent::Patch(..)) && is_local && !is_read {
            self.release_value(env);
        } else if new.is_some() {
            self.evaluated.make_contiguous(base);
            self.value.take(&mut self.evaluated);
        }
        self.evaluated.drop_edits(env.config.spare_bytes_max);
        sent
    }
}
