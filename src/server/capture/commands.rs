//! CAPTURE: gives `annulus backup` and `annulus export` the keys of one moment, and then their changes.
//!
//! Invariant: only a user that may read all keys gets anything. No other node is asked. A follower of a mirror begins
//! only between two groups, and leaves it to the client to confirm with the primary that these are committed.

pub(crate) mod copy_rights;
pub(crate) mod rdb_copy;
mod relay;

use std::sync::atomic::Ordering;

use bytes::Bytes;

use crate::capture::commands::copy_rights::check_page;
use crate::capture::session::Capturing;
use crate::execute::context::Context;
use crate::execute::query::Query;
use crate::shared::client_pause::Paused;
use annulus_command::error::capitals;
use annulus_command::parse::integer;
use annulus_command::saving_error::SavingError;
use annulus_command::{CommandError, Reply};
use annulus_core::config::capture::{HOLD, PAGE_BYTES, REPLY_BYTES_MAX};
use annulus_core::protocol::resp::reply;
use annulus_core::protocol::resp::request::Arguments;
use annulus_core::space::Space;
use annulus_core::types::WallTime;
use annulus_store::CaptureKind;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Verb {
    Begin,
    Follow,
    Local,
    Next,
    Mark,
    Hold,
    Release,
    Scripts,
    Via,
}

fn verb(arguments: &Arguments<'_>) -> Option<Verb> {
    Some(match (&capitals(&arguments[1])[..], arguments.len()) {
        (b"BEGIN", 2) => Verb::Begin,
        (b"FOLLOW", 2) => Verb::Follow,
        (b"LOCAL", 3) => Verb::Local,
        (b"NEXT", 2) => Verb::Next,
        (b"MARK", 2) => Verb::Mark,
        (b"HOLD", 2) => Verb::Hold,
        (b"RELEASE", 2) => Verb::Release,
        (b"SCRIPTS", 2) => Verb::Scripts,
        (b"VIA", 4) => Verb::Via,
        _ => return None,
    })
}

/// Whether a follower passes this request on to its primary.
pub(crate) fn capture_needs_primary(arguments: &Arguments<'_>) -> bool {
    matches!(verb(arguments), Some(Verb::Begin | Verb::Follow | Verb::Mark | Verb::Scripts))
}

pub(crate) fn capture(context: &mut Context<'_>, arguments: &Arguments<'_>) -> Result<(), CommandError> {
    let verb = verb(arguments).ok_or(CommandError::Syntax)?;
    let shared = &*context.engine.shared;
    match verb {
        Verb::Begin | Verb::Follow if shared.ring().is_some() => begin(context, CaptureKind::Names, None),
        Verb::Begin => begin(context, CaptureKind::Once, None),
        Verb::Follow => begin(context, CaptureKind::Following, None),
        Verb::Local => {
            begin(context, CaptureKind::Once, Some(WallTime(integer(&arguments[2])?.max(0) as u64)))
        }
        Verb::Next => next(context),
        Verb::Mark => {
            if shared.mirror.is_some() {
                shared.store.journal().begin_group();
            }
            let now = now(context);
            reply::integer(context.out.bytes(), now.0 as i64);
            Ok(())
        }
        Verb::Via => relay::via(context, &arguments[2], &arguments[3]),
        Verb::Hold => hold(context),
        Verb::Release => {
            let until = context.session.capturing.as_mut().and_then(|it| it.holds_until.take());
            until.into_iter().for_each(|until| shared.end_client_pause(until));
            reply::ok(context.out.bytes());
            Ok(())
        }
        Verb::Scripts => {
            // In a ring, a script whose loading was just acknowledged can still be a lock. A nil says so.
            let mut locked = None;
            shared.store.for_each_unresolved(|key, _| {
                locked = locked.take().or_else(|| (Space::of(key).0 == Space::SCRIPTS).then_some(Reply::Nil));
            });
            // The cell of a script that was only evaluated expires.
            let sources = shared.store.lasting_values(Space::SCRIPTS, |_| true);
            context.reply(&Reply::array(sources.iter().map(Reply::text).chain(locked)));
            Ok(())
        }
    }
}

