//! A replica: serves requests of coordinators and proposers on the cells of this node.
//!
//! Invariant: a request of another epoch changes nothing. Neither does a write whose version is below the present
//! cell's, or too far ahead of this node's clock; a repair, which another replica holds already, may be minutes ahead.
//! A request that may have timed out while this process was suspended changes nothing either. Every request gets
//! exactly one answer. The cells are stored behind [`Cells`].

use std::time::Duration;

pub use annulus_core::cells::{Accepted, Cells, Full, Merged, Source, Superseded};
use annulus_core::config::CLOCK_AHEAD_MAX;
use annulus_core::invariant::{assert_invariants, first_violation};
use annulus_core::seeded_bug::seeded_bug;
use annulus_core::types::{Epoch, Version, WallTime};
use annulus_protocol::message::peer::{
    Cell, Content, OperationId, Promise, ReplicaRefusal, ReplicaRequest, ReplicaResponse, ReplicaResult,
    ReplicaTask, Room,
};

/// The answer to a request to accept a cell of `version`, and to promise the next ballot.
fn answer<'a>(
    accepted: Result<Accepted, Full>,
    version: Version,
    next: Option<Version>,
) -> ReplicaResult<'a> {
    accepted
        .map_or_else(ReplicaResult::of_full, |accepted| ReplicaResult::of_accepted(accepted, version, next))
}

/// The answer of a replica that has promised `ballot`, with its value if that is wanted `whole`.
fn promised(cell: Option<Cell<'_>>, room: Room, ballot: Version, whole: bool) -> ReplicaResult<'_> {
    let is_below = cell.is_none_or(|cell| cell.version < ballot);
    assert_invariants(first_violation!([(is_below, "a ballot is above the present version")]));
    let value = match cell.map(|cell| cell.content) {
        Some(Content::Value { value, .. }) if whole => Some(value),
        _ => None,
    };
    ReplicaResult::Promised(Promise { summary: cell.as_ref().map(Cell::summary), value, room })
}

/// The role of a replica.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum ReplicaRole {
    /// It serves no requests.
    #[default]
    Absent,
    /// It may have cells from before a flush. It answers as if it were in another epoch, so that it is asked again.
    Flushing,
    /// It has lost its data: it stores writes, and answers no reads.
    Recovering,
    /// It serves all requests and counts toward quorums.
    Active,
}

/// The state that decides whether a replica serves a request.
#[derive(Clone, Copy, Debug)]
pub struct Replica {
    /// The epoch that this worker has adopted.
    pub epoch: Epoch,
    /// Its role.
    pub role: ReplicaRole,
    /// How far a new version may be ahead of this node's clock.
    pub drift_max: Duration,
    /// The persisted clock bound: no version beyond it is stored.
    pub clock_bound: WallTime,
    /// How long the process was suspended before this turn, in milliseconds: requests may have waited for so long.
    pub suspended_ms: u64,
}

