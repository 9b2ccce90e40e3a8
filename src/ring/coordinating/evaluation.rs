//! What a worker in a cluster needs to evaluate programs: as their key's proposer, or for their transactions.
//! Large ones go to helpers from here.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;

use crate::config::TIME_MAX_TENTHS;
use annulus_cluster::view::RoutingView;
use annulus_command::config::TIME_MAX_IN_CLUSTER;
use annulus_core::cells::change::{ChangeInput, OffloadedEvaluation};
use annulus_core::cells::lock::Lock;
use annulus_core::types::{Epoch, KeyHash, WallTime};
use annulus_execute::config::STEPS_ON_WORKER_MAX;
use annulus_execute::environment::Node;
use annulus_machine::clock::Clock;
use annulus_program::evaluate::Evaluator;
use annulus_program::transaction::decide::decide_offloaded;
use annulus_program::transaction::{LargeAttempt, LocalCells, LocalValue};
use annulus_protocol::message::peer::OperationId;
use annulus_shared::Shared;
use annulus_shared::offload::Offloaded;
use annulus_shared::waiters::notices::Notices;
use annulus_store::Store;
use annulus_value::mutation::Current;

/// What a helper has evaluated.
pub(crate) enum Returned {
    /// The change of a proposer.
    Change(OperationId, Box<OffloadedEvaluation>),
    /// An attempt, and how long that took.
    Attempt(LargeAttempt, Duration),
}

#[derive(Default)]
pub(crate) struct Evaluation {
    evaluator: Evaluator,
    /// The node and its clock, from the start of the worker on.
    node: Option<(Arc<Shared>, Clock)>,
    pub(crate) request_bytes_max: usize,
    time_max: Duration,
    /// The present epoch, and that of the last flush.
    epochs: (Epoch, Epoch),
    /// Wake-ups for blocked clients, until the worker sends them.
    pub(crate) notices: Notices,
    pub(super) worker: usize,
    /// What helpers evaluate for this worker.
    offloaded: Vec<Offloaded<Returned>>,
}

impl Evaluation {
    pub(crate) fn attach(&mut self, shared: Arc<Shared>, clock: Clock, worker: usize) {
        self.worker = worker;
        self.request_bytes_max = shared.limits.request_bytes_max;
        self.node = Some((shared, clock));
    }

    /// Adopts a view of the cluster, and its operation timeout.
    pub(crate) fn adopt(&mut self, view: &RoutingView, timeout: Duration) {
        self.epochs = (view.epoch, view.flushed);
        self.time_max = timeout * TIME_MAX_TENTHS / 10;
    }

    /// The store of the node.
    pub(crate) fn store(&self) -> Option<&Store> {
        self.node.as_ref().map(|(shared, _)| &shared.store)
    }

    /// The clock of the worker.
    pub(crate) fn clock(&self) -> Option<Clock> {
        self.node.as_ref().map(|(_, clock)| *clock)
    }

    /// The evaluator, and the node for it.
    pub(crate) fn parts(&mut self) -> (&mut Evaluator, Node<'_>) {
        let (shared, clock) = self.node.as_ref().expect("the worker has started");
        let mut node = Node::new(shared, *clock, Some(self.request_bytes_max), self.time_max);
        node.epochs = self.epochs;
        node.steps_max = Some(STEPS_ON_WORKER_MAX);
        (&mut self.evaluator, node)
    }

    fn offload(
        &mut self,
        job: impl FnOnce(&mut Evaluator, &mut Node<'_>, &Store) -> Returned + Send + 'static,
    ) {
        let &mut Self { request_bytes_max, epochs, worker, .. } = self;
        let &(ref shared, clock) = self.node.as_ref().expect("the worker has started");
        self.offloaded.push(shared.run_offloaded(worker, move |shared| {
            let time_max = shared.settings.program_time_max().min(TIME_MAX_IN_CLUSTER);
            let mut node = Node::new(shared, clock, Some(request_bytes_max), time_max);
            node.epochs = epochs;
            node.allow_waiting();
            job(&mut Evaluator::default(), &mut node, &shared.store)
        }));
    }

    /// Has a helper evaluate the first change of a round. `value` has the bytes of its cell.
    pub(crate) fn offload_change(&mut self, operation: OperationId, input: &ChangeInput<'_>, value: Bytes) {
        let key = input.key.to_vec();
        let change = input.change.to_vec();
        let cell = input.current.map(|it| it.summary());
        let ChangeInput { version, wall, known, .. } = *input;
        self.offload(move |evaluator, node, _| {
            let current = cell.map(|cell| cell.with(&value));
            let input =
                ChangeInput { key: &key, change: &change, current, edits: None, version, wall, known };
            Returned::Change(operation, Box::new(decide_offloaded(&input, evaluator, node)))
        });
    }

    /// Has a helper evaluate an attempt.
    pub(crate) fn offload_attempt(&mut self, mut attempt: LargeAttempt, clock: Clock) {
        let begun = clock.now();
        self.offload(move |evaluator, node, store| {
            attempt.evaluate(evaluator, node, &OwnCells(store));
            Returned::Attempt(attempt, Duration::from_nanos(clock.now().nanos_since(begun)))
        });
    }

    /// Number of programs that are at helpers, or wait for one.
    pub(crate) const fn count_offloaded(&self) -> usize {
        self.offloaded.len()
    }

    /// Takes what the helpers have finished.
    pub(crate) fn take_returned(&mut self) -> Vec<Returned> {
        let mut returned = Vec::new();
        self.offloaded.retain(|offloaded| offloaded.take().map(|one| returned.push(one)).is_none());
        returned
    }
}

/// The cells of this node's replica.
pub(crate) struct OwnCells<'a>(pub(crate) &'a Store);

impl LocalCells for OwnCells<'_> {
    fn value(&self, hash: KeyHash, key: &[u8]) -> Option<LocalValue> {
        self.0.get(hash, key, WallTime(0), |cell| {
            let (cell, Current { version, expires_at, value, value_type }) = (cell?, cell?.current());
            let lock = Lock::of(value, expires_at);
            let (value, expires_at) = lock.map_or(Some((value, expires_at)), |lock| lock.under)?;
            let bytes = cell.share_whole().slice(..value.len());
            let locked_by = lock.map(|lock| lock.attempt);
            Some(LocalValue { version, locked_by, bytes, expires_at, value_type })
        })
    }

    fn is_locked(&self, hash: KeyHash, key: &[u8]) -> bool {
        self.0.replica().unlocked(hash, key).is_none()
    }
}
