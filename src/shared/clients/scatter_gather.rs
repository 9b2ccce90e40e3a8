//! Collects data of several workers for a query.
//!
//! Invariant: each worker adds its part once, and the last one knows that all parts are present.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use crossbeam::queue::ArrayQueue;
use parking_lot::Mutex;

use crate::cluster::ClusterHandle;
use crate::config::{COLLECTION_PAUSE, COLLECTION_TIMEOUT};
use crate::messages::{ToControl, ToWorker};
use crate::session::client_filter::ClientFilter;
use annulus_core::types::{KeyHash, NodeNumber, ValueType};
use annulus_program::wait::Unblocking;
use annulus_protocol::message::control::{ControlMessage, CopyState, KeyCopy, SlowEntry};
use annulus_protocol::message::member::MemberQuestion;
use annulus_protocol::message::peer::{Cell, Content};
use annulus_protocol::metrics::{Histograms, Recorder};
use annulus_reactor::net::mailbox::Mailbox;
use annulus_reactor::scheduler::commit::CommitState;
pub use annulus_store::Store;

/// The data that is requested from every worker, for all queries of one round.
#[derive(Default)]
pub struct Wanted {
    /// The counters, with these histograms.
    pub counters: Option<Histograms>,
    pub slow_log: bool,
    /// Whether to include sampled keys.
    pub key_samples: bool,
    /// Number of connections to describe: those with the largest buffers.
    pub heaviest: usize,
    /// Filters for lists of connections.
    pub lists: Vec<ClientFilter>,
    /// Filters for connections to close.
    pub kills: Vec<ClientFilter>,
    /// Clients to unblock, by their ids.
    pub unblocks: Vec<(u64, Unblocking)>,
    /// Whether to reset the counters, before any data is collected.
    pub forgets_statistics: bool,
}

/// The data of one or several workers. Lists are in the order of the filters.
#[derive(Default)]
pub struct Collected {
    pub counters: Option<Recorder>,
    pub slow: Vec<SlowEntry>,
    pub key_samples: Vec<KeyHash>,
    /// Connections as in CLIENT LIST, with the memory of their buffers in bytes.
    pub heaviest: Vec<(usize, String)>,
    /// Ids and lines of connections.
    pub lists: Vec<Vec<(u64, String)>>,
    /// Numbers of closed connections.
    pub killed: Vec<u64>,
    /// Whether each client that was to be unblocked was blocked.
    pub unblocked: Vec<bool>,
    /// The commits that helpers are still making for clients that were closed.
    pub commits: Vec<Arc<CommitState>>,
}

impl Collected {
    fn merge(&mut self, other: Self) {
        if let (Some(ours), Some(theirs)) = (&mut self.counters, &other.counters) {
            ours.merge(theirs);
        }
        self.slow.extend(other.slow);
        self.commits.extend(other.commits);
        self.key_samples.extend(other.key_samples);
        self.heaviest.extend(other.heaviest);
        self.lists.iter_mut().zip(other.lists).for_each(|(ours, theirs)| ours.extend(theirs));
        self.killed.iter_mut().zip(other.killed).for_each(|(ours, theirs)| *ours += theirs);
        self.unblocked.iter_mut().zip(other.unblocked).for_each(|(ours, theirs)| *ours |= theirs);
    }
}

/// A round of collecting data from the other workers.
pub struct ScatterGather {
    /// The worker that is told when all parts are present; `None` for a thread that looks itself.
    pub requester: Option<usize>,
    pub wanted: Wanted,
    parts: ArrayQueue<Collected>,
    missing: AtomicUsize,
}

impl ScatterGather {
    /// Returns a scatter-gather that waits for `others` workers.
    pub(crate) fn new(requester: Option<usize>, wanted: Wanted, others: usize) -> Self {
        Self { requester, wanted, parts: ArrayQueue::new(others.max(1)), missing: AtomicUsize::new(others) }
    }

    /// Requests data from all workers but the requester. One with a full mailbox is left out.
    pub fn begin(requester: Option<usize>, wanted: Wanted, workers: &[Mailbox<ToWorker>]) -> Arc<Self> {
        let others = workers.iter().enumerate().filter(|(index, _)| Some(*index) != requester);
        let gather = Arc::new(Self::new(requester, wanted, others.clone().count()));
        for (_, mailbox) in others {
            if mailbox.send(ToWorker::Collect(Arc::clone(&gather))).is_err() {
                gather.leave_out();
            }
        }
        gather
    }

    /// Adds a worker's part; returns `true` if it was the last one.
    pub fn add(&self, part: Collected) -> bool {
        // The queue has room for each worker.
        let _ = self.parts.push(part);
        self.leave_out()
    }

    /// Continues without a worker; returns `true` if it was the last one.
    pub(crate) fn leave_out(&self) -> bool {
        self.missing.fetch_sub(1, Ordering::AcqRel) == 1
    }

    /// Whether every worker has answered.
    pub fn is_complete(&self) -> bool {
        self.missing.load(Ordering::Acquire) == 0
    }

    /// Merges all parts; `None` without any.
    pub fn merged_parts(&self) -> Option<Collected> {
        self.parts.pop().map(|first| self.merged(first))
    }

    /// Merges all parts with `own`.
    pub fn merged(&self, mut own: Collected) -> Collected {
        while let Some(part) = self.parts.pop() {
            own.merge(part);
        }
        own
    }
}

