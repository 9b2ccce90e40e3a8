//! The console: a page that shows the node and its cluster, and is updated every second.
//!
//! Invariant: however many pages are open, the workers are asked once a second, and not at all without any. Each
//! update is the whole state, from which the page is drawn.

mod files;
mod traffic;
mod waits;

use std::collections::BTreeMap;
use std::time::Duration;

use http_body_util::channel::Channel;
use hyper::body::Bytes;
use serde_json::{Map, Value, json};
use tokio::sync::{Notify, watch};
use tokio::time::{sleep, timeout};

pub(super) use self::files::{file, page};
use self::traffic::Traffic;
use super::access::Access;
use super::debug::slow;
use super::{Endpoint, health};
use crate::config::WATCHERS_MAX;
use annulus_core::types::{NodeNumber, Timestamp, ValueType, WallTime};
use annulus_protocol::message::control::{ControlMessage, CopyState, KeyCopy, SlowEntry};
use annulus_protocol::message::description::survey::{Culprits, Survey};
use annulus_protocol::message::description::{Cluster, ClusterNode};
use annulus_protocol::message::trace::Culprit;
use annulus_protocol::metrics::Histograms;
use annulus_protocol::placement::{Placement, replicas};
use annulus_shared::Shared;
use annulus_shared::clients::scatter_gather::{Collected, Sought, Wanted, collect, copy_of, search};
use annulus_shared::cluster::ClusterHandle;
use annulus_shared::config::KEYS_SHOWN;
use annulus_shared::description::culprits::own_culprits;
use annulus_shared::description::survey::{health_of, own_report, survey};
use annulus_shared::statistics::stall_reasons::StallReason;
use annulus_shared::statistics::stalls::{Cause, Stall};
use annulus_worker::queries::info::stats_counters;

/// How often the pages of the console are updated.
const WATCH_INTERVAL: Duration = Duration::from_secs(1);

/// How long a page may take to receive an update before it is closed.
const WATCHER_TIMEOUT: Duration = Duration::from_secs(10);

/// One state of the node, as an event for each kind of access.
#[derive(Default)]
struct Update {
    with_keys: Bytes,
    without_keys: Bytes,
}

/// Sends the state of the node to all open pages.
pub(super) struct Updates {
    latest: watch::Sender<Update>,
    opened: Notify,
}

impl Updates {
    pub(super) fn new() -> Self {
        Self { latest: watch::Sender::new(Update::default()), opened: Notify::new() }
    }

    /// The events for another page; `None` if too many are open. They end when `is_allowed` no longer holds: the
    /// page then connects again, if it still may.
    pub(super) fn follow(
        &self,
        access: Access,
        is_allowed: impl Fn() -> bool + Send + 'static,
    ) -> Option<Channel<Bytes>> {
        if self.latest.receiver_count() >= WATCHERS_MAX {
            return None;
        }
        let mut latest = self.latest.subscribe();
        let (mut sender, events) = Channel::new(1);
        tokio::spawn(async move {
            while latest.changed().await.is_ok() && is_allowed() {
                let event = match access {
                    Access::Keys => latest.borrow_and_update().with_keys.clone(),
                    Access::Metrics => latest.borrow_and_update().without_keys.clone(),
                };
                // The page is gone, or does not read.
                if !matches!(timeout(WATCHER_TIMEOUT, sender.send_data(event)).await, Ok(Ok(()))) {
                    return;
                }
            }
        });
        self.opened.notify_one();
        Some(events)
    }

