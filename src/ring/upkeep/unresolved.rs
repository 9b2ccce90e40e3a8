//! Looks for locks and records in the local replica whose deadline has passed, and has them resolved.
//!
//! Invariant: every lock that a request can meet is at some replica that looks for it here, so what a dead node has
//! left is resolved whether a client asks or not.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::time::Duration;

use annulus_core::cells::lock::{AttemptId, Lock};
use annulus_core::types::{Timestamp, WallTime};
use annulus_program::transaction::Transactions;
use annulus_program::transaction::step::attempt_of_record;
use annulus_protocol::message::peer::Content;
use annulus_shared::Shared;

/// The pause between two looks for overdue locks is at least this for each lock of the node.
const LOOK_PAUSE_PER_LOCK: Duration = Duration::from_micros(20);

/// Counts the locks and records, and begins to resolve those that are overdue at `wall`. It does nothing
/// before `next_look`, so that looking at the locks of a large transaction leaves time to finish it.
pub(crate) fn resolve_overdue(
    transactions: &mut Transactions,
    next_look: &mut Timestamp,
    shared: &Shared,
    now: Timestamp,
    wall: WallTime,
) {
    if now < *next_look {
        return;
    }
    let mut overdue: BTreeMap<AttemptId, Vec<Vec<u8>>> = BTreeMap::new();
    let mut locks = 0;
    let mut records = 0;
    shared.store.replica().for_each_unresolved(|key, cell| {
        let Content::Value { value, expires_at, .. } = cell.content else { return };
        let lock = Lock::of(value, expires_at);
        let Some(attempt) = lock.map(|lock| lock.attempt).or_else(|| attempt_of_record(key)) else { return };
        *(if lock.is_some() { &mut locks } else { &mut records }) += 1;
        if wall > attempt.deadline {
            overdue.entry(attempt).or_default().extend(lock.map(|_| key.to_vec()));
        }
    });
    *next_look = now.after(LOOK_PAUSE_PER_LOCK * locks as u32);
    let overdue_ms = overdue.keys().map(|attempt| wall.0 - attempt.deadline.0).max().unwrap_or(0);
    let figures = &shared.programs;
    for (figure, value) in
        [(&figures.locks, locks), (&figures.records, records), (&figures.overdue_ms, overdue_ms)]
    {
        figure.store(value, Ordering::Relaxed);
    }
    let locks =
        overdue.iter().filter_map(|(attempt, keys)| Some((keys.first()?, wall.0 - attempt.deadline.0)));
    figures.set_overdue_lock(locks.max_by_key(|(_, ms)| *ms).map(|(key, ms)| (key.clone(), ms)));
    overdue.into_iter().for_each(|(attempt, locked)| transactions.resolve(now, attempt, locked));
}
