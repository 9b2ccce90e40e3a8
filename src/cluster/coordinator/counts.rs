//! Counters of a coordinator's events.
//!
//! Invariant: counting has no effect on operations. An operation that starts over may be counted again.

/// Number of events of each kind.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Counts {
    /// Reads that found different cells on replicas, before or after the reply.
    pub reads_divergent: u64,
    /// Reads that wrote the newest cell, or an expiry mark, back before the reply.
    pub reads_written_back: u64,
    /// Reads that needed consensus before the reply.
    pub reads_confirmed: u64,
    /// Cells sent to replicas that were behind, after the reply.
    pub repairs: u64,
    /// Writes that met a higher version, and were sent again above it.
    pub writes_superseded: u64,
    /// Writes that met a ballot or a promise, and were proposed as changes.
    pub writes_handed_over: u64,
    /// Operations and rounds whose replicas took longer than usual, so that replicas were asked again.
    pub operations_hedged: u64,
    /// Rounds that began with *prepare*.
    pub rounds_prepared: u64,
    /// Rounds that used a ballot promised with the last acceptance: they take one round trip.
    pub rounds_fast_path: u64,
    /// Changes that were decided in the round of another change of their key.
    pub changes_combined: u64,
    /// Rounds that failed because of other versions, promises or missing answers.
    pub rounds_lost: u64,
    /// Requests that have waited at this proposer for the lock of a transaction.
    pub requests_parked: u64,
    /// Rounds that sent a patch instead of the value.
    pub rounds_patched: u64,
    /// Replicas that lacked the base of a patch, and were sent the patches that they had missed.
    pub catch_ups_by_patches: u64,
    /// Those that were sent the whole value.
    pub catch_ups_whole: u64,
}

impl Counts {
    /// All counters with their names in reports.
    #[must_use]
    pub fn named(&self) -> [(&'static str, u64); 15] {
        [
            ("reads_divergent", self.reads_divergent),
            ("reads_written_back", self.reads_written_back),
            ("reads_confirmed", self.reads_confirmed),
            ("repairs", self.repairs),
            ("writes_superseded", self.writes_superseded),
            ("writes_handed_over", self.writes_handed_over),
            ("operations_hedged", self.operations_hedged),
            ("rounds_prepared", self.rounds_prepared),
            ("rounds_fast_path", self.rounds_fast_path),
            ("changes_combined", self.changes_combined),
            ("rounds_lost", self.rounds_lost),
            ("requests_parked", self.requests_parked),
            ("rounds_patched", self.rounds_patched),
            ("catch_ups_by_patches", self.catch_ups_by_patches),
            ("catch_ups_whole", self.catch_ups_whole),
        ]
    }
}
