//! Links between nodes, as in production: each worker has a connection to each other node, for its requests and their
//! responses. The other node uses connections of its own.
//!
//! Invariant: in runs with ordered links, messages of one connection and direction arrive in order, those sent together
//! arrive together, and messages beyond the limit of a link are refused. Messages that a partition holds back arrive
//! after it. Production code processes the received bytes, and a packet may end within a message, which the next one
//! continues. A lost connection loses its responses, and the requests that were not read: none, all, or those after
//! some point within a message. Surviving requests arrive between or after those of the next connection. In the other
//! runs, each message is a packet of its own. Control threads have separate links, which lose messages that cannot be
//! sent.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind, Write};
use std::sync::Arc;

use annulus::cluster::link::{Incoming, Long, Outgoing, Staged};
use annulus::protocol::FrameLimits;
use annulus::protocol::chunk::operation_of;
use annulus::protocol::frame::{Split, split_frame};
use annulus::protocol::peer::{PeerMessage, decode_peer};
use annulus::types::Timestamp;
use bytes::Bytes;

use crate::agenda::Event;
use crate::network::{Network, REPEATED_WITHIN_NS, Traffic};
use crate::reconnects::Knowledge;
use crate::world::{MS, World};

/// Maximum number of messages in a run: a hundred times the usual number.
const MESSAGES_MAX: u64 = 1_000_000;

/// Maximum number of workers per node.
pub(crate) const WORKERS_MAX: usize = 3;

/// Maximum number of messages that wait to be sent on a link.
const STAGED_MAX: usize = 4;

/// Maximum time that messages wait for others to be sent with them.
const STAGED_NS_MAX: u64 = 30_000;

/// The origin of a request: a worker of a process, and its connection.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Origin {
    pub(crate) node: usize,
    pub(crate) worker: usize,
    pub(crate) restarts: u32,
    pub(crate) connection: u32,
}

/// Messages that are sent together.
pub(crate) struct Packet {
    pub(crate) from: usize,
    pub(crate) origin: Origin,
    /// Whether these are responses.
    pub(crate) answers: bool,
    pub(crate) bytes: Vec<u8>,
}

impl Packet {
    /// The requesting worker and the node that receives its requests.
    fn ends(&self, to: usize) -> (usize, usize, usize) {
        let Origin { node, worker, .. } = self.origin;
        (node, worker, if self.answers { self.from } else { to })
    }
}

/// A socket that accepts this many bytes.
struct Socket {
    room: usize,
    taken: Vec<u8>,
}

impl Write for Socket {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let count = bytes.len().min(self.room);
        self.room -= count;
        self.taken.extend_from_slice(&bytes[..count]);
        if count == 0 { Err(ErrorKind::WouldBlock.into()) } else { Ok(count) }
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// A worker's link to another node.
#[derive(Default)]
struct Link {
    /// Number of the current connection, starting at 0.
    connection: u32,
    /// The process of the other node to which it was made.
    to_restarts: u32,
    /// Arrival times of the last request and the last response on each connection.
    last_ns: Vec<[u64; 2]>,
    /// For each former connection, the time until which its messages are read.
    read_until_ns: Vec<u64>,
    /// Delayed messages; they are lost if the process ends.
    staged: Staged,
    /// Pending output, and its approximate number of messages.
    outgoing: Outgoing,
    staged_messages: usize,
    /// What the worker knows about the other node.
    knowledge: Knowledge,
}

/// All links.
pub(crate) struct Links {
    /// Whether links keep the order of messages.
    pub(crate) ordered: bool,
    /// Whether workers detect reachable nodes with production code.
    find_out: bool,
    nodes: usize,
    /// By requesting worker and other node.
    links: Vec<Link>,
    /// Messages that a partition holds back, with their sender and receiver.
    held: Vec<(usize, usize, Event)>,
    /// Received bytes of ordered connections.
    incoming: BTreeMap<Direction, Incoming>,
}

/// One direction of a connection: the requesting worker and its process, the other node, the connection's number, and
/// whether it carries responses.
type Direction = ((usize, usize, usize), u32, u32, bool);

impl Links {
    pub(crate) fn new(nodes: usize, ordered: bool, find_out: bool) -> Self {
        let links = (0..nodes * WORKERS_MAX * nodes).map(|_| Link::default()).collect();
        Self {
            ordered,
            find_out: ordered && find_out,
            nodes,
            links,
            held: Vec::new(),
            incoming: BTreeMap::new(),
        }
    }

    fn link(&mut self, (from, worker, to): (usize, usize, usize)) -> &mut Link {
        &mut self.links[(from * WORKERS_MAX + worker) * self.nodes + to]
    }

