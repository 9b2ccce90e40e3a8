//! The persisted clock bound: a time on disk. This node issues, promises and stores no version beyond it.
//!
//! Invariant: the bound follows accepted versions and the time in use. Whatever other nodes send, it is at most 3 s
//! further ahead than an acceptable version can be. A node that has lost its memory becomes active only after its clock
//! has passed every ballot that it, or the sources of its cells, may have promised. A node that stops cleanly lowers
//! the bound to what it has used, so that its next process does not wait for the rest.

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use crate::config::{CLOCK_BOUND_NEAR, WAIT_LOGGED_MIN};
use crate::core::Core;
use crate::file::MetadataFile;
use annulus_cluster::config::{CLOCK_BOUND_AHEAD, PERSISTED_AHEAD_MAX, WAIT_LOG_INTERVAL};
use annulus_cluster::kept_values::KeptValues;
use annulus_core::config::CLOCK_AHEAD_MAX;
use annulus_core::seeded_bug::seeded_bug;
use annulus_core::types::{NodeNumber, Stamp, Timestamp, WallTime};
use annulus_machine::clock::Clock;
use annulus_protocol::message::consensus::Metadata;
use annulus_protocol::message::topology::Denial;
use annulus_shared::Shared;
use annulus_shared::cluster::ClusterHandle;
use annulus_shared::cluster::events::ClusterEvent;
use annulus_shared::config::VERSION_AHEAD_MIN;
use annulus_shared::saving::Doubt;

/// Interval at which the bound is checked.
const CLOCK_BOUND_INTERVAL: Duration = Duration::from_millis(200);

/// The state of the clock bound.
pub(super) struct ClockBound {
    /// The bound when the process started: earlier processes may have promised ballots up to this time.
    pub(super) fence: WallTime,
    /// Whether the operator has allowed lowering a bound that is far ahead of the cluster's time.
    may_lower: bool,
    /// Whether the saved values were compared with the bound.
    has_checked_values: bool,
    raise_at: Timestamp,
    /// When a wait for the clock is logged again.
    wait_logged_at: Timestamp,
}

/// The bound on disk is far ahead of the cluster's time.
#[derive(Debug, thiserror::Error)]
#[error(
    "the clock bound in this node's metadata is {ahead_s} s ahead of the time that its cluster uses: correct the \
     clocks of the machines, or, if they are right, start the node once with --lower-clock-bound"
)]
pub(super) struct BoundTooHigh {
    ahead_s: u64,
}

impl ClockBound {
    /// Begins with the bound that was on disk.
    pub(super) fn new(now: Timestamp, found: WallTime, may_lower: bool) -> Self {
        Self { fence: found, may_lower, has_checked_values: false, raise_at: now, wait_logged_at: now }
    }

    /// Checks the bound when the cluster's time is known.
    pub(super) fn judge(&mut self, core: &mut Core) -> Result<(), BoundTooHigh> {
        if self.fence > core.wall.after(PERSISTED_AHEAD_MAX) {
            self.lower(core)?;
            self.has_checked_values = false;
        }
        if !std::mem::replace(&mut self.has_checked_values, true) && core.shared.mirror.is_none() {
            self.check_values(core);
        }
        Ok(())
    }

    /// Has the node recover if its saved versions are beyond the bound, which was lowered now or by an earlier process:
    /// no write could replace them. The recovery lowers them, when it has merged the cells of all replicas.
    fn check_values(&self, core: &Core) {
        seeded_bug!(VersionsLeftAhead => return);
        let Shared { saving, store, .. } = &*core.shared;
        let kept = saving.kept();
        let (KeptValues::Most(owners) | KeptValues::All(owners)) = kept else { return };
        if !store
            .loading()
            .has_versions_above(Stamp::last_of(self.fence.max(core.wall).after(VERSION_AHEAD_MIN)))
        {
            return;
        }
        tracing::warn!(
            "saved values have versions of a clock that was ahead: they are lowered when all their replicas are back"
        );
        saving.set_loaded(KeptValues::Most(owners), saving.loaded_group.load(Ordering::Relaxed));
        let doubt = saving.doubt().unwrap_or_default();
        let is_whole = doubt.is_whole || matches!(kept, KeptValues::All(_));
        saving.set_doubt(Doubt { is_ahead_since: Some(core.wall), is_whole, ..doubt });
    }

    fn lower(&mut self, core: &mut Core) -> Result<(), BoundTooHigh> {
        let ahead_s = (self.fence.0 - core.wall.0) / 1000;
        if !self.may_lower {
            return Err(BoundTooHigh { ahead_s });
        }
        tracing::warn!(
            "the clock bound was {ahead_s} s ahead of the time that the cluster uses: --lower-clock-bound sets it to \
             now"
        );
        self.fence = core.wall;
        core.metadata.clock_bound = core.wall;
        core.time.resume(core.wall);
        Ok(())
    }

    /// Raises the bound on disk if versions come close to it.
    pub(super) fn raise(&mut self, core: &mut Core, now: Timestamp) -> io::Result<()> {
        if !core.knows_time {
            return Ok(());
        }
        let latest = core.cluster.wanted_clock_bound();
        if let Some(bound) = self.next(now, core.wall, latest, core.metadata.clock_bound) {
            let before = std::mem::replace(&mut core.metadata.clock_bound, bound);
            if core.try_persist()? {
                core.cluster.set_clock_bound(bound);
            } else {
                // The node goes on with the old bound: it serves reads, and refuses writes until there is space.
                core.metadata.clock_bound = before;
            }
        }
        Ok(())
    }