/// Collects data of all workers for another thread; `None` if one of them does not answer in time.
pub async fn collect(workers: &[Mailbox<ToWorker>], wanted: Wanted) -> Option<Collected> {
    let gather = Arc::new(ScatterGather::new(None, wanted, workers.len()));
    let complete = async {
        for worker in workers {
            // A full mailbox is one of a busy worker, which is about to empty it.
            while worker.send(ToWorker::Collect(Arc::clone(&gather))).is_err() {
                tokio::time::sleep(COLLECTION_PAUSE).await;
            }
        }
        while !gather.is_complete() {
            tokio::time::sleep(COLLECTION_PAUSE).await;
        }
    };
    tokio::time::timeout(COLLECTION_TIMEOUT, complete).await.ok()?;
    gather.merged_parts()
}

/// What other nodes are asked for.
pub enum Sought {
    /// Their copies of this key.
    Key(Vec<u8>),
    /// Their latest slow commands.
    SlowLog,
    /// Their states at this moment.
    Reports,
    /// Their answers as members of a mirror.
    Member(MemberQuestion),
}

/// A search on other nodes.
pub struct ClusterSearch {
    pub sought: Sought,
    pub nodes: Vec<NodeNumber>,
    /// The worker that is woken when the search is complete; `None` for a thread that looks itself.
    pub requester: Option<usize>,
    /// The answers; `None` for a node that could not be asked.
    found: Mutex<BTreeMap<NodeNumber, Option<ControlMessage>>>,
}

impl ClusterSearch {
    /// Has the control thread ask these nodes; `None` if its mailbox is full.
    pub(crate) fn begin(
        cluster: &ClusterHandle,
        sought: Sought,
        nodes: Vec<NodeNumber>,
        requester: Option<usize>,
    ) -> Option<Arc<Self>> {
        let search = Arc::new(Self { sought, nodes, requester, found: Mutex::default() });
        cluster.control.send(ToControl::Search(Arc::clone(&search))).ok().map(|()| search)
    }

    /// The same for a worker. If the mailbox is full, the search is complete without any answer.
    pub fn begin_or_give_up(
        cluster: &ClusterHandle,
        sought: Sought,
        nodes: Vec<NodeNumber>,
        worker: usize,
    ) -> Arc<Self> {
        let search = Arc::new(Self { sought, nodes, requester: Some(worker), found: Mutex::default() });
        if !search.nodes.is_empty() && cluster.control.send(ToControl::Search(Arc::clone(&search))).is_err() {
            search.nodes.iter().for_each(|node| search.add(*node, None));
        }
        search
    }

    /// Records the answer of a node, or that it could not be asked.
    pub fn add(&self, from: NodeNumber, answer: Option<ControlMessage>) {
        if self.nodes.contains(&from) {
            self.found.lock().insert(from, answer);
        }
    }

    /// Whether no further answer will come.
    pub fn is_complete(&self) -> bool {
        self.found.lock().len() == self.nodes.len()
    }

    /// Waits until the search is complete, or until the nodes that are left count as not answering.
    pub(crate) async fn wait(&self) {
        let complete = async {
            while !self.is_complete() {
                tokio::time::sleep(COLLECTION_PAUSE).await;
            }
        };
        let _ = tokio::time::timeout(COLLECTION_TIMEOUT, complete).await;
    }

    /// The answers so far.
    pub fn found(&self) -> BTreeMap<NodeNumber, ControlMessage> {
        let found = self.found.lock();
        found.iter().filter_map(|(node, answer)| Some((*node, answer.clone()?))).collect()
    }
}

/// Asks other nodes; returns the answers that arrive in time.
pub async fn search(
    cluster: &ClusterHandle,
    sought: Sought,
    nodes: Vec<NodeNumber>,
) -> BTreeMap<NodeNumber, ControlMessage> {
    let Some(search) = ClusterSearch::begin(cluster, sought, nodes, None) else { return BTreeMap::new() };
    search.wait().await;
    search.found()
}

/// What this node stores of a key, and the type of its value.
pub fn copy_of(store: &Store, key: &[u8]) -> Option<(KeyCopy, Option<ValueType>)> {
    store.replica().inspect(store.hash(key), key, |cell| {
        cell.map(|Cell { version, content }| {
            let (state, expires_at) = match content {
                Content::Value { value, expires_at, .. } => {
                    (CopyState::Value(value.len() as u64), expires_at)
                }
                Content::Hollow { expires_at } => (CopyState::Expired, Some(expires_at)),
                Content::Expired => (CopyState::Expired, None),
                _ => (CopyState::Removed, None),
            };
            let value_type =
                if let Content::Value { value_type, .. } = content { Some(value_type) } else { None };
            (KeyCopy { version, state, expires_at }, value_type)
        })
    })
}

#[cfg(test)]
mod tests {
    use mio::Token;

    use super::*;
    use annulus_machine::sockets::{Poll, Waker};

    #[test]
    fn a_worker_that_does_not_turn_is_noticed() {
        let polls = [(); 2].map(|()| Poll::new().expect("the system has resources"));
        let waker = |poll: &Poll| Waker::new(poll.registry(), Token(0)).expect("the system has resources");
        let workers = Arc::new([0, 1].map(|worker| Mailbox::new(1, waker(&polls[worker]))));
        for turning in [1, 2] {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build();
            let runtime = runtime.expect("the system has resources");
            let others = Arc::clone(&workers);
            runtime.spawn(async move {
                loop {
                    for worker in &others[..turning] {
                        if let Some(ToWorker::Collect(gather)) = worker.receive() {
                            gather.add(Collected::default());
                        }
                    }
                    tokio::time::sleep(COLLECTION_PAUSE).await;
                }
            });
            let collected = runtime.block_on(collect(&workers[..], Wanted::default()));
            assert_eq!(collected.is_some(), turning == 2);
        }
    }
}
