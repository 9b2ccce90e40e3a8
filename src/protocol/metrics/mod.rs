//! Counters and latencies of one worker, merged on demand.
//!
//! Invariant: a recorder belongs to one thread, so recording needs no lock and no atomic. Histograms are merged, and
//! percentiles are computed from the result, never averaged. Operations have numbers; their names are defined
//! elsewhere.

mod error_codes;
mod latencies;
mod proxied;
mod rate;
mod stages;
mod wait_times;

use std::borrow::Cow;

use self::stages::Waits;
use std::collections::BTreeSet;

use annulus_core::types::{Level, Timestamp};

pub use latencies::Latencies;
pub use proxied::ProxiedRequests;
use rate::Rate;
pub(crate) use stages::LeveledStages;
pub use stages::{Stage, Timing};
pub use wait_times::{WaitHistogram, WaitTimes};

/// The kind of an error reply.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[repr(usize)]
pub enum ErrorKind {
    /// The request is malformed.
    Protocol,
    /// The command is unknown, or its arguments are invalid.
    Command,
    /// The key's value or state does not allow it.
    State,
    /// A key or value is too long.
    TooLarge,
    /// The memory limit.
    OutOfMemory,
    /// Too many connections, operations or buffered bytes.
    Overloaded,
    /// Too few replicas are reachable; nothing was changed.
    Unavailable,
    /// The outcome is unknown.
    Unknown,
}

impl ErrorKind {
    /// All kinds, in the order of their counters.
    pub const ALL: [Self; 8] = [
        Self::Protocol,
        Self::Command,
        Self::State,
        Self::TooLarge,
        Self::OutOfMemory,
        Self::Overloaded,
        Self::Unavailable,
        Self::Unknown,
    ];

    /// The name in metrics.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Protocol => "protocol",
            Self::Command => "command",
            Self::State => "state",
            Self::TooLarge => "too_large",
            Self::OutOfMemory => "out_of_memory",
            Self::Overloaded => "overloaded",
            Self::Unavailable => "unavailable",
            Self::Unknown => "unknown",
        }
    }

    /// Whether such a request was refused before any key was accessed.
    const fn is_rejection(self) -> bool {
        use ErrorKind::{Command, OutOfMemory, Overloaded, TooLarge, Unavailable};
        matches!(self, Command | TooLarge | OutOfMemory | Overloaded | Unavailable)
    }

    /// The error code in RESP.
    #[must_use]
    pub const fn code(self) -> &'static str {
        match self {
            Self::Protocol | Self::Command | Self::State | Self::TooLarge => "ERR",
            Self::OutOfMemory => "OOM",
            Self::Overloaded => "OVERLOADED",
            Self::Unavailable => "UNAVAILABLE",
            Self::Unknown => "TIMEOUT",
        }
    }
}

/// Counters and latencies of one operation.
#[derive(Clone, Debug, Default)]
pub struct Operation {
    /// Requests answered.
    pub count: u64,
    /// Requests answered with an error.
    pub errors: u64,
    /// Requests refused before any key was accessed.
    pub rejections: u64,
    /// Time from the arrival of a request, as far as its worker knows that, until the reply was written to the socket:
    /// at each level, and last of requests without one.
    latencies: [Latencies; Level::ALL.len() + 1],
    /// Requests of the present turn, whose latency is not recorded yet.
    pending: u32,
    /// Those of them that the local replica answered at once.
    pending_at_one: u32,
    /// Those of both whose replies did not wait for the disk, if the node saves its values.
    sent: (u32, u32),
    waits: Waits,
}

/// Requests of one operation whose replies wait for the disk together.
#[derive(Clone, Copy, Debug)]
pub struct PendingRequests {
    /// The index under which the operation is counted.
    pub operation: u16,
    /// Number of requests.
    pub count: u32,
    /// Those of them at level `one`.
    pub at_one: u32,
}

impl Operation {
    /// The latencies at each level at which there were requests; `None` stands for those without a level.
    pub fn latencies_by_level(&self) -> impl Iterator<Item = (Option<Level>, &Latencies)> {
        let levels = Level::ALL.into_iter().map(Some).chain([None]);
        levels.zip(&self.latencies).filter(|(_, latencies)| latencies.count() > 0)
    }