fn now(context: &Context<'_>) -> WallTime {
    let engine = &context.engine;
    if engine.shared.ring().is_some() { engine.clock.wall() } else { engine.shared.advance_time(engine.time) }
}

/// Begins the first pass, and replies with its moment. A follower must have applied a group from after `later_than`.
fn begin(
    context: &mut Context<'_>,
    kind: CaptureKind,
    later_than: Option<WallTime>,
) -> Result<(), CommandError> {
    context.session.capturing = None;
    let shared = &*context.engine.shared;
    let applied = |earliest| {
        let mirror = shared.mirror.as_ref().filter(|mirror| mirror.is_readable.load(Ordering::SeqCst))?;
        Some(WallTime(mirror.applied_ms.load(Ordering::SeqCst))).filter(|applied| *applied > earliest)
    };
    let moment = || later_than.map_or_else(|| Some(now(context)), applied).ok_or(SavingError::FollowerBehind);
    moment()?;
    let capture = shared.store.capture(kind).ok_or(SavingError::ManyCaptures)?;
    let moment = shared.store.begin_pass(&capture, true, moment)?;
    let (unsent, is_read) = (Default::default(), kind == CaptureKind::Names);
    context.session.capturing =
        Some(Box::new(Capturing { capture, moment, unsent, is_read, holds_until: None }));
    reply::integer(context.out.bytes(), moment.0 as i64);
    Ok(())
}

/// Replies with the moment of the pass, whether this is its end, and its next bytes. Then the next pass begins.
fn next(context: &mut Context<'_>) -> Result<(), CommandError> {
    let mut capturing = context.session.capturing.take().ok_or(SavingError::NoCapture)?;
    let (store, Capturing { capture, moment, unsent, is_read, .. }) =
        (&context.engine.shared.store, &mut *capturing);
    if unsent.is_empty() {
        if *is_read {
            *moment = store.begin_pass(capture, false, || now(context));
        }
        let page;
        (page, *is_read) =
            store.captured_page(capture, PAGE_BYTES).map_err(|_| SavingError::CaptureOverrun)?;
        unsent.extend(page.into_parts());
        check_page(context.session, unsent.make_contiguous())?;
    }
    let (mut parts, mut bytes) = (Vec::new(), 0);
    while let Some(first) = unsent.front_mut().filter(|_| bytes < REPLY_BYTES_MAX) {
        parts.push(first.split_to(first.len().min(REPLY_BYTES_MAX - bytes)));
        bytes += parts.last().map_or(0, Bytes::len);
        unsent.pop_front_if(|first| first.is_empty());
    }
    let (out, is_end) = (context.out.bytes(), *is_read && unsent.is_empty());
    reply::array_head(out, 3);
    reply::integer(out, moment.0 as i64);
    reply::integer(out, is_end.into());
    reply::bulk_head(out, bytes);
    parts.iter().map(|part| &part[..]).chain([reply::END]).for_each(|part| out.extend_from_slice(part));
    context.session.capturing =
        Some(capturing).filter(|it| !is_end || it.capture.kind() != CaptureKind::Once);
    context.engine.ends_turn = true;
    Ok(())
}

/// Holds the writes of this node's clients for a moment, as CLIENT PAUSE does.
fn hold(context: &mut Context<'_>) -> Result<(), CommandError> {
    let (shared, now) = (&context.engine.shared, context.engine.time.now());
    let capturing = context.session.capturing.as_mut().filter(|it| it.capture.kind() == CaptureKind::Names);
    let capturing = capturing.ok_or(SavingError::NoCapture)?;
    shared.client_pause.may_hold(now).then_some(()).ok_or(SavingError::HeldLately)?;
    capturing.holds_until = Some(now.after(HOLD));
    shared.pause_clients(now, Paused::Writes, now.after(HOLD));
    context.ask(Query::PauseKnown);
    Ok(())
}
