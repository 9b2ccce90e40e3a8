//! The time of one connection on its node, divided into stages.
//!
//! Invariant: at each moment a connection is in one stage: that of its oldest unanswered request, unless its worker is
//! absent. A request is charged with the stages of its connection while it is on the node, so one that waits behind
//! another is blamed on what that one waits for. Times are those of the node, and every queue is bounded.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::sync::Arc;

use annulus_core::types::{NodeNumber, Timestamp};
use annulus_protocol::message::trace::{ConnectionStep, Culprit, Work};

use super::stages::{Stage, StageTimes};
use super::traced_nanos;

/// Maximum length of each queue of a connection of this run, and of one that may belong to another client.
const KEPT_MAX: usize = 1 << 17;
const KEPT_UNCLAIMED_MAX: usize = 8;
/// A wait that ends within this time after an absence of the worker, or within half its length, was prolonged by it.
const AFTER_ABSENCE_NS: i64 = 2_000_000;
/// Number of pieces of a request's time in which its replica and its command are looked for.
const CAUSES_MAX: usize = 256;

/// The absences of a worker, in the order of time.
pub(super) type Absences = VecDeque<(Range<i64>, Arc<Culprit>)>;

/// What a piece of time was spent on.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Cause {
    Replica(NodeNumber),
    Absence(Arc<Culprit>),
    Key(String),
}

/// A read that returned the end of a request.
#[derive(Clone, Debug)]
pub(super) struct Read {
    pub(super) at: i64,
    /// Since when the bytes may have waited for the worker.
    pub(super) unseen_since: i64,
}

/// Work or a wait of the connection, which ends at `end`. The disk has the time until `disk_end`.
#[derive(Clone)]
struct Span {
    stage: Stage,
    disk_end: i64,
    end: i64,
    cause: Option<Cause>,
}

/// A time in one stage. `Socket` stands for time in which the node knew of nothing to do for the connection.
struct Piece {
    time: Range<i64>,
    stage: Stage,
    cause: Option<Cause>,
    /// The sums of all earlier pieces.
    before: StageTimes,
}

/// A traced connection.
#[derive(Default)]
pub(super) struct Track {
    pub(super) worker: usize,
    /// Whether it is known to belong to this run.
    pub(super) is_claimed: bool,
    reads: VecDeque<(Range<u64>, Read)>,
    writes: VecDeque<(Range<u64>, Range<i64>)>,
    /// What is not divided into pieces yet, by its beginning and its number.
    spans: BTreeMap<(i64, u64), Span>,
    added: u64,
    pieces: VecDeque<Piece>,
    /// The end of the last piece, and the sums of all.
    divided_until: i64,
    sums: StageTimes,
}

pub(super) fn range(time: &Range<Timestamp>) -> Range<i64> {
    traced_nanos(time.start)..traced_nanos(time.end.max(time.start))
}

/// The entry that has the last byte before `end`; earlier ones are dropped.
fn find<T: Clone>(entries: &mut VecDeque<(Range<u64>, T)>, end: u64) -> Option<T> {
    while entries.pop_front_if(|(bytes, _)| bytes.end < end).is_some() {}
    entries.front().filter(|(bytes, _)| bytes.start < end).map(|(_, entry)| entry.clone())
}

impl Track {
    pub(super) fn add(&mut self, step: ConnectionStep) {
        match step {
            ConnectionStep::Opened { worker, .. } => self.worker = worker,
            ConnectionStep::Read { bytes, at, unseen_ns } => {
                let unseen_since = traced_nanos(Timestamp(at.0.saturating_sub(unseen_ns)));
                self.reads.push_back((bytes, Read { at: traced_nanos(at), unseen_since }));
            }
            ConnectionStep::Wrote { bytes, time } => self.writes.push_back((bytes, range(&time))),
            ConnectionStep::Ran(time) => self.add_span(range(&time), Stage::Execution, 0, None),
            ConnectionStep::Waited { time, disk_ns, replica } => {
                self.add_span(
                    range(&time),
                    Stage::Replicas,
                    traced_nanos(Timestamp(disk_ns)),
                    replica.map(Cause::Replica),
                );
            }
            ConnectionStep::Contended { time, key } => {
                self.add_span(range(&time), Stage::Contention, 0, Some(Cause::Key(key)));
            }
        }
        let most = if self.is_claimed { KEPT_MAX } else { KEPT_UNCLAIMED_MAX };
        self.reads.drain(..self.reads.len().saturating_sub(most));
        self.writes.drain(..self.writes.len().saturating_sub(most));
        if self.spans.len() > 2 * most {
            // Without their reads, the requests that lose a span count as unexplained.
            let lost = self.spans.pop_first().map_or(0, |(_, span)| span.end);
            while self.reads.pop_front_if(|(_, read)| read.at <= lost).is_some() {}
        }
    }

    fn add_span(&mut self, time: Range<i64>, stage: Stage, disk_ns: i64, cause: Option<Cause>) {
        self.added += 1;
        let span = Span { stage, disk_end: time.start + disk_ns, end: time.end, cause };
        self.spans.insert((time.start, self.added), span);
    }

