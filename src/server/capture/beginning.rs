//! Begins a pass of a capture, which needs all shards for a moment.
//!
//! Invariant: a worker sleeps on none of them. If one is taken, it tries again in a few later turns, and then has a
//! helper wait for them. The reply waits too.

use std::sync::atomic::Ordering;

use bytes::Bytes;

use crate::capture::session::Capturing;
use crate::execute::context::Context;
use crate::execute::delegation::Delegated;
use crate::execute::engine::Engine;
use crate::execute::long_running::{LongCommand, Unfinished};
use crate::execute::pause::Pause;
use crate::net::output::Output;
use crate::session::Session;
use crate::shared::aside::Lane;
use annulus_command::saving_error::SavingError;
use annulus_command::{CommandError, Dialect};
use annulus_core::config::program::TRIES_ON_WORKER_MAX;
use annulus_core::config::work::STEPS_PER_TAKEN_SHARD;
use annulus_core::protocol::resp::reply;
use annulus_core::types::WallTime;
use annulus_store::CaptureKind;
use annulus_value::budget::Progress;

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
    pub(super) fn moment(self, engine: &Engine) -> Result<WallTime, SavingError> {
        let Self::FirstAfter(earliest) = self else {
            return Ok(if engine.has_all_keys {
                engine.shared.advance_time(engine.time)
            } else {
                engine.clock.wall()
            });
        };
        let mirror = engine.shared.mirror.as_ref().filter(|mirror| mirror.is_readable.load(Ordering::SeqCst));
        let applied = mirror.map(|mirror| WallTime(mirror.applied_ms.load(Ordering::SeqCst)));
        applied.filter(|applied| *applied > earliest).ok_or(SavingError::FollowerBehind)
    }

    /// Begins it, unless a shard is taken.
    pub(super) fn try_begin(
        self,
        engine: &Engine,
        capturing: &mut Capturing,
    ) -> Result<Progress, SavingError> {
        let (store, is_first) = (&engine.shared.store, self != Self::Further);
        let begun =
            store.try_begin_pass(&capturing.capture, is_first, engine.patience, || self.moment(engine));
        let Ok(moment) = begun else { return Ok(Progress::Unfinished) };
        (capturing.moment, capturing.is_read) =
            (moment?, is_first && capturing.capture.kind() == CaptureKind::Names);
        Ok(Progress::Done)
    }

    /// Has it begin in a later turn. The reply then has its moment, and that to a further pass also an empty page.
    pub(super) fn begin_later(self, context: &mut Context<'_>, capturing: Box<Capturing>) {
        let rest = Beginning {
            pass: self,
            moment: capturing.moment,
            capturing: Some(capturing),
            tries: 0,
            helper: None,
        };
        let rest = Unfinished::new(rest, Dialect::Resp(context.session.resp), context.id.0);
        context.ask(Pause::Rest(Box::new(rest)));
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

/// A pass that has found a shard taken.
struct Beginning {
    pass: Pass,
    /// It returns to the session in the end.
    capturing: Option<Box<Capturing>>,
    moment: WallTime,
    tries: u32,
    helper: Option<Delegated<Tried>>,
}

/// A capture that a helper gives back, and what has become of its pass.
type Tried = (Box<Capturing>, Result<Progress, SavingError>);

impl LongCommand for Beginning {
    fn resume(&mut self, engine: &mut Engine) -> Result<Progress, CommandError> {
        let (capturing, progress) = if let Some(helper) = &self.helper {
            let Some((tried, _)) = helper.take(engine) else { return Ok(Progress::Unfinished) };
            tried
        } else {
            let (pass, mut capturing) = (self.pass, self.capturing.take().ok_or(SavingError::NoCapture)?);
            let try_once = move |engine: &mut Engine| {
                let progress = pass.try_begin(engine, &mut capturing);
                (capturing, progress)
            };
            self.tries += 1;
            if self.tries > TRIES_ON_WORKER_MAX {
                self.helper = Some(engine.delegate(Lane::Brief, try_once));
                return Ok(Progress::Unfinished);
            }
            engine.budget.charge(STEPS_PER_TAKEN_SHARD);
            try_once(engine)
        };
        (self.moment, self.capturing, self.helper) = (capturing.moment, Some(capturing), None);
        Ok(progress?)
    }

    fn awaits_helper(&self) -> bool {
        self.helper.as_ref().is_some_and(|helper| !helper.has_ended())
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

    fn held_bytes(&self) -> usize {
        0
    }
}
