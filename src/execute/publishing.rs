//! Publishes messages, and names what a command about channels leaves to its worker.
//!
//! Invariant: a message is only queued here, for workers of this node and for links to other nodes. Each worker handles
//! its queues at the end of a turn, so a message never lands inside a reply, not even that of its own publisher.
//! On a node with all keys a message waits for the commit log as the reply to its publisher does, and the messages of a
//! program are queued together, before its shards are unlocked, and before those of any later moment.

mod notifying;
pub(crate) mod script_calls;

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::num::NonZeroU32;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;

use crate::publishing::script_calls::MonitoredScript;
use crate::worker_context::WorkerContext;
use annulus_cluster::link::{Backlog, StreamSender};
use annulus_command::CommandError;
use annulus_command::channels::check_name;
use annulus_command::config::BYTES_PER_STEP;
use annulus_command::role::ChannelUse;
use annulus_command::spec::Spec;
use annulus_command::users::error::Forbidden;
use annulus_core::notification::EventList;
use annulus_core::seeded_bug::seeded_bug;
use annulus_core::types::NodeNumber;
use annulus_machine::clock::Clock;
use annulus_program::Effect;
use annulus_protocol::codec::resp::request::Arguments;
use annulus_protocol::config::TURN_STEPS;
use annulus_protocol::message::peer::{Publication, Subscription};
use annulus_shared::Shared;
use annulus_shared::channels::Route;
use annulus_shared::clients::tracking::Search;
use annulus_shared::messages::ToWorker;
use annulus_shared::session::tracking::Tracking;
use annulus_value::budget::Budget;

/// A request about channels that the worker answers at the end of a turn.
#[derive(Debug)]
pub enum ChannelQuery {
    Subscribe(Subscription, Vec<Bytes>),
    /// Without names, all subscriptions of the kind end.
    Unsubscribe(Subscription, Vec<Bytes>),
    /// All subscriptions end, because the client has sent RESET.
    Reset,
    /// A message was queued, and its publisher waits until there is room for another one on its route.
    Published(Route),
    /// A program has queued messages and got its reply. Its next request waits until there is room on this route.
    Room(Route),
    /// The client's user may not use a channel.
    Forbidden(Forbidden),
    /// The client begins to track keys. If it names a recipient, the worker adds the search for that.
    Track(Box<Tracking>, Option<Arc<Search>>),
    /// The client begins to monitor one of so many commands.
    Monitor(NonZeroU32),
}

/// What the publishers of one worker share.
#[derive(Default)]
pub struct Publishing {
    /// Index of the worker.
    pub worker: usize,
    /// The streams to the nodes that the worker has a link to.
    pub streams: BTreeMap<NodeNumber, StreamSender>,
    /// Whether the worker must poll channels at the end of this turn.
    is_due: Cell<bool>,
    /// The workers that have got messages, and were not woken yet.
    pub(crate) unwoken: Vec<u16>,
    pub monitored: MonitoredScript,
    /// On a follower, the lines of this turn for the monitors of the primary.
    pub relayed_lines: Vec<Vec<u8>>,
    /// The workers that the messages of the last program, and the last keyspace notifications, have gone to.
    pub(crate) reached: BTreeSet<u16>,
    /// Buffers for keyspace notifications.
    pub(crate) events: EventList,
    pub(crate) channel: Vec<u8>,
}

impl Publishing {
    /// Has the worker poll channels at the end of this turn.
    #[inline]
    pub fn set_due(&self, is_due: bool) {
        self.is_due.set(is_due);
    }

    #[inline]
    pub const fn is_due(&self) -> bool {
        self.is_due.get()
    }

    /// Queues a message for the workers and nodes of its route. The caller holds the order of the node's messages.
    pub(crate) fn post(&mut self, shared: &Shared, clock: Clock, route: &Route, publication: &Publication) {
        for node in &route.nodes {
            if !self.streams.get_mut(node).is_some_and(|stream| stream.backlog.push(publication)) {
                shared.channels.on_dropped(1);
            }
        }
        // The subscribers of a former primary have missed the messages of its successor, so they get no further one.
        let is_unsure = shared.mirror.as_ref().is_some_and(|it| !it.has_lease(clock, shared.store.time()));
        seeded_bug!(MessageWithoutLease => let is_unsure = false);
        if is_unsure {
            shared.store.journal().begin_group();
        }
        let awaited = shared.store.journal().awaited().filter(|_| shared.has_all_keys());
        seeded_bug!(MessageSentBeforeSaved => let awaited = None);
        self.unwoken.extend(shared.channels.post(&route.workers, publication, awaited));
        self.set_due(true);
    }

