//! The state that an operation may use while it is handled.

use std::sync::Arc;

use crate::coordinator::counts::Counts;
use crate::coordinator::handover::Handover;
use crate::coordinator::patience::Patience;
use crate::view::RoutingView;
use annulus_core::config::CRAMPED_FOR;
use annulus_core::hybrid_clock::HybridClock;
use annulus_core::seeded_bug::seeded_bug;
use annulus_core::types::{Timestamp, WallTime};
use annulus_protocol::config::CoordinatorConfig;

/// Bound of the count of rounds that have kept their cell, less those that have stored one. Above half of it a proposer
/// expects to keep the next cell too.
const KEEPS_MAX: u8 = 3;

/// State shared by all operations of a worker.
pub(super) struct Common {
    pub(super) view: Arc<RoutingView>,
    pub(super) clock: HybridClock,
    /// Its `hedge_after` follows `patience`.
    pub(super) config: CoordinatorConfig,
    pub(super) patience: Patience,
    pub(super) random: fastrand::Rng,
    pub(super) rounds: u32,
    pub(super) counts: Counts,
    /// The persisted clock bound: no version beyond it is issued.
    pub(super) clock_bound: WallTime,
    /// An operation waits for a higher bound.
    pub(super) awaits_clock_bound: bool,
    /// Until then, writes are proposed as changes, because some replicas are out of memory: a plain write would be
    /// applied by some and refused by others.
    pub(super) cramped_until: Timestamp,
    /// Until then, every round asks for promises first. A refusal of a cell that came with the first phase makes its
    /// outcome unknown if another replica has accepted it, or if the request had to be repeated.
    pub(super) prepares_until: Timestamp,
    /// In cache mode, the size of the largest write for which replicas evict keys.
    pub(super) evicted_bytes_max: Option<usize>,
    /// How many more of the latest rounds have kept their cell than have stored one, within bounds.
    pub(super) keeps: u8,
    pub(super) handover: Handover,
    /// The present monotonic time.
    pub(super) now: Timestamp,
    /// Determines which of several equivalent nodes are asked first in this turn.
    pub(super) favourite: u32,
}

/// The state that an operation may use while it is handled.
pub(super) struct Env<'a, O> {
    pub(super) slot: u32,
    pub(super) view: &'a RoutingView,
    pub(super) clock: &'a mut HybridClock,
    pub(super) config: &'a CoordinatorConfig,
    pub(super) patience: &'a mut Patience,
    pub(super) rounds: &'a mut u32,
    pub(super) counts: &'a mut Counts,
    pub(super) clock_bound: WallTime,
    pub(super) awaits_clock_bound: &'a mut bool,
    pub(super) cramped_until: &'a mut Timestamp,
    pub(super) prepares_until: &'a mut Timestamp,
    pub(super) evicted_bytes_max: Option<usize>,
    pub(super) keeps: &'a mut u8,
    pub(super) handover: &'a Handover,
    /// Whether this worker proposes for the operation's key.
    pub(super) proposes: bool,
    /// Remaining time of the operation.
    pub(super) remaining_ms: u16,
    pub(super) now: Timestamp,
    pub(super) random: &'a mut fastrand::Rng,
    /// Determines which of several equivalent nodes are asked first in this turn.
    pub(super) favourite: u32,
    pub(super) out: &'a mut O,
}

impl Common {
    pub(super) fn new(
        view: Arc<RoutingView>,
        clock: HybridClock,
        config: CoordinatorConfig,
        seed: u64,
    ) -> Self {
        Self {
            view,
            clock,
            patience: Patience::new(config.hedge_after),
            config,
            random: fastrand::Rng::with_seed(seed),
            rounds: 0,
            counts: Counts::default(),
            clock_bound: WallTime(u64::MAX),
            awaits_clock_bound: false,
            cramped_until: Timestamp::default(),
            prepares_until: Timestamp::default(),
            evicted_bytes_max: None,
            keeps: 0,
            handover: Handover::default(),
            now: Timestamp::default(),
            favourite: 0,
        }
    }

    /// Lends the state to the operation in `slot`.
    #[inline]
    pub(super) fn env<'a, O>(
        &'a mut self,
        slot: u32,
        proposes: bool,
        remaining_ms: u16,
        out: &'a mut O,
    ) -> Env<'a, O> {
        let Self {
            view,
            clock,
            config,
            patience,
            random,
            rounds,
            counts,
            awaits_clock_bound,
            cramped_until,
            prepares_until,
            keeps,
            handover,
            ..
        } = self;
        let clock_bound = self.clock_bound;
        let now = self.now;
        let favourite = self.favourite;
        Env {
            slot,
            view,
            clock,
            config,
            patience,
            rounds,
            counts,
            clock_bound,
            awaits_clock_bound,
            cramped_until,
            prepares_until,
            evicted_bytes_max: self.evicted_bytes_max,
            keeps,
            handover,
            proposes,
            remaining_ms,
            now,
            random,
            favourite,
            out,
        }
    }
}

impl<O> Env<'_, O> {
    /// Whether a version of this time is beyond the persisted clock bound, so that the operation must wait.
    #[inline]
    pub(super) fn is_early(&mut self, time: WallTime) -> bool {
        seeded_bug!(ClockBoundIgnored => return false);
        let early = time > self.clock_bound;
        *self.awaits_clock_bound |= early;
        early
    }

    /// Records whether a round has kept its cell.
    pub(super) fn record_decision(&mut self, keeps: bool) {
        *self.keeps = if keeps { KEEPS_MAX.min(*self.keeps + 1) } else { self.keeps.saturating_sub(1) };
    }

    /// Records that replicas are likely to refuse cells: one has little memory, or plain writes race with changes.
    pub(super) fn expect_refusals(&mut self) {
        *self.prepares_until = self.now.after(CRAMPED_FOR);
    }

    /// Whether a write of this size may ask full replicas again. It stops while there is time for their last answers,
    /// so that a write that all have refused does not end as unknown.
    pub(super) fn may_wait_for_room(&self, bytes: usize) -> bool {
        self.evicted_bytes_max.is_some_and(|most| bytes <= most)
            && u128::from(self.remaining_ms) >= self.config.timeout_for(bytes).as_millis() / 4
    }

    /// Whether most of the latest rounds have stored a cell.
    pub(super) const fn mostly_stores(&self) -> bool {
        *self.keeps <= KEEPS_MAX / 2
    }

    pub(super) fn next_round(&mut self) -> u32 {
        *self.rounds = self.rounds.wrapping_add(1);
        *self.rounds
    }
}
