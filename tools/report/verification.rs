//! The part of a report that says whether the servers have kept what was written, with `--verify`.
//!
//! Invariant: each key is counted under at most one finding of the final reading. This module only defines the format.

use serde::{Deserialize, Serialize};

/// Maximum number of keys that are named as examples.
pub(crate) const EXAMPLES_MAX: usize = 10;

/// What the reads during a run, and the reading of all written keys after it, have found. The warm-up is included.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Verification {
    /// Writes that a server has acknowledged.
    pub acknowledged: u64,
    /// Those of them that were the only acknowledged write of their key, so that their loss can be seen.
    pub written_once: u64,
    /// Those of these that were gone after the run.
    pub lost: u64,
    /// Keys with several acknowledged writes, of which the last was gone.
    pub rolled_back: u64,
    /// Keys whose only acknowledged write was that of the preload, and was gone after the run.
    #[serde(default)]
    pub lost_preloaded: u64,
    /// When the first and the last of the writes that were gone had been sent, in UTC.
    pub lost_between: Option<[String; 2]>,
    /// Writes that got an error or no reply. They may have been applied or not.
    pub unacknowledged: u64,
    /// Those of them whose values were there after the run.
    pub unacknowledged_applied: u64,
    /// Keys that were absent after the run, when their `--verify-ttl` had passed.
    pub expired: u64,
    /// Keys that were absent after the run, while the servers may have evicted them. They may be lost too.
    pub evicted: u64,
    /// Keys that were absent during or after the run on servers that evict, and for which no counter shows an eviction:
    /// the counters have risen by less, or the serving process has changed.
    #[serde(default)]
    pub unexplained: u64,
    /// Keys whose last write one target lacked after the run, while another one had it.
    pub stale_copies: u64,
    /// Keys that could not be read after the run.
    pub unread: u64,
    /// Why they could not.
    pub unread_reason: Option<String>,
    /// Reads during the run that had something to check: their key was written or preloaded.
    pub reads: u64,
    /// Those that returned an older value than one that was acknowledged before they were sent.
    pub stale_reads: u64,
    /// Those that returned no value in that case, although it had not expired.
    pub missing_reads: u64,
    /// Those of them that found no value while the servers were evicting.
    #[serde(default)]
    pub evicted_reads: u64,
    /// Whether `--allow-stale` lets reads and replicas lag behind the acknowledged writes.
    #[serde(default)]
    pub allows_stale: bool,
    /// Values, during the run or after it, that were damaged, of another key, or never written.
    pub wrong_values: u64,
    /// Some keys that were lost or rolled back.
    pub lost_keys: Vec<String>,
    /// Some keys that had a wrong value.
    pub wrong_keys: Vec<String>,
}

impl Verification {
    /// The reads that have missed an acknowledged write, unless an eviction explains that or the user allows it.
    #[must_use]
    pub const fn failed_reads(&self) -> u64 {
        let missing = self.missing_reads.saturating_sub(self.evicted_reads);
        if self.allows_stale { 0 } else { self.stale_reads.saturating_add(missing) }
    }

    /// The keys whose last write a target lacked after the run, unless the user allows that.
    #[must_use]
    pub const fn failed_copies(&self) -> u64 {
        if self.allows_stale { 0 } else { self.stale_copies }
    }

    /// Whether something was lost, wrong or stale, or could not be checked.
    #[must_use]
    pub const fn fails(&self) -> bool {
        self.lost > 0
            || self.rolled_back > 0
            || self.lost_preloaded > 0
            || self.failed_reads() > 0
            || self.failed_copies() > 0
            || self.wrong_values > 0
            || self.unread > 0
            || self.unexplained > 0
            || self.acknowledged == 0
    }

    /// The findings of `all`, which are of different writes.
    pub(crate) fn summed(all: &[Self]) -> Self {
        let sum = |of: fn(&Self) -> u64| all.iter().map(of).fold(0, u64::saturating_add);
        let examples =
            |of: fn(&Self) -> &[String]| all.iter().flat_map(of).take(EXAMPLES_MAX).cloned().collect();
        let times = || all.iter().flat_map(|it| it.lost_between.iter().flatten()).cloned();
        Self {
            acknowledged: sum(|it| it.acknowledged),
            written_once: sum(|it| it.written_once),
            lost: sum(|it| it.lost),
            rolled_back: sum(|it| it.rolled_back),
            lost_preloaded: sum(|it| it.lost_preloaded),
            lost_between: times().min().zip(times().max()).map(Into::into),
            unacknowledged: sum(|it| it.unacknowledged),
            unacknowledged_applied: sum(|it| it.unacknowledged_applied),
            expired: sum(|it| it.expired),
            evicted: sum(|it| it.evicted),
            unexplained: sum(|it| it.unexplained),
            stale_copies: sum(|it| it.stale_copies),
            unread: sum(|it| it.unread),
            unread_reason: all.iter().find_map(|it| it.unread_reason.clone()),
            reads: sum(|it| it.reads),
            stale_reads: sum(|it| it.stale_reads),
            missing_reads: sum(|it| it.missing_reads),
            evicted_reads: sum(|it| it.evicted_reads),
            allows_stale: all.iter().all(|it| it.allows_stale),
            wrong_values: sum(|it| it.wrong_values),
            lost_keys: examples(|it| &it.lost_keys),
            wrong_keys: examples(|it| &it.wrong_keys),
        }
    }
}
