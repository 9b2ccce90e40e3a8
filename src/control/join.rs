//! How a process without metadata joins a cluster: it asks the nodes of `--join`, and the leader that they name, until
//! it is admitted or denied.
//!
//! Invariant: the node is not running yet, so this code may block. With `--bootstrap-expect`, exactly one of the
//! processes creates a cluster, after enough of them have answered that they have none. No process creates one before
//! it has listened for the members of an existing cluster: it may be one of them that has lost its directory.

mod callers;
mod founder;
mod own_name;

use std::collections::VecDeque;
use std::io::{self, ErrorKind, Read};
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use crate::config::{ANSWER_PAUSE, ASK_PAUSE, CONTROL_BYTES_MAX};
use crate::seeds::resolve;
use crate::waiting::{Ports, WaitLog};
use annulus_cluster::config::RETRY_PAUSE_MAX;
use annulus_core::types::{ClusterId, NodeNumber, ProcessId};
use annulus_machine::clock::{Clock, pause};
use annulus_machine::sockets::{BlockingStream, block_for};
use annulus_machine::threads;
use annulus_protocol::codec::FrameLimits;
use annulus_protocol::codec::addresses::decode_layout;
use annulus_protocol::codec::control::{decode_control, encode_control};
use annulus_protocol::codec::frame::{Split, split_frame};
use annulus_protocol::codec::handshake::{Handshake, Purpose};
use annulus_protocol::message::control::{ChangeResponse, ControlMessage};
use annulus_protocol::message::topology::{ClusterLayout, Denial, JoinRequest, Topology, TopologyChange};
use annulus_protocol::node::ClusterConfig;
use annulus_reactor::net::stream::{Blocking, connect_blocking, explain};

pub(super) use callers::Member;
use callers::{Callers, encode_ranked, rank_in, read_handshake};
use founder::Waiting;
pub(super) use own_name::advertised;
use parking_lot::Mutex;

/// How long a node may take to answer a joining process.
const JOIN_TIMEOUT: Duration = Duration::from_secs(2);

/// Pause before a redirected node contacts the next leader, so that circular redirects are not followed at full speed.
const REDIRECT_PAUSE: Duration = Duration::from_millis(5);

/// How long a process listens before it creates a cluster: longer than the members of an existing one pause between
/// their attempts to connect.
const FOUNDER_LISTENS_FOR: Duration = RETRY_PAUSE_MAX.saturating_add(Duration::from_millis(250));

/// The first byte of an alert of TLS (RFC 8446, section 5.1), with which a node that has a secret answers plain bytes.
const TLS_ALERT: u8 = 21;

/// The answer of one address.
enum SeedAnswer {
    /// A node of a cluster has answered.
    Response(Box<ChangeResponse>),
    /// A process without a cluster has answered, perhaps this one, with its rank.
    Waits(ProcessId, SocketAddr),
    /// A process has accepted the connection and says nothing, as a node does while it loads its values.
    Silent,
}

impl SeedAnswer {
    /// A final refusal, which this process has concluded from the answer.
    fn denied(why: String) -> Self {
        Self::Response(Box::new(ChangeResponse::Denied(Denial::OutOfBounds(why))))
    }
}

/// What one round of asking has found, short of admission.
#[derive(Default)]
struct Round {
    waiting: Waiting,
    /// Whether a node of a cluster has answered, or a process that may be one.
    may_find_cluster: bool,
    /// The reason for waiting.
    waits_for: String,
}

/// A process that asks to be admitted.
struct Applicant<'a> {
    config: &'a ClusterConfig,
    join_request: &'a JoinRequest,
    /// The address on which it listens for other nodes.
    listening: SocketAddr,
    callers: &'a Callers<'a>,
    /// Whether it may create a cluster and has found itself among the seeds.
    competes: bool,
}

