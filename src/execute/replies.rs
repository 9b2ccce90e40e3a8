//! The end of a command in any layout: writes its reply, counts its errors, and logs it if it was slow.

use std::mem;
use std::sync::atomic::Ordering;

use crate::worker_context::WorkerContext;
use annulus_command::config::KEPT_BYTES_MAX;
use annulus_command::counted::{operation_name, reveals_secrets};
use annulus_command::keyspace::scan::Listing;
use annulus_command::string::parse_integer;
use annulus_command::{CommandError, Dialect, refuse};
use annulus_program::Outcome;
use annulus_protocol::codec::resp::reply;
use annulus_protocol::message::control::SlowEntry;
use annulus_protocol::metrics::{ErrorKind, Recorder};
use annulus_reactor::net::output::Output;
use annulus_shared::session::Session;
use annulus_shared::session::transaction::Stage;

/// Replies with an error, and counts it for `operation`.
#[cold]
pub fn fail(
    worker: &mut WorkerContext,
    out: &mut Output,
    dialect: Dialect,
    operation: u16,
    error: &CommandError,
) {
    let out = out.bytes();
    let name = operation_name(usize::from(operation));
    let start = out.len();
    refuse(dialect, name, error, out);
    let reply = if matches!(dialect, Dialect::Resp(_)) { &out[start..] } else { &[] };
    worker.recorder.error_reply(error.kind(), Some(operation), reply);
}

/// Writes the reply.
pub fn reply_with(outcome: &mut Outcome, out: &mut Output) {
    if outcome.reply.capacity() > KEPT_BYTES_MAX {
        return out.give(mem::take(&mut outcome.reply));
    }
    out.bytes().extend_from_slice(&outcome.reply);
}

/// Counts the error of a command that has run as a program, if that is its reply.
#[inline]
pub fn count_error(worker: &mut WorkerContext, outcome: &Outcome, operation: u16) {
    if outcome.reply.first() == Some(&b'-') {
        worker.recorder.error_reply(ErrorKind::State, Some(operation), &outcome.reply);
    }
}

/// Counts the errors within the reply of a transaction. They count for no command.
#[inline]
pub fn count_inner_errors(recorder: &mut Recorder, reply: &[u8]) {
    if reply.first() == Some(&b'*') && reply.contains(&b'-') {
        errors_in(reply).for_each(|error| recorder.error_reply(ErrorKind::State, None, error));
    }
}

/// The lines of the errors in a reply. The bytes of strings are skipped.
fn errors_in(mut reply: &[u8]) -> impl Iterator<Item = &[u8]> {
    let lines = std::iter::from_fn(move || {
        let (line, rest) = reply.split_at(reply.iter().position(|byte| *byte == b'\n')? + 1);
        let length = match line {
            [b'$' | b'=', digits @ .., b'\r', b'\n'] => {
                parse_integer(digits).and_then(|it| usize::try_from(it).ok())
            }
            _ => None,
        };
        reply = rest.get(length.map_or(0, |bytes| bytes + reply::END.len())..)?;
        Some(line)
    });
    lines.filter(|line| line.starts_with(b"-"))
}

/// Writes the keys that were found.
pub fn write_keys(listing: Listing, out: &mut Output) {
    let (head, keys) = listing.into_answer();
    out.bytes().extend_from_slice(&head);
    out.give(keys);
}

/// Has the EXEC that waits in the input reply with this result when it runs again.
pub fn prepare_reply(session: &mut Session, result: Result<Outcome, CommandError>) {
    session.transaction.get_or_insert_default().unsent.outcome = result.unwrap_or_else(|error| {
        let mut outcome = Outcome::default();
        reply::error(&mut outcome.reply, error.text("exec"));
        outcome
    });
    session.set_stage(Stage::Replying);
}

/// Logs a request of this duration if that counts as slow.
pub fn log_if_slow(
    worker: &mut WorkerContext,
    session: &Session,
    operation: u16,
    duration_us: u64,
    excerpt: impl FnOnce() -> Vec<Vec<u8>>,
) {
    if worker.is_slow(duration_us) && !reveals_secrets(operation) {
        let entry = SlowEntry {
            id: worker.shared.run.next_slow_entry.fetch_add(1, Ordering::Relaxed),
            at: worker.clock.wall(),
            duration_us,
            arguments: excerpt(),
            peer: worker.peer,
            client_name: session.details.name.clone(),
        };
        // SLOWLOG is logged before it reads the log, and must not displace an entry that it returns.
        let entries_max = worker.shared.settings.slow_entries_max();
        worker.slow_log.add(entry, entries_max + usize::from(entries_max > 0));
    }
}
