//! The types with which a worker fills in the generic ones of the event loop.
//!
//! Invariant: this file only holds state. What the event loop asks of it is answered in `turn::hooks`.

use crate::state::blocking::BlockedClients;
use crate::state::channels::WorkerChannels;
use crate::state::confirming::Confirming;
use crate::state::gather_rounds::GatherRounds;
use crate::state::layout::PendingReplies;
use crate::state::monitors::WorkerMonitors;
use crate::state::open_group::OpenGroup;
use crate::state::proxying::{Proxy, Proxying};
use crate::state::tracer::Tracer;
use crate::state::tracking::WorkerTracking;
use crate::state::unsaved_replies::UnsavedReplies;
use crate::state::users::WorkerUsers;
use annulus_reactor::scheduler::WaitList;
use annulus_reactor::{connection, connections, task, tasks};

pub(crate) type Connection = connection::Connection<Features>;
pub(crate) type Connections = connections::Connections<Features>;
pub(crate) type Host<'w> = task::Host<'w, Features>;
pub(crate) type Running = tasks::Running<Features>;
pub(crate) type Spawn = task::Spawn<Features>;
pub(crate) type TaskContext<'w> = task::TaskContext<'w, Features>;

/// What the features keep about the connections of one worker.
#[derive(Default)]
pub(crate) struct Features {
    /// The connections whose replies wait until changes are saved.
    pub(crate) unsaved: UnsavedReplies,
    pub(crate) open_group: OpenGroup,
    /// The tasks that wait for the end of CLIENT PAUSE.
    pub(crate) held_back: WaitList,
    pub(crate) gather_rounds: GatherRounds,
    pub(crate) confirming: Confirming,
    pub(crate) users: WorkerUsers,
    pub(crate) channels: WorkerChannels,
    pub(crate) tracking: WorkerTracking,
    pub(crate) monitors: WorkerMonitors,
    pub(crate) blocked: BlockedClients,
    /// Present while connections of this worker are traced.
    pub(crate) tracer: Option<Box<Tracer>>,
    pub(crate) proxy: Proxy,
}

/// What the layout keeps with one connection.
#[derive(Default)]
pub(crate) struct Attachment {
    /// Requests that wait for replicas.
    pub(crate) pending_replies: Option<Box<PendingReplies>>,
    /// Its part in proxying a client from one node to another, if it has one.
    pub(crate) proxying: Option<Box<Proxying>>,
}