    /// The stages of the requests without a level, by name, if any reply has waited. They add up to their latency.
    #[must_use]
    pub fn stages_without_level(&self) -> Vec<(&'static str, Latencies)> {
        self.waits.stages(&self.latencies[Level::ALL.len()])
    }

    /// The latencies of all requests.
    #[must_use]
    pub fn latencies(&self) -> Cow<'_, Latencies> {
        let mut levels = self.latencies_by_level().map(|(_, latencies)| latencies);
        let first = levels.next().unwrap_or(&self.latencies[0]);
        levels.fold(Cow::Borrowed(first), |mut all, latencies| {
            all.to_mut().merge(latencies);
            all
        })
    }

    #[inline]
    fn record_many(&mut self, level: Option<Level>, elapsed_ns: u64, count: u64) {
        let place = level.map_or(Level::ALL.len(), |level| level as usize);
        self.latencies[place].record_many(elapsed_ns, count);
    }

    fn merge(&mut self, other: &Self) {
        self.count += other.count;
        self.errors += other.errors;
        self.rejections += other.rejections;
        self.waits.merge(&other.waits);
        for (ours, theirs) in self.latencies.iter_mut().zip(&other.latencies) {
            ours.merge(theirs);
        }
    }
}

/// Totals of a worker.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Totals {
    /// Connections accepted.
    pub connections_accepted: u64,
    /// Connections refused because of the limit.
    pub connections_refused: u64,
    /// Connections that this worker accepted and another serves.
    pub connections_handed_over: u64,
    /// Busy connections that were passed to a less loaded worker.
    pub connections_moved: u64,
    /// Connections closed because of a timeout.
    pub connections_timed_out: u64,
    /// Connections closed because the buffers were full, or because their clients did not read.
    pub connections_cut: u64,
    /// Failed authentications.
    pub wrong_passwords: u64,
    /// Connections closed because they spoke another protocol, such as TLS or HTTP.
    pub foreign_connections: u64,
    /// Bytes read from clients.
    pub bytes_read: u64,
    /// Bytes written to clients.
    pub bytes_written: u64,
    /// Reads of existing keys.
    pub hits: u64,
    /// Reads of missing keys.
    pub misses: u64,
    /// Keys removed because they had expired.
    pub expired: u64,
    /// Turns of the event loop.
    pub turns: u64,
    /// Buffered bytes of all connections, in both directions: a gauge.
    pub buffered_bytes: u64,
    /// Commands that continue over several turns: a gauge.
    pub unfinished_commands: u64,
    /// Operations of clients that wait for replicas: a gauge.
    pub operations_under_way: u64,
    /// Requests per second, measured over the last one to two seconds: a gauge.
    pub requests_per_second: u64,
    /// Bytes read from clients and written to them per second, measured likewise: gauges.
    pub bytes_per_second: [u64; 2],
}

/// Which histograms a copy of a recorder has. They take much more memory than its counters.
#[derive(Default)]
pub struct Histograms {
    /// Those of all operations, of turns, of waits and of proxied requests.
    pub all: bool,
    /// Those of the operations with these numbers.
    pub operations: BTreeSet<usize>,
    /// Those of the stages of replicated requests.
    pub stages: bool,
}

impl Histograms {
    /// All of them, but for the stages.
    pub const OF_REQUESTS: Self = Self { all: true, operations: BTreeSet::new(), stages: false };
}

/// Counters and histograms of one worker, or of several that were merged.
#[derive(Debug)]
pub struct Recorder {
    operations: Vec<Operation>,
    errors: [u64; ErrorKind::ALL.len()],
    /// The codes of those errors.
    pub codes: error_codes::ErrorCodes,
    touched: Vec<u16>,
    rate: Rate,
    byte_rates: [Rate; 2],
    /// The writes that [`Self::take_new_writes`] has returned.
    writes_taken: u64,
    /// The totals.
    pub totals: Totals,
    /// Time from the start of each turn until its last reply was written.
    pub turns: Latencies,
    /// Latencies of replicated requests by stage.
    pub stages: LeveledStages,
    /// How long requests have waited, and for what.
    pub wait_times: WaitTimes,
    /// The requests that were passed on to another node.
    pub proxied: ProxiedRequests,
    /// Counters of other parts of a worker. All workers have the same names in the same order.
    pub counters: Vec<(&'static str, u64)>,
}

impl Recorder {
    /// Counts a lookup as a hit or a miss.
    #[inline(always)]
    pub fn found(&mut self, found: bool) {
        self.totals.hits += u64::from(found);
        self.totals.misses += u64::from(!found);
    }