fn callers<'a>(config: &'a ClusterConfig, join_request: &JoinRequest, ports: &Ports<'a>) -> Callers<'a> {
    let own = join_request.peer_address;
    // A process without `--join` creates a cluster whatever the others do, so they must all give way to it.
    let rank = if config.join.is_empty() { (Ipv4Addr::UNSPECIFIED, 0).into() } else { own };
    let identity = config.identity.as_ref();
    let process_id = join_request.process_id;
    Callers { listeners: ports.peers, identity, process_id, own, rank, heard: Mutex::default() }
}

/// Listens before a process without `--join` creates a cluster. Returns the address of a member of an existing cluster
/// that has a node at the address of this process.
pub(super) fn listen_for_members(
    config: &ClusterConfig,
    join_request: &JoinRequest,
    ports: &Ports<'_>,
) -> Option<SocketAddr> {
    if config.peer_listen.port() == 0 {
        // No cluster knows a port that the system has just chosen.
        return None;
    }
    let callers = callers(config, join_request, ports);
    let clock = Clock::start();
    let until = clock.now().after(FOUNDER_LISTENS_FOR);
    loop {
        let now = clock.now();
        callers.answer(now);
        let member = callers.heard().members.values().copied().find(|member| member.expects_node_here);
        if member.is_some() || now >= until {
            return member.map(|member| member.address);
        }
        pause(ANSWER_PAUSE);
    }
}

/// Returns the topology of the cluster that has admitted this process; `None` if the process must create one together
/// with the others of `--join`. It listens for other nodes on `listening`.
pub(crate) fn join(
    config: &ClusterConfig,
    join_request: &JoinRequest,
    listening: SocketAddr,
    ports: &Ports<'_>,
) -> Result<Option<Topology>, Denial> {
    let joined = AtomicBool::new(false);
    let waits_for = Mutex::default();
    let callers = &callers(config, join_request, ports);
    let clock = Clock::start();
    let repeat = |answer: &dyn Fn()| {
        while !joined.load(Ordering::Relaxed) {
            answer();
            pause(ANSWER_PAUSE);
        }
    };
    // Otherwise two processes that ask each other would both wait for an answer. Clients have a thread of their own, so
    // that slow ones do not make this process look absent.
    let answer_nodes = || repeat(&|| callers.answer(clock.now()));
    let answer_clients = || repeat(&|| ports.answer_clients(&waits_for));
    threads::beside(&[&answer_nodes, &answer_clients], || {
        let applicant = Applicant { config, join_request, listening, callers, competes: false };
        let result = applicant.ask_until_admitted(clock, &waits_for);
        joined.store(true, Ordering::Relaxed);
        result
    })
}

