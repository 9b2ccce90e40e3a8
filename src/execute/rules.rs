//! The node's rules for a key, which the store's accessor applies: hits and misses, and waking blocked clients.
//!
//! Invariant: a command that reaches a key through [`WorkerContext::keys`] needs no code of its own for them.

use crate::publishing::Publishing;
use crate::worker_context::WorkerContext;
use annulus_core::hybrid_clock::HybridClock;
use annulus_core::space::Spaces;
use annulus_core::types::{KeyHash, ValueType};
use annulus_protocol::metrics::Totals;
use annulus_shared::Shared;
use annulus_shared::waiters::notices::Notices;
use annulus_store::access::accessor::{Accessor, Rules};
use annulus_store::access::unlocked::ReadStamps;
use annulus_store::{Shareable, Store};

/// The rules.
pub struct NodeRules<'e> {
    pub(crate) shared: &'e Shared,
    pub(crate) totals: &'e mut Totals,
    pub(crate) notices: &'e mut Notices,
    pub(crate) publishing: &'e mut Publishing,
}

impl Rules for NodeRules<'_> {
    #[inline(always)]
    fn on_lookups(&mut self, hits: u64, misses: u64) {
        self.totals.hits += hits;
        self.totals.misses += misses;
    }

    #[inline(always)]
    fn may_wake(&self, hash: KeyHash) -> bool {
        self.shared.waiters.may_wait_for(hash)
    }

    #[inline(always)]
    fn on_collection_end(&mut self, key: (KeyHash, &[u8]), next: Option<ValueType>) {
        self.shared.waiters.record_end(&self.shared.store, key, next, self.notices);
        self.publishing.set_due(self.publishing.is_due() || !self.notices.is_empty());
    }

    fn on_flush(&mut self, spaces: Spaces) {
        self.shared.waiters.on_flush(&self.shared.store, spaces, self.notices);
        self.publishing.set_due(true);
    }
}

/// The rules for a command whose [commit](crate::commit) tells the blocked clients of its writes.
pub(crate) struct WakeUps<'e>(pub(crate) &'e Shared);

impl Rules for WakeUps<'_> {
    #[inline(always)]
    fn may_wake(&self, hash: KeyHash) -> bool {
        self.0.waiters.may_wait_for(hash)
    }
}

/// The running request's way to its keys, and the parts of its context that it needs at the same time.
pub struct Keys<'e> {
    pub accessor: Accessor<'e, NodeRules<'e>>,
    pub store: &'e Store,
    pub clock: &'e mut HybridClock,
    /// The bytes that the arguments of the request may be a part of.
    pub shareable: Shareable<'e>,
    pub read_stamps: &'e mut ReadStamps,
}

impl WorkerContext {
    #[inline(always)]
    pub fn keys(&mut self) -> Keys<'_> {
        let Self { shared, recorder, notices, publishing, clock, .. } = self;
        let rules = NodeRules { shared, totals: &mut recorder.totals, notices, publishing };
        Keys {
            accessor: shared.store.accessor(self.lock_mode, self.precedence).with_rules(rules),
            store: &shared.store,
            clock,
            shareable: Shareable(self.long_input.as_ref()),
            read_stamps: &mut self.workbench.read_stamps,
        }
    }
}