    /// Updates all pages while there are any.
    pub(super) async fn publish(&self, endpoint: &Endpoint) {
        let mut traffic = Traffic::default();
        loop {
            // A page that is reloaded, or that connects again, goes on with its plots.
            if timeout(WATCHER_TIMEOUT, self.opened.notified()).await.is_err() {
                traffic = Traffic::default();
                self.opened.notified().await;
            }
            while self.latest.receiver_count() > 0 {
                let wanted =
                    Wanted { counters: Some(Histograms::OF_REQUESTS), slow_log: true, ..Wanted::default() };
                let mut collected = collect(&endpoint.shared.mailboxes, wanted).await;
                let Endpoint { shared, clock, .. } = endpoint;
                if let Some(merged) = collected.as_ref().and_then(|it| it.counters.as_ref()) {
                    traffic.add(merged, clock.now(), clock.wall());
                }
                let survey = survey(shared, || clock.now()).await;
                let mut slow_log =
                    collected.as_mut().map(|it| std::mem::take(&mut it.slow)).unwrap_or_default();
                slow_log.sort_unstable_by_key(|entry| std::cmp::Reverse(entry.id));
                slow_log.truncate(KEYS_SHOWN);
                let state = state(shared, clock.now(), clock.wall(), survey.as_ref(), collected, &traffic);
                let event = |access| event(shared, state.clone(), survey.clone(), &slow_log, access);
                self.latest.send_replace(Update {
                    with_keys: event(Access::Keys),
                    without_keys: event(Access::Metrics),
                });
                sleep(WATCH_INTERVAL).await;
            }
        }
    }
}

/// The part of the node's state that names no key.
fn state(
    shared: &Shared,
    now: Timestamp,
    wall: WallTime,
    survey: Option<&Survey>,
    collected: Option<Collected>,
    traffic: &Traffic,
) -> Value {
    let checks = health::ready(shared, now);
    let mut state = json!({
        "version": env!("CARGO_PKG_VERSION"),
        "address": shared.clients.address.to_string(),
        "at_ms": wall.0,
        "ready": checks.passed(),
        "checks": checks.results().map(|(name, passed)| (name.to_owned(), passed.into())).collect::<Map<_, _>>(),
        "answers": collected.is_some(),
    });
    state["traffic"] = traffic.of_window(shared.cluster.as_deref());
    state["timeline"] = traffic.timeline();
    state["health"] = json!(health_of(shared, now, survey));
    match (survey, &shared.cluster) {
        (Some(survey), Some(handle)) => add_cluster(&mut state, survey, handle),
        _ => state["report"] = json!(own_report(shared, now)),
    }
    let Some(merged) = collected.and_then(|collected| collected.counters) else { return state };
    let counters = stats_counters(shared, now, &merged);
    let counters = counters.into_iter().map(|(name, value)| (name.to_owned(), value.into()));
    state["counters"] = counters.collect::<Map<_, _>>().into();
    state["counters"]["memory_dead_reserved_bytes"] = shared.store.memory().reserved_dead_bytes().into();
    for (name, value) in shared.programs.gauges() {
        state["counters"][name] = value.into();
    }
    state
}

/// The event for a page: `state`, and the parts that can name keys, as far as `access` allows.
fn event(
    shared: &Shared,
    mut state: Value,
    survey: Option<Survey>,
    slow_log: &[SlowEntry],
    access: Access,
) -> Bytes {
    let shows_keys = access == Access::Keys;
    state["shows_keys"] = shows_keys.into();
    if let Some(mut survey) = survey {
        survey.cluster.hash_seed.clear();
        if !shows_keys {
            survey.culprits.values_mut().for_each(Culprits::hide_keys);
        }
        state["cluster"] = survey.to_json();
    } else {
        let mut culprits = own_culprits(shared);
        if !shows_keys {
            culprits.hide_keys();
        }
        state["culprits"] = json!(culprits);
    }
    state["stalls"] = shared.stalls.worst().iter().map(|it| stall(shared, it, access)).collect();
    let entry = |entry: &SlowEntry| match access {
        Access::Keys => slow(entry),
        Access::Metrics => {
            slow(&SlowEntry { arguments: entry.arguments.iter().take(1).cloned().collect(), ..entry.clone() })
        }
    };
    state["slow_log"] = slow_log.iter().map(entry).collect();
    format!("data: {state}\n\n").into()
}