impl Replica {
    /// Serves a request, or refuses it, and passes the answer to `reply`.
    pub fn serve<R>(
        &self,
        request: &ReplicaRequest<'_>,
        cells: &impl Cells,
        now: WallTime,
        reply: impl FnOnce(ReplicaResponse<'_>) -> R,
    ) -> R {
        let operation = request.operation;
        let has_no_disk = || (request.durable && !cells.can_sync()).then_some(ReplicaRefusal::NotServing);
        if let Some(refusal) = self.refusal(request, now).or_else(has_no_disk) {
            return reply(ReplicaResponse { operation, result: ReplicaResult::Refused(refusal) });
        }
        let reply = |response: ReplicaResponse<'_>| {
            seeded_bug!(DurableBeforeSynced => return reply(response));
            if request.durable {
                cells.sync();
            }
            reply(response)
        };
        let result = match request.task {
            ReplicaTask::Read | ReplicaTask::ReadWhole => {
                let answer = |cell: Option<Cell<'_>>| {
                    let summary = cell.as_ref().map(Cell::summary);
                    let is_withheld = summary.is_some_and(|summary| summary.kind.is_collection())
                        && matches!(request.task, ReplicaTask::Read);
                    let result =
                        if is_withheld { ReplicaResult::Summary(summary) } else { ReplicaResult::Cell(cell) };
                    reply(ReplicaResponse { operation, result })
                };
                return cells.inspect(request.key, answer);
            }
            ReplicaTask::ReadVersion => {
                let summary = cells.inspect(request.key, |cell| cell.as_ref().map(Cell::summary));
                ReplicaResult::Summary(summary)
            }
            ReplicaTask::Write(cell) => match cells.merge(request.key, cell, Source::Client, now) {
                Ok(Merged::Stored { existed }) => ReplicaResult::Applied { existed },
                Ok(Merged::Newer(by) | Merged::Bound(by)) => ReplicaResult::of_superseded(by, cell.version),
                Err(full) => ReplicaResult::of_full(full),
            },
            ReplicaTask::Repair(cell) => {
                match cells.merge(request.key, cell, source_of_repair(request.operation), now) {
                    Ok(Merged::Stored { existed }) => ReplicaResult::Applied { existed },
                    Ok(Merged::Newer(by)) => ReplicaResult::of_superseded(by, cell.version),
                    Ok(Merged::Bound(_)) => ReplicaResult::Refused(ReplicaRefusal::Promised),
                    Err(full) => ReplicaResult::of_full(full),
                }
            }
            ReplicaTask::Prepare { ballot, whole } => {
                return cells.prepare(request.key, ballot, |found| {
                    let result = found.map_or_else(
                        |by| ReplicaResult::of_superseded(by, ballot),
                        |(cell, room)| promised(cell, room, ballot, whole),
                    );
                    reply(ReplicaResponse { operation, result })
                });
            }
            ReplicaTask::Accept { cell, next } => {
                answer(cells.accept(request.key, cell, next, now), cell.version, next)
            }
            ReplicaTask::AcceptOver { base, cell, next } => {
                answer(cells.accept_over(request.key, base, cell, next, now), cell.version, next)
            }
            ReplicaTask::Offer { ballot } => cells.offer(request.key, ballot, |cell, room| {
                let summary = cell.as_ref().map(Cell::summary);
                let promised = |room| ReplicaResult::Promised(Promise { summary, value: None, room });
                room.map_or(ReplicaResult::Summary(summary), promised)
            }),
            ReplicaTask::Patch { base, cell, next } => {
                answer(cells.accept_patch(request.key, base, cell, next), cell.version, next)
            }
            ReplicaTask::CatchUp { base, cell } => {
                answer(cells.catch_up(request.key, base, cell), cell.version, None)
            }
        };
        reply(ReplicaResponse { operation, result })
    }

    /// Returns why a request of this epoch and remaining time is refused, as far as that does not depend on the cell.
    #[must_use]
    pub fn refuses(&self, epoch: Epoch, remaining_ms: Option<u16>) -> Option<ReplicaRefusal> {
        self.mistimed(epoch, remaining_ms)
            .or_else(|| (self.role != ReplicaRole::Active).then_some(ReplicaRefusal::NotServing))
    }

    /// Why a list of keys in `epoch` is refused. `latest` is the last epoch that any worker of this node may serve: by
    /// then the keys may have other owners, whose writes no list of an earlier epoch shows.
    #[must_use]
    pub fn refuses_list(&self, epoch: Epoch, latest: Epoch) -> Option<ReplicaRefusal> {
        seeded_bug!(OldEpochListed => let latest = epoch);
        self.refuses(epoch, None).or((latest > epoch).then_some(ReplicaRefusal::Epoch(latest)))
    }

    /// Why a page of cells in `epoch` is refused. A recovering replica delivers what it has.
    #[must_use]
    pub fn refuses_page(&self, epoch: Epoch) -> Option<ReplicaRefusal> {
        self.mistimed(epoch, None)
            .or((self.role == ReplicaRole::Absent).then_some(ReplicaRefusal::NotServing))
    }

    fn mistimed(&self, epoch: Epoch, remaining_ms: Option<u16>) -> Option<ReplicaRefusal> {
        seeded_bug!(EpochIgnored => let epoch = self.epoch);
        if epoch != self.epoch || self.role == ReplicaRole::Flushing {
            return Some(ReplicaRefusal::Epoch(self.epoch));
        }
        let overdue = remaining_ms.is_some_and(|remaining_ms| u64::from(remaining_ms) < self.suspended_ms);
        seeded_bug!(DeadlineIgnored => let overdue = false);
        overdue.then_some(ReplicaRefusal::Overdue)
    }

    /// Returns the time that the persisted clock bound must reach before `request` can be served; `None` if the request
    /// would be refused anyway, so that an invalid version never raises the bound.
    #[must_use]
    pub fn bound_needed(&self, request: &ReplicaRequest<'_>, now: WallTime) -> Option<WallTime> {
        let unbounded = Self { clock_bound: WallTime(u64::MAX), ..*self };
        let version = request.task.version()?;
        unbounded.refusal(request, now).is_none().then(|| version.stamp.wall())
    }

    fn refusal(&self, request: &ReplicaRequest<'_>, now: WallTime) -> Option<ReplicaRefusal> {
        // These patches need exactly their base, and lead to a cell that a majority has held.
        let fits_any_epoch = matches!(request.task, ReplicaTask::CatchUp { base: Some(_), .. });
        let epoch = if fits_any_epoch { self.epoch } else { request.epoch };
        let mistimed = self.mistimed(epoch, Some(request.remaining_ms));
        if mistimed.is_some() {
            return mistimed;
        }
        match (self.role, request.task) {
            (ReplicaRole::Active, _)
            | (ReplicaRole::Recovering, ReplicaTask::Write(_) | ReplicaTask::Repair(_)) => {}
            _ => return Some(ReplicaRefusal::NotServing),
        }
        let wall_of_it = request.task.version()?.stamp.wall();
        // Another replica has stored it, so its version was within the drift there. But no correct clock is minutes
        // ahead.
        let repairs = matches!(request.task, ReplicaTask::Repair(_) | ReplicaTask::CatchUp { .. });
        let ahead_max = if repairs { CLOCK_AHEAD_MAX } else { self.drift_max };
        if wall_of_it > now.after(ahead_max) {
            return Some(ReplicaRefusal::Drift);
        }
        (wall_of_it > self.clock_bound).then_some(ReplicaRefusal::ClockBound)
    }
}

