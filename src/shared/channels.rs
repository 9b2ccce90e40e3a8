//! What a node knows of the subscribers in its cluster, and the messages that wait for its workers.
//!
//! Invariant: each worker of each node reports its own subscribers, and only the latest stream of a worker counts. A
//! message is put into the inboxes of the workers that have subscribers, in the order of its publisher. The messages
//! of this node's clients have the same order in all inboxes. No worker is woken while a lock is held.

mod key_order;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use bytes::Bytes;
use parking_lot::{Mutex, MutexGuard, RwLock};

use crate::Shared;
use crate::channels::key_order::KeyOrder;
use crate::time::Moment;
use annulus_cluster::link::Backlog;
use annulus_command::channels::audience::{Audience, Listeners};
use annulus_command::channels::{ChannelError, check_name, subscription_bytes};
use annulus_command::config::PATTERNS_MAX;
use annulus_core::types::NodeNumber;
use annulus_protocol::config::NODE_BYTES_MAX;
use annulus_protocol::message::peer::{Publication, StreamId, Subscription};
use annulus_value::budget::Budget;

/// A worker that has subscribers.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum Place {
    Here(u16),
    There(NodeNumber, u16),
}

/// Whose subscribers are counted.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Counted {
    AllNodes,
    ThisNode,
}

/// What some subscriptions take of the limits of a node.
#[derive(Clone, Copy, Default, Debug)]
pub struct Load {
    pub bytes: usize,
    pub patterns: usize,
}

/// Where a message goes.
#[derive(Default, Debug)]
pub struct Route {
    /// The number of subscriptions that it matches, on the nodes that this one reaches.
    pub receivers: usize,
    /// The workers of this node, and the other nodes, that have such subscriptions.
    pub workers: Vec<u16>,
    pub nodes: Vec<NodeNumber>,
}

impl Route {
    pub const fn has_receivers(&self) -> bool {
        !self.workers.is_empty() || !self.nodes.is_empty()
    }
}

#[derive(Default)]
struct Known {
    audience: Audience<Place>,
    own_load: Load,
    /// The latest stream of each worker of the other nodes.
    streams: BTreeMap<Place, (StreamId, Load)>,
    /// The nodes to which some worker has a link.
    reached: BTreeSet<NodeNumber>,
}

impl Known {
    /// The number of subscribers, without those that no message can reach.
    fn count(&self, listeners: &Listeners<Place>, counted: Counted) -> usize {
        let is_counted = |place: &Place| match place {
            Place::Here(_) => true,
            Place::There(node, _) => counted == Counted::AllNodes && self.reached.contains(node),
        };
        listeners.iter().filter(|(place, _)| is_counted(place)).map(|(_, count)| *count as usize).sum()
    }

    fn route(&self, channel: &[u8], sharded: bool, budget: &mut Budget) -> Route {
        let mut route = Route::default();
        self.audience.find(channel, sharded, budget, |_, listeners| {
            route.receivers += self.count(listeners, Counted::AllNodes);
            for place in listeners.keys() {
                match *place {
                    Place::Here(worker) if !route.workers.contains(&worker) => route.workers.push(worker),
                    Place::There(node, _) if !route.nodes.contains(&node) => route.nodes.push(node),
                    _ => {}
                }
            }
        });
        route
    }

    fn is_latest(&self, node: NodeNumber, stream: StreamId) -> bool {
        self.streams.get(&Place::There(node, stream.worker)).is_some_and(|(latest, _)| *latest == stream)
    }

    fn forget(&mut self, place: Place) {
        if self.streams.remove(&place).is_some_and(|(_, load)| load.bytes > 0) {
            self.audience.remove(place);
        }
    }
}

/// The messages for the subscribers of one worker.
#[derive(Default)]
pub struct Inbox {
    pub backlog: Backlog,
    /// The number of messages that were ever added.
    pub added: u64,
    /// The numbers of the messages that wait for a later group of the commit log than those before, with these groups.
    unsaved: VecDeque<(u64, u64)>,
}

