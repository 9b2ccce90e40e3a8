//! Says what has held a slow request, from the evidence that its nodes have recorded.
//!
//! Invariant: a culprit is named only if it has taken half of the request's longest stage, a third of its latency, and
//! more of it than anything else. Otherwise the cause is unknown. That two things happened at one time is no evidence.

use std::collections::BTreeMap;
use std::sync::Arc;

use annulus_core::types::NodeNumber;
use annulus_protocol::message::trace::{Culprit, WaitReason, Work};

use super::stages::{Stage, StageTimes};
use crate::report::HeldBy;

/// What a request has waited for.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Cause {
    /// A command or other work of the node, or a worker that did not run.
    Work(Arc<Culprit>),
    /// The answer of another node.
    Member(NodeNumber),
    /// The same, but the answer may already have lain unread behind the worker's other sockets. This is no evidence.
    MemberOrWorker(NodeNumber),
    /// The way from a follower to this primary and back.
    Link(NodeNumber),
    /// A ring's other transactions and scripts on this key, whose name is empty if the user may not read it.
    Key(String),
    /// Something of which only the kind is known.
    Reason(WaitReason),
}

/// A part of a request's time whose cause a node has recorded.
#[derive(Clone, Debug)]
pub(super) struct Evidence {
    pub(super) stage: Stage,
    pub(super) cause: Cause,
    pub(super) ns: i64,
    /// Whether it is from the trace of the primary behind the request's target.
    pub(super) is_on_primary: bool,
}

/// The names of a cluster's nodes.
pub(super) type Nodes = [(NodeNumber, String)];

pub(super) fn name_of(node: NodeNumber, nodes: &Nodes) -> String {
    let known = nodes.iter().find(|(number, _)| *number == node);
    known.map_or_else(|| format!("node {}", node.0), |(_, name)| name.clone())
}

/// Causes whose times add up, although they differ in detail.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Family<'e> {
    /// Work of one kind or one command, of any client and on any key, and whether it is the primary's.
    Work(Work, Option<&'e str>, bool),
    /// Any commands that a worker has run, and whether it is the primary's.
    Requests(bool),
    /// The same together with new connections, because a storm of those brings commands too.
    Clients(bool),
    OtherNodes,
    Exactly(&'e Cause),
}

impl Evidence {
    fn family(&self) -> Family<'_> {
        match &self.cause {
            Cause::Work(it) => Family::Work(it.work, it.command.as_deref(), self.is_on_primary),
            Cause::Member(_) | Cause::Link(_) => Family::OtherNodes,
            other => Family::Exactly(other),
        }
    }

    /// Its family if no single command stands out.
    fn wider_family(&self) -> Family<'_> {
        match self.family() {
            Family::Work(Work::Command | Work::Requests, _, is_on_primary) => Family::Requests(is_on_primary),
            other => other,
        }
    }

    /// Its family if commands alone do not stand out either.
    fn widest_family(&self) -> Family<'_> {
        match self.wider_family() {
            Family::Requests(is_on_primary) | Family::Work(Work::Connections, _, is_on_primary) => {
                Family::Clients(is_on_primary)
            }
            other => other,
        }
    }

    pub(super) fn culprit(&self) -> Option<&Culprit> {
        if let Cause::Work(culprit) = &self.cause { Some(culprit) } else { None }
    }
}

/// The value that has the most nanoseconds, with these and with the nanoseconds of all.
fn longest<T: Ord>(times: impl Iterator<Item = (T, i64)>) -> Option<(T, i64, i64)> {
    let mut sums = BTreeMap::new();
    times.for_each(|(value, ns)| *sums.entry(value).or_insert(0) += ns);
    let all_ns = sums.values().sum();
    sums.into_iter().max_by_key(|(_, ns)| *ns).map(|(value, ns)| (value, ns, all_ns))
}

/// The value that has three quarters of the time.
fn prevailing<T: Ord>(times: impl Iterator<Item = (T, i64)>) -> Option<T> {
    longest(times).filter(|(_, ns, all_ns)| 4 * ns >= 3 * all_ns).map(|(value, ..)| value)
}

/// What has held a request with these stages.
pub(super) fn held_by(evidence: &[Evidence], stages: &StageTimes, nodes: &Nodes) -> Option<HeldBy> {
    let stage = stages.longest();
    [Evidence::family, Evidence::wider_family, Evidence::widest_family].into_iter().find_map(|family_of| {
        let (family, ns, _) = longest(evidence.iter().map(|it| (family_of(it), it.ns)))?;
        let members: Vec<_> = evidence.iter().filter(|it| family_of(it) == family).collect();
        let in_stage_ns: i64 = members.iter().filter(|it| it.stage == stage).map(|it| it.ns).sum();
        let is_chief = 2 * in_stage_ns >= stages[stage] && 3 * ns >= stages.sum();
        is_chief.then(|| described(family, &members, nodes))?
    })
}

