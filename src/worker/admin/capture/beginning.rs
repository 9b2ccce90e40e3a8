//! Begins a pass of a capture, which needs all shards for a moment.
//!
//! Invariant: a worker sleeps on none of them. If one is taken, the command goes on as a task.

use std::sync::atomic::Ordering;

use bytes::Bytes;

use crate::local::context::Context;
use crate::local::continuation::Continuation;
use annulus_command::CommandError;
use annulus_command::saving_error::SavingError;
use annulus_core::types::WallTime;
use annulus_execute::stop::{Obstacle, Stop};
use annulus_execute::worker_context::WorkerContext;
use annulus_protocol::codec::resp::reply;
use annulus_reactor::net::output::Output;
use annulus_shared::session::Session;
use annulus_shared::session::capture::Capturing;
use annulus_store::CaptureKind;

/// Which pass begins.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Pass {
    First,
    /// The first one on a follower, which must have applied a group from after this time.
    FirstAfter(WallTime),
    Further,
}

impl Pass {
    /// The moment that it would have if it began now.
    pub(super) fn moment(self, worker: &WorkerContext) -> Result<WallTime, SavingError> {
        let Self::FirstAfter(earliest) = self else {
            return Ok(if worker.has_all_keys {
                worker.shared.advance_time(worker.time)
            } else {
                worker.clock.wall()
            });
        };
        let mirror = worker.shared.mirror.as_ref().filter(|mirror| mirror.is_readable.load(Ordering::SeqCst));
        let applied = mirror.map(|mirror| WallTime(mirror.applied_ms.load(Ordering::SeqCst)));
        applied.filter(|applied| *applied > earliest).ok_or(SavingError::FollowerBehind)
    }

    /// Begins it, unless a shard is locked.
    pub(super) fn try_begin(self, worker: &WorkerContext, capturing: &mut Capturing) -> Result<(), Stop> {
        let store = &worker.shared.store;
        let is_first = self != Self::Further;
        let begun = store
            .captures()
            .try_begin_pass(&capturing.capture, is_first, worker.lock_mode, || self.moment(worker));
        let Ok(moment) = begun else { return Err(Stop::Retry(Obstacle::SHARD)) };
        capturing.moment = moment.map_err(CommandError::from)?;
        capturing.is_read = is_first && capturing.capture.kind() == CaptureKind::Names;
        Ok(())
    }

    /// Has it begin in a later turn. The reply then has its moment, and that to a further pass also an empty page.
    pub(super) fn begin_later(self, context: &mut Context<'_>, capturing: Box<Capturing>) {
        let rest = Beginning { pass: self, moment: capturing.moment, capturing: Some(capturing) };
        context.local().continue_later(rest, Obstacle::SHARD, Vec::new());
    }
}

/// Writes the reply to CAPTURE NEXT.
pub(super) fn reply_with_page(out: &mut Vec<u8>, moment: WallTime, is_end: bool, parts: &[Bytes]) {
    reply::array_head(out, 3);
    reply::integer(out, moment.0 as i64);
    reply::integer(out, is_end.into());
    reply::bulk_head(out, parts.iter().map(Bytes::len).sum());
    parts.iter().map(|part| &part[..]).chain([reply::END]).for_each(|part| out.extend_from_slice(part));
}

/// A pass that has found a shard locked.
struct Beginning {
    pass: Pass,
    /// It returns to the session in the end.
    capturing: Option<Box<Capturing>>,
    moment: WallTime,
}

impl Continuation for Beginning {
    fn resume(&mut self, worker: &mut WorkerContext) -> Result<(), Stop> {
        let capturing = self.capturing.as_mut().expect("it has not answered");
        self.pass.try_begin(worker, capturing)?;
        self.moment = capturing.moment;
        Ok(())
    }

    fn change_session(&mut self, session: &mut Session) {
        session.capture.current = self.capturing.take();
    }

    fn answer(&mut self, out: &mut Output) {
        match self.pass {
            Pass::Further => reply_with_page(out.bytes(), self.moment, false, &[]),
            Pass::First | Pass::FirstAfter(_) => reply::integer(out.bytes(), self.moment.0 as i64),
        }
    }

    fn allocated_bytes(&self) -> usize {
        0
    }
}
