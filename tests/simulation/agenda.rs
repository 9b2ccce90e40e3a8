//! The event queue of the simulation.
//!
//! Invariant: events with the same time happen in the order in which they were scheduled.

use std::cmp::Reverse;
use std::collections::BinaryHeap;

use annulus::cluster::forwarding::Forwarded;
use annulus::types::{Epoch, NodeNumber};

use crate::links::Packet;

/// An event.
pub(crate) enum Event {
    /// Bytes arrive from another node. They are lost if the addressed process has ended.
    Deliver { to: usize, to_restarts: u32, arrives_ns: u64, packet: Packet },
    /// A worker sends pending messages to another node.
    Send { node: usize, worker: usize, restarts: u32, to: usize },
    /// A worker receives a message from another worker's mailbox.
    Forwarded { node: usize, worker: usize, restarts: u32, sent_ns: u64, message: Forwarded },
    /// The timeout of a worker's coordinator.
    Timer { node: usize, worker: usize, restarts: u32, at_ns: u64 },
    /// The timeout of a node's recovery.
    Recover { node: usize, restarts: u32 },
    /// A node continues its anti-entropy rounds.
    Compare { node: usize, restarts: u32 },
    /// A node saves its changes.
    Save { node: usize, restarts: u32 },
    /// A process reports that it has recovered its data, or received that of a rebalance.
    Report { node: usize, restarts: u32, receiving: Option<Epoch> },
    /// A process whose data was given up asks to recover.
    AskToRecover { node: usize, restarts: u32 },
    /// A process reports up to which time it may hold streamed cells.
    BoundStreamed { node: usize, restarts: u32 },
    /// The client of FLUSHALL continues.
    Flush,
    /// A node empties its store for a flush, or reports that.
    Empty { node: usize, restarts: u32 },
    /// A client starts its next operation.
    Client { client: usize },
    /// A client requests several keys at once.
    Batch { batcher: usize },
    /// A client has waited long for this operation.
    Impatient { client: usize, begun: u64 },
    /// A worker's link to another node is established or lost.
    Link { node: usize, worker: usize, other: usize },
    /// A message of the topology log arrives from another node.
    Receive { to: usize, to_restarts: u32, bytes: Vec<u8> },
    /// A gossip message arrives from another node.
    Gossip { to: usize, to_restarts: u32, from: NodeNumber, bytes: Box<[u8]> },
    /// The timeout of a node's membership.
    Probe { node: usize, restarts: u32, at_ns: u64 },
    /// A node checks which others it reaches.
    Reach { node: usize, restarts: u32 },
    /// Another node reports which live ones it does not reach.
    Unreached { to: usize, to_restarts: u32, from: NodeNumber, missed: Vec<NodeNumber> },
    /// The timeout of a node's topology log.
    Look { node: usize, restarts: u32 },
    /// A process requests to join.
    Join { node: usize, restarts: u32 },
    /// A node compares its clock with those of others.
    Clocks { node: usize, restarts: u32 },
    /// A worker adopts the state of its node's topology log.
    Adopt { node: usize, worker: usize, restarts: u32 },
    /// A scanning client checks whether it can continue.
    Scan { walker: usize },
    /// An operator accepts the loss of a dead node's data, until the fault ends; `asked` tells whether this was
    /// requested before.
    AcceptLoss { fault: usize, asked: bool },
    /// An operator requests a change of the ring.
    ChangeRing { fault: usize },
    /// A process learns that the log has dropped it.
    Dismiss { node: usize },
    /// A process requests to replace a dead node.
    Replace,
    /// A fault begins.
    Begin { fault: usize },
    /// A fault ends.
    End { fault: usize },
}

/// The process in which an event happens.
pub(crate) struct Doer {
    pub(crate) node: usize,
    pub(crate) restarts: u32,
    /// Whether the event happens in the control thread, which waits for the disk.
    pub(crate) control: bool,
}

impl Event {
    /// The process in which the event happens, if any. The event is delayed while the process is paused, and dropped if
    /// it has ended.
    pub(crate) fn doer(&self) -> Option<Doer> {
        let (node, restarts, control) = match *self {
            Self::Receive { to: node, to_restarts: restarts, .. }
            | Self::Gossip { to: node, to_restarts: restarts, .. }
            | Self::Unreached { to: node, to_restarts: restarts, .. }
            | Self::Reach { node, restarts }
            | Self::Look { node, restarts }
            | Self::Probe { node, restarts, .. }
            | Self::Join { node, restarts }
            | Self::Report { node, restarts, .. }
            | Self::AskToRecover { node, restarts }
            | Self::Empty { node, restarts }
            | Self::BoundStreamed { node, restarts } => (node, restarts, true),
            Self::Deliver { to: node, to_restarts: restarts, .. }
            | Self::Send { node, restarts, .. }
            | Self::Forwarded { node, restarts, .. }
            | Self::Timer { node, restarts, .. }
            | Self::Recover { node, restarts }
            | Self::Compare { node, restarts }
            | Self::Save { node, restarts }
            | Self::Clocks { node, restarts }
            | Self::Adopt { node, restarts, .. } => (node, restarts, false),
            _ => return None,
        };
        Some(Doer { node, restarts, control })
    }
}

/// All scheduled events.
#[derive(Default)]
pub(crate) struct Agenda {
    /// Time, sequence number and slot of each. Events are large, so they do not move in the heap.
    planned: BinaryHeap<Reverse<(u64, u32, u32)>>,
    slots: Vec<Option<Event>>,
    free: Vec<u32>,
    sequence: u32,
}

impl Agenda {
    pub(crate) fn plan(&mut self, at_ns: u64, event: Event) {
        self.sequence += 1;
        let slot = self.free.pop().unwrap_or_else(|| {
            self.slots.push(None);
            self.slots.len() as u32 - 1
        });
        self.slots[slot as usize] = Some(event);
        self.planned.push(Reverse((at_ns, self.sequence, slot)));
    }

    /// Time of the next event.
    pub(crate) fn next_ns(&self) -> Option<u64> {
        self.planned.peek().map(|Reverse((at_ns, ..))| *at_ns)
    }

    /// Removes the next event, and returns it with its time.
    pub(crate) fn take(&mut self) -> Option<(u64, Event)> {
        let Reverse((at_ns, _, slot)) = self.planned.pop()?;
        self.free.push(slot);
        self.slots[slot as usize].take().map(|event| (at_ns, event))
    }
}