impl Inbox {
    /// Whether the message with this number must wait, when all groups up to `saved` are saved.
    pub fn holds_back(&mut self, number: u64, saved: u64) -> bool {
        while self.unsaved.pop_front_if(|(_, group)| *group <= saved).is_some() {}
        self.unsaved.front().is_some_and(|(first, _)| *first <= number)
    }
}

/// Gauges and counters of a node.
#[derive(Default)]
pub struct ChannelCounts {
    pub subscribers: AtomicU64,
    pub published: AtomicU64,
    pub delivered: AtomicU64,
    pub(crate) dropped: AtomicU64,
}

/// The channels of a node.
pub struct Channels {
    known: RwLock<Known>,
    /// The limit of the subscriptions of this node's clients.
    bytes_max: usize,
    inboxes: Box<[Mutex<Inbox>]>,
    order: Mutex<Moment>,
    key_order: Mutex<KeyOrder>,
    /// Whether a subscription to keyspace notifications that are off was logged.
    pub has_warned: AtomicBool,
    pub counts: ChannelCounts,
}

impl Channels {
    pub fn new(workers: usize, bytes_max: usize) -> Self {
        let inboxes = (0..workers).map(|_| Mutex::default()).collect();
        Self {
            known: RwLock::default(),
            bytes_max,
            inboxes,
            order: Mutex::default(),
            key_order: Mutex::default(),
            has_warned: AtomicBool::new(false),
            counts: ChannelCounts::default(),
        }
    }