    /// Queues the messages and events among the effects of a program, and removes them there. If there is a message,
    /// the caller holds the order of the node's messages, and then [wakes its
    /// receivers](WorkerContext::wake_receivers).
    pub(crate) fn post_effects(
        &mut self,
        shared: &Shared,
        clock: Clock,
        budget: &mut Budget,
        effects: &mut Vec<(usize, Effect)>,
    ) {
        effects.retain(|(_, effect)| {
            let (channel, message, sharded) = match effect {
                Effect::Command | Effect::Calls(_) => return true,
                Effect::Expired(fields) => {
                    shared.store.expiry().count_expired_fields(*fields);
                    return false;
                }
                Effect::Announce { key, event } => {
                    shared.store.listeners().announcements().add(key, *event);
                    return false;
                }
                Effect::Publish { channel, message, sharded } => (channel, message, sharded),
            };
            self.post_announced(shared, clock);
            shared.channels.counts.published.fetch_add(1, Ordering::Relaxed);
            let route = shared.channels.route(channel, *sharded, budget);
            if route.has_receivers() {
                self.post(shared, clock, &route, &Publication::new(channel, message, *sharded));
                budget.charge(message.len() / BYTES_PER_STEP);
                self.reached.extend(&route.workers);
            }
            false
        });
    }
}

impl WorkerContext {
    /// Checks that a message may be published.
    ///
    /// # Errors
    /// The message or its channel's name is too long.
    pub fn check_message(&self, channel: &[u8], message: &[u8]) -> Result<(), CommandError> {
        check_name(Subscription::Channel, channel)?;
        if message.len() > self.shared.settings.value_bytes_max() {
            return Err(CommandError::ValueTooLarge);
        }
        Ok(())
    }

    /// Publishes a message that has passed [`Self::check_message`]; returns the number of its receivers.
    pub fn publish(&mut self, channel: &[u8], message: &[u8], sharded: bool) -> usize {
        let route = self.shared.channels.route(channel, sharded, &mut self.budget);
        self.publish_along(&route, channel, message, sharded);
        route.receivers
    }

    /// Publishes a message whose route is known.
    pub fn publish_along(&mut self, route: &Route, channel: &[u8], message: &[u8], sharded: bool) {
        let channels = &self.shared.channels;
        channels.counts.published.fetch_add(1, Ordering::Relaxed);
        if !route.has_receivers() {
            // The comparisons with patterns may have spent the budget.
            return self.charge_bytes(0);
        }
        let publication = Publication::new(channel, message, sharded);
        let mut order = channels.in_order();
        *order = self.shared.time.latest(&self.shared.store);
        self.publishing.post_announced(&self.shared, self.time);
        self.publishing.post(&self.shared, self.time, route, &publication);
        drop(order);
        self.wake_receivers();
        self.charge_bytes(publication.bytes.len());
    }

    /// Wakes the workers that have got messages.
    #[inline]
    pub fn wake_receivers(&mut self) {
        while let Some(worker) = self.publishing.unwoken.pop() {
            self.wake_for_messages([worker]);
        }
    }

    /// The query with which the client of the last program waits for room, if its messages have filled an inbox.
    #[inline]
    pub fn room_after_program(&mut self) -> Option<ChannelQuery> {
        if self.publishing.reached.is_empty() {
            return None;
        }
        let workers = std::mem::take(&mut self.publishing.reached).into_iter().collect();
        let route = Route { workers, ..Route::default() };
        let is_congested = self.any_backlog(&route, Backlog::is_congested);
        // Any client's write may add keyspace notifications, so all of them wait.
        if is_congested && self.shared.store.listeners().announcements().are_on() {
            self.publishing.reached.extend(&route.workers);
        }
        is_congested.then_some(ChannelQuery::Room(route))
    }

    /// Whether the backlog of some worker or link on a route has this property.
    pub fn any_backlog(&self, route: &Route, has: fn(&Backlog) -> bool) -> bool {
        let mut streams = route.nodes.iter().filter_map(|node| self.publishing.streams.get(node));
        route.workers.iter().any(|worker| has(&self.shared.channels.inbox(usize::from(*worker)).backlog))
            || streams.any(|stream| has(&stream.backlog))
    }

    /// Whether the receivers of a command that publishes are behind.
    pub fn is_congested(&self, spec: &Spec, arguments: &Arguments<'_>) -> bool {
        let sharded = matches!(spec.channel_use(), Some(ChannelUse::Publish { sharded: true }));
        let route = self.shared.channels.route(&arguments[1], sharded, &mut Budget::new(TURN_STEPS));
        self.any_backlog(&route, Backlog::is_congested)
    }

    /// Has those of these workers that run on other threads poll channels.
    pub fn wake_for_messages(&self, workers: impl IntoIterator<Item = u16>) {
        for worker in workers.into_iter().map(usize::from).filter(|worker| *worker != self.publishing.worker)
        {
            // If the mailbox is full nothing is lost: each round of housekeeping polls channels too.
            let _ = self.shared.mailboxes[worker].send(ToWorker::Channels);
        }
    }
}
