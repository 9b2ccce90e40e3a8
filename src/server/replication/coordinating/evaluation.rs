//! What a worker in a cluster needs to evaluate programs: as their key's proposer, or for their transactions.

use std::sync::Arc;
use std::time::Duration;

use crate::cluster::view::RoutingView;
use crate::config::program::TIME_MAX_TENTHS;
use crate::message::topology::ProtocolVersions;
use crate::program::evaluate::Evaluator;
use crate::server::execute::environment::Node;
use crate::server::machine::clock::Clock;
use crate::server::shared::Shared;
use crate::server::shared::waiters::notices::Notices;
use crate::store::Store;
use crate::types::Epoch;

#[derive(Default)]
pub(crate) struct Evaluation {
    evaluator: Evaluator,
    /// The node and its clock, from the start of the worker on.
    node: Option<(Arc<Shared>, Clock)>,
    pub(crate) request_bytes_max: usize,
    time_max: Duration,
    /// The present epoch, and that of the last flush.
    epochs: (Epoch, Epoch),
    protocol: u8,
    /// Wake-ups for blocked clients, until the worker sends them.
    pub(crate) notices: Notices,
}

impl Evaluation {
    pub(crate) fn attach(&mut self, shared: Arc<Shared>, clock: Clock) {
        self.request_bytes_max = shared.limits.request_bytes_max;
        self.node = Some((shared, clock));
    }

    /// Adopts a view of the cluster, and its operation timeout.
    pub(crate) fn adopt(&mut self, view: &RoutingView, timeout: Duration) {
        (self.epochs, self.time_max) = ((view.epoch, view.flushed), timeout * TIME_MAX_TENTHS / 10);
        self.protocol = view.protocol;
    }

    /// The store of the node.
    pub(crate) fn store(&self) -> Option<&Store> {
        self.node.as_ref().map(|(shared, _)| &shared.store)
    }

    /// The evaluator, and the node for it.
    pub(crate) fn parts(&mut self) -> (&mut Evaluator, Node<'_>) {
        let (shared, clock) = self.node.as_ref().expect("the worker has started");
        let mut node = Node::new(shared, *clock, self.request_bytes_max, self.time_max);
        (node.epochs, node.has_collections) = (self.epochs, self.protocol >= ProtocolVersions::V16);
        (&mut self.evaluator, node)
    }
}
