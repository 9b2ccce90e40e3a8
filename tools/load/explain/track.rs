//! The time of one connection on its node, divided into stages.
//!
//! Invariant: at each moment a connection is in one stage: that of its oldest unanswered request, unless its worker is
//! absent. A request is charged with the stages of its connection while it is on the node, so one that waits behind
//! another is blamed on what that one waits for. Times are those of the node, and every queue is bounded.
//!
//! The work of the worker counts only while it can have delayed the request: while the request lay unread, in the turn
//! that began a wait for others, and in the turn before the worker saw their answer. In between, the wait counts.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::sync::Arc;

use annulus_core::types::Timestamp;
use annulus_protocol::message::trace::{ConnectionStep, RecordedWait, WaitReason, Work};

use super::activity::Activity;
use super::blame::{Cause, Evidence};
use super::stages::{Stage, StageTimes};
use super::traced_nanos;

/// Maximum length of each queue of a connection of this run, and of one that may belong to another client.
const KEPT_MAX: usize = 1 << 17;
const KEPT_UNCLAIMED_MAX: usize = 8;
/// A wait that ends within this time after an absence of the worker, or within half its length, was prolonged by it.
const AFTER_ABSENCE_NS: i64 = 2_000_000;
/// Number of pieces of a request's time in which its replica and its key are looked for.
const CAUSES_MAX: usize = 256;
/// The evidence of a request is taken at so many moments of its time, so a long request costs no more than a short one.
const MOMENTS: i64 = 64;
/// The samples of a worker are too few to explain a shorter time.
const SAMPLED_NS_MIN: i64 = 1_000_000;
/// If a worker's absences stretch its work more than so many times, they are the cause.
const STRETCH_MAX: usize = 5;