    /// The new bound, if `present` should be raised; `latest` is the latest requested version.
    fn next(
        &mut self,
        now: Timestamp,
        wall: WallTime,
        latest: WallTime,
        present: WallTime,
    ) -> Option<WallTime> {
        let wanted = latest.min(wall.after(CLOCK_AHEAD_MAX));
        if now < self.raise_at && wanted <= present {
            return None;
        }
        self.raise_at = now.after(CLOCK_BOUND_INTERVAL);
        // Future versions will not be below the present time.
        let wanted = wanted.max(wall);
        (present < wanted.after(CLOCK_BOUND_NEAR)).then(|| wanted.after(CLOCK_BOUND_AHEAD))
    }

    /// Whether this node may count toward quorums. Before its clock has passed the fence, its refusals would set the
    /// clocks of coordinators ahead, and the other replicas would refuse all their writes.
    pub(super) fn is_fence_past(&mut self, core: &Core, now: Timestamp) -> bool {
        self.log_wait(now, Duration::from_millis(self.fence.0.saturating_sub(core.wall.0)));
        core.wall > self.fence
    }

    /// Logs from time to time how long this node still waits for its clock.
    pub(super) fn log_wait(&mut self, now: Timestamp, left: Duration) {
        if now >= self.wait_logged_at && left >= WAIT_LOGGED_MIN {
            self.wait_logged_at = now.after(WAIT_LOG_INTERVAL);
            tracing::info!(
                "this node has recovered, and joins quorums in {:.1} s, when its clock has passed all promises",
                left.as_secs_f64()
            );
        }
    }
}

/// The bound of a node whose control thread has ended, and whose workers may still answer requests.
pub struct FinalBound {
    file: MetadataFile,
    metadata: Metadata,
    /// What earlier processes have used: this one may stop before its clock has passed that.
    fence: WallTime,
    cluster: Arc<ClusterHandle>,
    clock: Clock,
    stepped_ms: i64,
}

impl FinalBound {
    /// `None` if this process has never known the cluster's time, and so has not raised the bound.
    pub(super) fn of(core: Core, bound: &ClockBound) -> Option<Self> {
        let fence = bound.fence;
        let stepped_ms = core.time.stepped_ms();
        let Core { file, metadata, cluster, clock, knows_time, .. } = core;
        knows_time.then_some(Self { file, metadata, fence, cluster, clock, stepped_ms })
    }

    /// Lowers the bound on disk. All workers must have ended without an error, so that no further version is used.
    ///
    /// The workers have reported every version that they issued, promised or stored. A coordinator's clock may be ahead
    /// of this node's, so those can be in the future. The fences of recoveries and of anti-entropy are in the past.
    pub fn lower(mut self) {
        let wall = self.cluster.time.at(self.clock.now(), self.stepped_ms);
        let used = wall.max(self.cluster.wanted_clock_bound()).max(self.fence);
        seeded_bug!(BoundLoweredToOwnClock => let used = wall);
        if used < self.metadata.clock_bound {
            self.metadata.clock_bound = used;
            // Both the old and the new bound are true, and one copy of the file stays intact.
            if let Err(error) = self.file.write(&self.metadata) {
                tracing::warn!("cannot lower the clock bound, so the next start may take longer: {error}");
            }
        }
    }
}

/// Refuses a report that is about another node than its sender, or has an impossible time, which would stay in the log
/// for ever.
pub(super) fn judge_report(
    core: &Core,
    speaker: Option<NodeNumber>,
    node: NodeNumber,
    latest: WallTime,
) -> Result<(), Denial> {
    if speaker != Some(node) {
        return Err(Denial::OutOfBounds(format!(
            "only node {} itself may report which data it has received",
            node.0
        )));
    }
    let wall = core.wall;
    if latest <= wall.after(CLOCK_AHEAD_MAX) {
        return Ok(());
    }
    core.cluster.events.record(ClusterEvent::StampRejected);
    let ahead_s = latest.0.saturating_sub(wall.0) / 1000;
    Err(Denial::OutOfBounds(format!(
        "node {} reports a time {ahead_s} s ahead of the leader's: correct the clock that is wrong",
        node.0
    )))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_bound_follows_the_clock_and_is_raised_at_once_for_a_later_version() {
        let mut bound = ClockBound::new(Timestamp::default(), WallTime(0), false);
        let mut present = WallTime(0);
        let start = WallTime(1_700_000_000_000);
        let mut raised = 0;
        for ms in (0..100_000).step_by(50) {
            let now = Timestamp(ms * 1_000_000);
            let wall = WallTime(start.0 + ms);
            let latest = if ms == 50_050 { wall.after(CLOCK_BOUND_AHEAD * 2) } else { WallTime(0) };
            if let Some(next) = bound.next(now, wall, latest, present) {
                assert!(next > present && next <= wall.max(latest).after(CLOCK_BOUND_AHEAD));
                present = next;
                raised += 1;
            }
            assert!(wall.max(latest) <= present, "a version of {wall:?} or {latest:?} is beyond {present:?}");
        }
        assert!((70..=110).contains(&raised), "{raised} times in 100 s");
    }

    #[test]
    fn no_claim_raises_the_bound_far_beyond_the_clock() {
        let mut bound = ClockBound::new(Timestamp::default(), WallTime(0), false);
        let wall = WallTime(1_700_000_000_000);
        let mut present = WallTime(0);
        for turn in 0..100 {
            let next = bound.next(Timestamp(turn), wall, WallTime(u64::MAX), present);
            assert_eq!(next.is_some(), turn == 0);
            present = next.unwrap_or(present);
        }
        assert_eq!(present, wall.after(CLOCK_AHEAD_MAX).after(CLOCK_BOUND_AHEAD));
    }
}
