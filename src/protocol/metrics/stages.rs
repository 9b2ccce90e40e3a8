//! Latencies of requests by operation, consistency level and stage.
//!
//! Invariant: except for `Local`, which is a part of `Replicas`, the stages follow each other without a gap, so their
//! sum is the latency of the request. Times are taken per batch, not per request.

use super::latencies::Latencies;
use annulus_core::types::Level;

/// A stage of a replicated request.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[repr(usize)]
pub enum Stage {
    /// From reading the request until it is sent to its replicas: it waits for earlier requests.
    Queue,
    /// The time that the local replica took for the batch, if it was asked.
    Local,
    /// From sending the request to its replicas until the level is met, without `Disk`.
    Replicas,
    /// The time in which the answer of the local replica waited until changes were saved, if it did.
    Disk,
    /// From then until the reply is written to the socket.
    Flush,
}

impl Stage {
    /// All of them.
    pub const ALL: [Self; 5] = [Self::Queue, Self::Local, Self::Replicas, Self::Disk, Self::Flush];

    /// The name in metrics.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Queue => "queue",
            Self::Local => "local",
            Self::Replicas => "replicas",
            Self::Disk => "disk",
            Self::Flush => "flush",
        }
    }
}

/// The stages of one request, in nanoseconds.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Timing {
    /// See [`Stage::Queue`].
    pub queue_ns: u64,
    /// See [`Stage::Local`]; 0 if the local replica was not asked.
    pub local_ns: u64,
    /// See [`Stage::Replicas`].
    pub replicas_ns: u64,
    /// See [`Stage::Disk`]; 0 if nothing waited.
    pub disk_ns: u64,
    /// See [`Stage::Flush`].
    pub flush_ns: u64,
}

impl Timing {
    pub(super) const fn total_ns(&self) -> u64 {
        self.queue_ns + self.replicas_ns + self.disk_ns + self.flush_ns
    }
}

/// Latencies of one operation at one level.
#[derive(Clone, Debug, Default)]
pub struct Stages {
    latencies: [Latencies; Stage::ALL.len()],
}

impl Stages {
    /// The latencies of one stage.
    #[must_use]
    pub fn of(&self, stage: Stage) -> &Latencies {
        &self.latencies[stage as usize]
    }

    fn record_many(&mut self, timing: &Timing, count: u64) {
        let Timing { queue_ns, local_ns, replicas_ns, disk_ns, flush_ns } = *timing;
        self.latencies[Stage::Queue as usize].record_many(queue_ns, count);
        if local_ns > 0 {
            self.latencies[Stage::Local as usize].record_many(local_ns, count);
        }
        self.latencies[Stage::Replicas as usize].record_many(replicas_ns, count);
        if disk_ns > 0 {
            self.latencies[Stage::Disk as usize].record_many(disk_ns, count);
        }
        self.latencies[Stage::Flush as usize].record_many(flush_ns, count);
    }

    fn merge(&mut self, other: &Self) {
        for (ours, theirs) in self.latencies.iter_mut().zip(&other.latencies) {
            ours.merge(theirs);
        }
    }
}

/// The stages of those requests of an operation that have no level, and whose replies have waited.
#[derive(Clone, Debug, Default)]
pub(super) struct Waits {
    total: Latencies,
    execution: Latencies,
    replicas: Latencies,
    disk: Latencies,
}

impl Waits {
    pub(super) fn record_many(&mut self, timing: &Timing, count: u64) {
        let replicas_ns = timing.replicas_ns.saturating_sub(timing.local_ns);
        self.total.record_many(timing.total_ns(), count);
        self.execution.record_many(timing.total_ns() - replicas_ns - timing.disk_ns, count);
        if replicas_ns > 0 {
            self.replicas.record_many(replicas_ns, count);
        }
        self.disk.record_many(timing.disk_ns, count);
    }

    pub(super) fn merge(&mut self, other: &Self) {
        self.total.merge(&other.total);
        self.execution.merge(&other.execution);
        self.replicas.merge(&other.replicas);
        self.disk.merge(&other.disk);
    }

