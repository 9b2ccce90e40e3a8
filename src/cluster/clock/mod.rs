//! The cluster's time, as one node follows it: the median of the machines' clocks.
//!
//! Invariants: one wrong machine clock moves no node's time. The time in use is slewed towards the median of the
//! machines' clocks (Lundelius Welch and Lynch, "A New Fault-Tolerant Algorithm for Clock Synchronization", 1988). It
//! steps in three cases only: before the node serves, to the time that other nodes use; forward, to the time that most
//! other nodes use, or to one that it has missed at its start; and forward to the machines' time, when the topology log
//! orders it for all nodes or another node uses it already. It reads no clock.
//!
//! A reading of another node's clock is an interval, because the answer took time (Cristian, "Probabilistic Clock
//! Synchronization", 1989). If this node's time lies in the interval, the clocks agree.

mod slewed;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::config::{CLOCK_BOUND_AHEAD, PERSISTED_AHEAD_MAX};
use annulus_core::config::SLEW_SHARE;
use annulus_core::seeded_bug::seeded_bug;
use annulus_core::types::{NodeNumber, Stamp, Timestamp, WallTime};
use annulus_protocol::message::control::ClockReadings;

use slewed::{NANOS_PER_MS, SlewedClock};

/// How long a node's report of its clock is valid.
const CLOCK_KNOWN_MAX: Duration = Duration::from_secs(600);

/// Minimum interval between two steps, as a multiple of that.
const CLOCK_STEP_REST: u32 = 6;

/// A node slews its time back at half the usual rate while another node uses a time that is ahead by more than this.
const SLEW_LEAD_MAX: Duration = Duration::from_millis(250);

/// The clock of a node.
///
/// Clocks are represented by how far they are ahead of this node's monotonic clock, in milliseconds.
#[derive(Debug)]
pub struct ClusterClock {
    slewed: SlewedClock,
    /// How far the time in use has stepped since the node began to serve.
    stepped_ms: i64,
    /// The machine's clock.
    machine_ms: i64,
    /// The clock bound that the node's last process has persisted, also as of the last reading of the machine's clock.
    bound: WallTime,
    bound_ms: i64,
    others: BTreeMap<NodeNumber, Other>,
    /// The nodes whose time in use was considered since this one began to serve.
    considered: BTreeSet<NodeNumber>,
    /// The time ordered by the last clock step in the topology log, and when this node learned of it.
    ordered: WallTime,
    stepped_at: Option<Timestamp>,
    /// Since when most machines have agreed on a time later than the one in use.
    late_since: Option<Timestamp>,
    /// How long they must agree before a step.
    agreed_for: Duration,
}

/// A reading of another node's clocks.
#[derive(Clone, Copy, Debug)]
struct Other {
    reported_at: Timestamp,
    machine: Between,
    /// The time that the node uses; `None` if it does not serve yet.
    in_use: Option<Between>,
}

/// The interval in which another clock lies.
#[derive(Clone, Copy, Debug)]
struct Between {
    least_ms: i64,
    most_ms: i64,
}

impl Between {
    /// Returns the time in the interval that is nearest to `time_ms`.
    fn nearest_to(self, time_ms: i64) -> i64 {
        time_ms.clamp(self.least_ms, self.most_ms)
    }
}

/// Result of comparing the machines' clocks.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Comparison {
    /// They agree.
    #[default]
    Agree,
    /// This machine's clock differs from most others, by so many milliseconds.
    MachineWrong(i64),
    /// Half of the machines disagree with this one, by so many milliseconds.
    Divided(i64),
    /// The machines agree, and are ahead of the time in use by so many milliseconds.
    TimeWrong(i64),
}

impl ClusterClock {
    /// Returns a clock that proposes a step once most machines have agreed on a later time for `agreed_for`.
    #[must_use]
    pub fn new(agreed_for: Duration) -> Self {
        Self {
            slewed: SlewedClock::default(),
            stepped_ms: 0,
            machine_ms: 0,
            bound: WallTime(0),
            bound_ms: 0,
            others: BTreeMap::new(),
            considered: BTreeSet::new(),
            ordered: WallTime(0),
            stepped_at: None,
            late_since: None,
            agreed_for,
        }
    }