    /// Forgets the requests so far, because a part of the trace is missing.
    pub(super) fn clear(&mut self) {
        *self = Self { worker: self.worker, is_claimed: self.is_claimed, ..Self::default() };
    }

    /// Whether the trace has come as far as the reply that ends at this position.
    pub(super) fn has_reached(&self, reply_end: u64) -> bool {
        self.writes.back().is_some_and(|(bytes, _)| bytes.end >= reply_end)
    }

    /// The read of a request and the write of its reply. Requests are looked up in their order.
    pub(super) fn find(&mut self, request_end: u64, reply_end: u64) -> Option<(Read, Range<i64>)> {
        find(&mut self.reads, request_end).zip(find(&mut self.writes, reply_end))
    }

    /// Divides the time from the arrival of a request to the `write` of its reply. All earlier requests have ended by
    /// then, so the trace has their spans.
    pub(super) fn divide(&mut self, arrival: i64, read: &Read, write: &Range<i64>, absences: &Absences) {
        while self.pieces.pop_front_if(|piece| piece.time.end <= arrival).is_some() {}
        self.pieces.drain(..self.pieces.len().saturating_sub(4 * KEPT_MAX));
        self.divided_until = self.divided_until.max(arrival);
        while let Some((start, span)) = self
            .spans
            .first_key_value()
            .filter(|((at, _), _)| *at < write.start)
            .map(|((at, _), it)| (*at, it.clone()))
        {
            let end = span.end.min(write.start);
            let waits_until = (span.stage != Stage::Execution).then_some(span.end);
            // The earlier requests are answered, so nothing was waited for before this one was read.
            self.fill(start.max(read.at), Stage::Socket, None, None, absences);
            self.fill(span.disk_end.min(end), Stage::Disk, None, waits_until, absences);
            self.fill(end, span.stage, span.cause, waits_until, absences);
            if span.end > write.end {
                break;
            }
            self.spans.pop_first();
        }
        self.fill(read.at, Stage::Socket, None, None, absences);
        self.fill(write.end, Stage::Reply, None, None, absences);
    }

    /// Gives the time until `end` to a stage, except that in which the worker was absent. A wait that would have gone
    /// on anyway, until `waits_until`, keeps that time too.
    fn fill(
        &mut self,
        end: i64,
        stage: Stage,
        cause: Option<Cause>,
        waits_until: Option<i64>,
        absences: &Absences,
    ) {
        if end <= self.divided_until {
            return;
        }
        let first = absences.partition_point(|(time, _)| time.end <= self.divided_until);
        for (time, absence) in absences.range(first..).take_while(|(time, _)| time.start < end) {
            if waits_until
                .is_some_and(|until| until - time.end > AFTER_ABSENCE_NS.max((time.end - time.start) / 2))
            {
                continue;
            }
            self.push(time.start, stage, cause.clone());
            let stage = if absence.work == Work::NotRunning { Stage::Queue } else { Stage::Execution };
            self.push(time.end.min(end), stage, Some(Cause::Absence(Arc::clone(absence))));
        }
        self.push(end, stage, cause);
    }

    fn push(&mut self, end: i64, stage: Stage, cause: Option<Cause>) {
        if end > self.divided_until {
            let time = std::mem::replace(&mut self.divided_until, end)..end;
            let before = self.sums;
            self.sums[stage] += end - time.start;
            self.pieces.push_back(Piece { time, stage, cause, before });
        }
    }

    fn sums_until(&self, at: i64) -> StageTimes {
        let Some(piece) = self.pieces.get(self.pieces.partition_point(|piece| piece.time.end <= at)) else {
            return self.sums;
        };
        let mut sums = piece.before;
        sums[piece.stage] += (at - piece.time.start).max(0);
        sums
    }

    /// The stages of a time that was divided. Whatever the node had nothing to do in is given to `idle`.
    pub(super) fn stages(&self, time: Range<i64>, idle: Stage) -> StageTimes {
        let mut stages = self.sums_until(time.end) - self.sums_until(time.start);
        let known =
            [Stage::Queue, Stage::Execution, Stage::Contention, Stage::Replicas, Stage::Disk, Stage::Reply];
        stages[Stage::Socket] = 0;
        stages[idle] += time.end - time.start - known.map(|stage| stages[stage]).iter().sum::<i64>();
        stages
    }

    /// The causes within a time, each with its nanoseconds, the longest first.
    pub(super) fn causes(&self, time: &Range<i64>) -> Vec<(&Cause, i64)> {
        let first = self.pieces.partition_point(|piece| piece.time.end <= time.start);
        let pieces =
            self.pieces.range(first..).take(CAUSES_MAX).take_while(|piece| piece.time.start < time.end);
        let mut totals: BTreeMap<&Cause, i64> = BTreeMap::new();
        for (cause, piece) in pieces.filter_map(|piece| Some((piece.cause.as_ref()?, &piece.time))) {
            *totals.entry(cause).or_default() += piece.end.min(time.end) - piece.start.max(time.start);
        }
        let mut causes: Vec<_> = totals.into_iter().collect();
        causes.sort_by_key(|(_, ns)| std::cmp::Reverse(*ns));
        causes
    }
}