    /// The named stages of `all` requests, or none if none has waited. The others have only an execution.
    pub(super) fn stages(&self, all: &Latencies) -> Vec<(&'static str, Latencies)> {
        if self.total.count() == 0 {
            return Vec::new();
        }
        let mut execution = all.without(&self.total);
        execution.merge(&self.execution);
        let waits = [(Stage::Disk, &self.disk), (Stage::Replicas, &self.replicas)];
        let waits = waits.into_iter().filter(|(_, it)| it.count() > 0);
        waits.map(|(stage, it)| (stage.name(), it.clone())).chain([("execution", execution)]).collect()
    }
}

/// Latencies of all operations at all levels. One that never happened takes only a pointer.
#[derive(Clone, Debug)]
pub struct LeveledStages {
    by_operation: Vec<[Option<Box<Stages>>; Level::ALL.len()]>,
}

impl LeveledStages {
    pub(super) fn new(operations: usize) -> Self {
        Self { by_operation: (0..operations).map(|_| Default::default()).collect() }
    }

    #[inline]
    pub(super) fn record_many(&mut self, operation: u16, level: Level, timing: &Timing, count: u64) {
        let stages = &mut self.by_operation[usize::from(operation)][level as usize];
        stages.get_or_insert_default().record_many(timing, count);
    }

    /// Records requests that the local replica answered at once, in a turn of this duration.
    pub(super) fn record_local(&mut self, operation: u16, level: Level, elapsed_ns: u64, count: u64) {
        let stages = self.by_operation[usize::from(operation)][level as usize].get_or_insert_default();
        for (stage, ns) in
            [(Stage::Queue, 0), (Stage::Local, elapsed_ns), (Stage::Replicas, elapsed_ns), (Stage::Flush, 0)]
        {
            stages.latencies[stage as usize].record_many(ns, count);
        }
    }

    pub(super) fn merge(&mut self, other: &Self) {
        for (ours, theirs) in self.by_operation.iter_mut().flatten().zip(other.by_operation.iter().flatten())
        {
            if let Some(theirs) = theirs {
                ours.get_or_insert_default().merge(theirs);
            }
        }
    }

    /// The non-empty ones, with operation and level.
    pub fn iter(&self) -> impl Iterator<Item = (usize, Level, &Stages)> {
        let levels = |(operation, stages): (usize, _)| {
            let stages: &[Option<Box<Stages>>; Level::ALL.len()] = stages;
            let each = Level::ALL.into_iter().zip(stages);
            each.filter_map(move |(level, stages)| Some((operation, level, stages.as_deref()?)))
        };
        self.by_operation.iter().enumerate().flat_map(levels)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stages_are_kept_apart_by_operation_and_level_and_merged_as_histograms() {
        let timing =
            |queue_ns, local_ns| Timing { queue_ns, local_ns, replicas_ns: 5_000, disk_ns: 0, flush_ns: 70 };
        let mut ours = LeveledStages::new(3);
        let mut theirs = LeveledStages::new(3);
        ours.record_many(1, Level::Quorum, &timing(100, 0), 1);
        theirs.record_many(1, Level::Quorum, &timing(100_000, 900), 1);
        theirs.record_many(1, Level::One, &timing(7, 7), 1);
        theirs.record_many(2, Level::All, &timing(7, 7), 1);
        ours.merge(&theirs);
        let found: Vec<_> = ours.iter().map(|(operation, level, _)| (operation, level)).collect();
        assert_eq!(found, [(1, Level::One), (1, Level::Quorum), (2, Level::All)]);
        let (.., stages) = ours.iter().nth(1).expect("just seen");
        let counts = Stage::ALL.map(|stage| stages.of(stage).count());
        assert_eq!(counts, [2, 1, 2, 0, 2], "the local replica was asked once");
        assert!(stages.of(Stage::Queue).max_ns() >= 99_000);
        assert!(stages.of(Stage::Queue).at_quantile_ns(0.5) < 110);
    }
}
