//! The subscriptions of one worker's connections.
//!
//! Invariant: each change is recorded for the whole node at once, and is kept until it has been passed to the streams
//! for other nodes. A subscription is charged to its connection and to the node for as long as it lasts.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering;

use bytes::Bytes;

use annulus_cluster::link::StreamSender;
use annulus_command::channels::audience::Audience;
use annulus_command::channels::{ChannelError, subscription_bytes};
use annulus_command::users::User;
use annulus_core::seeded_bug::seeded_bug;
use annulus_execute::worker_context::WorkerContext;
use annulus_protocol::codec::resp::{RespVersion, reply};
use annulus_protocol::config::CONNECTION_BYTES_MAX;
use annulus_protocol::message::peer::Subscription;
use annulus_shared::channels::Load;
use annulus_shared::session::channels::SubscriptionCounts;

/// Number of changes for which room is kept.
const UNREPORTED_KEPT: usize = 16;

/// The subscriptions of one connection, by their kind.
#[derive(Default)]
struct Subscriber {
    names: [BTreeSet<Bytes>; Subscription::ALL.len()],
    bytes: usize,
}

impl Subscriber {
    fn counts(&self) -> SubscriptionCounts {
        self.names.each_ref().map(|names| names.len() as u32)
    }
}

/// The replies that tell a client of changes of its subscriptions, one for each name.
pub(crate) struct Confirmations<'o> {
    pub(crate) version: RespVersion,
    pub(crate) bytes: &'o mut Vec<u8>,
}

impl Confirmations<'_> {
    fn add(&mut self, command: &str, kind: Subscription, name: Option<&[u8]>, counts: SubscriptionCounts) {
        let out = &mut *self.bytes;
        let [channels, patterns, shard_channels] = counts;
        let (prefix, count) = match kind {
            Subscription::Channel => ("", channels + patterns),
            Subscription::Pattern => ("p", channels + patterns),
            Subscription::ShardChannel => ("s", shard_channels),
        };
        reply::push_head(out, self.version, 3);
        reply::bulk_head(out, prefix.len() + command.len());
        [prefix.as_bytes(), command.as_bytes(), reply::END]
            .iter()
            .for_each(|part| out.extend_from_slice(part));
        match name {
            Some(name) => reply::bulk(out, name),
            None => reply::null(out, self.version),
        }
        reply::integer(out, count.into());
    }
}

/// The subscribers of a worker, by the slots of their connections.
#[derive(Default)]
pub(crate) struct Subscribers {
    pub(crate) audience: Audience<usize>,
    by_slot: BTreeMap<usize, Subscriber>,
    /// New numbers of subscribers that the streams do not have yet.
    untold: Vec<(Subscription, Bytes, u32)>,
}

impl Subscribers {
    /// The numbers of a connection's subscriptions.
    pub(crate) fn counts(&self, slot: usize) -> SubscriptionCounts {
        self.by_slot.get(&slot).map(Subscriber::counts).unwrap_or_default()
    }

    /// The names to which a connection has subscribed, by their kind.
    pub(crate) fn names(&self, slot: usize) -> [Vec<Vec<u8>>; Subscription::ALL.len()] {
        let copies = |names: &BTreeSet<Bytes>| names.iter().map(|name| name.to_vec()).collect();
        self.by_slot.get(&slot).map(|subscriber| subscriber.names.each_ref().map(copies)).unwrap_or_default()
    }

    /// Gives a connection the subscriptions that it has had on another node, without confirmations.
    ///
    /// # Errors
    /// They would exceed a limit.
    pub(crate) fn resume(
        &mut self,
        worker: &WorkerContext,
        slot: usize,
        names: [Vec<Vec<u8>>; Subscription::ALL.len()],
    ) -> Result<(), ChannelError> {
        for (kind, names) in Subscription::ALL.into_iter().zip(names).filter(|(_, names)| !names.is_empty()) {
            let names: Vec<Bytes> = names.into_iter().map(Bytes::from).collect();
            let unsent = &mut Confirmations { version: RespVersion::Two, bytes: &mut Vec::new() };
            self.subscribe(worker, slot, kind, &names, unsent)?;
            worker.publishing.set_due(true);
        }
        Ok(())
    }

    /// Whether a user may have all subscriptions of a connection.
    pub(crate) fn are_allowed(&self, slot: usize, user: &User) -> bool {
        self.by_slot.get(&slot).is_none_or(|subscriber| {
            let allows = |kind: Subscription| {
                subscriber.names[kind as usize].iter().all(|name| user.may_keep(kind, name))
            };
            Subscription::ALL.into_iter().all(allows)
        })
    }

