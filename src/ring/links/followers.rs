//! Reports the changes of this node's store to the workers of other nodes whose clients cache.
//!
//! Invariant: reports travel on the link on which that worker has asked for them, which also carries its reads. So a
//! worker that misses reports has lost its own link, and knows it. A link with too many unsent bytes is told that
//! everything has changed, once when it gets full and again when it has room.

use std::collections::BTreeMap;
use std::mem;

use bytes::Bytes;

use crate::RingWorker;
use crate::serving::inbound_links::Carrier;
use annulus_command::config::WORKER_PREFIXES_MAX;
use annulus_core::types::Epoch;
use annulus_execute::tracker::prefixes::Prefixes;
use annulus_protocol::codec::peer::encode_relayed;
use annulus_protocol::message::peer::Relayed;
use annulus_store::config::CHANGES_BYTES_MAX;
use annulus_store::{Changes, KeyChange};

/// A worker of another node that has asked for reports.
#[derive(Default)]
struct Follower {
    prefixes: Prefixes,
    /// Whether the link was full at the last change, and whether any change has not been reported since.
    is_full: bool,
    has_missed: bool,
}

/// The followers on this worker's inbound links.
#[derive(Default)]
pub(crate) struct Followers(BTreeMap<Carrier, Follower>);

impl Followers {
    /// Records whether a link follows the keys with a prefix; returns `false` if it exceeds the limit of a worker.
    pub(super) fn set(&mut self, carrier: Carrier, prefix: &[u8], follows: bool) -> bool {
        let prefixes = &mut self.0.entry(carrier).or_default().prefixes;
        prefixes.set(&Bytes::copy_from_slice(prefix), 0, follows);
        // Clients that do not broadcast add the empty prefix.
        prefixes.all().len() <= WORKER_PREFIXES_MAX + 1
    }
}

impl Follower {
    /// Appends the frames that report `changes` on a link with so many unsent bytes.
    fn report(&mut self, changes: &Changes, unsent_bytes: usize, frames: &mut Vec<u8>) {
        let is_full = unsent_bytes > CHANGES_BYTES_MAX;
        let was_full = mem::replace(&mut self.is_full, is_full);
        if is_full && was_full {
            self.has_missed |= !changes.is_empty();
        } else if mem::take(&mut self.has_missed) || is_full || changes.is_everything() {
            encode_relayed(&Relayed::AllChanged, frames);
        } else {
            let followed = changes.iter().filter(|change| self.prefixes.find(change.name).next().is_some());
            followed.for_each(|KeyChange { name, version, .. }| {
                encode_relayed(&Relayed::Changed { name, version }, frames);
            });
        }
    }
}

impl RingWorker {
    /// Queues the reports of these changes; returns whether any link follows changes.
    pub fn report_changes(&mut self, changes: &Changes) -> bool {
        let links = &mut self.inbound_links;
        let mut frames = Vec::new();
        self.relay.followers.0.retain(|&Carrier { slot, serial, .. }, follower| {
            let Some(unsent_bytes) = links.unsent_bytes(slot, serial) else { return false };
            if !changes.is_empty() || follower.is_full {
                frames.clear();
                follower.report(changes, unsent_bytes, &mut frames);
                links.send_frames(slot, &frames);
            }
            follower.prefixes.all().len() > 0
        });
        !self.relay.followers.0.is_empty()
    }

    /// Takes the changes that other nodes have reported.
    pub fn take_reported(&mut self) -> Changes {
        mem::take(&mut self.relay.reported)
    }

    /// The epoch that this worker has adopted.
    pub const fn epoch(&self) -> Epoch {
        self.replica.epoch
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_link_is_told_that_everything_has_changed_and_again_when_it_has_room() {
        let mut follower = Follower::default();
        let mut changes = Changes::default();
        follower.prefixes.set(&Bytes::from("a"), 0, true);
        [b"ab", b"ba"]
            .into_iter()
            .for_each(|name| changes.push(KeyChange { name, version: None, author: None }));
        let key = Relayed::Changed { name: b"ab", version: None };
        let full = CHANGES_BYTES_MAX + 1;
        let all = Some(Relayed::AllChanged);
        for (unsent_bytes, expected) in [(0, Some(key)), (full, all), (full, None), (0, all), (0, Some(key))]
        {
            let mut frames = Vec::new();
            let mut wanted = Vec::new();
            follower.report(&changes, unsent_bytes, &mut frames);
            expected.iter().for_each(|relayed| encode_relayed(relayed, &mut wanted));
            assert_eq!(frames, wanted);
        }
    }
}