    /// Records the persisted clock bound, which shows approximately when the node's last process ended.
    pub const fn resume(&mut self, bound: WallTime) {
        self.bound = bound;
    }

    /// Returns the time in use at `now`, when the machine's clock says `machine`.
    pub fn show(&mut self, now: Timestamp, machine: WallTime) -> WallTime {
        self.machine_ms = ahead_ms(machine, now);
        self.bound_ms = ahead_ms(self.bound, now);
        let target_ms = self.target_ms();
        let used_ms = self.used_ms();
        // If all nodes went back at the same rate, one that is ahead of the others would stay so until they arrive,
        // which can take hours, and they would refuse its versions meanwhile.
        let waits = target_ms < used_ms
            && self.others_in_use().any(|other_ms| other_ms - used_ms > milliseconds(SLEW_LEAD_MAX));
        let target = WallTime(machine.0.saturating_add_signed(target_ms - self.machine_ms));
        self.slewed.show(now, target, if waits { 2 * SLEW_SHARE } else { SLEW_SHARE })
    }

    /// How far the time in use is ahead of monotonic time, in nanoseconds, without the steps of this process.
    #[must_use]
    pub fn slewed_ns(&self) -> u64 {
        let stepped_ns = self.stepped_ms.saturating_mul(NANOS_PER_MS as i64);
        self.slewed.ahead_ns().unwrap_or(0).saturating_add_signed(stepped_ns.saturating_neg())
    }

    /// How far the time in use has stepped since the node began to serve, in milliseconds.
    #[must_use]
    pub const fn stepped_ms(&self) -> i64 {
        self.stepped_ms
    }

    /// How far the machine's clock is ahead of the time in use, in milliseconds.
    #[must_use]
    pub fn machine_ahead_ms(&self) -> i64 {
        self.machine_ms - self.used_ms()
    }

    /// Records the clock readings that a node sent in answer to a request of `asked_at`. Impossible times are ignored.
    pub fn add_readings(
        &mut self,
        node: NodeNumber,
        asked_at: Timestamp,
        reported: ClockReadings,
        now: Timestamp,
    ) {
        let between = |time: WallTime| {
            let possible = time <= Stamp(u64::MAX).wall() && asked_at <= now;
            possible.then(|| Between { least_ms: ahead_ms(time, now), most_ms: ahead_ms(time, asked_at) + 1 })
        };
        if let Some(machine) = between(reported.machine) {
            let in_use = reported.in_use.and_then(between);
            self.others.insert(node, Other { reported_at: now, machine, in_use });
        }
    }

    /// Forgets nodes that are gone, and old readings: monotonic clocks drift apart.
    pub fn forget(&mut self, now: Timestamp, is_node: impl Fn(NodeNumber) -> bool) {
        self.considered.retain(|node| is_node(*node));
        self.others.retain(|node, other| is_node(*node) && now < other.reported_at.after(CLOCK_KNOWN_MAX));
    }

    /// Whether there is a reading of the node's clocks.
    #[must_use]
    pub fn knows(&self, node: NodeNumber) -> bool {
        self.others.contains_key(&node)
    }

    /// Sets the time of a node that does not serve yet: to the time that other nodes use, or to the machines' median.
    pub fn set(&mut self) {
        seeded_bug!(StartsByItsMachine => return);
        // No thread uses the time yet, so this is its start and does not count as a step.
        self.slewed.step(self.first_ms() - self.used_ms());
        seeded_bug!(OutvotedTimeIgnored => self.considered =
            self.others.iter().filter(|(_, other)| other.in_use.is_some()).map(|(node, _)| *node).collect());
    }

    /// Whether a node that does not serve yet must wait for more clocks: the time that it would get is far before its
    /// clock bound, and the clocks of at least half of the machines are not.
    #[must_use]
    pub fn is_undecided(&self) -> bool {
        !self.suits_bound(self.first_ms()) && self.suits_bound(middle(self.machines()).1)
    }

    fn suits_bound(&self, time_ms: i64) -> bool {
        time_ms + milliseconds(PERSISTED_AHEAD_MAX) >= self.bound_ms
    }

