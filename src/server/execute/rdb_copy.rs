//! The RDB file that a client of SYNC gets, part by part.
//!
//! Invariant: the length is not known at the beginning, so a random mark stands before and after the file. A copy that
//! fails lacks the second mark, which tells the client that it is incomplete.

use std::sync::Arc;

use crate::command::rdb::RdbFile;
use crate::config::capture::REPLY_BYTES_MAX;
use crate::message::peer::{Cell, Content};
use crate::protocol::record::Record;
use crate::store::{Capture, Store};

/// A file in progress.
pub(crate) struct RdbCopy {
    capture: Arc<Capture>,
    file: RdbFile,
    mark: String,
}

impl std::fmt::Debug for RdbCopy {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.capture.fmt(out)
    }
}

impl RdbCopy {
    /// Appends what stands before the file to `out`.
    pub(crate) fn begin(capture: Arc<Capture>, file: RdbFile, out: &mut Vec<u8>) -> Self {
        let mark: String = (0..40).map(|_| fastrand::digit(16)).collect();
        out.extend_from_slice(format!("$EOF:{mark}\r\n").as_bytes());
        Self { capture, file, mark }
    }

    /// The next bytes, and whether they are the last; or why there are none. A large collection takes long.
    pub(crate) fn next(&mut self, store: &Store) -> Result<(Vec<u8>, bool), String> {
        let page = store.captured_page(&self.capture, REPLY_BYTES_MAX);
        let (page, is_last) = page.map_err(|_| "it was read too slowly for the writes")?;
        for record in Record::all(&page.into_parts().collect::<Vec<_>>().concat()).flatten() {
            if let Record::Stored { key, cell: Cell { content, .. } } = record
                && let Content::Value { value, value_type, expires_at } = content
            {
                self.file.add(key, (value_type, value), expires_at).map_err(|why| format!("a key {why}"))?;
            }
        }
        let bytes =
            if is_last { [self.file.end(), self.mark.clone().into()].concat() } else { self.file.take() };
        Ok((bytes, is_last))
    }
}