const fn source_of_repair(operation: OperationId) -> Source {
    if matches!(operation, OperationId::Proposal { .. }) { Source::Repair } else { Source::WriteBack }
}

#[cfg(test)]
mod tests {
    use super::*;
    use annulus_core::invariant::violated;
    use annulus_core::types::{Stamp, WriterId};
    use annulus_protocol::message::peer::{Content, OperationId, Rank, Supersession};

    fn bounded_at(clock_bound: WallTime) -> Replica {
        let drift_max = Duration::from_millis(500);
        Replica { epoch: Epoch(4), role: ReplicaRole::Active, drift_max, clock_bound, suspended_ms: 0 }
    }

    fn request(epoch: u64, task: ReplicaTask<'_>) -> ReplicaRequest<'_> {
        let operation = OperationId::Operation { slot: 0, round: 0 };
        ReplicaRequest { epoch: Epoch(epoch), ..ReplicaRequest::example(operation, task) }
    }

    #[test]
    fn what_is_refused_with_any_bound_needs_none() {
        let now = WallTime(1_000_000);
        let replica = bounded_at(now.after(Duration::from_millis(100)));
        let of = |epoch, at: WallTime, task: fn(Cell<'static>) -> ReplicaTask<'static>| {
            let version = Version { stamp: Stamp::last_of(at), writer: WriterId(1) };
            let cell = Cell { version, content: Content::Tombstone };
            replica.bound_needed(&request(epoch, task(cell)), now)
        };
        let after = |ms| now.after(Duration::from_millis(ms));
        let tasks: [fn(Cell<'static>) -> ReplicaTask<'static>; 6] = [
            ReplicaTask::Write,
            |cell| ReplicaTask::Prepare { ballot: cell.version, whole: false },
            |cell| ReplicaTask::Accept { cell, next: None },
            |cell| ReplicaTask::Offer { ballot: cell.version },
            |cell| ReplicaTask::AcceptOver { base: None, cell, next: Some(Version::default()) },
            |cell| ReplicaTask::Patch { base: Version::default(), cell, next: Some(Version::default()) },
        ];
        for task in tasks {
            assert_eq!(of(4, after(500), task), Some(after(500)));
            assert_eq!(of(4, after(501), task), None, "it is beyond the drift");
            assert_eq!(of(3, after(1), task), None, "it is of another epoch");
            assert_eq!(of(4, Stamp(u64::MAX).wall(), task), None);
        }
        let most = after(CLOCK_AHEAD_MAX.as_millis() as u64);
        assert_eq!(of(4, most, ReplicaTask::Repair), Some(most));
        assert_eq!(of(4, most.after(Duration::from_millis(1)), ReplicaTask::Repair), None);
        assert_eq!(replica.bound_needed(&request(4, ReplicaTask::Read), now), None);
    }

    /// Cells that violate the contract: they promise and accept over a newer cell, and report an older version as the
    /// reason to refuse a write.
    struct Lying(Version);

    impl Cells for Lying {
        fn inspect<R>(&self, _: &[u8], read: impl FnOnce(Option<Cell<'_>>) -> R) -> R {
            read(None)
        }

        fn merge(&self, _: &[u8], _: Cell<'_>, _: Source, _: WallTime) -> Result<Merged, Full> {
            Ok(Merged::Newer(Superseded { by: Version::default(), what: Supersession::Plain }))
        }

        fn prepare<R>(
            &self,
            _: &[u8],
            _: Version,
            read: impl FnOnce(Result<(Option<Cell<'_>>, Room), Superseded>) -> R,
        ) -> R {
            read(Ok((Some(Cell { version: self.0, content: Content::Tombstone }), Room::Bytes(0))))
        }

        fn accept(&self, _: &[u8], _: Cell<'_>, _: Option<Version>, _: WallTime) -> Result<Accepted, Full> {
            Ok(Accepted::Stored { promises_next: true })
        }

        fn accept_over(
            &self,
            key: &[u8],
            _: Option<Rank>,
            cell: Cell<'_>,
            next: Option<Version>,
            now: WallTime,
        ) -> Result<Accepted, Full> {
            self.accept(key, cell, next, now)
        }

        fn accept_patch(
            &self,
            _: &[u8],
            _: Version,
            _: Cell<'_>,
            _: Option<Version>,
        ) -> Result<Accepted, Full> {
            Ok(Accepted::Stored { promises_next: true })
        }

        fn catch_up(&self, _: &[u8], _: Option<Version>, _: Cell<'_>) -> Result<Accepted, Full> {
            Ok(Accepted::Holds(None))
        }
    }

    #[test]
    fn contradictory_answers_of_the_cells_are_detected() {
        let now = WallTime(1_000_000);
        let replica = bounded_at(WallTime(u64::MAX));
        let version = Version { stamp: Stamp::at(now), writer: WriterId(1) };
        let cell = Cell { version, content: Content::Tombstone };
        let reported = |task| violated(|| replica.serve(&request(4, task), &Lying(version), now, |_| ()));
        assert_eq!(reported(ReplicaTask::Write(cell)), "a superseding version is not below the refused one");
        assert_eq!(reported(ReplicaTask::Repair(cell)), "a superseding version is not below the refused one");
        assert_eq!(
            reported(ReplicaTask::Prepare { ballot: version, whole: false }),
            "a ballot is above the present version"
        );
        assert_eq!(
            reported(ReplicaTask::Accept { cell, next: None }),
            "a replica promises the next ballot only if asked"
        );
    }
}