/// The positions at which the primary's count of a proxied connection's bytes begins.
#[derive(Clone, Copy)]
pub(super) struct Proxied {
    pub(super) requests_from: u64,
    pub(super) replies_from: u64,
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
    pub(super) proxied: Option<Proxied>,
    reads: VecDeque<(Range<u64>, Read)>,
    writes: VecDeque<(Range<u64>, Range<i64>)>,
    /// What is not divided into pieces yet, by its beginning and its number.
    spans: BTreeMap<(i64, u64), Span>,
    added: u64,
    /// The waits of its tasks that are not divided yet. They come before the spans of its work, which contain them.
    waits: VecDeque<(Range<i64>, Cause)>,
    /// The large writes behind which its replies have waited for their commit, each with the beginning of that wait.
    behind: VecDeque<(i64, Cause)>,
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
                    replica.map(Cause::Member),
                );
            }
            ConnectionStep::Contended { time, key } => {
                self.add_span(range(&time), Stage::Contention, 0, Some(Cause::Key(key)));
            }
            ConnectionStep::Proxied { requests_from, replies_from } => {
                self.proxied = Some(Proxied { requests_from, replies_from });
            }
        }
        let most = self.kept_max();
        self.reads.drain(..self.reads.len().saturating_sub(most));
        self.writes.drain(..self.writes.len().saturating_sub(most));
        if self.spans.len() > 2 * most {
            // Without their reads, the requests that lose a span count as unexplained.
            let lost = self.spans.pop_first().map_or(0, |(_, span)| span.end);
            while self.reads.pop_front_if(|(_, read)| read.at <= lost).is_some() {}
        }
    }

    const fn kept_max(&self) -> usize {
        if self.is_claimed { KEPT_MAX } else { KEPT_UNCLAIMED_MAX }
    }

    pub(super) fn add_wait(&mut self, wait: &RecordedWait) {
        let cause = match (&wait.culprit, wait.reason) {
            // The connection's own steps have these.
            (None, WaitReason::Log | WaitReason::Replicas) => return,
            (Some(write), WaitReason::Log | WaitReason::Replicas) => {
                self.behind.drain(..self.behind.len().saturating_sub(self.kept_max()));
                return self.behind.push_back((range(&wait.time).start, Cause::Work(write.clone().into())));
            }
            (Some(culprit), _) => Cause::Work(culprit.clone().into()),
            (None, reason) => Cause::Reason(reason),
        };
        self.waits.drain(..self.waits.len().saturating_sub(self.kept_max()));
        self.waits.push_back((range(&wait.time), cause));
    }

    fn add_span(&mut self, time: Range<i64>, stage: Stage, disk_ns: i64, cause: Option<Cause>) {
        self.added += 1;
        let span = Span { stage, disk_end: time.start + disk_ns, end: time.end, cause };
        self.spans.insert((time.start, self.added), span);
    }

    /// Forgets the requests so far, because a part of the trace is missing.
    pub(super) fn clear(&mut self) {
        let Self { worker, is_claimed, proxied, .. } = *self;
        *self = Self { worker, is_claimed, proxied, ..Self::default() };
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
    pub(super) fn divide(&mut self, arrival: i64, read: &Read, write: &Range<i64>, worker: &Activity) {
        while self.pieces.pop_front_if(|piece| piece.time.end <= arrival).is_some() {}
        self.pieces.drain(..self.pieces.len().saturating_sub(4 * KEPT_MAX));
        self.divided_until = self.divided_until.max(arrival);
        // The worker has looked at the socket until then, so nothing that it did has delayed this request.
        self.push(read.unseen_since, Stage::Socket, None);
        // The earlier requests are answered, so nothing was waited for before this one was read.
        self.fill(read.at, Stage::Socket, None, None, worker);
        while let Some((start, span)) = self
            .spans
            .first_key_value()
            .filter(|((at, _), _)| *at < write.start)
            .map(|((at, _), it)| (*at, it.clone()))
        {
            let end = span.end.min(write.start);
            while self.behind.pop_front_if(|(since, _)| *since < start).is_some() {}
            let ahead = self.behind.front().filter(|(since, _)| *since == start).map(|(_, it)| it.clone());
            let start = start.max(read.at);
            self.fill_around_waits(start, Stage::Socket, None, worker);
            if span.stage == Stage::Execution {
                self.fill_around_waits(end, Stage::Execution, None, worker);
            } else {
                self.fill(worker.end_of_turn(start).min(end), Stage::Queue, None, None, worker);
                let seen_from = worker.busy_since(span.end).min(end);
                if span.disk_end > self.divided_until {
                    let sync = ahead.clone().or_else(|| Some(Cause::Work(Arc::new(Work::Sync.into()))));
                    self.fill(span.disk_end.min(seen_from), Stage::Disk, sync, Some(span.end), worker);
                }
                let mut cause = ahead.or(span.cause);
                if let Some(Cause::Member(node)) = cause {
                    self.fill(
                        worker.unseen_since(span.end).min(end),
                        span.stage,
                        cause,
                        Some(span.end),
                        worker,
                    );
                    cause = Some(Cause::MemberOrWorker(node));
                }
                self.fill(seen_from, span.stage, cause, Some(span.end), worker);
                self.fill(end, Stage::Queue, None, None, worker);
            }
            if span.end > write.end {
                break;
            }
            self.spans.pop_first();
        }
        self.fill_around_waits(write.end, Stage::Reply, Some(write.end), worker);
    }

    /// Gives the time until `end` to a stage, except that in which a task of the connection has waited.
    fn fill_around_waits(&mut self, end: i64, stage: Stage, waits_until: Option<i64>, worker: &Activity) {
        while let Some((wait, cause)) = self.waits.front().filter(|(wait, _)| wait.start < end).cloned() {
            self.fill(wait.start, stage, None, waits_until, worker);
            if cause == Cause::Reason(WaitReason::Turn) {
                self.fill(wait.end.min(end), Stage::Execution, Some(cause), None, worker);
            } else {
                self.fill(
                    worker.busy_since(wait.end).min(end),
                    Stage::Execution,
                    Some(cause),
                    Some(wait.end),
                    worker,
                );
                self.fill(wait.end.min(end), Stage::Queue, None, None, worker);
            }
            if wait.end > end {
                return;
            }
            self.waits.pop_front();
        }
        self.fill(end, stage, None, waits_until, worker);
    }

    /// Adds the time in which a reply for a follower waits for the end of the primary's turn.
    pub(super) fn await_flush(&mut self, until: i64, worker: &Activity) {
        self.fill(until, Stage::Queue, None, None, worker);
    }

    /// Gives the time until `end` to a stage, except that in which the worker was absent. A wait that would have gone
    /// on anyway, until `waits_until`, keeps that time too.
    fn fill(
        &mut self,
        end: i64,
        stage: Stage,
        cause: Option<Cause>,
        waits_until: Option<i64>,
        worker: &Activity,
    ) {
        if end <= self.divided_until {
            return;
        }
        for (time, absence) in worker.absences(self.divided_until..end) {
            if waits_until
                .is_some_and(|until| until - time.end > AFTER_ABSENCE_NS.max((time.end - time.start) / 2))
            {
                continue;
            }
            self.push(time.start, stage, cause.clone());
            let stage = if absence.work == Work::NotRunning { Stage::Queue } else { Stage::Execution };
            self.push(time.end.min(end), stage, Some(Cause::Work(Arc::clone(absence))));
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
        stages[Stage::Socket] = 0;
        stages[idle] += time.end - time.start - stages.on_node();
        stages
    }

    /// What a request has waited for in a time in which it was on the node, and which was divided.
    ///
    /// A busy machine stretches a worker's work by taking its core again and again. Without that work a request would
    /// have waited through one of these absences at most, so they count as the work that they have interrupted.
    pub(super) fn evidence(&self, time: Range<i64>, worker: &Activity) -> impl Iterator<Item = Evidence> {
        let whole_ns = time.end - time.start;
        let ns = whole_ns / MOMENTS;
        let at_moment = |moment| {
            let at = time.start + moment * ns + ns / 2;
            let piece = self.pieces.get(self.pieces.partition_point(|piece| piece.time.end <= at))?;
            let stage = if piece.stage == Stage::Socket { Stage::Queue } else { piece.stage };
            let cause = match (&piece.cause, stage) {
                (Some(Cause::Reason(WaitReason::Turn)), _) | (None, Stage::Queue) => {
                    Cause::Work(Arc::clone(worker.sample(at).filter(|_| whole_ns >= SAMPLED_NS_MIN)?))
                }
                (Some(Cause::MemberOrWorker(_)), _) => return None,
                (cause, _) => cause.clone()?,
            };
            Some((Evidence { stage, cause, ns, is_on_primary: false }, &piece.time))
        };
        let mut all: Vec<_> = (0..MOMENTS).filter_map(at_moment).collect();
        let is_absence = |it: &Evidence| it.culprit().is_some_and(|it| it.work == Work::NotRunning);
        let absent = all.iter().filter(|(it, _)| is_absence(it)).count();
        let working = all.iter().filter(|(it, _)| it.culprit().is_some()).count() - absent;
        if absent + working <= STRETCH_MAX * working {
            for (evidence, piece) in all.iter_mut().filter(|(it, _)| is_absence(it)) {
                let is_interruption = 3 * (piece.end - piece.start) < whole_ns && piece.end < time.end;
                if let Some(work) = worker.resumed_work(piece.end).filter(|_| is_interruption) {
                    evidence.cause = Cause::Work(Arc::clone(work));
                }
            }
        }
        all.into_iter().map(|(evidence, _)| evidence)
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
