//! Stalls chosen connections between the nodes of a mirror, or a stream at a chosen message.
//!
//! Invariant: a stall does only what a network can do: bytes arrive late, and unchanged.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;

use annulus::protocol::handshake::{HANDSHAKE_BYTES, Purpose, decode_handshake};
use annulus::protocol::mirror::{ToFollower, decode_streamed, streamed_bytes};
use annulus::protocol::record::Record;
use annulus::server::simulated::Handle;

use crate::machines::cluster::Cluster;
use crate::machines::system::{MachineId, Network, OUTSIDE, System, Way};

/// So many bytes of a message are enough to tell what it is.
const HEAD_BYTES: usize = 96;

/// What does not arrive. The handshake of a connection waits only for `All`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Stalled {
    All,
    /// Gossip and the topology log.
    Control,
    /// The streams, and the links for heartbeats beside them.
    Streams,
    StreamsAlone,
    /// The bytes of clients that a follower passes on.
    Passages,
    /// In a stream that begins after the first stall, the next page of a copy, …
    Page,
    /// … or the next piece of a long page, …
    Piece,
    /// … or the next group of this term or a later one, …
    GroupFrom(u64),
    /// … or the next group that follows the last page.
    GroupAfterPages,
}

/// How far the messages of a primary have arrived on one stream.
#[derive(Default)]
struct Progress {
    /// The beginning of the present message, and the number of its bytes that have arrived.
    head: Vec<u8>,
    arrived_bytes: usize,
    has_all_pages: bool,
}

#[derive(Default)]
struct Rules {
    stalled: RefCell<Vec<(MachineId, MachineId, Stalled)>>,
    streams: RefCell<BTreeMap<Handle, Progress>>,
    has_caught: Cell<bool>,
}

/// The stalls of a cluster.
pub(super) struct Stalls {
    system: Rc<System>,
    rules: Rc<Rules>,
}

impl Stalls {
    pub(super) fn new(cluster: &Cluster) -> Self {
        let (rules, system) = (Rc::<Rules>::default(), Rc::clone(&cluster.system));
        let own = Rc::clone(&rules);
        system.state.borrow_mut().network.gate = Some(Box::new(move |way, bytes| own.pass(way, bytes)));
        Self { system, rules }
    }

    /// Stalls what one node sends to these others.
    pub(super) fn stall(&self, what: Stalled, from: MachineId, to: &[MachineId]) {
        self.rules.has_caught.set(false);
        self.rules.stalled.borrow_mut().extend(to.iter().map(|to| (from, *to, what)));
    }

    /// The same in both directions.
    pub(super) fn part(&self, what: Stalled, one: MachineId, others: &[MachineId]) {
        self.stall(what, one, others);
        others.iter().for_each(|other| self.stall(what, *other, &[one]));
    }

    /// Parts a node from all others. Clients still reach it.
    pub(super) fn isolate(&self, node: MachineId) {
        self.part(Stalled::All, node, &(0..OUTSIDE).collect::<Vec<_>>());
    }

    /// Ends the stalls of one kind, to and from a node.
    pub(super) fn end(&self, what: Stalled, node: MachineId) {
        self.keep(|&(from, to, stalled)| stalled != what || from != node && to != node);
    }

    pub(super) fn end_all(&self) {
        self.keep(|_| false);
    }

    /// Whether a stream has stopped at a chosen message since the last stall began.
    pub(super) fn has_caught(&self) -> bool {
        self.rules.has_caught.get()
    }

    /// Isolates one node, and lets another one that was isolated reach the rest.
    pub(super) fn swap(&self, returns: MachineId, goes: MachineId) {
        self.end(Stalled::All, returns);
        self.isolate(goes);
    }

    fn keep(&self, stays: impl Fn(&(MachineId, MachineId, Stalled)) -> bool) {
        self.rules.stalled.borrow_mut().retain(stays);
        self.system.with_network(Network::try_gate);
    }
}

impl Rules {
    fn pass(&self, way: &Way<'_>, bytes: &[u8]) -> Option<usize> {
        let stalled = self.stalled.borrow();
        let of_way = stalled.iter().filter(|(from, to, _)| (*from, *to) == (way.from, way.to));
        let stalled: Vec<Stalled> = of_way.map(|(.., what)| *what).collect();
        if stalled.contains(&Stalled::All) {
            return None;
        } else if way.arrived_bytes < HANDSHAKE_BYTES {
            return Some(bytes.len().min(HANDSHAKE_BYTES - way.arrived_bytes));
        }
        let handshake = way.opening.first_chunk().and_then(|bytes| decode_handshake(bytes).ok());
        let kind = match handshake.map(|it| it.purpose) {
            Some(Purpose::Heartbeats) => {
                return (!stalled.contains(&Stalled::Streams)).then_some(bytes.len());
            }
            Some(Purpose::Follow) if stalled.contains(&Stalled::StreamsAlone) => return None,
            Some(Purpose::Follow) => Stalled::Streams,
            Some(Purpose::MuxLink) => Stalled::Passages,
            _ => Stalled::Control,
        };
        if stalled.contains(&kind) {
            return None;
        }
        let mut streams = self.streams.borrow_mut();
        if kind == Stalled::Streams && way.arrived_bytes == HANDSHAKE_BYTES && !way.is_from_caller {
            streams.entry(way.sender).or_default();
        }
        let Some(progress) = streams.get_mut(&way.sender).filter(|_| !bytes.is_empty()) else {
            return Some(bytes.len());
        };
        let count = progress.advance(bytes, &stalled);
        self.has_caught.set(self.has_caught.get() || count == 0);
        Some(count)
    }
}

impl Progress {
    /// Returns how many bytes arrive. A message that is stalled lacks only its last byte.
    fn advance(&mut self, bytes: &[u8], stalled: &[Stalled]) -> usize {
        let left = streamed_bytes(&self.head).map(|length| length - self.arrived_bytes);
        if left != Some(1) {
            let count = left.map_or(1, |left| bytes.len().min(left - 1));
            self.head.extend(bytes[..count].iter().take(HEAD_BYTES - self.head.len()));
            self.arrived_bytes += count;
            return count;
        }
        let head = [&self.head[..], &bytes[..1]].concat();
        let (message, records) =
            decode_streamed::<ToFollower>(&head).expect("a primary sends valid messages");
        let stops = |what: &Stalled| match (*what, message) {
            (Stalled::Page, ToFollower::Page { .. }) | (Stalled::Piece, ToFollower::Piece { .. }) => true,
            (Stalled::GroupFrom(term), ToFollower::Group { .. }) => {
                matches!(Record::decode(records), Some((Record::Position { position, .. }, _)) if position.term >= term)
            }
            (Stalled::GroupAfterPages, ToFollower::Group { .. }) => self.has_all_pages,
            _ => false,
        };
        if stalled.iter().any(stops) {
            return 0;
        }
        let has_all_pages = self.has_all_pages || matches!(message, ToFollower::Page { next: None, .. });
        *self = Self { has_all_pages, ..Self::default() };
        1
    }
}
