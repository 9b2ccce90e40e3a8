//! The latest events of the cluster in words, so that a console shows what happened before it was opened.
//!
//! Invariant: events are the differences between two descriptions that follow each other. A bounded number is kept, in
//! memory only.

use std::collections::VecDeque;

use serde::Serialize;

use annulus_core::types::{Timestamp, WallTime};
use annulus_protocol::message::description::{Cluster, ClusterNode};
use annulus_protocol::message::trace::EventKind;

/// Number of events that a node remembers for its console.
const EVENTS_KEPT: usize = 100;

/// How the console colours an event.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Tone {
    Plain,
    Good,
    Warn,
    Bad,
}

/// Something that happened.
#[derive(Clone, Debug, Serialize)]
pub struct Event {
    at_ms: u64,
    text: String,
    tone: Tone,
    #[serde(skip)]
    kind: EventKind,
}

/// The events since this process started.
#[derive(Debug, Default)]
pub struct RecentEvents {
    /// The latest first.
    pub events: VecDeque<Event>,
    /// When this process last learnt of a new loss.
    pub loss_at: Option<Timestamp>,
    /// Number of the latest events that [`take_new`](Self::take_new) has not returned.
    new: usize,
}

impl RecentEvents {
    pub fn add(&mut self, at: WallTime, tone: Tone, text: impl Into<String>) {
        self.add_about(EventKind::Cluster, at, tone, text);
    }

    fn add_about(&mut self, kind: EventKind, at: WallTime, tone: Tone, text: impl Into<String>) {
        self.events.push_front(Event { at_ms: at.0, text: text.into(), tone, kind });
        self.events.truncate(EVENTS_KEPT);
        self.new += 1;
    }

    /// The events since the last call, the oldest first.
    pub fn take_new(&mut self) -> impl Iterator<Item = (EventKind, &str)> {
        self.events.iter().take(std::mem::take(&mut self.new)).rev().map(|event| (event.kind, &*event.text))
    }

    /// Adds what has changed between two descriptions.
    pub fn compare(&mut self, at: WallTime, before: &Cluster, after: &Cluster) {
        for node in &after.nodes {
            match before.nodes.iter().find(|known| known.name == node.name) {
                Some(known) => self.compare_node(at, known, node),
                None => self.add(at, Tone::Good, format!("{} has joined.", node.name)),
            }
        }
        for gone in before.nodes.iter().filter(|known| after.nodes.iter().all(|node| node.name != known.name))
        {
            self.add(at, Tone::Warn, format!("{} is no longer a node.", gone.name));
        }
        match &after.leader {
            // The operator of a mirror watches its primary.
            same if *same == before.leader || after.mirror.is_some() => {}
            Some(leader) => self.add_about(
                EventKind::Election,
                at,
                Tone::Plain,
                format!("{leader} leads in term {}.", after.term),
            ),
            None => self.add_about(EventKind::Election, at, Tone::Bad, "No node leads."),
        }
        if let (Some(before), Some(after)) = (&before.mirror, &after.mirror)
            && before.primary != after.primary
        {
            let (tone, text) = match &after.primary {
                Some(primary) => (Tone::Good, format!("{primary} is the primary in term {}.", after.term)),
                None => (Tone::Warn, "No node is the primary.".to_owned()),
            };
            self.add_about(EventKind::Election, at, tone, text);
        }
        let since = |cluster: &Cluster| cluster.rebalance.as_ref().map(|rebalance| rebalance.since);
        let moves_otherwise = since(before) != since(after);
        for (happened, tone, text) in [
            (moves_otherwise && before.rebalance.is_some(), Tone::Good, "The rebalance ended."),
            (moves_otherwise && after.rebalance.is_some(), Tone::Plain, "A rebalance began."),
            (after.paused && !before.paused, Tone::Warn, "Rebalances were paused."),
            (before.paused && !after.paused, Tone::Plain, "Rebalances continue."),
            (before.settings != after.settings, Tone::Plain, "A setting of the cluster was changed."),
        ] {
            if happened {
                self.add(at, tone, text);
            }
        }
    }

    fn compare_node(&mut self, at: WallTime, before: &ClusterNode, after: &ClusterNode) {
        let ClusterNode { name, state, liveness, .. } = after;
        if before.number != after.number {
            self.add(at, Tone::Warn, format!("{name} was replaced."));
        } else if before.incarnation != after.incarnation {
            self.add(at, Tone::Warn, format!("{name} has restarted."));
        }
        if before.liveness != *liveness {
            let tone = match liveness.as_str() {
                "alive" => Tone::Good,
                "dead" => Tone::Bad,
                _ => Tone::Warn,
            };
            self.add(at, tone, format!("{name} is {liveness}."));
        }
        if before.state != *state {
            let recovers = [state, &before.state].iter().any(|state| *state == "recovering");
            self.add_about(
                if recovers { EventKind::Recovery } else { EventKind::Cluster },
                at,
                if state == "active" { Tone::Good } else { Tone::Plain },
                format!("{name} is {state}."),
            );
        }
    }
}
