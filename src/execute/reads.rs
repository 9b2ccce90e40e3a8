//! Commands that read one key, on a node with all keys.
//!
//! Invariant: the reply is written from one state of the key, which is mostly read without a lock. A long value is
//! shared with the store, not copied. [`Read`] computes the reply.

use crate::config::STEPS_ON_WORKER_MAX;
use crate::rules::Keys;
use crate::stop::Stop;
use crate::worker_context::WorkerContext;
use annulus_command::config::BYTES_PER_STEP;
use annulus_command::error::WRONG_TYPE;
use annulus_command::spec::{GET, named};
use annulus_command::string::versions;
use annulus_command::{Dialect, Read, Reply, begin_value, end_value, write_value};
use annulus_core::cell_size::INLINE_VALUE_BYTES_MAX;
use annulus_core::space::Space;
use annulus_core::types::{KeyHash, Version};
use annulus_protocol::codec::resp::{RespVersion, reply};
use annulus_protocol::metrics::ErrorKind;
use annulus_reactor::net::output::Output;
use annulus_store::key_locks::WouldBlock;
use annulus_store::{LiveCell, LockMode, Need, is_long};

/// In the place of a number of copied bytes, these say that a read has failed. So a read that succeeds tests nothing
/// more than whether it has copied much.
const HAS_WRONG_TYPE: usize = usize::MAX;
const HAS_FAILED: usize = usize::MAX - 1;

/// Charges the bytes that a read has copied, or counts its error.
#[inline(never)]
fn account(worker: &mut WorkerContext, operation: u16, bytes: usize) {
    match bytes {
        HAS_WRONG_TYPE => worker.recorder.error_reply(ErrorKind::State, Some(operation), b"-WRONGTYPE"),
        HAS_FAILED => worker.recorder.error(ErrorKind::State, Some(operation)),
        _ => worker.charge_bytes(bytes),
    }
}

/// Writes the error of a read, and returns what [`account`] needs to count it.
#[cold]
fn fail(out: &mut Output, dialect: Dialect, text: &'static str) -> usize {
    annulus_command::write(dialect, &Reply::Error(text), Version::default(), out.bytes());
    if text == WRONG_TYPE { HAS_WRONG_TYPE } else { HAS_FAILED }
}

/// Writes a reply that was computed from `cell`; returns how many bytes of a long value were copied.
#[inline(always)]
pub fn answer(out: &mut Output, dialect: Dialect, reply: &Reply<'_>, cell: Option<LiveCell<'_>>) -> usize {
    match (reply, cell) {
        (&Reply::Value(part), Some(view)) if part.len() > INLINE_VALUE_BYTES_MAX => {
            answer_long(out, dialect, view, part)
        }
        // The most frequent reply is inlined.
        (&Reply::Value(part), Some(view)) => {
            write_value(dialect, &view.current(), part, out.bytes());
            0
        }
        // A range of a missing key is empty in Redis, and absent in the native protocol.
        (Reply::Value(_), None) if matches!(dialect, Dialect::Native(_)) => {
            annulus_command::write(dialect, &Reply::Nil, Version::default(), out.bytes());
            0
        }
        _ => {
            annulus_command::write(dialect, reply, Version::default(), out.bytes());
            0
        }
    }
}

/// Writes the value of a string; returns how many bytes of a long one were copied. A collection is an error if the
/// command `is_strict`, and otherwise counts as absent.
#[inline(always)]
pub fn answer_value(
    out: &mut Output,
    dialect: Dialect,
    view: Option<LiveCell<'_>>,
    is_strict: bool,
) -> usize {
    match view {
        Some(cell) if !cell.value_type().is_collection() => match cell.value() {
            value if value.len() > INLINE_VALUE_BYTES_MAX => answer_long(out, dialect, cell, value),
            value => {
                write_value(dialect, &cell.current(), value, out.bytes());
                0
            }
        },
        Some(_) if is_strict => fail(out, dialect, WRONG_TYPE),
        _ => answer(out, dialect, &Reply::Nil, None),
    }
}

