//! The last step of a direct command and of a program: stores the writes, counts the hits and misses, and wakes the
//! clients that wait for the written keys.
//!
//! Invariant: the step runs under the locks of the evaluation, so no other command comes between a write and its
//! wake-ups. A try whose writes are refused wakes nobody and counts nothing.

use crate::rules::NodeRules;
use annulus_core::types::{KeyHash, ValueType};
use annulus_program::Lookups;
use annulus_store::Access;
use annulus_store::access::accessor::Rules;

/// A written key, and the type that it has after the commit, unless it is removed.
pub(crate) type WrittenKey<'k> = ((KeyHash, &'k [u8]), Option<ValueType>);

/// The commit of one evaluation, with the parts of the worker that it changes.
pub(crate) struct Commit<'w> {
    pub(crate) rules: NodeRules<'w>,
    pub(crate) yields_connection: &'w mut bool,
    pub(crate) yields_to_woken: &'w mut bool,
    /// How the shards of the keys are locked.
    pub(crate) access: Access,
    pub(crate) lookups: Lookups,
}

impl Commit<'_> {
    /// Has `store` store the `written` keys, and applies the node's rules to them. `only_consumes` tells whether the
    /// writes give no reader of a stream more to read.
    ///
    /// # Errors
    /// The error of `store`, which has then changed nothing.
    #[inline(always)]
    pub(crate) fn run<'k, E>(
        mut self,
        written: impl Iterator<Item = WrittenKey<'k>> + Clone,
        only_consumes: impl Fn() -> bool,
        store: impl FnOnce() -> Result<(), E>,
    ) -> Result<(), E> {
        let shared = self.rules.shared;
        let only_reads = || written.clone().next().is_none();
        assert!(self.access == Access::Exclusive || only_reads(), "writes need exclusive locks");
        debug_assert!(shared.has_all_keys() || only_reads(), "in a ring, only replicas store writes");
        store()?;
        self.rules.on_lookups(self.lookups.hits.into(), self.lookups.misses.into());
        if written.clone().any(|((hash, _), _)| self.rules.may_wake(hash)) {
            let NodeRules { notices, publishing, .. } = self.rules;
            shared.waiters.record_writes(&shared.store, written, only_consumes, notices);
            if !notices.is_empty() {
                // The worker serves the woken clients before it runs the next request.
                publishing.set_due(true);
                *self.yields_to_woken |= !std::mem::replace(self.yields_connection, true);
            }
        }
        Ok(())
    }
}