    /// What a worker knows about the other end of its link.
    pub(crate) fn knowledge(&mut self, ends: (usize, usize, usize)) -> &mut Knowledge {
        &mut self.link(ends).knowledge
    }

    /// Whether the process at the other end has ended since the link was made.
    fn is_stale(&mut self, ends: (usize, usize, usize), to_restarts: u32) -> bool {
        self.ordered && self.link(ends).to_restarts != to_restarts
    }

    fn direction(to: usize, packet: &Packet) -> Direction {
        (packet.ends(to), packet.origin.restarts, packet.origin.connection, packet.answers)
    }

    /// Removes unprocessed bytes that arrived earlier on the packet's connection.
    pub(crate) fn take_incoming(&mut self, to: usize, packet: &Packet) -> Incoming {
        self.incoming.remove(&Self::direction(to, packet)).unwrap_or_default()
    }

    /// Keeps unprocessed bytes if the connection may deliver the rest.
    pub(crate) fn keep_incoming(&mut self, to: usize, packet: &Packet, incoming: Incoming) {
        if self.ordered && packet.from != to {
            self.incoming.insert(Self::direction(to, packet), incoming);
        }
    }

    /// Whether a link has room for another message.
    pub(crate) fn has_room(&mut self, ends: (usize, usize, usize)) -> bool {
        self.link(ends).staged_messages < STAGED_MAX
    }
}

/// The first message in `bytes` and its length; `None` if it is incomplete.
pub(crate) fn next_message(bytes: &[u8]) -> Option<(PeerMessage<'_>, usize)> {
    let limits = FrameLimits::default();
    let Ok(Split::Frame(frame)) = split_frame(bytes, &limits) else { return None };
    Some((decode_peer(frame, &limits).expect("it was encoded"), frame.bytes_total()))
}

impl World {
    /// A worker sends a request to another node. The network may lose or duplicate it.
    pub(crate) fn send_request(
        &mut self,
        from: usize,
        worker: usize,
        to: usize,
        bytes: &[u8],
        repeats: Option<u64>,
    ) {
        let (restarts, ordered, now_restarts) =
            (self.nodes[from].restarts, self.links.ordered, self.nodes[to].restarts);
        let link = self.links.link((from, worker, to));
        let origin = Origin { node: from, worker, restarts, connection: link.connection };
        if !ordered || from == to {
            let packet = Packet { from, origin, answers: false, bytes: bytes.to_vec() };
            return self.transmit(to, now_restarts, packet, repeats);
        }
        if !self.nodes[from].workers[worker].view.is_reachable(self.nodes[to].number) {
            // There is no connection.
            self.count.traffic.lost += 1;
            return;
        }
        link.outgoing.append(&mut link.staged);
        match operation_of(bytes) {
            // Like a long message, which others can overtake.
            Some(operation) if self.random.u8(..16) == 0 => {
                link.outgoing.push(Long { operation, frame: bytes.to_vec(), value: Bytes::new() });
            }
            _ => link.outgoing.short().extend_from_slice(bytes),
        }
        link.staged_messages += 1;
        if link.staged_messages == 1 {
            let at_ns = self.now_ns + self.random.u64(..STAGED_NS_MAX);
            self.plan(at_ns, Event::Send { node: from, worker, restarts, to });
        }
    }

    /// Queues a message that may be delayed. It is sent with the next one, or after a while.
    pub(crate) fn send_later(&mut self, from: usize, worker: usize, to: usize, bytes: &[u8]) {
        let (restarts, now) = (self.nodes[from].restarts, Timestamp(self.now_ns));
        let link = self.links.link((from, worker, to));
        let begins = link.staged.is_empty();
        link.staged.patient(now).extend_from_slice(bytes);
        if begins && let Some(Timestamp(until_ns)) = link.staged.waits_until() {
            // Timers of event loops have a resolution of a millisecond.
            let at_ns = until_ns + self.random.u64(..MS);
            self.plan(at_ns, Event::Send { node: from, worker, restarts, to });
        }
    }

    /// Sends the queued messages of a link.
    pub(crate) fn send_staged(&mut self, from: usize, worker: usize, to: usize) {
        let restarts = self.nodes[from].restarts;
        let room = if self.random.u8(..8) == 0 { self.random.usize(1..400) } else { usize::MAX };
        let again_ns = self.now_ns + self.random.u64(1..STAGED_NS_MAX);
        let link = self.links.link((from, worker, to));
        link.outgoing.append(&mut link.staged);
        let mut socket = Socket { room, taken: Vec::new() };
        link.outgoing.write_to(&mut socket).expect("it takes something");
        let waits = link.outgoing.waiting_bytes() > 0;
        link.staged_messages = usize::from(waits);
        link.knowledge.note_sent(self.now_ns);
        let (connection, to_restarts) = (link.connection, link.to_restarts);
        if waits {
            self.plan(again_ns, Event::Send { node: from, worker, restarts, to });
        }
        if !socket.taken.is_empty() {
            self.count.cut += u64::from(waits);
            let origin = Origin { node: from, worker, restarts, connection };
            self.transmit(
                to,
                to_restarts,
                Packet { from, origin, answers: false, bytes: socket.taken },
                None,
            );
        }
    }

