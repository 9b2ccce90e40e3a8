//! Simulated TCP between machines, and the polls that report on sockets.
//!
//! Invariant: the bytes of a connection arrive in order and once, or the connection fails. While the way between two
//! machines is cut, what is sent waits, as it does while TCP retransmits. Events are reported once, as by `mio`.

use std::collections::{BTreeMap, VecDeque};
use std::io::{self, ErrorKind, IoSlice};
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use annulus::server::simulated::{Event, Handle};
use mio::Token;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::threads::{Agenda, Due};
use super::{Machine, MachineId, OUTSIDE};

/// How long a sender tries before its connection fails.
const UNCONFIRMED_MAX: Duration = Duration::from_secs(25);

/// The length of [`Way::opening`].
const OPENING_BYTES: usize = 64;

/// On a way with a bandwidth, so many bytes arrive at a time.
const PACKET_BYTES: usize = 16 << 10;

/// The address of a port of a machine.
pub(crate) fn address_of(machine: MachineId, port: u16) -> SocketAddr {
    ([192, 0, 2, machine as u8 + 1], port).into()
}

fn machine_of(address: SocketAddr) -> MachineId {
    let IpAddr::V4(ip) = address.ip() else { panic!("{address} is no simulated machine") };
    usize::from(ip.octets()[3]) - 1
}

/// The rest of the system, as far as the network needs it.
pub(crate) struct Around<'s> {
    pub(super) machines: &'s [Machine],
    pub(super) agenda: &'s mut Agenda,
}

enum Segment {
    Connect,
    Accept,
    Bytes(Vec<u8>),
    End,
    Reset,
    /// What follows waits until the scenario releases it.
    Barrier,
}

/// What happens to the bytes of one write.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Fate {
    Passes,
    /// They wait for [`Network::release`], and so does all that follows them on their connection.
    Held,
    /// They are held, and their sender is told that the connection has failed.
    Stranded,
    /// Their connection is reset.
    Lost,
}

/// Decides the fate of what one node writes to another.
pub(crate) type Filter = Box<dyn FnMut(MachineId, MachineId, &[u8]) -> Fate>;

/// One direction of a connection.
pub(crate) struct Way<'n> {
    pub(crate) from: MachineId,
    pub(crate) to: MachineId,
    pub(crate) sender: Handle,
    pub(crate) is_from_caller: bool,
    /// The number of bytes that have arrived.
    pub(crate) arrived_bytes: usize,
    /// The first bytes that have arrived from the end which has opened the connection.
    pub(crate) opening: &'n [u8],
}

