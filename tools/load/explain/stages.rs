//! The stages of a request, and sums of time by stage.

use std::ops::{AddAssign, Index, IndexMut, Sub};

use crate::report::Stages;

/// A stage; [`Stages`] describes them.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Stage {
    Generator,
    Socket,
    Queue,
    Execution,
    Contention,
    Replicas,
    Disk,
    Reply,
    Unexplained,
}

impl Stage {
    const ON_NODE: [Self; 6] =
        [Self::Queue, Self::Execution, Self::Contention, Self::Replicas, Self::Disk, Self::Reply];
}

/// Nanoseconds by stage.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(super) struct StageTimes([i64; 9]);

impl StageTimes {
    /// Moves up to `most` nanoseconds to another stage.
    pub(super) fn shift(&mut self, from: Stage, to: Stage, most: i64) {
        let moved = self[from].min(most).max(0);
        self[from] -= moved;
        self[to] += moved;
    }

    pub(super) fn sum(&self) -> i64 {
        self.0.iter().sum()
    }

    pub(super) fn longest(&self) -> Stage {
        Stage::ON_NODE
            .into_iter()
            .chain([Stage::Generator, Stage::Socket, Stage::Unexplained])
            .max_by_key(|stage| self[*stage])
            .unwrap_or(Stage::Unexplained)
    }

    /// The time that a node has accounted for.
    pub(super) fn on_node(&self) -> i64 {
        Stage::ON_NODE.into_iter().map(|stage| self[stage]).sum()
    }

    /// The means, if these are the sums of `count` requests.
    pub(super) fn mean_us(self, count: f64) -> Stages {
        let [generator, socket, queue, execution, contention, replicas, disk, reply, unexplained] =
            self.0.map(|ns| (ns as f64 / count).round() / 1e3);
        Stages { generator, socket, queue, execution, contention, replicas, disk, reply, unexplained }
    }

    pub(super) fn scaled(self, factor: f64) -> Self {
        Self(self.0.map(|ns| (ns as f64 * factor) as i64))
    }
}

impl Index<Stage> for StageTimes {
    type Output = i64;

    fn index(&self, stage: Stage) -> &i64 {
        &self.0[stage as usize]
    }
}

impl IndexMut<Stage> for StageTimes {
    fn index_mut(&mut self, stage: Stage) -> &mut i64 {
        &mut self.0[stage as usize]
    }
}

impl AddAssign for StageTimes {
    fn add_assign(&mut self, other: Self) {
        self.0 = std::array::from_fn(|stage| self.0[stage].saturating_add(other.0[stage]));
    }
}

impl Sub for StageTimes {
    type Output = Self;

    fn sub(self, other: Self) -> Self {
        Self(std::array::from_fn(|stage| self.0[stage] - other.0[stage]))
    }
}
