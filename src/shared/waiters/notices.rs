//! What workers and nodes tell each other about waiters, as types and as bytes.
//!
//! Invariant: any notice may be lost or late, because renewals make up for it. The number of a notice is its position
//! in the enum, so new ones are added at the end.

use std::collections::BTreeMap;
use std::mem;

use serde::{Deserialize, Serialize};

use annulus_core::types::{NodeNumber, Version};
use annulus_program::transaction::step::Blob;
use annulus_program::waiter::Waiter;

/// The length at which a batch of notices takes no further one.
const BATCH_BYTES: usize = 16 << 10;

/// A notice about the waiters of a stored key.
#[derive(Debug, Serialize, Deserialize)]
pub enum Notice<'a> {
    /// To the worker of the waiter: the key may have something for it. `version` is 0 unless a stored cell showed that.
    Wake {
        #[serde(borrow)]
        key: Blob<'a>,
        waiter: Waiter,
        version: Version,
    },
    /// To the proposer of the key: the waiter is gone.
    Leave { key: Blob<'a>, waiter: Waiter },
    /// To each replica of the key: these clients still wait, each with the version up to which it needs no wake-up.
    Renew { key: Blob<'a>, waiters: Vec<(Waiter, Version)> },
}

impl<'a> Notice<'a> {
    /// The notices of a batch, up to the first one that is malformed.
    pub fn all_in(mut batch: &'a [u8]) -> impl Iterator<Item = Self> {
        std::iter::from_fn(move || {
            let (notice, rest) = postcard::take_from_bytes(batch).ok()?;
            batch = rest;
            Some(notice)
        })
    }
}

/// A node, and the worker that should handle a notice there.
pub type Destination = (NodeNumber, u16);

/// Batches of notices that were not sent yet.
#[derive(Default)]
pub struct Notices(BTreeMap<Destination, Vec<Vec<u8>>>);

impl Notices {
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn add(&mut self, to: Destination, notice: &Notice<'_>) {
        let batches = self.0.entry(to).or_default();
        let mut batch = batches.pop_if(|last| last.len() < BATCH_BYTES).unwrap_or_default();
        postcard::to_extend(notice, &mut batch).expect("a vector takes all");
        batches.push(batch);
    }

    pub fn add_batch(&mut self, to: Destination, batch: Vec<u8>) {
        self.0.entry(to).or_default().push(batch);
    }

    /// Takes all batches.
    pub fn take(&mut self) -> impl Iterator<Item = (Destination, Vec<u8>)> + use<> {
        let all = mem::take(&mut self.0).into_iter();
        all.flat_map(|(to, batches)| batches.into_iter().map(move |batch| (to, batch)))
    }

    /// Takes the batches for one destination, if it has any.
    pub fn take_for(&mut self, to: Destination) -> Option<Vec<Vec<u8>>> {
        self.0.remove(&to)
    }

    /// Moves all notices of `other` behind these.
    #[inline]
    pub fn append(&mut self, other: &mut Self) {
        if !other.is_empty() {
            other.take().for_each(|(to, batch)| self.add_batch(to, batch));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use annulus_command::blocking::WaitQueue;

    #[test]
    fn each_notice_has_its_bytes_and_a_cut_one_is_dropped() {
        let waiter = Waiter {
            wait_queue: WaitQueue::Group(9),
            since: 300,
            node: NodeNumber(1),
            worker: 2,
            session: 4,
        };
        let key = Blob(b"k");
        let version = Version::default();
        let to = (NodeNumber(1), 2);
        let mut notices = Notices::default();
        notices.add(to, &Notice::Wake { key, waiter, version });
        notices.add(to, &Notice::Leave { key, waiter });
        notices.add(to, &Notice::Renew { key, waiters: vec![(waiter, version)] });
        let batch: Vec<u8> = notices.take().flat_map(|(_, batch)| batch).collect();
        let waiter = &[3, 9, 0xac, 2, 1, 2, 4][..];
        assert_eq!(
            batch,
            [b"\0\x01k", waiter, b"\0\0\x01\x01k", waiter, b"\x02\x01k\x01", waiter, b"\0\0"].concat()
        );
        assert_eq!([0, 1].map(|cut| Notice::all_in(&batch[..batch.len() - cut]).count()), [3, 2]);
    }
}
