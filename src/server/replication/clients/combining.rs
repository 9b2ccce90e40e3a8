//! Combines changes of one key that a client pipelines: they are sent to the key's proposer as one change.
//!
//! Invariant: combined changes come from one connection and one turn, without another request about the key in between,
//! so they keep their order. Each request gets the outcome of its own update.

use crate::config::work::CHANGES_PER_ROUND_MAX;
use crate::server::replication::clients::reply_to::ReplyTo;
use crate::types::{KeyHash, RequestContext};

/// Number of a connection's latest changes that are searched for one of the same key.
const LOOKED_AT_MAX: usize = 64;

/// Updates of one key that were not sent yet.
pub(crate) struct CombinedChange {
    /// The client of the first update, and those of the others.
    pub(crate) first: ReplyTo,
    pub(crate) others: Vec<ReplyTo>,
    pub(crate) key: Vec<u8>,
    pub(crate) hash: KeyHash,
    pub(crate) context: RequestContext,
    /// All updates, encoded.
    pub(crate) change: Vec<u8>,
}

/// The changes that the clients of one worker have requested in this turn.
#[derive(Default)]
pub(crate) struct CombinedChanges(Vec<CombinedChange>);

impl CombinedChanges {
    /// Number of changes that were not sent.
    pub(crate) fn len(&self) -> usize {
        self.0.len()
    }

    /// Adds an update, to an existing change of the same key and connection if there is one.
    pub(crate) fn add(
        &mut self,
        reply_to: ReplyTo,
        key: &[u8],
        hash: KeyHash,
        context: RequestContext,
        update: Vec<u8>,
    ) {
        if let Some(place) = self.place_of((reply_to.connection, reply_to.session), key, hash) {
            let combined = &mut self.0[place];
            combined.others.push(reply_to);
            combined.change.extend_from_slice(&update);
        } else {
            let (key, others) = (key.to_vec(), Vec::new());
            self.0.push(CombinedChange { first: reply_to, others, key, hash, context, change: update });
        }
    }

    /// The index of the change that another update of this key can be added to, for the connection with this slot and
    /// session.
    pub(crate) fn place_of(&self, client: (usize, u64), key: &[u8], hash: KeyHash) -> Option<usize> {
        let of_client =
            |combined: &&CombinedChange| (combined.first.connection, combined.first.session) == client;
        let latest = self.0.iter().rev().take_while(of_client).take(LOOKED_AT_MAX);
        let place = latest.enumerate().find(|(_, combined)| combined.hash == hash && combined.key == key);
        let (back, combined) = place?;
        (combined.others.len() + 1 < CHANGES_PER_ROUND_MAX).then(|| self.0.len() - 1 - back)
    }

    /// Removes and returns all changes.
    pub(crate) fn take(&mut self) -> Vec<CombinedChange> {
        std::mem::take(&mut self.0)
    }
}
