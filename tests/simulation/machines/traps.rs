//! Stops the connections between nodes at chosen messages, so that a scenario can act between two steps.
//!
//! Invariant: a trap does only what a network can do: it delays or resets a connection, and changes no bytes.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use annulus::message::peer::{Proposed, ReplicaTask};
use annulus::protocol::FrameLimits;
use annulus::protocol::frame::{Split, split_frame};
use annulus::protocol::peer::{Heartbeat, PeerMessage, decode_peer};
use annulus::server::simulated::Kernel;
use annulus::space::Space;

use super::cluster::Cluster;
use super::system::{Fate, MachineId, System};

/// What a message asks for.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Asks {
    /// The steps of transactions, on their way to a proposer.
    Read,
    Lock,
    Release,
    /// A program on its way to a home.
    Visit,
    /// Any other request to a proposer.
    Proposal,
    /// A proposer's request to accept a cell.
    Accept,
    /// A request for the version of a cell, as in the validation of a transaction.
    Check,
    /// A call for a sign of life.
    Heartbeat,
    Other,
}

/// A message from one node to another.
pub(crate) struct Sent<'a> {
    pub(crate) from: MachineId,
    pub(crate) to: MachineId,
    pub(crate) asks: Asks,
    /// Empty unless it is a request about one key.
    pub(crate) key: &'a [u8],
}

impl Sent<'_> {
    /// Whether it is a request about the record of a transaction.
    pub(crate) fn concerns_record(&self) -> bool {
        Space::of(self.key).0 == Space::RECORDS
    }

    /// Whether it asks a replica to accept a record.
    pub(crate) fn commits(&self) -> bool {
        self.asks == Asks::Accept && self.concerns_record()
    }
}

/// The kind and the key of each message in the bytes of a write. Bytes that are no messages count as one.
fn messages(mut bytes: &[u8]) -> Vec<(Asks, &[u8])> {
    let (limits, mut found) = (FrameLimits::default(), Vec::new());
    while let Ok(Split::Frame(frame)) = split_frame(bytes, &limits) {
        bytes = &bytes[frame.bytes_total()..];
        found.push(match decode_peer(frame, &limits) {
            Ok(PeerMessage::Proposal(proposal)) => {
                // A step begins with a mark and its number.
                let asks = match proposal.proposed {
                    Proposed::Change([2, 1, ..]) => Asks::Read,
                    Proposed::Change([2, 2, ..]) => Asks::Lock,
                    Proposed::Change([2, 3, ..]) => Asks::Release,
                    Proposed::Change([2, 9, ..]) => Asks::Visit,
                    _ => Asks::Proposal,
                };
                (asks, proposal.key)
            }
            Ok(PeerMessage::ReplicaRequest(request)) => {
                let asks = match request.task {
                    ReplicaTask::Accept { .. }
                    | ReplicaTask::AcceptOver { .. }
                    | ReplicaTask::Patch { .. } => Asks::Accept,
                    ReplicaTask::ReadVersion => Asks::Check,
                    _ => Asks::Other,
                };
                (asks, request.key)
            }
            Ok(PeerMessage::Heartbeat(Heartbeat::Call)) => (Asks::Heartbeat, &[][..]),
            _ => (Asks::Other, &[][..]),
        });
    }
    if found.is_empty() { vec![(Asks::Other, &[][..])] } else { found }
}

/// A rule for all messages between nodes. When it is dropped, those that it has held go on.
pub(crate) struct Trap {
    system: Rc<System>,
    has_sprung: Rc<Cell<bool>>,
}

impl Drop for Trap {
    fn drop(&mut self) {
        self.system.state.borrow_mut().network.filter = None;
        self.release();
    }
}

impl Trap {
    pub(crate) fn set(cluster: &Cluster, mut rule: impl FnMut(&Sent<'_>) -> Fate + 'static) -> Self {
        let has_sprung = Rc::new(Cell::new(false));
        let springs = Rc::clone(&has_sprung);
        let filter = move |from: MachineId, to: MachineId, bytes: &[u8]| {
            let fates = messages(bytes).into_iter().map(|(asks, key)| rule(&Sent { from, to, asks, key }));
            let fate = fates.max().unwrap_or(Fate::Passes);
            springs.set(springs.get() || fate != Fate::Passes);
            fate
        };
        cluster.system.state.borrow_mut().network.filter = Some(Box::new(filter));
        Self { system: Rc::clone(&cluster.system), has_sprung }
    }

    /// Waits until a message has not passed; returns `false` if none has come within 50 ms.
    pub(crate) fn springs(&self) -> bool {
        (0..500).any(|_| {
            self.system.sleep(Duration::from_micros(100));
            self.has_sprung.get()
        })
    }

    /// Lets the messages go on that were held so far.
    pub(crate) fn release(&self) {
        self.release_from(|_| true);
    }

    /// The same for the messages of some nodes.
    pub(crate) fn release_from(&self, is_free: impl Fn(MachineId) -> bool) {
        self.system.with_network(|network, around| network.release(is_free, around));
    }
}

/// The fate of a message that is held if a condition is met.
pub(crate) const fn held_if(is_held: bool) -> Fate {
    if is_held { Fate::Held } else { Fate::Passes }
}