    /// Returns a recorder for `operations` operations.
    #[must_use]
    pub fn new(operations: usize) -> Self {
        Self {
            operations: vec![Operation::default(); operations],
            errors: [0; ErrorKind::ALL.len()],
            codes: error_codes::ErrorCodes::default(),
            touched: Vec::with_capacity(operations),
            rate: Rate::default(),
            byte_rates: Default::default(),
            writes_taken: 0,
            totals: Totals::default(),
            turns: Latencies::default(),
            stages: LeveledStages::new(operations),
            wait_times: WaitTimes::default(),
            proxied: ProxiedRequests::default(),
            counters: Vec::new(),
        }
    }

    /// Returns a copy of the counters, with the histograms that are `wanted`.
    #[must_use]
    pub fn copy(&self, wanted: &Histograms) -> Self {
        let stages = if wanted.stages { self.stages.clone() } else { LeveledStages::new(0) };
        let turns = if wanted.all { self.turns.clone() } else { Latencies::default() };
        let copy = |(number, operation): (usize, &Operation)| {
            let Operation { count, errors, rejections, .. } = *operation;
            match wanted.all || wanted.operations.contains(&number) {
                true => operation.clone(),
                false => Operation { count, errors, rejections, ..Operation::default() },
            }
        };
        let Self { ref operations, errors, totals, ref counters, .. } = *self;
        let operations = operations.iter().enumerate().map(copy).collect();
        let counters = counters.clone();
        Self {
            operations,
            errors,
            codes: self.codes.clone(),
            touched: Vec::new(),
            rate: Rate::default(),
            byte_rates: Default::default(),
            writes_taken: 0,
            totals,
            turns,
            stages,
            wait_times: if wanted.all { self.wait_times.clone() } else { WaitTimes::default() },
            proxied: self.proxied.copy(wanted.all),
            counters,
        }
    }

    /// Counts a request of the present turn; its latency is recorded when the turn ends.
    #[inline]
    pub fn count(&mut self, operation: u16) {
        let entry = &mut self.operations[usize::from(operation)];
        if entry.pending == 0 {
            self.touched.push(operation);
        }
        entry.pending += 1;
    }

    /// The same for a request at level `one` that the local replica answered at once.
    #[inline]
    pub fn count_at_one(&mut self, operation: u16) {
        self.count(operation);
        self.operations[usize::from(operation)].pending_at_one += 1;
    }

    /// Moves a request of the present turn from the operation `counted` to `operation`.
    pub fn recount(&mut self, counted: u16, operation: u16) {
        self.uncount(counted);
        self.count(operation);
    }

    /// Takes a request out of the present turn.
    pub fn uncount(&mut self, operation: u16) {
        let entry = &mut self.operations[usize::from(operation)];
        entry.pending = entry.pending.saturating_sub(1);
    }

    /// Records the numbers of requests and of bytes from time to time, to compute their rates.
    pub fn sample_rate(&mut self, now: Timestamp) {
        let Self { rate, byte_rates: [read, written], operations, totals, .. } = self;
        rate.sample(now, || operations.iter().map(|operation| operation.count).sum());
        read.sample(now, || totals.bytes_read);
        written.sample(now, || totals.bytes_written);
    }

    /// The present numbers of bytes per second that are read and written.
    #[must_use]
    pub fn bytes_per_second(&self, now: Timestamp) -> [u64; 2] {
        let [read, written] = &self.byte_rates;
        [read.per_second(now, self.totals.bytes_read), written.per_second(now, self.totals.bytes_written)]
    }

    /// The number of requests since the last call that have not failed, of the operations for which `writes` holds.
    pub fn take_new_writes(&mut self, writes: impl Fn(u16) -> bool) -> u64 {
        let mut all = 0;
        for (number, counts) in self.operations.iter().enumerate() {
            let begun = counts.count + u64::from(counts.pending);
            if begun > counts.errors && writes(number as u16) {
                all += begun - counts.errors;
            }
        }
        // Requests are not counted while they wait for the disk, so the sum can fall for a moment.
        let new = u64::saturating_sub(all, self.writes_taken);
        self.writes_taken += new;
        new
    }