    /// The time with which a node would begin to serve.
    fn first_ms(&self) -> i64 {
        // Of two halves of the machines the earlier one is safer, because values that have expired do not come back.
        // But two nodes that restart, one with a clock of yesterday, know that it cannot be earlier than their end.
        let (low_ms, high_ms) = middle(self.machines());
        let ended_ms = self.bound_ms - milliseconds(CLOCK_BOUND_AHEAD);
        let machines_ms = if high_ms - ended_ms < ended_ms - low_ms { high_ms } else { low_ms };
        let in_use: Vec<i64> = self.others_in_use().collect();
        if in_use.is_empty() {
            return machines_ms;
        }
        // A node with a wrong clock may have begun first. It catches up when most others use a later time.
        let is_minority = 2 * in_use.len() <= self.others.len() + 1;
        let (used_ms, _) = middle(in_use);
        let is_wrong = is_minority && !self.suits_bound(used_ms) && self.suits_bound(machines_ms);
        if is_wrong { machines_ms } else { used_ms }
    }

    /// Steps forward to the time of most other nodes if that is ahead by more than the allowed drift, because this
    /// process or its machine was suspended; to a time that it has missed at its start; or to the machines' time if
    /// another node uses that. Returns whether it did.
    pub fn catch_up(&mut self, drift_max: Duration) -> bool {
        let (time_ms, _) = middle(self.others_in_use().chain([self.used_ms()]).collect());
        let time_ms = self.missed_ms(drift_max).map_or(time_ms, |missed_ms| missed_ms.max(time_ms));
        let time_ms = self.pioneer_ms().map_or(time_ms, |pioneer_ms| pioneer_ms.max(time_ms));
        let is_late = time_ms - self.used_ms() > milliseconds(drift_max);
        if is_late {
            self.step_to(time_ms);
        }
        is_late
    }

    /// The latest time that another node uses, but no later than the clocks of this machine and of most machines.
    ///
    /// A node may restart after all clocks were set forward, and begin with the machines' time because it hears no node
    /// that serves. It cannot go back, and the others refuse its versions. If it leads, it orders no step either,
    /// because its own time is right.
    fn pioneer_ms(&self) -> Option<i64> {
        seeded_bug!(NodeAheadLeftAlone => return None);
        let (machines_ms, _) = middle(self.machines());
        Some(self.others_in_use().max()?.min(machines_ms).min(self.machine_ms))
    }

    /// The latest time of the nodes that are on their way back. Each node is considered once.
    ///
    /// Most nodes may restart after all clocks were set back, and begin with the machines' time because they hear no
    /// node that serves, or mostly nodes that have begun so. They would refuse the versions of the nodes that have run
    /// on, for ten times as long as the clocks were wrong by. A node that is ahead because its machine is does not
    /// count.
    fn missed_ms(&mut self, drift_max: Duration) -> Option<i64> {
        seeded_bug!(MissedTimeIgnored => return None);
        let latest_ms = self.used_ms() + milliseconds(PERSISTED_AHEAD_MAX);
        let missed = self.others.iter().filter_map(|(node, other)| {
            let time_ms = other.in_use.filter(|_| self.considered.insert(*node))?.least_ms;
            let goes_back = time_ms - other.machine.least_ms > milliseconds(drift_max);
            (goes_back && time_ms <= latest_ms).then_some(time_ms)
        });
        missed.max()
    }

    /// Steps forward to `ordered`, the time of the last clock step in the topology log, but no further than the time of
    /// most machines. Returns whether it did. All nodes step to the same time, whenever they learn of it; an old step
    /// has no effect.
    pub fn follow(&mut self, now: Timestamp, ordered: WallTime) -> bool {
        if std::mem::replace(&mut self.ordered, ordered) == ordered {
            return false;
        }
        self.stepped_at = Some(now);
        self.late_since = None;
        let ordered_ms = ahead_ms(ordered, now).min(self.target_ms());
        let is_late = ordered_ms > self.used_ms();
        if is_late {
            self.step_to(ordered_ms);
        }
        is_late
    }

