//! What blocked clients, subscribers, tracking clients and statistics need of other nodes.
//!
//! Only a ring needs anything: in a mirror all such clients are on the primary.

use crate::state::layout::{Layout, Tried};
use annulus_cluster::link::StreamSender;
use annulus_core::types::{Epoch, KeyHash, NodeNumber};
use annulus_execute::worker_context::WorkerContext;
use annulus_protocol::metrics::Recorder;
use annulus_ring::RingWorker;
use annulus_store::Changes;

impl Layout {
    /// Takes the tries that have ended at the replicas of their keys.
    pub(crate) fn take_tried(&mut self, worker: &mut WorkerContext) -> Vec<Tried> {
        self.ring_mut().map_or_else(Vec::new, |ring| ring.take_tried(worker))
    }

    /// The node that wakes the waiters of a key.
    pub(crate) fn proposer_of(&self, hash: KeyHash, own: NodeNumber) -> Option<NodeNumber> {
        self.ring().map_or(Some(own), |ring| ring.proposer_of(hash))
    }

    /// The nodes that keep the waiters of a key.
    pub(crate) fn keepers_of<'a>(&'a self, hash: KeyHash, own: &'a NodeNumber) -> &'a [NodeNumber] {
        self.ring().map_or(std::slice::from_ref(own), |ring| ring.replicas_of(hash))
    }

    /// Whether other nodes have sent something for the features.
    pub(crate) fn has_relayed(&self) -> bool {
        self.ring().is_some_and(RingWorker::has_relayed)
    }

    /// Handles the streams of other nodes. `introduce` tells a new stream all subscriptions of the worker.
    pub(crate) fn receive_relayed(
        &mut self,
        worker: &mut WorkerContext,
        introduce: impl Fn(&mut StreamSender),
    ) {
        if let Some(ring) = self.ring_mut() {
            ring.receive_relayed(worker, &introduce);
        }
    }

    /// Writes the streams to other nodes; returns whether a stream of theirs is paused.
    pub(crate) fn send_relayed(&mut self, worker: &mut WorkerContext) -> bool {
        self.ring_mut().is_some_and(|ring| ring.send_relayed(worker))
    }

    /// If other nodes change keys too, reports this node's changes to them, and theirs to the tracker. Returns whether
    /// any of them wants further reports, and the epoch of the keys' owners.
    pub(crate) fn exchange_changes(
        &mut self,
        worker: &mut WorkerContext,
        changes: &Changes,
    ) -> Option<(bool, Epoch)> {
        let ring = self.ring_mut()?;
        let is_followed = ring.report_changes(changes);
        worker.tracker.report(&ring.take_reported());
        Some((is_followed, ring.epoch()))
    }

    pub(crate) fn add_counts(&self, recorder: &mut Recorder) {
        if let Some(ring) = self.ring() {
            ring.add_counts(recorder);
        }
    }

    pub(crate) fn forget_counts(&mut self) {
        if let Some(ring) = self.ring_mut() {
            ring.forget_counts();
        }
    }
}