    /// The present number of requests per second.
    #[must_use]
    pub fn requests_per_second(&self, now: Timestamp) -> u64 {
        self.rate.per_second(now, self.requests())
    }

    /// Counts an error, also for `operation` if given.
    #[cold]
    pub fn error(&mut self, kind: ErrorKind, operation: Option<u16>) {
        self.errors[kind as usize] += 1;
        if let Some(operation) = operation {
            let entry = &mut self.operations[usize::from(operation)];
            entry.errors += 1;
            entry.rejections += u64::from(kind.is_rejection());
        }
    }

    /// The same for an error whose reply in RESP is at hand.
    #[cold]
    pub fn error_reply(&mut self, kind: ErrorKind, operation: Option<u16>, reply: &[u8]) {
        self.error(kind, operation);
        self.codes.record(kind, reply);
    }

    /// Ends a turn: records `elapsed_ns` as the latency of its requests.
    #[inline]
    pub fn finish_turn(&mut self, elapsed_ns: u64) {
        while let Some(operation) = self.touched.pop() {
            let entry = &mut self.operations[usize::from(operation)];
            let count = u64::from(std::mem::take(&mut entry.pending));
            entry.count += count;
            entry.sent = (0, 0);
            let at_one = u64::from(std::mem::take(&mut entry.pending_at_one)).min(count);
            if count > at_one {
                entry.record_many(None, elapsed_ns, count - at_one);
            }
            if at_one > 0 {
                entry.record_many(Some(Level::One), elapsed_ns, at_one);
                self.stages.record_local(operation, Level::One, elapsed_ns, at_one);
            }
        }
    }

    /// Records that the requests which were counted so far in this turn do not wait for the disk.
    pub fn record_sent(&mut self) {
        for operation in &self.touched {
            let entry = &mut self.operations[usize::from(*operation)];
            entry.sent = (entry.pending, entry.pending_at_one);
        }
    }

    /// Takes the requests out of the turn that were counted since: their latency ends when the disk has their changes.
    pub fn take_held(&mut self, mut held: impl FnMut(PendingRequests)) {
        self.touched.retain(|&operation| {
            let entry = &mut self.operations[usize::from(operation)];
            let count = entry.pending - entry.sent.0;
            let at_one = entry.pending_at_one - entry.sent.1;
            (entry.pending, entry.pending_at_one) = entry.sent;
            if count > 0 {
                held(PendingRequests { operation, count, at_one });
            }
            entry.pending > 0
        });
    }

    /// Records the latency of such requests.
    pub fn record_pending(
        &mut self,
        PendingRequests { operation, count, at_one }: PendingRequests,
        timing: &Timing,
    ) {
        let without_level = u64::from(count.saturating_sub(at_one));
        if without_level > 0 {
            self.record_many(operation, None, timing, without_level);
            self.operations[usize::from(operation)].waits.record_many(timing, without_level);
        }
        if at_one > 0 {
            self.record_many(operation, Some(Level::One), timing, at_one.into());
        }
    }

    /// Records the duration of a turn.
    #[inline]
    pub fn record_turn(&mut self, elapsed_ns: u64) {
        self.turns.record_many(elapsed_ns, 1);
    }

    /// Records `count` requests with the same latency, and their stages if they have a level.
    pub fn record_many(&mut self, operation: u16, level: Option<Level>, timing: &Timing, count: u64) {
        let entry = &mut self.operations[usize::from(operation)];
        entry.count += count;
        entry.record_many(level, timing.total_ns(), count);
        if let Some(level) = level {
            self.stages.record_many(operation, level, timing, count);
        }
    }

