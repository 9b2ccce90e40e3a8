//! Who listens to which channels and patterns, and so who gets a message.
//!
//! Invariant: a channel or pattern is present only while it has a listener. A listener is whatever its owner sends
//! messages to: a connection of a worker, or a worker of some node, which stands for a number of subscribers.

use std::collections::BTreeMap;

use bytes::Bytes;

use crate::config::STEPS_PER_PATTERN;
use annulus_protocol::config::ANNOUNCING_NAME_BYTES_MAX;
use annulus_protocol::message::peer::Subscription;
use annulus_value::budget::Budget;
use annulus_value::glob::{Pattern, Search};

/// The listeners of one channel or pattern, each with its number of subscribers.
pub type Listeners<L> = BTreeMap<L, u32>;

struct Entry<L> {
    listeners: Listeners<L>,
    pattern: Option<Box<Pattern>>,
}

/// The listeners of all channels and patterns, by the kind of their subscription.
pub struct Audience<L>([BTreeMap<Bytes, Entry<L>>; Subscription::ALL.len()]);

impl<L> Default for Audience<L> {
    fn default() -> Self {
        Self(Default::default())
    }
}

impl<L: Ord + Copy> Audience<L> {
    /// Sets the number of a listener's subscribers to a channel or pattern; returns the number before.
    pub fn set(&mut self, kind: Subscription, name: &Bytes, listener: L, subscribers: u32) -> u32 {
        let entries = &mut self.0[kind as usize];
        if subscribers > 0 {
            let compile = || Box::new(Pattern::new(name, ANNOUNCING_NAME_BYTES_MAX));
            let new = || Entry {
                listeners: Listeners::new(),
                pattern: (kind == Subscription::Pattern).then(compile),
            };
            return entries
                .entry(name.clone())
                .or_insert_with(new)
                .listeners
                .insert(listener, subscribers)
                .unwrap_or(0);
        }
        let Some(entry) = entries.get_mut(name) else { return 0 };
        let before = entry.listeners.remove(&listener);
        if entry.listeners.is_empty() {
            entries.remove(name);
        }
        before.unwrap_or(0)
    }

    /// Removes a listener from all channels and patterns.
    pub fn remove(&mut self, listener: L) {
        for entries in &mut self.0 {
            entries.retain(|_, entry| {
                entry.listeners.remove(&listener);
                !entry.listeners.is_empty()
            });
        }
    }

    /// The listeners of one channel or pattern, if it has any.
    pub fn listeners(&self, kind: Subscription, name: &[u8]) -> Option<&Listeners<L>> {
        self.0[kind as usize].get(name).map(|entry| &entry.listeners)
    }

    /// All channels or patterns of a kind, with their listeners.
    pub fn all(&self, kind: Subscription) -> impl ExactSizeIterator<Item = (&Bytes, &Listeners<L>)> {
        self.0[kind as usize].iter().map(|(name, entry)| (name, &entry.listeners))
    }

    /// Passes the listeners of a channel to `found`: first those that have named it, then those of each pattern that
    /// matches. The comparisons are charged to the budget, and are completed even if it is spent.
    pub fn find<'a>(
        &'a self,
        channel: &[u8],
        sharded: bool,
        budget: &mut Budget,
        mut found: impl FnMut(Option<&'a Bytes>, &'a Listeners<L>),
    ) {
        let kind = if sharded { Subscription::ShardChannel } else { Subscription::Channel };
        if let Some(listeners) = self.listeners(kind, channel) {
            found(None, listeners);
        }
        if sharded {
            return;
        }
        let patterns = &self.0[Subscription::Pattern as usize];
        let mut search = Search::default();
        let mut unlimited = Budget::unlimited();
        let steps_before = unlimited.steps_left();
        for (name, Entry { listeners, pattern }) in patterns {
            search.restart();
            if pattern.as_ref().and_then(|it| it.search(channel, &mut search, &mut unlimited)) == Some(true) {
                found(Some(name), listeners);
            }
        }
        budget.charge(STEPS_PER_PATTERN * patterns.len() + (steps_before - unlimited.steps_left()) as usize);
    }
}