impl Applicant<'_> {
    /// Asks until there is an outcome; `response` has the reason for waiting meanwhile.
    fn ask_until_admitted(
        mut self,
        clock: Clock,
        response: &Mutex<String>,
    ) -> Result<Option<Topology>, Denial> {
        let mut log = WaitLog::new(clock.now());
        let listens_until = clock.now().after(FOUNDER_LISTENS_FOR);
        let own = self.join_request.process_id.0.get();
        let expected = usize::from(self.config.settings.bootstrap_expect);
        // A replacement belongs to a cluster that exists.
        let may_found = self.config.forms_cluster && !self.config.replace;
        loop {
            let has_listened = clock.now() >= listens_until;
            let mut round = Round { waits_for: "no address of --join is known".into(), ..Round::default() };
            if let Some(topology) = self.ask_seeds(&mut round)? {
                return Ok(Some(topology));
            }
            let Round { mut waiting, may_find_cluster, mut waits_for } = round;
            self.competes = may_found && waiting.seeds.contains_key(&own);
            waiting.askers = self.callers.heard().askers(clock.now());
            let member = self.callers.heard().members.keys().next().copied();
            match member {
                _ if may_find_cluster || !may_found => {}
                Some(_) if !self.competes => {}
                Some(member) => {
                    waits_for = format!(
                        "this node creates no cluster, because the node at {member} belongs to one. If this node was \
                         a member and has lost its directory, start it with --join {member} --replace \
                         --confirm-stopped {}. If that cluster is gone for good, restart this node",
                        self.join_request.name
                    );
                }
                None if waiting.is_founder(own, expected) && has_listened => return Ok(None),
                // Otherwise only the founder would be refused, and the other seeds would wait for it.
                None if self.competes && has_listened && self.config.refusal_to_found().is_some() => {
                    return Ok(None);
                }
                None if waiting.seeds.is_empty() => {}
                None if waiting.count() >= expected && !waiting.most_answered => {
                    waits_for = format!("most nodes of --join must answer to form a cluster; {waits_for}");
                }
                None => {
                    let there = waiting.count().min(expected);
                    waits_for = format!("{there} of {expected} nodes that are to form a cluster are there");
                }
            }
            log.record(clock.now(), &waits_for);
            *response.lock() = waits_for;
            pause(ASK_PAUSE);
        }
    }

    /// Asks each address of `--join` once, and returns the topology if this process was admitted.
    fn ask_seeds(&self, round: &mut Round) -> Result<Option<Topology>, Denial> {
        let mut answered = 0;
        for name in &self.config.join {
            let mut addresses = VecDeque::from(resolve(name));
            let mut waits = false;
            while let Some(address) = addresses.pop_front() {
                round.waits_for = match self.ask(address) {
                    Ok(SeedAnswer::Waits(process_id, rank)) => {
                        waits = true;
                        round.waiting.seeds.entry(process_id.0.get()).or_insert(rank);
                        // A member that was there before has lost its directory too.
                        self.callers.heard().members.retain(|at, _| *at != address && *at != rank);
                        format!("{address} waits for a cluster too")
                    }
                    Ok(SeedAnswer::Silent) => {
                        round.may_find_cluster = true;
                        format!("{address} accepts connections and does not answer")
                    }
                    Ok(SeedAnswer::Response(response)) => {
                        round.may_find_cluster = true;
                        match *response {
                            ChangeResponse::Done(topology) => match fault(&topology, self.join_request) {
                                None => return Ok(Some(topology)),
                                Some(fault) => format!("{address}: it sent an invalid topology: {fault}"),
                            },
                            ChangeResponse::Denied(denial) if denial.is_retryable() => denial.to_string(),
                            ChangeResponse::Denied(denial) => return Err(denial),
                            ChangeResponse::NotLeader(leader) => {
                                addresses.push_front(leader);
                                pause(REDIRECT_PAUSE);
                                continue;
                            }
                            ChangeResponse::Retry => format!(
                                "the cluster lets this node in when it can connect to {}",
                                self.join_request.peer_address
                            ),
                        }
                    }
                    Err(error)
                        if error.kind() == ErrorKind::ConnectionRefused && self.is_own(name, address) =>
                    {
                        addresses.push_front(self.listening);
                        continue;
                    }
                    Err(error) => format!("{address}: {}", explain(error)),
                };
            }
            answered += usize::from(waits);
        }
        round.waiting.most_answered = answered > self.config.join.len() / 2;
        Ok(None)
    }

    /// Whether the entry `name` of `--join` means this process, which does not listen on the `address` that it has.
    fn is_own(&self, name: &str, address: SocketAddr) -> bool {
        let is_own = |name| own_name::stands_for(&name, address.ip(), self.listening.ip());
        address != self.listening && address.port() == self.listening.port() && name.parse().is_ok_and(is_own)
    }

    fn ask(&self, address: SocketAddr) -> io::Result<SeedAnswer> {
        let socket = BlockingStream::connect_timeout(&address, JOIN_TIMEOUT)?;
        block_for(&socket, JOIN_TIMEOUT)?;
        let stream = connect_blocking(socket, self.config.identity.as_ref());
        match stream.and_then(|mut stream| self.ask_on(&mut *stream, address)) {
            Err(error) if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::TimedOut) => {
                Ok(SeedAnswer::Silent)
            }
            answer => answer,
        }
    }

    fn ask_on(&self, stream: &mut dyn Blocking, address: SocketAddr) -> io::Result<SeedAnswer> {
        let process_id = self.join_request.process_id;
        let own = Handshake::new(Purpose::Join, ClusterId(0), NodeNumber(0), process_id);
        stream.write_all(&encode_ranked(&own, self.competes.then_some(self.callers.rank)))?;
        let mut first = [0];
        let answer = stream
            .read_exact(&mut first)
            .and_then(|()| read_handshake(Read::chain(&first[..], &mut *stream)));
        if first == [TLS_ALERT] && self.config.identity.is_none() {
            return Ok(SeedAnswer::denied(format!(
                "{address} uses TLS, and this node has neither --cluster-secret-file nor --tls-cert: give it what the \
                 other nodes have, and check that --join has addresses of their --peer-listen"
            )));
        }
        let (theirs, extension) = answer.map_err(|error| match error.kind() {
            ErrorKind::UnexpectedEof | ErrorKind::ConnectionReset => io::Error::other(
                "no node answers: --join takes addresses of --peer-listen, and nodes need the same \
                 --cluster-secret-file",
            ),
            _ => error,
        })?;
        match theirs.purpose {
            Purpose::Welcome if theirs.node == NodeNumber(0) => {
                return Ok(SeedAnswer::Waits(theirs.process_id, rank_in(&extension).unwrap_or(address)));
            }
            Purpose::Welcome => {
                self.callers.heard().record_member(Member { address, expects_node_here: false });
            }
            Purpose::Refused(reason) => return Err(io::Error::other(reason)),
            _ => return Err(io::Error::other("it is no node")),
        }
        let layout = decode_layout(&extension);
        if let Some(why) = misfit(self.config, layout) {
            return Ok(SeedAnswer::denied(why));
        }
        let command = Box::new(TopologyChange::Join(self.join_request.clone()));
        let mut request = Vec::new();
        encode_control(&ControlMessage::Request { id: 0, command }, &mut request);
        stream.write_all(&request)?;
        match receive(stream)? {
            ControlMessage::Response { response, .. } => Ok(SeedAnswer::Response(response)),
            _ => Err(io::Error::other("it answered something else")),
        }
    }
}

