//! Receives the snapshot and the changes that follow it, and checks the file.
//!
//! Invariant: the server hears of no offset, so it never counts this connection for WAIT or chooses it in a failover.

use std::io::{self, ErrorKind, Read};
use std::path::Path;
use std::sync::atomic::AtomicU64;

use annulus_backup::{FileEntry, LeftOut, SavedLibrary, receive_line, receive_snapshot};

use super::files::Output;
use super::link::{Link, Waiting};
use crate::load::replay::folder::{Manifest, Snapshot};

/// A server sends its stream only when it has got this after the end of its snapshot.
const ACKNOWLEDGEMENT: &[u8] = b"*3\r\n$8\r\nREPLCONF\r\n$3\r\nACK\r\n$1\r\n0\r\n";

/// A snapshot that the server has begun.
pub(super) struct Transfer<'a> {
    pub(super) link: Link<'a>,
    /// The line before the file, if that has been read.
    pub(super) head: Option<String>,
    /// Length of the stream from the snapshot to the beginning of the recording.
    pub(super) changes_bytes: u64,
}

impl Transfer<'_> {
    /// Writes the snapshot, whose bytes it counts, and the changes.
    pub(super) fn receive(
        self,
        [mut keys, mut changes]: [Output; 2],
        received: &AtomicU64,
    ) -> Result<(), String> {
        let Self { mut link, head, changes_bytes } = self;
        let server = link.server;
        let receive = || {
            let head = head.map_or_else(|| receive_line(&mut link.input), Ok)?;
            receive_snapshot(&head, &mut link.input, &mut keys, received)?;
            link.wait(Waiting::Repeating(ACKNOWLEDGEMENT));
            if io::copy(&mut link.input.take(changes_bytes), &mut changes)? < changes_bytes {
                return Err(ErrorKind::UnexpectedEof.into());
            }
            keys.end().and_then(|()| changes.end())
        };
        receive().map_err(|error| format!("the snapshot has failed: {}", server.lost(&error)))
    }
}

/// Reads the snapshot in a folder to its checksum, and counts its keys. Returns its scripts, which Redis 6 sends.
pub(super) fn survey(folder: &Path, manifest: &mut Manifest) -> Result<Vec<SavedLibrary>, String> {
    let mut snapshot = Snapshot::open(folder, None)?;
    snapshot.reader.scripts = Some(Vec::new());
    while let Some(entry) = snapshot.next()? {
        match entry {
            FileEntry::Key(_) | FileEntry::LeftOut { why: LeftOut::Database(_), .. } => manifest.keys += 1,
            FileEntry::LeftOut { why, .. } => {
                *manifest.keys_left_out.entry(why.to_string()).or_default() += 1;
            }
            FileEntry::Library(_) | FileEntry::PassedOver(..) => {}
        }
    }
    Ok(snapshot.reader.scripts.unwrap_or_default())
}
