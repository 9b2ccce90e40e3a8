//! The bytes of a stream that have arrived before the target can take them.
//!
//! Invariant: they wait in a file without a name, so a slow target costs no memory. The file is a ring, which begins
//! anew whenever it is empty, so it stays short while the target keeps up.

use std::fs::File;
use std::io::{self, Read};
use std::os::unix::fs::FileExt;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Condvar, Mutex};

use annulus_backup::FileDraft;

#[derive(Default)]
struct AheadState {
    /// The numbers of bytes that were added and taken since it was empty.
    added: u64,
    taken: u64,
    /// Why nothing more is added.
    end: Option<(io::ErrorKind, String)>,
}

pub(super) struct BytesAhead {
    file: File,
    bytes_max: u64,
    state: Mutex<AheadState>,
    has_grown: Condvar,
}

impl BytesAhead {
    pub(super) fn create(bytes_max: u64) -> io::Result<Arc<Self>> {
        let directory = std::env::temp_dir();
        let failed =
            |error| io::Error::other(format!("cannot write into {} (TMPDIR): {error}", directory.display()));
        let file = FileDraft::create(&directory).and_then(|draft| draft.file()).map_err(failed)?;
        Ok(Arc::new(Self { file, bytes_max, state: Mutex::default(), has_grown: Condvar::new() }))
    }

    /// Adds as many of the bytes as have room, in the ring and on the disk, and returns their number.
    pub(super) fn add(&self, bytes: &[u8]) -> io::Result<usize> {
        let mut state = self.state.lock();
        if state.added == state.taken {
            state.added = 0;
            state.taken = 0;
        }
        let place = state.added % self.bytes_max;
        let room = self.bytes_max - place.max(state.added - state.taken);
        let count = match self.file.write_at(&bytes[..bytes.len().min(room as usize)], place) {
            Err(_) if state.added > 0 => 0,
            written => written?,
        };
        state.added += count as u64;
        self.has_grown.notify_one();
        Ok(count)
    }

    /// Has the reader get this error after the last byte.
    pub(super) fn end(&self, error: &io::Error) {
        self.state.lock().end = Some((error.kind(), error.to_string()));
        self.has_grown.notify_one();
    }

    pub(super) fn is_empty(&self) -> bool {
        let state = self.state.lock();
        state.added == state.taken
    }

    /// Whether a read returns at once, after at most so long a wait.
    pub(super) fn is_readable(&self, patience: Duration) -> bool {
        let is_empty = |state: &mut AheadState| state.added == state.taken && state.end.is_none();
        !self.has_grown.wait_while_for(&mut self.state.lock(), is_empty, patience).timed_out()
    }
}

/// The only reader.
pub(super) struct AheadReader(pub(super) Arc<BytesAhead>);

impl Read for AheadReader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while !self.0.is_readable(Duration::from_secs(60)) {}
        let mut state = self.0.state.lock();
        let bytes_max = self.0.bytes_max;
        if let Some((kind, why)) = state.end.clone().filter(|_| state.added == state.taken) {
            return Err(io::Error::new(kind, why));
        }
        let place = state.taken % bytes_max;
        let count = buffer.len().min((state.added - state.taken).min(bytes_max - place) as usize);
        self.0.file.read_exact_at(&mut buffer[..count], place)?;
        state.taken += count as u64;
        Ok(count)
    }
}

#[test]
fn bytes_keep_their_order_around_the_ring_and_the_end_comes_last() {
    let ahead = BytesAhead::create(50).unwrap();
    let mut random = fastrand::Rng::with_seed(86);
    let mut reader = AheadReader(Arc::clone(&ahead));
    let all = (0..5000).map(|_| random.u8(..)).collect::<Vec<_>>();
    let mut added = 0;
    let mut read = Vec::new();
    while added < all.len() {
        added += ahead.add(&all[added..all.len().min(added + random.usize(1..40))]).unwrap();
        let mut buffer = vec![0; random.usize(1..30)];
        let count = reader.read(&mut buffer).unwrap();
        read.extend(&buffer[..count]);
    }
    ahead.end(&io::ErrorKind::TimedOut.into());
    assert_eq!(reader.read_to_end(&mut read).unwrap_err().kind(), io::ErrorKind::TimedOut);
    assert_eq!((read, ahead.file.metadata().unwrap().len()), (all, 50));
}