/// Decides how many of the next bytes of a way arrive now. The end of a connection has no bytes, and waits for `None`.
pub(crate) type Gate = Box<dyn FnMut(&Way<'_>, &[u8]) -> Option<usize>>;

#[derive(Clone, Copy, PartialEq, Eq, Default)]
enum Phase {
    #[default]
    Connecting,
    Listening,
    Open,
    Failed(ErrorKind),
    Closed,
}

#[derive(Default)]
struct Socket {
    machine: MachineId,
    phase: Phase,
    /// The address of the other end, or the own one of a listener.
    address: Option<SocketAddr>,
    peer: Option<Handle>,
    /// What is on its way to the other end, with the times at which it arrives unless the way is cut.
    sent: VecDeque<(Duration, Segment)>,
    /// The bytes that the other end has not read yet, and whether a write was refused or cut short because of them.
    unread_bytes: usize,
    is_blocked: bool,
    /// The number of its bytes that have arrived, and the first of them.
    arrived_bytes: usize,
    opening: Vec<u8>,
    received: VecDeque<u8>,
    has_received_end: bool,
    connections: VecDeque<Handle>,
    poll: Option<(Handle, Token)>,
    /// Whether that poll does not learn of arriving bytes, and the further polls that do.
    is_deaf: bool,
    readers: Vec<(Handle, Token)>,
    timeout: Duration,
    waiter: Option<Handle>,
}

impl Socket {
    fn is_held(&self) -> bool {
        self.sent.iter().any(|(_, segment)| matches!(segment, Segment::Barrier))
    }
}

#[derive(Default)]
struct Poll {
    events: Vec<Event>,
    /// The thread that polls it, and the same while that waits for an event.
    owner: Option<Handle>,
    waiter: Option<Handle>,
}

/// All sockets, and the ways between the machines.
pub(crate) struct Network {
    /// The number of faults that cut the way from one machine to another.
    pub(crate) cuts: [[u8; OUTSIDE + 1]; OUTSIDE + 1],
    /// The longest time that a segment from a machine takes.
    pub(crate) delay_max: [Duration; OUTSIDE + 1],
    /// What a segment between two nodes takes besides.
    pub(crate) distance: Duration,
    /// The bandwidth of the way from a node to each other node; 0 for no limit. The connections of a way share one
    /// queue, which only `window_bytes` bounds.
    pub(crate) bytes_per_second: [u64; OUTSIDE + 1],
    /// When the queue of each way is empty.
    queued_until: [[Duration; OUTSIDE + 1]; OUTSIDE + 1],
    /// A hash of the beginning of everything that was sent, and of its time.
    pub(crate) digest: u64,
    pub(crate) filter: Option<Filter>,
    pub(crate) gate: Option<Gate>,
    /// The bytes that a connection holds in one direction.
    pub(crate) window_bytes: usize,
    sockets: Vec<Socket>,
    listeners: BTreeMap<SocketAddr, Vec<Handle>>,
    polls: Vec<Poll>,
    /// Threads whose wait has ended.
    pub(super) woken: Vec<Handle>,
}

impl Network {
    pub(super) fn new() -> Self {
        Self {
            cuts: Default::default(),
            delay_max: [Duration::from_micros(300); OUTSIDE + 1],
            distance: Duration::ZERO,
            bytes_per_second: Default::default(),
            queued_until: Default::default(),
            digest: 0,
            filter: None,
            gate: None,
            window_bytes: 1 << fastrand::u32(11..20),
            sockets: Vec::new(),
            listeners: BTreeMap::new(),
            polls: Vec::new(),
            woken: Vec::new(),
        }
    }

    /// Resets each connection of a machine with this probability; what is in transit is lost.
    pub(crate) fn reset_some(&mut self, machine: MachineId, probability: f64) {
        for socket in 0..self.sockets.len() {
            let own = &self.sockets[socket];
            if own.machine == machine && own.phase == Phase::Open && fastrand::f64() < probability {
                let ends = [Some(socket), own.peer];
                ends.into_iter().flatten().for_each(|end| self.fail(end, ErrorKind::ConnectionReset));
            }
        }
    }

    /// Lets everything go on that the filter has held of the machines which `is_free` chooses.
    pub(crate) fn release(&mut self, is_free: impl Fn(MachineId) -> bool, around: &mut Around<'_>) {
        let goes_on = |own: &Socket| own.is_held() && is_free(own.machine);
        for (socket, own) in self.sockets.iter_mut().enumerate().filter(|(_, own)| goes_on(own)) {
            own.sent.retain(|(_, segment)| !matches!(segment, Segment::Barrier));
            around.agenda.plan(around.agenda.now, Due::Segments(socket));
        }
    }

    /// Asks the gate again about everything that waits.
    pub(crate) fn try_gate(&mut self, around: &mut Around<'_>) {
        for (socket, _) in self.sockets.iter().enumerate().filter(|(_, own)| !own.sent.is_empty()) {
            around.agenda.plan(around.agenda.now, Due::Segments(socket));
        }
    }

    /// Takes the next segment of a socket, or as much of it as the gate lets pass.
    fn take_passing(&mut self, sender: Handle, to: MachineId) -> Option<Segment> {
        let Socket { machine: from, peer, arrived_bytes, ref sent, .. } = self.sockets[sender];
        let bytes = match &sent.front()?.1 {
            Segment::Bytes(bytes) => Some(&bytes[..]),
            Segment::End | Segment::Reset => Some(&[][..]),
            Segment::Connect | Segment::Accept | Segment::Barrier => None,
        };
        if let (Some(gate), Some(peer), Some(bytes)) = (&mut self.gate, peer, bytes) {
            let opening = &self.sockets[sender.min(peer)].opening;
            let count = gate(
                &Way { from, to, sender, is_from_caller: sender < peer, arrived_bytes, opening },
                bytes,
            )?;
            if let Some((_, Segment::Bytes(bytes))) = self.sockets[sender].sent.front_mut()
                && count < bytes.len()
            {
                return (count > 0).then(|| Segment::Bytes(bytes.drain(..count).collect()));
            }
        }
        self.sockets[sender].sent.pop_front().map(|(_, segment)| segment)
    }

    /// Asks the filter about `bytes` that are about to be sent, and does what it says.
    fn apply_filter(&mut self, socket: Handle, bytes: &[u8], around: &mut Around<'_>) -> io::Result<()> {
        let Socket { machine, peer: Some(peer), .. } = self.sockets[socket] else { return Ok(()) };
        let to = self.sockets[peer].machine;
        let filter = self.filter.as_mut().filter(|_| machine != OUTSIDE && to != OUTSIDE);
        match filter.map_or(Fate::Passes, |filter| filter(machine, to, bytes)) {
            Fate::Passes => {}
            Fate::Held => self.send(socket, Segment::Barrier, around),
            Fate::Stranded => {
                [socket, peer].into_iter().for_each(|end| self.send(end, Segment::Barrier, around));
                self.sockets[socket].phase = Phase::Failed(ErrorKind::ConnectionReset);
                self.notify(socket);
            }
            Fate::Lost => {
                [socket, peer].into_iter().for_each(|end| self.fail(end, ErrorKind::ConnectionReset));
                return Err(ErrorKind::ConnectionReset.into());
            }
        }
        Ok(())
    }

    pub(super) fn new_poll(&mut self) -> Handle {
        self.polls.push(Poll::default());
        self.polls.len() - 1
    }

    pub(super) fn register(&mut self, socket: Handle, poll: Option<(Handle, Token)>) {
        self.sockets[socket].poll = poll;
        if self.sockets[socket].phase != Phase::Connecting {
            self.notify(socket);
        }
    }

    pub(super) fn set_reads(&mut self, socket: Handle, reads: bool) {
        self.sockets[socket].is_deaf = !reads;
        self.notify(socket);
    }

    pub(super) fn set_reader(&mut self, socket: Handle, poll: Handle, token: Option<Token>) {
        let readers = &mut self.sockets[socket].readers;
        readers.retain(|(other, _)| *other != poll);
        readers.extend(token.map(|token| (poll, token)));
    }

    pub(super) fn wake(&mut self, poll: Handle, token: Token) {
        let event = Event {
            token,
            is_readable: true,
            is_read_closed: false,
            is_write_closed: false,
            is_error: false,
        };
        self.report(poll, event);
    }

    /// Has `thread` woken by the next event; returns whether there is one already.
    pub(super) fn begin_poll(&mut self, poll: Handle, thread: Handle) -> bool {
        (self.polls[poll].owner, self.polls[poll].waiter) = (Some(thread), Some(thread));
        !self.polls[poll].events.is_empty()
    }

    pub(super) fn end_poll(&mut self, poll: Handle, events: &mut Vec<Event>) {
        self.polls[poll].waiter = None;
        events.append(&mut self.polls[poll].events);
    }

    pub(super) fn timeout(&self, socket: Handle) -> Duration {
        self.sockets[socket].timeout
    }

    pub(super) fn set_timeout(&mut self, socket: Handle, timeout: Duration) {
        self.sockets[socket].timeout = timeout;
    }

    pub(super) fn set_waiter(&mut self, socket: Handle, thread: Option<Handle>) {
        self.sockets[socket].waiter = thread;
    }

    pub(super) fn listen(&mut self, machine: MachineId, address: SocketAddr) -> Handle {
        let socket = self.add(machine, Phase::Listening, address);
        self.listeners.entry(address).or_default().push(socket);
        socket
    }

    /// The thread that waits for events of the last socket that listens on `address`.
    pub(super) fn last_listener(&self, address: SocketAddr) -> Option<Handle> {
        let (poll, _) = self.sockets[*self.listeners.get(&address)?.last()?].poll?;
        self.polls[poll].owner
    }

    pub(super) fn accept(&mut self, listener: Handle) -> io::Result<Handle> {
        self.sockets[listener].connections.pop_front().ok_or(ErrorKind::WouldBlock.into())
    }

    pub(super) fn connect(&mut self, machine: MachineId, to: SocketAddr, around: &mut Around<'_>) -> Handle {
        let socket = self.add(machine, Phase::Connecting, to);
        self.send(socket, Segment::Connect, around);
        socket
    }

    pub(super) fn peer_address(&self, socket: Handle) -> io::Result<SocketAddr> {
        let Socket { phase, address, .. } = self.sockets[socket];
        address.filter(|_| phase != Phase::Connecting).ok_or(ErrorKind::NotConnected.into())
    }

    pub(super) fn has_hung_up(&self, socket: Handle) -> bool {
        let own = &self.sockets[socket];
        own.has_received_end || matches!(own.phase, Phase::Failed(_))
    }

    pub(super) fn read(
        &mut self,
        socket: Handle,
        room: usize,
        take: &mut dyn FnMut(&[u8]),
    ) -> io::Result<usize> {
        let own = &mut self.sockets[socket];
        let count = room.min(own.received.len());
        match own.phase {
            Phase::Failed(kind) if count == 0 => return Err(kind.into()),
            _ if count == 0 && !own.has_received_end => return Err(ErrorKind::WouldBlock.into()),
            _ => take(&own.received.make_contiguous()[..count]),
        }
        own.received.drain(..count);
        if let Some(peer) = own.peer {
            self.sockets[peer].unread_bytes -= count;
            if std::mem::take(&mut self.sockets[peer].is_blocked) {
                self.notify(peer);
            }
        }
        Ok(count)
    }

    pub(super) fn write(
        &mut self,
        socket: Handle,
        parts: &[IoSlice<'_>],
        around: &mut Around<'_>,
    ) -> io::Result<usize> {
        let own = &mut self.sockets[socket];
        match own.phase {
            Phase::Failed(kind) => return Err(kind.into()),
            Phase::Connecting => return Err(ErrorKind::WouldBlock.into()),
            Phase::Listening | Phase::Open | Phase::Closed => {}
        }
        let (room, mut bytes) = (self.window_bytes - own.unread_bytes, Vec::new());
        parts.iter().for_each(|part| bytes.extend_from_slice(&part[..part.len().min(room - bytes.len())]));
        let count = bytes.len();
        own.is_blocked |= count < parts.iter().map(|part| part.len()).sum();
        own.unread_bytes += count;
        if count == 0 {
            return if room == 0 { Err(ErrorKind::WouldBlock.into()) } else { Ok(0) };
        }
        self.digest =
            xxh3_64_with_seed(&bytes[..count.min(200)], self.digest ^ around.agenda.now.as_nanos() as u64);
        self.apply_filter(socket, &bytes, around)?;
        // Now and then a message arrives in two parts.
        let rest = bytes.split_off(if fastrand::u8(..16) == 0 { fastrand::usize(1..=count) } else { count });
        for bytes in [bytes, rest].into_iter().filter(|bytes| !bytes.is_empty()) {
            if self.bytes_per_second[self.sockets[socket].machine] == 0 {
                self.send(socket, Segment::Bytes(bytes), around);
            } else {
                bytes
                    .chunks(PACKET_BYTES)
                    .for_each(|it| self.send(socket, Segment::Bytes(it.into()), around));
            }
        }
        Ok(count)
    }

    pub(super) fn shut_down(&mut self, socket: Handle, around: &mut Around<'_>) {
        if self.sockets[socket].phase == Phase::Open {
            self.send(socket, Segment::End, around);
        }
    }

    pub(super) fn close(&mut self, socket: Handle, around: &mut Around<'_>) {
        let own = &mut self.sockets[socket];
        let (phase, has_unread) =
            (std::mem::replace(&mut own.phase, Phase::Closed), !own.received.is_empty());
        (own.poll, own.waiter, own.received) = (None, None, VecDeque::new());
        let connections = std::mem::take(&mut own.connections);
        match phase {
            Phase::Listening => {
                self.listeners.values_mut().for_each(|all| all.retain(|other| *other != socket));
            }
            Phase::Open if !around.machines[own.machine].is_off => {
                self.send(socket, if has_unread { Segment::Reset } else { Segment::End }, around);
            }
            Phase::Failed(_) if own.is_held() => {}
            _ => own.sent.clear(),
        }
        connections.into_iter().for_each(|connection| self.close(connection, around));
    }

    /// Hands what is due from a socket to the other end.
    pub(super) fn deliver(&mut self, socket: Handle, around: &mut Around<'_>) {
        let now = around.agenda.now;
        while let Socket { sent, machine, address: Some(address), .. } = &mut self.sockets[socket]
            && let Some(&(due, ref first)) = sent.front()
            && !matches!(first, Segment::Barrier)
        {
            let to = machine_of(*address);
            if due > now {
                return around.agenda.plan(due, Due::Segments(socket));
            } else if self.cuts[*machine][to] == 0 && !around.machines[to].is_off {
                let Some(segment) = self.take_passing(socket, to) else { return };
                self.receive(socket, segment, around);
            } else if now < due + UNCONFIRMED_MAX {
                let retry = Duration::from_millis(fastrand::u64(20..300));
                return around.agenda.plan(now + retry, Due::Segments(socket));
            } else {
                sent.clear();
                self.fail(socket, ErrorKind::TimedOut);
            }
        }
    }

    /// The other end of `sender` receives a segment.
    fn receive(&mut self, sender: Handle, segment: Segment, around: &mut Around<'_>) {
        let Some(receiver) = self.sockets[sender].peer else { return self.admit(sender, around) };
        if let (Segment::Bytes(bytes), own) = (&segment, &mut self.sockets[sender]) {
            own.arrived_bytes += bytes.len();
            own.opening.extend(bytes.iter().take(OPENING_BYTES - own.opening.len()));
        }
        let own = &mut self.sockets[receiver];
        match (segment, own.phase) {
            (Segment::Reset, _) => return self.fail(receiver, ErrorKind::ConnectionReset),
            (Segment::End, _) => own.has_received_end = true,
            (Segment::Accept, Phase::Connecting) => own.phase = Phase::Open,
            (Segment::Bytes(bytes), Phase::Open) => own.received.extend(bytes),
            _ => return self.fail(sender, ErrorKind::ConnectionReset),
        }
        for (poll, token) in self.sockets[receiver].readers.clone() {
            let waits = self.polls[poll].waiter.is_some();
            self.wake(poll, token);
            if waits {
                break;
            }
        }
        if !self.sockets[receiver].is_deaf {
            self.notify(receiver);
        }
    }

    /// One of the sockets that listen on the address to which `caller` connects takes the connection.
    fn admit(&mut self, caller: Handle, around: &mut Around<'_>) {
        let Socket { machine, address, .. } = self.sockets[caller];
        let listeners = address.and_then(|address| self.listeners.get(&address));
        let Some(&listener) = listeners.and_then(fastrand::choice) else {
            return self.fail(caller, ErrorKind::ConnectionRefused);
        };
        let from = address_of(machine, 32_768 + caller as u16 % 16_384);
        let socket = self.add(self.sockets[listener].machine, Phase::Open, from);
        (self.sockets[socket].peer, self.sockets[caller].peer) = (Some(caller), Some(socket));
        self.sockets[listener].connections.push_back(socket);
        self.send(socket, Segment::Accept, around);
        self.notify(listener);
    }

    fn add(&mut self, machine: MachineId, phase: Phase, address: SocketAddr) -> Handle {
        self.sockets.push(Socket { machine, phase, address: Some(address), ..Socket::default() });
        self.sockets.len() - 1
    }

    fn send(&mut self, socket: Handle, segment: Segment, around: &mut Around<'_>) {
        let own = &mut self.sockets[socket];
        let delay_ns = fastrand::u64(20_000..=self.delay_max[own.machine].as_nanos() as u64);
        let is_far = own.machine != OUTSIDE && own.address.is_some_and(|to| machine_of(to) != OUTSIDE);
        let (mut leaves_at, rate) = (around.agenda.now, self.bytes_per_second[own.machine]);
        if let (Segment::Bytes(bytes), Some(to)) = (&segment, own.address.filter(|_| is_far && rate > 0)) {
            let queued_until = &mut self.queued_until[own.machine][machine_of(to)];
            leaves_at = leaves_at.max(*queued_until)
                + Duration::from_nanos(bytes.len() as u64 * 1_000_000_000 / rate);
            *queued_until = leaves_at;
        }
        let due = leaves_at + Duration::from_nanos(delay_ns) + self.distance * u32::from(is_far);
        if own.sent.is_empty() {
            around.agenda.plan(due, Due::Segments(socket));
        }
        own.sent.push_back((due, segment));
    }

    fn fail(&mut self, socket: Handle, kind: ErrorKind) {
        let own = &mut self.sockets[socket];
        own.sent.clear();
        if matches!(own.phase, Phase::Connecting | Phase::Open) {
            own.phase = Phase::Failed(kind);
            self.notify(socket);
        }
    }

    /// Tells whoever waits for a socket to look at it.
    fn notify(&mut self, socket: Handle) {
        let own = &self.sockets[socket];
        self.woken.extend(own.waiter);
        let Some((poll, token)) = own.poll else { return };
        let is_error = matches!(own.phase, Phase::Failed(_));
        let is_read_closed = is_error || own.has_received_end;
        let is_readable = is_read_closed || !own.received.is_empty() || !own.connections.is_empty();
        self.report(poll, Event { token, is_readable, is_read_closed, is_write_closed: is_error, is_error });
    }

    fn report(&mut self, poll: Handle, event: Event) {
        let Poll { events, waiter, .. } = &mut self.polls[poll];
        events.retain(|other| other.token != event.token);
        events.push(event);
        self.woken.extend(waiter.take());
    }
}