    /// Sends responses on the connection of the request.
    pub(crate) fn send_answer(&mut self, from: usize, origin: Origin, bytes: &[u8]) {
        if self.holds_back(from, origin, bytes) {
            return;
        }
        let cut = if self.links.ordered && from != origin.node && self.random.u8(..8) == 0 {
            self.random.usize(..bytes.len())
        } else {
            0
        };
        for bytes in [&bytes[..cut], &bytes[cut..]] {
            if !bytes.is_empty() {
                let packet = Packet { from, origin, answers: true, bytes: bytes.to_vec() };
                self.transmit(origin.node, origin.restarts, packet, Some(REPEATED_WITHIN_NS));
            }
        }
    }

    fn transmit(&mut self, to: usize, to_restarts: u32, packet: Packet, repeats_within_ns: Option<u64>) {
        let traffic = &mut self.count.traffic;
        assert!(traffic.messages < MESSAGES_MAX, "somebody asks again and again, without end");
        let from = packet.from;
        let deliver = |arrives_ns, packet| Event::Deliver { to, to_restarts, arrives_ns, packet };
        if self.links.ordered && from != to {
            let Some(at_ns) =
                arrives_in_order(&self.network, &mut self.random, self.now_ns, from, to, traffic)
            else {
                return self.links.held.push((from, to, deliver(0, packet)));
            };
            let at_ns = self.in_order(to, &packet, at_ns);
            return self.plan(at_ns, deliver(at_ns, packet));
        }
        let fate = self.network.send(&mut self.random, self.now_ns, from, to, repeats_within_ns, traffic);
        let [first, second] = fate.arrives_ns;
        if let Some(at_ns) = second {
            let bytes = packet.bytes.clone();
            self.plan(at_ns, deliver(at_ns, Packet { bytes, ..packet }));
        }
        if let Some(at_ns) = first {
            self.plan(at_ns, deliver(at_ns, packet));
        }
    }

    /// Arrival time of a packet that would arrive at `at_ns`, considering earlier ones on the connection.
    fn in_order(&mut self, to: usize, packet: &Packet, at_ns: u64) -> u64 {
        let (link, connection) = (self.links.link(packet.ends(to)), packet.origin.connection as usize);
        if link.last_ns.len() <= connection {
            link.last_ns.resize(connection + 1, [0; 2]);
        }
        let last_ns = &mut link.last_ns[connection][usize::from(packet.answers)];
        *last_ns = at_ns.max(*last_ns);
        *last_ns
    }

    /// Delivers messages that ended partitions have held back.
    pub(crate) fn release_held(&mut self) {
        for (from, to, mut event) in std::mem::take(&mut self.links.held) {
            if !self.network.passes(to, from) {
                self.links.held.push((from, to, event));
            } else if let Event::Deliver { arrives_ns, packet, .. } = &mut event {
                let at_ns = self.in_order(to, packet, self.now_ns + 100_000);
                *arrives_ns = at_ns;
                self.plan(at_ns, event);
            }
        }
    }

