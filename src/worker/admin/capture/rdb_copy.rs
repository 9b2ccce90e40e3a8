//! The RDB file that a client of SYNC gets, part by part.
//!
//! Invariant: the length is not known at the beginning, so a random mark stands before and after the file. A copy that
//! fails lacks the second mark, which tells the client that it is incomplete.

use std::sync::Arc;

use crate::config::REPLY_BYTES_MAX;
use annulus_command::rdb::{RdbFile, RdbFormat, is_disputed};
use annulus_core::encoding::record::Record;
use annulus_core::types::ValueType;
use annulus_protocol::message::peer::{Cell, Content};
use annulus_store::{Capture, Store};

/// A file in progress.
pub(crate) struct RdbCopy {
    capture: Arc<Capture>,
    has_field_times: bool,
    libraries: Vec<Vec<u8>>,
    /// It begins with the first part, because choosing its format takes long.
    file: Option<RdbFile>,
    mark: String,
}

impl RdbCopy {
    /// Appends what stands before the file to `out`.
    pub(crate) fn begin(
        capture: Arc<Capture>,
        has_field_times: bool,
        libraries: Vec<Vec<u8>>,
        out: &mut Vec<u8>,
    ) -> Self {
        let mark: String = (0..40).map(|_| fastrand::digit(16)).collect();
        out.extend_from_slice(format!("$EOF:{mark}\r\n").as_bytes());
        Self { capture, has_field_times, libraries, file: None, mark }
    }

    /// The next bytes, and whether they are the last; or why there are none. A large collection takes long.
    pub(crate) fn next(&mut self, store: &Store) -> Result<(Vec<u8>, bool), String> {
        let file = self.file.get_or_insert_with(|| {
            // Every server loads the older format, so that must have nothing which servers read differently.
            let needs_newer = self.has_field_times
                || store.bulk().has_value(ValueType::Stream, |value| is_disputed(ValueType::Stream, value));
            RdbFile::new(if needs_newer { RdbFormat::Valkey9 } else { RdbFormat::Redis7 })
        });
        self.libraries.drain(..).for_each(|source| file.add_library(&source));
        let page = store.captures().next_page(&self.capture, REPLY_BYTES_MAX);
        let (page, is_last) = page.map_err(|_| "it was read too slowly for the writes")?;
        for record in Record::all(&page.into_vec()).flatten() {
            if let Record::Stored { key, cell: Cell { content, .. } } = record
                && let Content::Value { value, value_type, expires_at } = content
            {
                file.add(key, (value_type, value), expires_at).map_err(|why| format!("a key {why}"))?;
            }
        }
        if file.is_disputed && file.format == RdbFormat::Redis7 {
            return Err("a stream has changed while the format was chosen; ask for the file again".into());
        }
        let bytes = if is_last { [file.end(), self.mark.clone().into()].concat() } else { file.take() };
        Ok((bytes, is_last))
    }
}
