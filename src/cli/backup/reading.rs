//! Reads the keys of a checked file while earlier ones are written to a server.
//!
//! Invariant: the keys stay in their order, and only one long value is in memory.

use std::sync::mpsc;
use std::{io, mem, thread};

use crate::output::CliError;
use annulus_backup::{DecodedKeys, SavedKey};
use annulus_machine::purge;

/// About so many bytes of keys are read while earlier ones are written.
const AHEAD_BYTES: usize = 256 << 10;

/// Nothing is read while so many bytes are written, so that only one long value is in memory.
const ALONE_BYTES: usize = 8 << 20;

/// Keys, until their end or an error.
pub(crate) type Keys<'s> = Box<dyn Iterator<Item = Result<SavedKey, CliError>> + 's>;

pub(crate) fn decoded_keys(decoded: &DecodedKeys) -> Result<Keys<'static>, CliError> {
    let failed =
        |error: io::Error| CliError::NotDone(format!("cannot read a temporary file in TMPDIR: {error}"));
    Ok(Box::new(decoded.read().map_err(failed)?.map(move |key| key.map_err(failed))))
}

/// Passes keys of so many bytes to the thread that writes them; `None` if that has failed.
fn hand_over(give: &mpsc::SyncSender<Vec<SavedKey>>, batch: Vec<SavedKey>, bytes: usize) -> Option<()> {
    if bytes < ALONE_BYTES {
        return give.send(batch).ok();
    }
    // The allocator would keep the buffers of the reading, and then the values that the other thread has freed.
    purge::collect(true);
    give.send(batch).ok()?;
    // An empty batch is received only when the one before has been written.
    give.send(Vec::new()).ok()?;
    purge::collect(true);
    Some(())
}

/// Passes the keys of `open` to `take`, until an error. A thread reads the next ones while `take` waits for a server.
pub(crate) fn read_ahead<'s, E: From<CliError>>(
    open: impl FnOnce() -> Result<Keys<'s>, CliError> + Send,
    mut take: impl FnMut(SavedKey) -> Result<(), E>,
) -> Result<(), E> {
    purge::collect(true);
    let (give, batches) = mpsc::sync_channel(0);
    let read = move || {
        let mut batch = Vec::new();
        let mut bytes = 0;
        for key in open()? {
            let key = key?;
            bytes += key.key.len() + key.value.len();
            batch.push(key);
            // Nobody receives after an error.
            if bytes >= AHEAD_BYTES
                && hand_over(&give, mem::take(&mut batch), mem::take(&mut bytes)).is_none()
            {
                break;
            }
        }
        let _ = give.send(batch);
        Ok(())
    };
    thread::scope(|scope| {
        let reader = scope.spawn(read);
        batches.into_iter().flatten().try_for_each(&mut take)?;
        reader.join().expect("it does not panic").map_err(|error: CliError| error.into())
    })
}