    /// The inbox of a worker.
    pub fn inbox(&self, worker: usize) -> MutexGuard<'_, Inbox> {
        self.inboxes[worker].lock()
    }

    /// Whether some worker has so many messages to deliver that other nodes must wait.
    pub fn is_congested(&self) -> bool {
        (0..self.inboxes.len()).any(|worker| self.inbox(worker).backlog.is_congested())
    }

    /// Counts messages that did not reach a node, a worker or a subscriber.
    pub fn on_dropped(&self, messages: usize) {
        self.counts.dropped.fetch_add(messages as u64, Ordering::Relaxed);
    }

    /// Where a message to this channel goes. A name that is too long has no subscribers.
    pub fn route(&self, channel: &[u8], sharded: bool, budget: &mut Budget) -> Route {
        match check_name(Subscription::Channel, channel) {
            Ok(()) => self.known.read().route(channel, sharded, budget),
            Err(_) => Route::default(),
        }
    }

    /// The same for the event of a key, whose channel may have a longer name.
    pub fn route_event(&self, channel: &[u8]) -> Route {
        self.known.read().route(channel, false, &mut Budget::unlimited())
    }

    /// Keeps the other workers from posting their clients' messages meanwhile. On a node with all keys it has the
    /// latest moment at which a message was published.
    pub fn in_order(&self) -> MutexGuard<'_, Moment> {
        self.order.lock()
    }

    /// Adds a message to the inboxes of these workers, where it stays until the group `awaited` is saved. Returns the
    /// workers that must be woken.
    pub fn post(&self, workers: &[u16], publication: &Publication, awaited: Option<u64>) -> Vec<u16> {
        // The lock is held up to the last inbox, so that no later event of the key passes this one.
        let mut key_order = None;
        if let Some((hash, version)) = publication.change.filter(|_| !workers.is_empty())
            && !key_order.insert(self.key_order.lock()).admits(hash, version)
        {
            self.on_dropped(1);
            return Vec::new();
        }
        let was_idle = |worker: &u16| {
            let mut inbox = self.inbox(usize::from(*worker));
            let was_empty = inbox.backlog.is_empty();
            if inbox.backlog.push(publication) {
                let is_later = |group: &u64| inbox.unsaved.back().is_none_or(|(_, last)| group > last);
                let wait = awaited.filter(is_later).map(|group| (inbox.added, group));
                inbox.unsaved.extend(wait);
                inbox.added += 1;
            } else {
                self.on_dropped(1);
            }
            was_empty
        };
        workers.iter().copied().filter(was_idle).collect()
    }

    /// The memory of the subscriptions of all nodes.
    pub(crate) fn subscription_bytes(&self) -> usize {
        let known = self.known.read();
        known.own_load.bytes + known.streams.values().map(|(_, load)| load.bytes).sum::<usize>()
    }

    /// Takes room for further subscriptions of this node's clients.
    ///
    /// # Errors
    /// They would exceed a limit, and nothing was taken.
    pub fn reserve(&self, more: Load) -> Result<(), ChannelError> {
        let load = &mut self.known.write().own_load;
        if load.bytes + more.bytes > self.bytes_max {
            return Err(ChannelError::NodeFull(self.bytes_max));
        }
        if load.patterns + more.patterns > PATTERNS_MAX {
            return Err(ChannelError::TooManyPatterns);
        }
        *load = Load { bytes: load.bytes + more.bytes, patterns: load.patterns + more.patterns };
        Ok(())
    }

    /// Records the present numbers of a worker's subscribers, and gives back the room of ended subscriptions.
    pub fn set_own(&self, worker: usize, counts: &[(Subscription, Bytes, u32)], freed: Load) {
        let mut known = self.known.write();
        for (kind, name, subscribers) in counts {
            known.audience.set(*kind, name, Place::Here(worker as u16), *subscribers);
        }
        known.own_load.bytes -= freed.bytes;
        known.own_load.patterns -= freed.patterns;
    }

    /// Records whether some worker has a link to a node. `is_reached` is asked under the lock, so that of two workers
    /// that report at once, the later answer stays.
    pub fn set_reached(&self, node: NodeNumber, is_reached: impl FnOnce() -> bool) {
        let reached = &mut self.known.write().reached;
        if is_reached() {
            reached.insert(node);
        } else {
            reached.remove(&node);
        }
    }

    /// Makes a stream the latest one of its worker; returns `false` if a later one was opened before.
    pub fn open(&self, node: NodeNumber, stream: StreamId) -> bool {
        let mut known = self.known.write();
        let place = Place::There(node, stream.worker);
        let is_later = |other: &StreamId| other.process == stream.process && other.number > stream.number;
        if known.streams.get(&place).is_some_and(|(other, _)| is_later(other)) {
            return false;
        }
        known.forget(place);
        known.streams.insert(place, (stream, Load::default()));
        true
    }

    /// Forgets the subscribers of a stream whose link has ended. Its id stays, so that no earlier stream is opened.
    pub fn close(&self, node: NodeNumber, stream: StreamId) {
        let mut known = self.known.write();
        let place = Place::There(node, stream.worker);
        if known.is_latest(node, stream) {
            known.forget(place);
            known.streams.insert(place, (stream, Load::default()));
        }
    }

    /// Records a number of subscribers that a stream tells; returns `false` if the stream was replaced, or exceeds the
    /// limits of a node.
    pub fn set_other(
        &self,
        node: NodeNumber,
        stream: StreamId,
        kind: Subscription,
        name: &[u8],
        subscribers: u32,
    ) -> bool {
        let Known { audience, streams, .. } = &mut *self.known.write();
        let place = Place::There(node, stream.worker);
        let Some((_, load)) = streams.get_mut(&place).filter(|(latest, _)| *latest == stream) else {
            return false;
        };
        let bytes = subscription_bytes(name);
        let patterns = usize::from(kind == Subscription::Pattern);
        match (audience.set(kind, &Bytes::copy_from_slice(name), place, subscribers), subscribers) {
            (0, 1..) => *load = Load { bytes: load.bytes + bytes, patterns: load.patterns + patterns },
            (1.., 0) => *load = Load { bytes: load.bytes - bytes, patterns: load.patterns - patterns },
            _ => {}
        }
        load.bytes <= NODE_BYTES_MAX && load.patterns <= PATTERNS_MAX
    }

    /// Adds a message of another node to the inboxes; returns the workers that must be woken, or `None` if its stream
    /// was replaced.
    ///
    /// After a link broke, one worker may still read from it while another one reads from its successor. The lock is
    /// held from the check to the last inbox, so the old message is either ahead of all new ones or dropped.
    pub fn post_relayed(
        &self,
        node: NodeNumber,
        stream: StreamId,
        publication: &Publication,
        budget: &mut Budget,
    ) -> Option<Vec<u16>> {
        let known = self.known.read();
        let workers = known.route(publication.channel(), publication.sharded, budget).workers;
        known.is_latest(node, stream).then(|| self.post(&workers, publication, None))
    }

    /// The number of subscribers that have named this channel.
    pub fn subscribers(&self, kind: Subscription, name: &[u8], counted: Counted) -> usize {
        let known = self.known.read();
        known.audience.listeners(kind, name).map_or(0, |listeners| known.count(listeners, counted))
    }

    /// The channels or patterns that have subscribers.
    pub fn names(&self, kind: Subscription, counted: Counted) -> Vec<Bytes> {
        let known = self.known.read();
        let heard = known.audience.all(kind).filter(|(_, listeners)| known.count(listeners, counted) > 0);
        heard.map(|(name, _)| name.clone()).collect()
    }

    /// The numbers of channels, patterns and shard channels that this node knows, with their names in INFO.
    pub fn sizes(&self) -> [(&'static str, usize); 3] {
        let known = self.known.read();
        let names = ["pubsub_channels", "pubsub_patterns", "pubsubshard_channels"];
        Subscription::ALL.map(|kind| (names[kind as usize], known.audience.all(kind).len()))
    }

    /// The gauges and counters, with their names in INFO and in the metrics.
    pub fn named(&self) -> [(&'static str, u64); 5] {
        let ChannelCounts { subscribers, published, delivered, dropped } = &self.counts;
        [
            ("subscribers", subscribers.load(Ordering::Relaxed)),
            ("subscription_bytes", self.known.read().own_load.bytes as u64),
            ("messages_published", published.load(Ordering::Relaxed)),
            ("messages_delivered", delivered.load(Ordering::Relaxed)),
            ("messages_dropped", dropped.load(Ordering::Relaxed)),
        ]
    }

    /// Resets the counters.
    pub fn forget_counts(&self) {
        for counter in [&self.counts.published, &self.counts.delivered, &self.counts.dropped] {
            counter.store(0, Ordering::Relaxed);
        }
    }
}

impl Shared {
    /// What PUBLISH or SPUBLISH to this channel would return now.
    pub fn receivers(&self, channel: &[u8], sharded: bool) -> usize {
        self.channels.route(channel, sharded, &mut Budget::unlimited()).receivers
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_latest_stream_of_a_worker_counts() {
        let channels = Channels::new(1, NODE_BYTES_MAX);
        let node = NodeNumber(1);
        let budget = &mut Budget::unlimited();
        let [old, new] = [1, 2].map(|number| StreamId { process: 7, worker: 0, number });
        let kind = Subscription::Channel;
        let message = Publication::new(b"c", b"m", false);
        channels.set_reached(node, || true);
        assert!(channels.open(node, old) && channels.set_other(node, old, kind, b"c", 3));
        assert_eq!(channels.subscribers(kind, b"c", Counted::AllNodes), 3);
        assert!(channels.open(node, new) && !channels.set_other(node, old, kind, b"c", 4));
        assert_eq!(channels.subscribers(kind, b"c", Counted::AllNodes), 0);
        assert!(channels.set_other(node, new, kind, b"c", 2));
        channels.close(node, old);
        assert_eq!(channels.subscribers(kind, b"c", Counted::AllNodes), 2);
        assert_eq!(channels.post_relayed(node, old, &message, budget), None);
        channels.close(node, new);
        assert!(channels.names(kind, Counted::AllNodes).is_empty() && !channels.open(node, old));
        assert!(
            channels.open(node, StreamId { process: 8, ..old }),
            "a restarted node counts from the beginning"
        );
    }
}
