//! Has the requests that have just run wait for the commit log, and holds back writes while that is crowded.
//!
//! Invariant: the wait for a commit is a part of the latency of a request. [`saving`](crate::clients::saving) ends it.

use crate::clients::saving::enqueue;
use crate::native;
use crate::proxy::waiting::runs_writes_here;
use crate::requests::batch::{Kind, Ran, Request};
use crate::state::features::Connections;
use crate::state::held_replies::{HeldReplies, Waiting};
use annulus_command::counted::is_write;
use annulus_command::level::Leveled;
use annulus_command::spec::{self, Subject};
use annulus_core::config::link::LONG_VALUE_BYTES_MIN;
use annulus_core::seeded_bug::seeded_bug;
use annulus_execute::engine::Engine;
use annulus_protocol::codec::resp::request::Arguments;
use annulus_shared::clients::pause::Paused;
use annulus_shared::config::work::SLOW_ARGUMENT_BYTES_MAX;
use annulus_shared::session::transaction::Stage;

/// The operation and the first key of a request.
fn described<'b>(ran: &Ran<'b>, request: &Request) -> Option<(u16, &'b [u8])> {
    let (input, batch) = (&ran.input[request.start..], ran.batch);
    let Kind::Command(id) = request.kind else {
        let frame = Some(input).filter(|_| matches!(request.kind, Kind::Frame))?;
        return native::described(frame, &batch.frame_limits).map(|(it, key)| (it, key.unwrap_or_default()));
    };
    let list = &batch.arguments[request.first_argument..request.end_argument];
    let arguments = Arguments::new(input, &batch.scratch, list);
    if matches!(spec::entry(id).subject, Subject::AtLevel) {
        let leveled = Leveled::of(&arguments).ok()?;
        return Some((leveled.id.0, leveled.key().unwrap_or_default()));
    }
    let key = spec::entry(id).keys.first.and_then(|first| arguments.get(first.get()));
    Some((id.0, key.unwrap_or_default()))
}

/// Has the replies to the requests that have just run wait for what they have changed or seen. `stopped_at` is the
/// offset of the first one that did not run.
#[inline]
pub(crate) fn hold_requests(
    connections: &mut Connections,
    engine: &mut Engine,
    ran: &Ran<'_>,
    stopped_at: Option<usize>,
) {
    if engine.shared.store.journal().is_on() {
        hold_and_time(connections, engine, ran, stopped_at);
    }
}

#[inline(never)]
fn hold_and_time(
    connections: &mut Connections,
    engine: &mut Engine,
    ran: &Ran<'_>,
    stopped_at: Option<usize>,
) {
    let logged = engine.slow_log.take_new(connections.slab[ran.slot].peer);
    connections.service.confirming.confirm(engine, &mut connections.slab[ran.slot].session, ran.slot);
    let HeldReplies { queue, counted, keys } = &mut connections.service.held;
    let Some(held) = enqueue(
        queue,
        &mut connections.service.confirming,
        engine,
        &mut connections.slab[ran.slot],
        ran.slot,
    ) else {
        return engine.recorder.note_sent();
    };
    let others = counted.len();
    engine.recorder.take_held(|requests| counted.push_back(requests));
    let requests = ran.batch.requests[ran.requests.clone()].iter();
    let requests = requests.take_while(|request| stopped_at.is_none_or(|at| request.start < at));
    let mut all = requests.filter_map(|request| described(ran, request)).peekable();
    let first = all.peek().copied();
    let about = all.find(|(operation, _)| is_write(*operation)).or(first);
    keys.extend(about.map_or(&[][..], |(_, key)| &key[..key.len().min(SLOW_ARGUMENT_BYTES_MAX)]));
    held.requests = Some(Waiting {
        read_at: engine.now,
        held_at: engine.time.now(),
        counted: counted.len() - others,
        logged,
        about: about.map(|(operation, key)| (operation, key.len())),
    });
}

/// While the journal is crowded, leaves the first long write and all later requests until the next commit. While
/// it is behind, a write of any length waits. Returns the offset of that write; the requests end at `end`.
#[cold]
pub(crate) fn hold_back_writes(
    connections: &mut Connections,
    engine: &Engine,
    ran: &mut Ran<'_>,
    end: usize,
) -> Option<usize> {
    seeded_bug!(BurstRefused => return None);
    let journal = engine.shared.store.journal();
    let session = &connections.slab[ran.slot].session;
    // The rest of an EXEC has run already, and replicas have bounds of their own.
    if !engine.has_all_keys || !session.is_authenticated() || session.stage() == Stage::Replying {
        return None;
    }
    let requests = &ran.batch.requests[ran.requests.clone()];
    let ends = requests.iter().skip(1).map(|next| next.start).chain([end]);
    let must_wait = |(request, end): (&Request, usize)| {
        (journal.is_behind() || end - request.start >= LONG_VALUE_BYTES_MIN)
            && ran.weakest_pause(&engine.shared, session, request) == Some(Paused::Writes)
    };
    let at = requests.iter().zip(ends).position(must_wait)?;
    if !runs_writes_here(connections, ran.slot) {
        return None;
    }
    // The connection is then held, and so [`bound_held`] has it wait.
    journal.wait_for(journal.last());
    ran.requests.end = ran.requests.start + at;
    Some(requests[at].start)
}