    /// Adds subscriptions to a connection.
    ///
    /// # Errors
    /// They would exceed a limit, and none was added.
    pub(crate) fn subscribe(
        &mut self,
        worker: &WorkerContext,
        slot: usize,
        kind: Subscription,
        names: &[Bytes],
        confirmations: &mut Confirmations<'_>,
    ) -> Result<(), ChannelError> {
        let channels = &worker.shared.channels;
        let present = self.by_slot.get(&slot);
        let is_new =
            |name: &&Bytes| present.is_none_or(|present| !present.names[kind as usize].contains(*name));
        let new: BTreeSet<&Bytes> = names.iter().filter(is_new).collect();
        let bytes: usize = new.iter().map(|name| subscription_bytes(name)).sum();
        if present.map_or(0, |present| present.bytes) + bytes > CONNECTION_BYTES_MAX {
            return Err(ChannelError::ConnectionFull);
        }
        let unheard = new.iter().filter(|name| self.audience.listeners(kind, name).is_none());
        channels.reserve(Load {
            bytes,
            patterns: if kind == Subscription::Pattern { unheard.count() } else { 0 },
        })?;
        channels.counts.subscribers.fetch_add(present.is_none().into(), Ordering::Relaxed);
        let subscriber = self.by_slot.entry(slot).or_default();
        let earlier = self.untold.len();
        subscriber.bytes += bytes;
        for name in names {
            if subscriber.names[kind as usize].insert(name.clone()) {
                self.audience.set(kind, name, slot, 1);
                self.untold.push((kind, name.clone(), listening(&self.audience, kind, name)));
            }
            confirmations.add("subscribe", kind, Some(name), subscriber.counts());
        }
        channels.set_own(worker.publishing.worker, &self.untold[earlier..], Load::default());
        Ok(())
    }

    /// Ends subscriptions of a connection; without names, all of the kind.
    pub(crate) fn unsubscribe(
        &mut self,
        worker: &WorkerContext,
        slot: usize,
        kind: Subscription,
        mut names: Vec<Bytes>,
        mut confirmations: Option<&mut Confirmations<'_>>,
    ) {
        let channels = &worker.shared.channels;
        let present = self.by_slot.remove(&slot);
        let was_subscriber = present.is_some();
        let mut subscriber = present.unwrap_or_default();
        if names.is_empty() {
            names.extend(subscriber.names[kind as usize].iter().cloned());
        }
        let earlier = self.untold.len();
        let mut freed = Load::default();
        for name in &names {
            if subscriber.names[kind as usize].remove(name) {
                self.audience.set(kind, name, slot, 0);
                let left = listening(&self.audience, kind, name);
                freed.bytes += subscription_bytes(name);
                freed.patterns += usize::from(kind == Subscription::Pattern && left == 0);
                self.untold.push((kind, name.clone(), left));
            }
            if let Some(confirmations) = &mut confirmations {
                confirmations.add("unsubscribe", kind, Some(name), subscriber.counts());
            }
        }
        if let Some(confirmations) = confirmations.filter(|_| names.is_empty()) {
            confirmations.add("unsubscribe", kind, None, subscriber.counts());
        }
        channels.set_own(worker.publishing.worker, &self.untold[earlier..], freed);
        subscriber.bytes -= freed.bytes;
        if subscriber.bytes > 0 {
            self.by_slot.insert(slot, subscriber);
        } else if was_subscriber {
            channels.counts.subscribers.fetch_sub(1, Ordering::Relaxed);
        }
    }

    /// Ends all subscriptions of a connection.
    pub(crate) fn remove(&mut self, worker: &WorkerContext, slot: usize) {
        for kind in Subscription::ALL {
            if self.counts(slot)[kind as usize] > 0 {
                self.unsubscribe(worker, slot, kind, Vec::new(), None);
                worker.publishing.set_due(true);
            }
        }
    }

    /// Whether there are changes that the streams do not have yet.
    pub(crate) fn has_untold(&self) -> bool {
        !self.untold.is_empty()
    }

    /// Passes the latest changes to the streams for other nodes.
    pub(crate) fn notify(&mut self, worker: &mut WorkerContext) {
        for (kind, name, subscribers) in self.untold.drain(..) {
            worker
                .publishing
                .streams
                .values_mut()
                .for_each(|stream| stream.set_subscribers(kind, &name, subscribers));
        }
        self.untold.shrink_to(UNREPORTED_KEPT);
    }

    /// Tells a new stream all subscriptions. The other node has forgotten them with the last link, or never knew them.
    pub(crate) fn introduce(&self, stream: &mut StreamSender) {
        seeded_bug!(SubscriptionsNotReportedAgain => return);
        for kind in Subscription::ALL {
            self.audience
                .all(kind)
                .for_each(|(name, slots)| stream.set_subscribers(kind, name, slots.len() as u32));
        }
    }
}

/// The number of a worker's connections that have subscribed to a channel or pattern.
fn listening(audience: &Audience<usize>, kind: Subscription, name: &[u8]) -> u32 {
    audience.listeners(kind, name).map_or(0, |slots| slots.len() as u32)
}