/// Why the options of the node do not suit a cluster of this layout, if they do not.
fn misfit(config: &ClusterConfig, layout: ClusterLayout) -> Option<String> {
    if let Some(given) = config.layout.filter(|given| *given != layout) {
        return Some(format!(
            "it is a {layout}, and this node has --layout {given}: give --layout {layout}, or leave the option out"
        ));
    }
    let option = config.ring_option.as_ref().filter(|_| layout == ClusterLayout::Mirror)?;
    Some(format!(
        "it is a mirror, and {option} needs a cluster that was created with --layout ring: leave it out"
    ))
}

/// Why the topology is invalid for a node that was just admitted, if it is.
fn fault(topology: &Topology, join_request: &JoinRequest) -> Option<String> {
    if let Some(fault) = topology.fault() {
        return Some(fault.to_string());
    }
    let node = topology.node_named(&join_request.name);
    let present = node.is_some_and(|(_, node)| node.process_id == join_request.process_id);
    (!present).then(|| "this node is not in it".to_owned())
}

/// Reads one message.
fn receive(stream: &mut dyn Blocking) -> io::Result<ControlMessage> {
    let limits = FrameLimits { frame_bytes_max: CONTROL_BYTES_MAX, ..FrameLimits::default() };
    let mut answer = Vec::new();
    let mut part = [0; 4096];
    loop {
        if let Split::Frame(frame) = split_frame(&answer, &limits).map_err(io::Error::other)? {
            return decode_control(frame).map_err(io::Error::other);
        }
        match stream.read(&mut part)? {
            0 => return Err(ErrorKind::UnexpectedEof.into()),
            count => answer.extend_from_slice(&part[..count]),
        }
    }
}