fn stall(shared: &Shared, Stall { cause, ended_at, took, waiting, .. }: &Stall, access: Access) -> Value {
    let cause = match (&**cause, access) {
        (Cause::Work(culprit), Access::Metrics) => Cause::Work(Culprit { key: None, ..culprit.clone() }),
        (cause, _) => cause.clone(),
    };
    json!({
        "at_ms": ended_at.0,
        "duration_us": took.as_micros() as u64,
        "cause": cause.describe(shared.cluster.as_deref()),
        "event": cause.event(),
        "reason": cause.not_running().map(StallReason::name),
        "advice": cause.not_running().map(StallReason::advice),
        "waits": waiting.count,
        "waited_us": waiting.sum.as_micros() as u64,
    })
}

/// Adds figures about the cluster, and what has happened to it.
fn add_cluster(state: &mut Value, survey: &Survey, handle: &ClusterHandle) {
    let nodes = &survey.cluster.nodes;
    state["clock_offset_ms"] = handle.time.machine_ahead_ms().into();
    state["without_quorum"] = survey.without_quorum().into();
    state["shares"] = json!(Placement::of(&survey.cluster).map(|placement| placement.shares(nodes)));
    let received = handle.received();
    let name =
        |node: &ClusterNode| Some((node.name.clone(), (*received.get(&NodeNumber(node.number))?).into()));
    state["received_permille"] = nodes.iter().filter_map(name).collect::<Map<_, _>>().into();
    state["events"] = json!(handle.events.history().events);
}

/// Where a key is, and what each of its replicas stores of it.
pub(super) async fn locate(shared: &Shared, now: Timestamp, wall: WallTime, key: &[u8]) -> Value {
    let here = copy_of(&shared.store, key);
    let mut placed = Value::Null;
    if let (Some(cluster), Some(handle)) = (shared.described(now), &shared.cluster)
        && let Some(list) = holders(&cluster, key)
    {
        let own = handle.own.node;
        let list = &list[..];
        let others = list.iter().copied().filter(|node| *node != own).collect();
        let copy = |(node, answer)| match answer {
            ControlMessage::KeyFound { copy, .. } => Some((node, copy.map(|copy| (copy, None)))),
            ControlMessage::ValueFound { copy, value_type, .. } => {
                Some((node, Some((copy, Some(value_type)))))
            }
            _ => None,
        };
        let answers = search(handle, Sought::Key(key.into()), others).await;
        let mut found: BTreeMap<_, _> = answers.into_iter().filter_map(copy).collect();
        found.insert(own, here.clone());
        placed = json!(replicas(&cluster, list));
        for (replica, node) in placed.as_array_mut().into_iter().flatten().zip(list) {
            replica["answers"] = found.contains_key(node).into();
            replica["stores"] = found.remove(node).flatten().map_or(Value::Null, |copy| describe(&copy));
        }
    }
    let token = format!("{:016x}", shared.store.hash(key).token().0);
    json!({ "token": token, "here": here.map(|copy| describe(&copy)), "replicas": placed, "at_ms": wall.0 })
}

/// The nodes that store a key: its replicas, or all nodes of a mirror with the primary first.
fn holders(cluster: &Cluster, key: &[u8]) -> Option<Vec<NodeNumber>> {
    if cluster.mirror.is_none() {
        return Placement::of(cluster).map(|it| it.ring.preference_list(it.token(key)).to_vec());
    }
    let followers = cluster.nodes.iter().filter(|node| Some(*node) != cluster.primary());
    Some(cluster.primary().into_iter().chain(followers).map(|node| NodeNumber(node.number)).collect())
}

fn describe((KeyCopy { version, state, expires_at }, value_type): &(KeyCopy, Option<ValueType>)) -> Value {
    let is_locked = expires_at.is_some_and(WallTime::marks_lock);
    let (kind, bytes) = match state {
        CopyState::Value(bytes) => ("value", *bytes),
        CopyState::Expired => ("expired", 0),
        CopyState::Removed => ("removed", 0),
    };
    json!({
        "kind": kind,
        "bytes": bytes,
        "version": version.to_string(),
        "written_ms": version.stamp.wall().0,
        "expires_ms": expires_at.filter(|_| !is_locked).map(|at| at.unheld().0),
        "type": value_type.map(ValueType::name),
        "locked": is_locked,
    })
}
