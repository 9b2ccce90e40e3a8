//! Writes the keys of a source to the file of a backup.
//!
//! Invariant: the file has only values, each key once. A key that an earlier backup has as it is is left out.

use std::mem;

use super::change::{BackupError, Change, KeysDone};
use super::description::BackupDescription;
use super::layers::Unmet;
use super::source::{AllKeys, Counter};
use annulus_client::ClusterClient;
use annulus_durability::{CellFileWriter, DiskFile};
use annulus_protocol::config::PAGE_BYTES;
use annulus_store::Records;

/// The size of a backup.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct Copied {
    /// Number of keys.
    pub keys: u64,
    /// Length of its files in bytes.
    pub bytes: u64,
    /// Length of those that it does not share with an earlier one.
    pub written_bytes: u64,
}

/// Writes all keys to an empty file. After an error the file is incomplete, and cannot be restored.
pub fn back_up<F: DiskFile>(
    keys: AllKeys,
    client: &mut ClusterClient,
    file: F,
    description: &BackupDescription,
    done: KeysDone<'_>,
) -> Result<Copied, BackupError> {
    let mut file = description.begin(file)?;
    let (keys, _) = copy_keys((keys, client), &Unmet::default(), &mut file, done)?;
    let bytes = file.end()?;
    Ok(Copied { keys, bytes, written_bytes: bytes })
}

/// Writes all keys but those that `earlier` has as they are. Returns how many exist, and how many were written.
pub(crate) fn copy_keys<F: DiskFile>(
    (keys, client): (AllKeys, &mut ClusterClient),
    earlier: &Unmet,
    file: &mut CellFileWriter<F>,
    done: KeysDone<'_>,
) -> Result<(u64, u64), BackupError> {
    let mut counter = Counter { done, count: 0 };
    let mut written = 0;
    let mut page = Records::default();
    keys.read(client, earlier, &mut |change| {
        let key = match change {
            Change::Value(key, cell) if !earlier.is_unchanged(key, cell) => {
                page.push(&change.record());
                written += 1;
                key
            }
            Change::Value(key, _) | Change::AsBefore(key) => key,
            Change::Absent(_) | Change::Flushed(_) => return Ok(()),
        };
        earlier.meet(key);
        if page.bytes() >= PAGE_BYTES {
            file.write(&mem::take(&mut page))?;
        }
        counter.add_one()
    })?;
    file.write(&page)?;
    Ok((counter.count, written))
}
