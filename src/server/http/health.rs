//! Health checks, as Kubernetes and load balancers use them.
//!
//! Invariant: a node is live while all its event loops run, whatever its cluster does: a restart would not help it. It
//! is ready while it is active, its cluster is open and a majority of the nodes that own keys is alive. Some keys may
//! still lack a quorum. A node of a mirror is ready while it is the primary, or a whole follower that hears it.
//! A node with a stuck worker is neither ready nor the primary, and says so without a lock that this worker may hold.

use hyper::{Response, StatusCode};

use super::{Body, text};
use annulus_core::types::Timestamp;
use annulus_shared::Shared;
use annulus_shared::mirror::WorkerRole;
use std::sync::atomic::Ordering;

/// The results of several checks.
pub(super) struct Checks(Vec<(&'static str, bool)>);

/// The answer to every request while the node starts. It is live, because a restart would only begin again.
pub(super) fn starting(doing: &str, asks_liveness: bool) -> Response<Body> {
    let status = if asks_liveness { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE };
    text(status, format!("{doing}\n"))
}

/// That answer while the node loads its values.
pub(super) fn loading(shared: &Shared, asks_liveness: bool) -> Response<Body> {
    starting(
        &format!("loading values: {}%", shared.saving.loaded_percent.load(Ordering::Relaxed)),
        asks_liveness,
    )
}

/// Whether all event loops run.
pub(super) fn live(workers_answer: bool) -> Checks {
    Checks(vec![("workers", workers_answer)])
}

/// Whether the node belongs to its cluster.
pub(super) fn started(shared: &Shared) -> Checks {
    let admitted = shared.cluster.as_ref().is_none_or(|cluster| cluster.snapshot().admitted);
    Checks(vec![("admitted", admitted)])
}

/// Whether the node can serve requests.
pub(super) fn ready(shared: &Shared, now: Timestamp) -> Checks {
    if shared.turns.is_any_stuck() {
        return live(false);
    }
    let mut checks = vec![("not-stopping", !shared.is_told_to_stop())];
    let Some(cluster) = shared.described(now) else { return Checks(checks) };
    if let Some(mirror) = &cluster.mirror {
        checks.extend([
            ("open", cluster.open),
            ("whole", mirror.own.is_whole()),
            ("has-primary", mirror.own.is_ready),
        ]);
    } else {
        let own = cluster.nodes.iter().find(|node| node.name == cluster.reported_by);
        let owners = cluster.nodes.iter().filter(|node| node.owns());
        let alive = owners.clone().filter(|node| node.is_alive()).count();
        checks.extend([
            ("open", !shared.is_loading()),
            ("active", own.is_some_and(|own| own.state == "active")),
            ("most-owners-alive", alive > owners.count() / 2),
        ]);
    }
    Checks(checks)
}

/// Whether the node runs requests itself. In a mirror only the primary does.
pub(super) fn primary(shared: &Shared, now: Timestamp) -> Checks {
    match &shared.mirror {
        Some(_) if shared.turns.is_any_stuck() => live(false),
        Some(mirror) => Checks(vec![("primary", mirror.role().0 == WorkerRole::Serves)]),
        None => ready(shared, now),
    }
}

impl Checks {
    /// The name of each check, and whether it has passed.
    pub(super) fn results(&self) -> impl Iterator<Item = (&'static str, bool)> {
        self.0.iter().copied()
    }

    /// Whether all checks have passed.
    pub(super) fn passed(&self) -> bool {
        self.0.iter().all(|(_, passed)| *passed)
    }

    /// Status 200 if all checks have passed, else 503; with the result of each check if `verbose`.
    pub(super) fn answer(&self, verbose: bool) -> Response<Body> {
        let passed = self.passed();
        let status = if passed { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE };
        let line = |(name, passed): &(&str, bool)| {
            let (sign, result) = if *passed { ('+', "ok") } else { ('-', "failed") };
            format!("[{sign}]{name} {result}\n")
        };
        let lines = self.0.iter().filter(|(_, passed)| verbose || !passed).map(line);
        text(status, lines.chain([if passed { "ok\n" } else { "failed\n" }.to_owned()]).collect())
    }
}
