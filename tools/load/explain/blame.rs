//! Says what has held a slow request.
//!
//! Invariant: the absence of the request's own worker is certain, and comes first. Anything else is blamed only because
//! it went on for much of the request's time on its node, or on the primary behind that.

use annulus_protocol::message::trace::{Culprit, Work};

use super::events::Events;
use super::stages::Stage;
use super::tally::Explained;
use crate::report::HeldBy;

/// What has held a request, among the `events` of its node and of that node's primary.
pub(super) fn held_by(request: &Explained, events: &Events, of_primary: Option<&Events>) -> Option<HeldBy> {
    let Explained { due, latency_ns, stages, absence, .. } = request;
    // In an open loop, a request may also wait in the generator for the earlier ones of its connection.
    let time = due + stages[Stage::Generator]..due + latency_ns;
    let sent_ns = latency_ns - stages[Stage::Generator];
    if let Some((culprit, _)) = absence.as_ref().filter(|(_, ns)| 2 * ns >= *latency_ns) {
        return Some(described(culprit, false));
    }
    let awaits_commit = 2 * (stages[Stage::Disk] + stages[Stage::Replicas]) >= sent_ns;
    let own = events.during(time.clone()).map(|it| (it, false));
    let behind = of_primary.filter(|_| awaits_commit).into_iter().flat_map(|it| it.during(time.clone()));
    let candidates = own.chain(behind.map(|it| (it, true)));
    let fits = |culprit: &Culprit, ns: i64| match culprit.work {
        // What a large command has written must be committed before any later write.
        Work::Command if awaits_commit => 10 * ns >= *latency_ns,
        Work::Sync if !awaits_commit => false,
        _ => 2 * ns >= *latency_ns,
    };
    // While a process is stopped, everything in it takes long.
    let best = candidates
        .filter(|((culprit, ns), _)| fits(culprit, *ns))
        .max_by_key(|((culprit, ns), _)| if culprit.work == Work::NotRunning { ns + ns / 8 } else { *ns });
    best.map(|((culprit, _), is_on_primary)| described(culprit, is_on_primary))
}

fn described(culprit: &Culprit, on_primary: bool) -> HeldBy {
    let Culprit { work, command, key, client, client_name } = culprit.clone();
    HeldBy {
        kind: work.event().into(),
        text: format!("{culprit}{}", if on_primary { ", on the primary" } else { "" }),
        on_primary,
        is_inferred: false,
        command,
        database: key.as_ref().map(|key| key.database),
        key: key.map(|key| String::from_utf8_lossy(&key.name).into()),
        client,
        client_name,
    }
}
