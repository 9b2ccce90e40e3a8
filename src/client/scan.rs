//! Iterates over all keys of a cluster.
//!
//! Invariant: every key that exists during the whole scan is returned. A key that is created, removed or moved
//! meanwhile may be missing or returned twice. Pages are requested only when needed.

use super::{Error, Operations, wrong_kind};
use crate::config::PAGE_KEYS;
use annulus_core::space::Space;
use annulus_protocol::message::{Reply, Request};

/// An iterator over keys. An error ends it.
#[derive(Debug)]
pub struct Scan<'c, C> {
    client: &'c mut C,
    database: Space,
    /// Where the next page begins; `None` after the last.
    cursor: Option<u64>,
    page: std::vec::IntoIter<Vec<u8>>,
}

impl<'c, C: Operations> Scan<'c, C> {
    pub(crate) fn new(client: &'c mut C) -> Self {
        Self { client, database: Space::DEFAULT, cursor: Some(0), page: Vec::new().into_iter() }
    }

    /// Returns a scan of the names in another database than 0.
    #[must_use]
    pub fn of_database(self, database: Space) -> Self {
        Self { database, ..Self::new(self.client) }
    }

    fn turn_page(&mut self, cursor: u64) -> Result<(), Error> {
        match self.client.call(Request::Scan { cursor: self.database.cursor(cursor), count: PAGE_KEYS })? {
            Reply::Page { cursor, keys } => {
                self.cursor = Some(cursor).filter(|&cursor| cursor != 0);
                self.page = keys.list().map(<[u8]>::to_vec).collect::<Vec<_>>().into_iter();
                Ok(())
            }
            _ => Err(wrong_kind()),
        }
    }
}

impl<C: Operations> Iterator for Scan<'_, C> {
    type Item = Result<Vec<u8>, Error>;

    fn next(&mut self) -> Option<Self::Item> {
        loop {
            if let Some(key) = self.page.next() {
                return Some(Ok(key));
            }
            let cursor = self.cursor.take()?;
            if let Err(error) = self.turn_page(cursor) {
                return Some(Err(error));
            }
        }
    }
}