    /// Adds another recorder.
    pub fn merge(&mut self, other: &Self) {
        for (ours, theirs) in self.operations.iter_mut().zip(&other.operations) {
            ours.merge(theirs);
        }
        for (ours, theirs) in self.errors.iter_mut().zip(other.errors) {
            *ours += theirs;
        }
        self.codes.merge(&other.codes);
        let ours = &mut self.totals;
        let theirs = other.totals;
        ours.connections_accepted += theirs.connections_accepted;
        ours.connections_refused += theirs.connections_refused;
        ours.connections_handed_over += theirs.connections_handed_over;
        ours.connections_moved += theirs.connections_moved;
        ours.connections_timed_out += theirs.connections_timed_out;
        ours.connections_cut += theirs.connections_cut;
        ours.wrong_passwords += theirs.wrong_passwords;
        ours.foreign_connections += theirs.foreign_connections;
        ours.bytes_read += theirs.bytes_read;
        ours.bytes_written += theirs.bytes_written;
        ours.hits += theirs.hits;
        ours.misses += theirs.misses;
        ours.expired += theirs.expired;
        ours.turns += theirs.turns;
        ours.buffered_bytes += theirs.buffered_bytes;
        ours.unfinished_commands += theirs.unfinished_commands;
        ours.operations_under_way += theirs.operations_under_way;
        ours.requests_per_second += theirs.requests_per_second;
        ours.bytes_per_second = [0, 1].map(|way| ours.bytes_per_second[way] + theirs.bytes_per_second[way]);
        self.turns.merge(&other.turns);
        self.stages.merge(&other.stages);
        self.wait_times.merge(&other.wait_times);
        self.proxied.merge(&other.proxied);
        for ((_, ours), (_, theirs)) in self.counters.iter_mut().zip(&other.counters) {
            *ours += theirs;
        }
    }

    /// The operations, by number.
    #[must_use]
    pub fn operations(&self) -> &[Operation] {
        &self.operations
    }

    /// Number of errors of this kind.
    #[must_use]
    pub fn errors(&self, kind: ErrorKind) -> u64 {
        self.errors[kind as usize]
    }

    /// Number of requests of all operations.
    #[must_use]
    pub fn requests(&self) -> u64 {
        self.operations.iter().map(|operation| operation.count).sum()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_turn_stamps_all_its_requests() {
        let mut recorder = Recorder::new(3);
        recorder.count(1);
        recorder.count(1);
        recorder.count(2);
        assert_eq!(recorder.requests(), 0, "not before the turn ends");
        recorder.finish_turn(1_000);
        assert_eq!(recorder.operations()[1].count, 2);
        assert_eq!(recorder.operations()[0].latencies().at_quantile_ns(0.5), 0);
        let p50_ns = recorder.operations()[1].latencies().at_quantile_ns(0.5);
        assert!((990..=1_010).contains(&p50_ns), "{p50_ns}");
    }

    #[test]
    fn only_the_requests_that_waited_for_the_disk_get_its_time() {
        let mut recorder = Recorder::new(2);
        let mut held = Vec::new();
        recorder.count(0);
        recorder.record_sent();
        [0, 1, 1].into_iter().for_each(|operation| recorder.count(operation));
        recorder.take_held(|requests| held.push(requests));
        recorder.count(1);
        recorder.finish_turn(1_000);
        let timing = Timing {
            queue_ns: 0,
            local_ns: 3_000_000,
            replicas_ns: 3_000_000,
            disk_ns: 6_000_000,
            flush_ns: 0,
        };
        held.into_iter().for_each(|requests| recorder.record_pending(requests, &timing));
        for (operation, waited) in recorder.operations().iter().zip([1, 2]) {
            let stages = operation.stages_without_level();
            let counts = Vec::from_iter(stages.iter().map(|(name, it)| (*name, it.count())));
            assert_eq!(counts, [("disk", waited), ("execution", waited + 1)]);
            let sum_ns: u64 = stages.iter().map(|(_, it)| it.total_ns()).sum();
            assert!(sum_ns.abs_diff(operation.latencies().total_ns()) < sum_ns / 100);
            assert_eq!(operation.count, waited + 1);
            assert_eq!(operation.latencies().between(&[2_000, 10_000_000]), [1, waited]);
        }
    }

    #[test]
    fn merging_merges_histograms_not_percentiles() {
        let mut fast = Recorder::new(1);
        let mut slow = Recorder::new(1);
        for _ in 0..98 {
            fast.count(0);
            fast.finish_turn(100);
        }
        for _ in 0..2 {
            slow.count(0);
            slow.finish_turn(1_000_000);
        }
        slow.error(ErrorKind::State, Some(0));
        fast.merge(&slow);
        let merged = &fast.operations()[0];
        assert_eq!((merged.count, merged.errors, fast.errors(ErrorKind::State)), (100, 1, 1));
        assert!(
            merged.latencies().at_quantile_ns(0.5) < 110 && merged.latencies().at_quantile_ns(0.99) > 990_000
        );
    }
}
