//! Publishes events as keyspace notifications.
//!
//! Invariant: the events of a store that has all keys leave its list under the order of the node's messages, and before
//! any later message or subscription. They wait for all changes so far to be saved. In a ring, the worker that proposes
//! for a key publishes its events, so they share one stream to each node.

use crate::publishing::Publishing;
use crate::worker_context::WorkerContext;
use annulus_core::notification::{EventList, KeyEvent};
use annulus_core::seeded_bug::seeded_bug;
use annulus_core::space::Space;
use annulus_core::types::Version;
use annulus_machine::clock::Clock;
use annulus_protocol::message::peer::Publication;
use annulus_shared::Shared;

impl Publishing {
    /// Queues the messages of the events that wait in the store. The caller holds the order of the node's messages.
    #[inline]
    pub(crate) fn post_announced(&mut self, shared: &Shared, clock: Clock) {
        if shared.store.listeners().announcements().are_waiting() {
            let mut events = std::mem::take(&mut self.events);
            shared.store.listeners().announcements().take(&mut events);
            events.drain(|key, event, _| self.post_event(shared, clock, key, None, event));
            self.events = events;
        }
    }

    /// Queues the messages of an event of a stored key. In a ring, the key has the `version` then.
    fn post_event(
        &mut self,
        shared: &Shared,
        clock: Clock,
        key: &[u8],
        version: Option<Version>,
        event: KeyEvent,
    ) {
        let classes = shared.store.listeners().announcements().classes();
        let (space, name) = Space::of(key);
        if !space.is_database() || !classes.include(event) {
            return;
        }
        let forms = [
            (classes.has_key_channels(), b"__keyspace@", name, event.name().as_bytes()),
            (classes.has_event_channels(), b"__keyevent@", event.name().as_bytes(), name),
        ];
        for (_, prefix, subject, content) in forms.into_iter().filter(|form| form.0) {
            let mut digits = itoa::Buffer::new();
            self.channel.clear();
            for part in [&prefix[..], digits.format(space.number()).as_bytes(), b"__:", subject] {
                self.channel.extend_from_slice(part);
            }
            let mut route = shared.channels.route_event(&self.channel);
            // Another node would close a link that carries a longer message.
            if content.len() > shared.settings.value_bytes_max() {
                route.nodes.clear();
            }
            if !route.has_receivers() {
                continue;
            }
            let change = version.map(|version| (shared.store.hash(key), version));
            let publication = Publication { change, ..Publication::new(&self.channel, content, false) };
            if shared.has_all_keys() {
                shared.store.journal().record_all_seen();
                seeded_bug!(EventSentBeforeSaved => shared.store.journal().take_awaited());
                self.reached.extend(&route.workers);
            }
            self.post(shared, clock, &route, &publication);
        }
    }
}

impl WorkerContext {
    /// Publishes the events that wait in the store. Afterwards all earlier events are in the inboxes, also those that
    /// another worker had taken.
    pub fn publish_announced(&mut self) {
        let order = self.shared.channels.in_order();
        self.publishing.post_announced(&self.shared, self.time);
        drop(order);
        self.wake_receivers();
    }

    /// Publishes these events of a ring, and empties their list.
    pub fn publish_events(&mut self, events: &mut EventList) {
        let order = self.shared.channels.in_order();
        events.drain(|key, event, version| {
            self.publishing.post_event(&self.shared, self.time, key, version, event);
        });
        drop(order);
        self.wake_receivers();
    }
}
