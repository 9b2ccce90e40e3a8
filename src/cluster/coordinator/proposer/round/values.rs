//! The value that a round is decided on, and the patch or the value that it sends.
//!
//! Invariant: where nodes exchange patches, the proposer borrows a large value from the local replica for one decision,
//! and has returned it before that replica applies the patch. A replica that finds its value shared has to copy it.

use std::ops::Range;

use bytes::Bytes;

use super::Proposer;
use crate::cluster::coordinator::effects::Effects;
use crate::cluster::coordinator::env::Env;
use crate::cluster::view::RoutingView;
use crate::config::link::LONG_VALUE_BYTES_MIN;
use crate::message::peer::{Kind, Rank, Series, Summary};
use crate::message::topology::ProtocolVersions;
use crate::patch::{PATCHED_BYTES_ABOVE, Patch, View};
use crate::types::ValueType;

/// Whether all nodes know patches.
pub(super) const fn has_patches(view: &RoutingView) -> bool {
    view.protocol >= ProtocolVersions::V16
}

/// How the new cell of a round is sent.
pub(super) enum Sent {
    /// As this series of one patch, which makes a value of so many bytes.
    Patch(Bytes, usize),
    /// As the present value. If it is known to differ from its base in one range only, that may be sent instead.
    Whole(Option<Range<usize>>),
}

const fn type_of(kind: Kind) -> Option<ValueType> {
    if let Kind::Value { value_type, .. } = kind { Some(value_type) } else { None }
}

/// The one range in which the result of a patch differs from its base; `None` if it is shorter than that.
fn changed_range(patch: Patch<'_>, base_bytes: usize) -> Option<Range<usize>> {
    let grown = (patch.new_bytes() > base_bytes).then(|| base_bytes..patch.new_bytes());
    let ranges = patch.ranges().map(|(offset, part)| offset..offset + part.len()).chain(grown);
    let changed = ranges.reduce(|one, other| one.start.min(other.start)..one.end.max(other.end));
    (patch.new_bytes() >= base_bytes).then(|| changed.unwrap_or(0..0))
}

impl Proposer {
    /// Makes the value of `cell`, if it has one, the present value. Returns `false` if that is not at hand.
    pub(super) fn hold<O: Effects>(&mut self, cell: Summary, env: &mut Env<'_, O>) -> bool {
        !matches!(cell.kind, Kind::Value { .. }) || self.hold_value(cell.rank, env)
    }

    fn hold_value<O: Effects>(&mut self, rank: Rank, env: &mut Env<'_, O>) -> bool {
        if self.held != Some(rank)
            && has_patches(env.view)
            && let Some(value) = env.out.local_value(self.hash, &self.key, rank.version)
        {
            match value.len() {
                0..=PATCHED_BYTES_ABOVE => self.value.set(&value, env.out),
                _ => self.value.share(value),
            }
            (self.held, self.is_value_local) = (Some(rank), true);
        }
        self.held == Some(rank)
    }

    /// The same for the cell that the present patch makes, which the local replica may not have yet.
    pub(super) fn hold_patched<O: Effects>(&mut self, env: &mut Env<'_, O>) -> bool {
        let (Some(cell), Some(base)) = (self.base, self.acceptances.decided_on) else { return false };
        if self.hold(cell, env) {
            return true;
        }
        if !self.hold_value(base, env) {
            return false;
        }
        let mut value = self.value.bytes().to_vec();
        let patches = Series::decode(&self.acceptances.patch).into_iter().flat_map(Series::patches);
        patches.for_each(|patch| patch.apply(&mut value));
        self.value.share(value.into());
        (self.held, self.is_value_local) = (Some(cell.rank), false);
        true
    }

    /// Whether the present value is long enough for patches.
    pub(super) fn is_large(&self) -> bool {
        self.value.bytes().len() > PATCHED_BYTES_ABOVE
    }

    /// Drops a large value, which the next round can borrow again, and its edits.
    #[inline]
    pub(super) fn release_value<O>(&mut self, env: &Env<'_, O>) {
        if self.is_large() && has_patches(env.view) {
            self.value.clear(env.config.spare_bytes_max);
            self.evaluated.drop_edits(env.config.spare_bytes_max);
            self.held = None;
        }
    }

    /// Has the local replica brought up to date if a large value had to be fetched from another node, so that it is not
    /// fetched for every round.
    pub(super) fn note_if_fetched<O>(&mut self, env: &Env<'_, O>) {
        if !self.is_value_local
            && self.held.is_some()
            && self.is_large()
            && has_patches(env.view)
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
                return Sent::Whole(None);
            }
            None if live.is_some() && self.is_large() => self.evaluated.edits.reset(self.value.bytes().len()),
            None => return Sent::Whole(Some(0..0)),
        }
        let (base, edits, mut buffer) = (self.value.bytes(), &self.evaluated.edits, Vec::new());
        let keeps_type = new.or(live).and_then(type_of) == live.and_then(type_of);
        let is_rewritten = edits.held_bytes() > LONG_VALUE_BYTES_MIN.max(edits.value_bytes() / 2);
        let patch = if keeps_type && !is_rewritten {
            View::new(base, Some(edits)).as_patch(&mut buffer)
        } else {
            None
        };
        let sent = match patch {
            Some(patch) if has_patches(env.view) => {
                Sent::Patch(Series::encode(patch).into(), patch.new_bytes())
            }
            patch => Sent::Whole(patch.and_then(|patch| changed_range(patch, base.len()))),
        };
        // A read is answered with the string when the round has ended.
        let is_read = self.queue.front().is_some_and(|front| !front.changes())
            && !live.is_some_and(Kind::is_collection);
        if matches!(sent, Sent::Patch(..)) && is_local && !is_read {
            self.release_value(env);
        } else if new.is_some() {
            self.evaluated.make_whole(base);
            self.value.take(&mut self.evaluated);
        }
        self.evaluated.drop_edits(env.config.spare_bytes_max);
        sent
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::patch::{Draft, Edits};

    #[test]
    fn the_changed_range_covers_all_that_differs() {
        let range_after = |change: fn(&mut Draft<'_>)| {
            let (base, mut edits) = ([1; 1000], Edits::default());
            edits.reset(base.len());
            change(&mut Draft::new(&base, &mut edits));
            changed_range(edits.patch(&base, &mut Vec::new()), base.len())
        };
        assert_eq!(range_after(|_| ()), Some(0..0));
        assert_eq!(
            range_after(|draft| [700, 20].into_iter().for_each(|at| draft.write(at, b"ab"))),
            Some(20..702)
        );
        assert_eq!(range_after(|draft| draft.write(2000, &[2, 0])), Some(1000..2002), "zeros fill the gap");
        assert_eq!(range_after(|draft| draft.resize(999)), None);
    }
}
