//! What the connections of an event loop need to know of the program that serves them.
//!
//! Invariant: the calls of a [`Service`] come in the middle of work on one connection or task. They may change what
//! the service keeps, but remove no connection.

use std::net::SocketAddr;
use std::ops::Range;

use crate::connection::{Connection, ConnectionId};
use crate::connections::Connections;
use crate::net::account::LinkBuffers;
use crate::net::transport::VirtualSocket;
use crate::scheduler::TaskId;
use crate::task::Task;
use annulus_core::types::Timestamp;
use annulus_machine::clock::Clock;
use annulus_protocol::message::trace::{Culprit, WaitReason, Work};
use annulus_protocol::metrics::Recorder;
use annulus_protocol::node::Limits;
use annulus_value::budget::Budget;

/// The program behind the connections of one event loop. Its value is what it keeps about all of them.
pub trait Service: Sized + 'static {
    /// The state in which this thread runs requests. Its variables are called `worker`.
    type Context: LoopContext;
    /// Further state that tasks may use.
    type Layout;
    /// The state of a client that requests may change.
    type Session: SessionState;
    /// The state of a connection that they may not.
    type Attachment: Default;
    /// What carries the bytes of a client that has no socket of its own.
    type MuxStream: VirtualSocket;

    /// Whether replies to earlier requests are being made outside any task.
    fn owes_replies(attachment: &Self::Attachment) -> bool;

    /// The memory that the connection is charged for its attachment.
    fn attached_bytes(attachment: &Self::Attachment) -> usize;

    /// Encodes the last reply to a client that is closed for lack of memory.
    fn refuse(session: &Self::Session, overload: Overload, out: &mut Vec<u8>);

    /// New output is about to be sent. The service may have it wait for a commit.
    fn before_send(connections: &mut Connections<Self>, worker: &Self::Context, slot: usize);

    /// A connection will get no further output. This may be called twice.
    fn on_closing(connections: &mut Connections<Self>, worker: &Self::Context, slot: usize);

    /// A connection has been removed, and is about to be dropped.
    fn on_closed(connections: &mut Connections<Self>, worker: &Self::Context, connection: &Connection<Self>);

    /// The tasks of a queue are about to be polled.
    fn before_tasks(connections: &mut Connections<Self>, worker: &mut Self::Context);

    /// They have been polled.
    fn after_tasks(worker: &mut Self::Context);

    /// A task has been polled since `begun`.
    fn after_poll(
        connections: &Connections<Self>,
        worker: &mut Self::Context,
        client: Option<ConnectionId>,
        task: &dyn Task<Self>,
        begun: Timestamp,
    );

    /// A task has written its reply, which is sent next.
    fn after_late_reply(connections: &mut Connections<Self>, worker: &mut Self::Context, slot: usize);
}

/// Why there is no room for a client.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Overload {
    /// It sends requests and reads no replies.
    RepliesUnread,
    /// All connections together have exceeded their limit, and it holds the most.
    BuffersFull,
}

/// The part of a session that decides whether its connection is read, written or closed.
pub trait SessionState {
    /// No two sessions of a process have the same id, and later ones have higher ids.
    fn id(&self) -> u64;

    /// Whether the connection is closed once its earlier requests are answered.
    fn is_closing(&self) -> bool;

    fn begin_closing(&mut self);

    /// Whether it runs no request now, because it waits for a task or for anything else.
    fn waits(&self) -> bool;

    /// The task that it waits for.
    fn task(&self) -> Option<TaskId>;

    /// Has it wait for a task, or changes the reason of that wait.
    fn wait_for(&mut self, task: TaskId, reason: WaitReason);

    /// Ends its wait.
    fn resume(&mut self);

    /// Whether the connection is closed at once if its client hangs up.
    fn ends_at_hang_up(&self) -> bool;

    /// The memory that the connection is charged for it.
    fn allocated_bytes(&self) -> usize;
}

/// The time, the limits and the counters of the thread that runs an event loop.
pub trait LoopContext {
    /// The start of this turn.
    fn now(&self) -> Timestamp;

    fn clock(&self) -> Clock;

    fn limits(&self) -> &Limits;

    /// The account of the buffers of all loops' clients.
    fn buffers(&self) -> &LinkBuffers;

    /// What is left of this turn for long work.
    fn budget(&mut self) -> &mut Budget;

    fn recorder(&mut self) -> &mut Recorder;

    /// Names the client whose request runs next.
    fn set_peer(&mut self, peer: Option<SocketAddr>);

    /// Records that the thread has done this work since the last lap.
    fn end_lap(&mut self, work: Work);

    /// Records that the request of a session has waited.
    fn record_wait(
        &mut self,
        session: u64,
        reason: WaitReason,
        time: Range<Timestamp>,
        culprit: Option<&Culprit>,
    );
}