/// The command that has taken half of the stage `execution`.
pub(super) fn executed_command(evidence: &[Evidence], stages: &StageTimes) -> Option<String> {
    let executed = evidence.iter().filter(|it| it.stage == Stage::Execution);
    let (command, ns, _) = longest(executed.filter_map(|it| Some((it.culprit()?.command.as_ref()?, it.ns))))?;
    (2 * ns >= stages[Stage::Execution]).then(|| command.clone())
}

fn described(family: Family<'_>, members: &[&Evidence], nodes: &Nodes) -> Option<HeldBy> {
    let ((cause, on_primary), ..) = longest(members.iter().map(|it| ((&it.cause, it.is_on_primary), it.ns)))?;
    let of_kind =
        |reason: WaitReason, text| HeldBy { kind: reason.event().into(), text, ..HeldBy::default() };
    let of_member = |node, text: fn(String) -> String| {
        let name = name_of(node, nodes);
        HeldBy { member: Some(name.clone()), ..of_kind(WaitReason::Replicas, text(name)) }
    };
    let mut held_by = match (family, cause) {
        // The node knows that the request has waited, but not for what.
        (Family::Work(Work::Other, ..), _) | (_, Cause::MemberOrWorker(_)) => return None,
        (Family::Work(work, command, _), _) => described_work(work, command, members),
        (Family::Clients(_), _) => described_storm(members)?,
        (_, Cause::Work(_)) => {
            let commands = members.iter().filter_map(|it| Some((it.culprit()?.command.as_deref(), it.ns)));
            let command = prevailing(commands).flatten();
            described_work(command.map_or(Work::Requests, |_| Work::Command), command, members)
        }
        (_, Cause::Member(node)) => of_member(*node, |name| format!("the answer of {name}")),
        (_, Cause::Link(node)) => of_member(*node, |name| format!("the way to the primary {name} and back")),
        // The first request through a follower waits for this too, although the mirror has a primary.
        (_, Cause::Reason(WaitReason::Primary)) => {
            of_kind(WaitReason::Primary, "admission by a primary".into())
        }
        (_, Cause::Reason(reason)) => of_kind(*reason, reason.description().into()),
        (_, Cause::Key(key)) if key.is_empty() => {
            of_kind(WaitReason::Key, "other transactions or scripts".into())
        }
        (_, Cause::Key(key)) => {
            let text = format!("other transactions or scripts on {key:?}");
            HeldBy { key: Some(key.clone()), ..of_kind(WaitReason::Key, text) }
        }
    };
    held_by.on_primary = on_primary;
    if on_primary {
        held_by.text += ", on the primary";
    }
    Some(held_by)
}

/// Describes new connections together with commands, if the connections have taken a fifth of that time.
fn described_storm(members: &[&Evidence]) -> Option<HeldBy> {
    let is_accepting = |it: &Evidence| it.culprit().is_some_and(|it| it.work == Work::Connections);
    let accepting_ns: i64 = members.iter().filter(|it| is_accepting(it)).map(|it| it.ns).sum();
    (5 * accepting_ns >= members.iter().map(|it| it.ns).sum()).then(|| HeldBy {
        kind: Work::Connections.event().into(),
        text: "new connections and other requests".into(),
        ..HeldBy::default()
    })
}

/// Describes work by the key and the client that prevail in it. If no client does, those of one host are a pool.
fn described_work(work: Work, command: Option<&str>, members: &[&Evidence]) -> HeldBy {
    let culprits = || members.iter().filter_map(|it| Some((it.culprit()?, it.ns)));
    let sent =
        || culprits().filter_map(|(it, ns)| Some((it.client.as_deref()?, it.client_name.as_ref(), ns)));
    let key = prevailing(culprits().map(|(it, ns)| (it.key.as_ref(), ns))).flatten();
    let key = key.filter(|_| work != Work::Requests);
    let client = prevailing(sent().map(|(client, _, ns)| (client, ns)));
    let client_name = prevailing(sent().map(|(_, name, ns)| (name, ns))).flatten().cloned();
    let hosts = sent().map(|(client, _, ns)| (client.rsplit_once(':').map_or(client, |(host, _)| host), ns));
    let pool = prevailing(hosts).filter(|_| client.is_none());
    let sender = client.map(str::to_owned).or_else(|| Some(format!("a pool of clients at {}", pool?)));
    let culprit =
        Culprit { work, command: command.map(str::to_owned), key: key.cloned(), client: sender, client_name };
    let name = key.map(|key| String::from_utf8_lossy(&key.name).into_owned());
    let held_by = HeldBy {
        kind: work.event().into(),
        text: culprit.to_string(),
        command: culprit.command,
        client: client.map(str::to_owned),
        client_name: culprit.client_name,
        pool: pool.map(str::to_owned),
        ..HeldBy::default()
    };
    match work {
        Work::Delivery => HeldBy { channel: name, ..held_by },
        _ => HeldBy { key: name, database: key.map(|key| key.database), ..held_by },
    }
}