    /// Returns the time to which all nodes should step forward, if they should: the machines of most `active` nodes
    /// (`None` is this one) have agreed for a while on a time that is ahead by more than the allowed drift.
    pub fn wants_step(
        &mut self,
        now: Timestamp,
        drift_max: Duration,
        active: &[Option<NodeNumber>],
    ) -> Option<WallTime> {
        let target_ms = self.target_ms();
        let drift_ms = milliseconds(drift_max);
        let agrees = |node: &&Option<NodeNumber>| {
            let machine_ms = match node {
                None => Some(self.machine_ms),
                Some(node) => self.others.get(node).map(|other| other.machine.nearest_to(target_ms)),
            };
            machine_ms.is_some_and(|machine_ms| (machine_ms - target_ms).abs() <= drift_ms)
        };
        let agree = active.iter().filter(agrees).count() > active.len() / 2;
        if !agree || target_ms - self.used_ms() <= drift_ms {
            self.late_since = None;
            return None;
        }
        let since = *self.late_since.get_or_insert(now);
        let rested = self.stepped_at.is_none_or(|at| now >= at.after(self.agreed_for * CLOCK_STEP_REST));
        let now_ms = (now.0 / NANOS_PER_MS) as i64;
        let wanted = WallTime(u64::try_from(target_ms + now_ms).unwrap_or(0));
        (rested && now >= since.after(self.agreed_for)).then_some(wanted)
    }

    /// Compares the machines' clocks. Differences within the allowed drift are ignored.
    #[must_use]
    pub fn compare(&self, drift_max: Duration) -> Comparison {
        let drift_ms = milliseconds(drift_max);
        let (low_ms, high_ms) = middle(self.machines());
        let [from_low, from_high] = [low_ms, high_ms].map(|time_ms| self.machine_ms - time_ms);
        let late_ms = self.target_ms() - self.used_ms();
        match (from_low.abs() > drift_ms, from_high.abs() > drift_ms) {
            (true, true) if from_low.abs() < from_high.abs() => Comparison::MachineWrong(from_low),
            (true, true) => Comparison::MachineWrong(from_high),
            (true, false) => Comparison::Divided(from_low),
            (false, true) => Comparison::Divided(from_high),
            (false, false) if late_ms.abs() > drift_ms => Comparison::TimeWrong(late_ms),
            (false, false) => Comparison::Agree,
        }
    }

    /// The time in use.
    fn used_ms(&self) -> i64 {
        let ahead_ms = self.slewed.ahead_ns().map(|ahead_ns| (ahead_ns / NANOS_PER_MS) as i64);
        ahead_ms.unwrap_or(self.machine_ms)
    }

    /// The time that the time in use is slewed towards. If two halves of the machines disagree, nodes stay together.
    fn target_ms(&self) -> i64 {
        let (low_ms, high_ms) = middle(self.machines());
        let (used_ms, _) = middle(self.others_in_use().chain([self.used_ms()]).collect());
        used_ms.clamp(low_ms, high_ms)
    }

    /// The clocks of all machines.
    fn machines(&self) -> Vec<i64> {
        let others = self.others.values().map(|other| other.machine.nearest_to(self.machine_ms));
        others.chain([self.machine_ms]).collect()
    }

    /// The times that other nodes use.
    fn others_in_use(&self) -> impl Iterator<Item = i64> {
        let used_ms = self.used_ms();
        self.others.values().filter_map(move |other| other.in_use.map(|time| time.nearest_to(used_ms)))
    }

    fn step_to(&mut self, time_ms: i64) {
        let by_ms = time_ms - self.used_ms();
        self.stepped_ms += by_ms;
        self.slewed.step(by_ms);
    }
}

/// The lower and the upper median; the same one where there is an odd number.
fn middle(mut times: Vec<i64>) -> (i64, i64) {
    times.sort_unstable();
    (times[(times.len() - 1) / 2], times[times.len() / 2])
}

/// How far a wall time is ahead of monotonic time.
fn ahead_ms(wall: WallTime, at: Timestamp) -> i64 {
    i64::try_from(wall.0).unwrap_or(i64::MAX) - (at.0 / NANOS_PER_MS) as i64
}

fn milliseconds(duration: Duration) -> i64 {
    i64::try_from(duration.as_millis()).unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests;