fn answer_long(out: &mut Output, dialect: Dialect, view: LiveCell<'_>, part: &[u8]) -> usize {
    if is_long(part)
        && part.len() == view.value().len()
        && let Some(unread) = view.unread_value()
    {
        begin_value(dialect, &view.current(), part.len(), out.bytes());
        out.read_later(unread);
        end_value(dialect, out.bytes());
        return 0;
    }
    let held = view.current();
    let whole = view.share_cell().filter(|cell| cell.value().len() == part.len());
    if whole.is_none() && !is_long(part) {
        write_value(dialect, &held, part, out.bytes());
        return part.len();
    }
    begin_value(dialect, &held, part.len(), out.bytes());
    let copied = match whole {
        Some(cell) => {
            out.share_cell(cell);
            0
        }
        None => out.share_part(view, part),
    };
    end_value(dialect, out.bytes());
    copied
}

/// Replies to a read of one key. Specialised for each type of protocol, so that GET needs no runtime checks.
#[inline(always)]
pub fn read_one(
    worker: &mut WorkerContext,
    operation: u16,
    hash: KeyHash,
    key: &[u8],
    read: Read,
    dialect: impl Into<Dialect> + Copy,
    out: &mut Output,
) -> Result<(), WouldBlock> {
    if matches!(read, Read::Versioned) {
        return read_versioned(worker, hash, key, dialect.into(), out);
    }
    let Keys { accessor, store, clock, .. } = worker.keys();
    let now = clock.wall();
    let need = if read.needs_only_head() { Need::Head } else { Need::Value };
    let bytes = accessor.read(
        (hash, key),
        (now, need),
        #[inline(always)]
        move |view| {
            // The time that is left of a key never rises from one worker's reply to another's.
            let now = if matches!(read, Read::Value) { now } else { now.max(store.time()) };
            let dialect = dialect.into();
            let reply = read.evaluate(view.map(LiveCell::current), now);
            if let Reply::Error(text) = reply {
                return fail(out, dialect, text);
            }
            let copied = answer(out, dialect, &reply, view);
            let examined = if read.looks_at_all() { view.map_or(0, |view| view.value().len()) } else { 0 };
            copied + examined
        },
    )?;
    if bytes > 0 {
        account(worker, operation, bytes);
    }
    Ok(())
}

/// Leaves a read to a helper if it examines or copies much of a long string.
#[inline(never)]
pub fn leave_if_large(worker: &WorkerContext, hash: KeyHash, key: &[u8], read: Read) -> Result<(), Stop> {
    let bytes_max = STEPS_ON_WORKER_MAX as usize * BYTES_PER_STEP;
    let is_large = |cell: LiveCell<'_>| {
        let is_long_string = cell.value().len() > bytes_max && !cell.value_type().is_collection();
        is_long_string && read.touched_bytes(cell.value().into()) > bytes_max
    };
    // The workers that sleep on shards have no helpers.
    if worker.lock_mode == LockMode::Sleeps {
        return Ok(());
    }
    let wanted = (worker.clock.wall(), Need::Value);
    worker.leave_if(worker.keys_without_rules().read((hash, key), wanted, |it| it.is_some_and(is_large))?)
}

/// GETV. Its reply is written in parts, so that a long value is shared as for GET.
#[inline(never)]
fn read_versioned(
    worker: &mut WorkerContext,
    hash: KeyHash,
    key: &[u8],
    dialect: Dialect,
    out: &mut Output,
) -> Result<(), WouldBlock> {
    let Keys { accessor, clock, .. } = worker.keys();
    let copied_bytes = accessor.read((hash, key), (clock.wall(), Need::Value), |view| {
        let Some(cell) = view else { return answer(out, dialect, &Reply::Nil, None) };
        if cell.value_type().is_collection() {
            return fail(out, dialect, WRONG_TYPE);
        }
        reply::array_head(out.bytes(), 2);
        let copied_bytes = answer(out, dialect, &Reply::Value(cell.value()), view);
        reply::bulk(out.bytes(), versions::text(cell.version()).as_bytes());
        copied_bytes
    })?;
    if copied_bytes > 0 {
        account(worker, const { named("getv").0 }, copied_bytes);
    }
    Ok(())
}

/// GET.
#[inline(always)]
pub fn get(
    worker: &mut WorkerContext,
    hash: KeyHash,
    (space, key): (Space, &[u8]),
    version: RespVersion,
    out: &mut Output,
) -> Result<(), Stop> {
    worker.check_key(space, key)?;
    let Keys { accessor, clock, .. } = worker.keys();
    let bytes = accessor.read(
        (hash, key),
        (clock.wall(), Need::Value),
        #[inline(always)]
        move |view| answer_value(out, version.into(), view, true),
    )?;
    if bytes > 0 {
        account(worker, GET.0, bytes);
    }
    Ok(())
}