    /// The part of a packet that is read: all of it, unless its connection was lost.
    pub(crate) fn readable<'p>(&mut self, to: usize, arrives_ns: u64, packet: &'p Packet) -> &'p [u8] {
        let bytes = &packet.bytes[..];
        if !self.links.ordered || packet.from == to {
            return bytes;
        }
        let link = self.links.link(packet.ends(to));
        let connection = packet.origin.connection;
        if link.connection == connection {
            if packet.answers {
                link.knowledge.note_received();
            }
            return bytes;
        }
        let read_until_ns = &mut link.read_until_ns[connection as usize];
        if packet.answers || *read_until_ns == 0 {
            return &[];
        }
        self.count.unread += 1;
        if arrives_ns <= *read_until_ns {
            return bytes;
        }
        // Half of this one was sent, and nothing after it.
        *read_until_ns = 0;
        self.count.half_sent += 1;
        &bytes[..self.random.usize(..bytes.len())]
    }

    /// A worker opens a new connection to a node. The former one is lost, and possibly its unread messages.
    pub(crate) fn connect_anew(&mut self, from: usize, worker: usize, to: usize) {
        if !self.links.ordered {
            return;
        }
        let soon_ns = self.now_ns + self.random.u64(1..200_000);
        let (read_until_ns, to_restarts) =
            ([0, soon_ns, u64::MAX][self.random.usize(..3)], self.nodes[to].restarts);
        let link = self.links.link((from, worker, to));
        link.read_until_ns.push(read_until_ns);
        (link.connection, link.to_restarts) = (link.connection + 1, to_restarts);
        (link.outgoing, link.staged_messages, link.staged) = (Outgoing::default(), 0, Staged::default());
    }

    /// A worker notices whether it can reach another node.
    pub(crate) fn notice(&mut self, number: usize, worker: usize, other: usize) {
        let (up, restarts) = (self.nodes[other].up, self.nodes[other].restarts);
        let reachable = up && self.network.is_connected(number, other);
        let stale = self.links.is_stale((number, worker, other), restarts);
        let target = self.nodes[other].number;
        self.notice_silence(number, worker, other);
        let node = &mut self.nodes[number];
        let reached = node.workers[worker].view.is_reachable(target);
        let known = reached == reachable && !(reachable && stale);
        // If workers detect reachability themselves, they repeatedly try to reconnect.
        if !node.up || known && (reachable || !self.links.find_out) {
            return;
        }
        if self.links.find_out && !self.finds_out((number, worker, other), reached, reachable) {
            return;
        }
        self.trace.note(self.now_ns, &[6, number as u64, other as u64, u64::from(reachable)], || {
            let verb = if reachable { "reaches" } else { "has lost" };
            format!("worker {worker} of node {number} {verb} node {other}")
        });
        if reached {
            if worker == 0 {
                self.nodes[number].rounds.lost(target);
            }
            self.set_reachable(number, worker, other, false);
        }
        if reachable {
            self.set_reachable(number, worker, other, true);
        }
        if worker == 0 && reached != reachable && self.logs_sleep.is_none() {
            self.doubt_node(number, target, reachable);
        }
    }

    /// A worker notices whether another node answers. It may notice this late, and be wrong.
    fn notice_silence(&mut self, number: usize, worker: usize, other: usize) {
        let stands_still = self.nodes[other].paused > 0 || !self.network.is_connected(number, other);
        let (target, node) = (self.nodes[other].number, &mut self.nodes[number]);
        let own = &mut node.workers[worker];
        let silent = stands_still && own.view.is_reachable(target);
        if !node.up || node.paused > 0 || silent == own.view.is_silent(target) {
            return;
        }
        own.view.set_silent(target, silent);
        own.coordinator.adopt(Arc::new(own.view.clone()), &mut self.sink);
        if silent {
            self.count.stood_still += 1;
            own.coordinator.node_silent(target, &mut self.sink);
        }
        self.carry_out(number, worker);
        self.begin_to_reach(number);
    }

    /// A worker's link to another node is established or lost.
    pub(crate) fn set_reachable(&mut self, number: usize, worker: usize, other: usize, reachable: bool) {
        let restarts = self.nodes[other].restarts;
        // Or it was lost before the current process of the other node started.
        if !reachable || self.links.is_stale((number, worker, other), restarts) {
            self.connect_anew(number, worker, other);
        }
        let target = self.nodes[other].number;
        let node = &mut self.nodes[number];
        let own = &mut node.workers[worker];
        own.view.set_reachable(target, reachable);
        own.coordinator.adopt(Arc::new(own.view.clone()), &mut self.sink);
        if !reachable {
            own.coordinator.link_lost(target, &mut self.sink);
            if let Some(recovery) = node.recovery.as_mut().filter(|_| worker == 0) {
                recovery.link_lost(target);
            }
        }
        self.carry_out(number, worker);
        self.begin_to_reach(number);
        if worker == 0 {
            self.recover(number);
        }
    }
}

/// Arrival time of a message on a connection with retransmission; `None` while a partition lasts.
fn arrives_in_order(
    network: &Network,
    random: &mut fastrand::Rng,
    now_ns: u64,
    from: usize,
    to: usize,
    count: &mut Traffic,
) -> Option<u64> {
    count.messages += 1;
    if !network.passes(to, from) {
        count.late += 1;
        return None;
    }
    let again_permille = network.lost_permille + network.late_permille;
    let again = again_permille > 0 && random.u32(..1000) < again_permille;
    count.late += u64::from(again);
    let late_ns = if again { random.u64(..60_000_000) } else { 0 };
    let slow_ns = if network.slow[from] + network.slow[to] > 0 { 15_000_000 } else { 0 };
    Some(now_ns + random.u64(40_000..160_000) + late_ns + slow_ns)
}
