//! The port for clients of Redis Sentinel, which ask it for the address of the primary and subscribe to its changes.
//!
//! Invariant: it runs on a thread of its own and only reads the cluster's snapshot, so it changes nothing, and answers
//! from the beginning of the node's start until its end, whatever the workers do. The number of its connections is
//! bounded, and each takes one step a turn. Handshakes take turns in a bounded time.

mod commands;
mod connection;
mod error;
mod subscriptions;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io::{self, ErrorKind, Write};
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use mio::{Interest, Token};

use annulus_core::config::Password;
use annulus_core::types::Timestamp;
use annulus_machine::clock::Clock;
use annulus_machine::process::spares_files_and_links;
use annulus_machine::sockets::{Events, Poll, TcpListener, TcpStream, Waker, real};
use annulus_machine::threads::{self, JoinHandle};
use annulus_protocol::message::endpoint::Endpoint;
use annulus_protocol::message::topology::Name;
use annulus_protocol::node::sentinel::{
    CONNECTIONS_MAX, EVENTS_PER_TURN, SWEEP_INTERVAL, SentinelConfig, WATCH_INTERVAL,
};
use annulus_protocol::node::{Config, Limits};
use annulus_protocol::tls::Identity;
use annulus_reactor::net::handshakes::HandshakeBudget;
use annulus_reactor::net::stream::Stream;
use annulus_shared::cluster::{ClusterHandle, ClusterSnapshot};
use annulus_shared::description::sentinel::{NoMaster, Server, Service, other_sentinels};
use annulus_shared::statistics::turns::Turns;
use annulus_shared::users::password::{NodePassword, WrongPasswords};

use commands::{Facts, SentinelSession};
use connection::{Next, SentinelConnection};

/// The token of the listener and of the waker. That of a connection is its id, and ids begin with 1.
const PORT: Token = Token(0);

/// What the node tells the thread.
struct Inputs {
    password: NodePassword,
    /// The cluster, once the node has found it.
    cluster: OnceLock<Arc<ClusterHandle>>,
    /// The progress of the node's workers, once it has some.
    turns: OnceLock<Arc<Turns>>,
    is_stopping: AtomicBool,
}

/// The open port. It is closed when this is dropped.
pub(crate) struct SentinelPort {
    address: SocketAddr,
    inputs: Arc<Inputs>,
    waker: Waker,
    thread: Option<JoinHandle<()>>,
}

impl SentinelPort {
    /// Starts to answer on `listener`, which has `address`. `data_port` is the node's port for the same clients.
    ///
    /// # Errors
    /// The thread or its poll cannot be created.
    pub(crate) fn open(
        mut listener: TcpListener,
        address: SocketAddr,
        config: &Config,
        sentinel: &SentinelConfig,
        data_port: SocketAddr,
    ) -> io::Result<Self> {
        let poll = Poll::new()?;
        poll.registry().register(&mut listener, PORT, Interest::READABLE)?;
        let waker = Waker::new(poll.registry(), PORT)?;
        let inputs = Arc::new(Inputs {
            password: NodePassword::new(sentinel.password.clone()),
            cluster: OnceLock::new(),
            turns: OnceLock::new(),
            is_stopping: AtomicBool::new(false),
        });
        let subject = match (&config.cluster, &sentinel.advertise) {
            (Some(_), _) => Subject::Cluster { seen: None, service: Err(NoMaster::Starting), named: None },
            (None, Some(advertised)) => Subject::Standalone(advertised.clone()),
            (None, None) => Subject::Standalone(data_port.into()),
        };
        let mut port = Sentinel {
            poll,
            listener,
            address,
            inputs: Arc::clone(&inputs),
            name: sentinel.name.clone(),
            id: std::iter::repeat_with(|| fastrand::digit(16)).take(40).collect(),
            identity: config.tls.as_ref().filter(|_| sentinel.uses_tls).map(|tls| tls.identity.clone()),
            limits: config.limits.clone(),
            wrong_passwords: WrongPasswords::default(),
            subject,
            connections: BTreeMap::new(),
            last_id: 0,
            due: BTreeSet::new(),
            subscribers: BTreeSet::new(),
            handshakes: VecDeque::new(),
            may_accept: false,
        };
        let thread = threads::spawn("sentinel", move || {
            if let Err(error) = port.run() {
                tracing::error!(%error, "clients of Sentinel are no longer answered");
            }
        })?;
        tracing::info!("listening for clients of Sentinel on {address}, as the service {}", sentinel.name);
        Ok(Self { address, inputs, waker, thread: Some(thread) })
    }

    /// Answers from this cluster from now on.
    pub(crate) fn serve_cluster(&self, cluster: &Arc<ClusterHandle>) {
        cluster.sentinels.set_own(self.address);
        self.inputs.cluster.get_or_init(|| Arc::clone(cluster));
    }

    /// Sends no client to this node while one of these workers is stuck.
    pub(crate) fn watch_workers(&self, turns: &Arc<Turns>) {
        self.inputs.turns.get_or_init(|| Arc::clone(turns));
    }

    /// Returns a function that replaces the password, if the port has one.
    pub(crate) fn password_setter(&self) -> impl Fn(Password) + Send + use<> {
        let inputs = Arc::clone(&self.inputs);
        move |password| inputs.password.replace(password)
    }
}

impl Drop for SentinelPort {
    fn drop(&mut self) {
        self.inputs.is_stopping.store(true, Ordering::Relaxed);
        // A thread that cannot be woken is not waited for.
        if let (Ok(()), Some(thread)) = (self.waker.wake(), self.thread.take()) {
            let _ = thread.join();
        }
    }
}

/// What the clients are told about.
enum Subject {
    /// A standalone node with this address.
    Standalone(Endpoint),
    Cluster {
        /// The snapshot that `service` was derived from.
        seen: Option<Arc<ClusterSnapshot>>,
        service: Result<Service, NoMaster>,
        /// The address of the last master. It outlasts the times without a primary.
        named: Option<Endpoint>,
    },
}

/// The state of the thread.
struct Sentinel {
    poll: Poll,
    listener: TcpListener,
    address: SocketAddr,
    inputs: Arc<Inputs>,
    name: Name,
    id: String,
    /// The node's certificate, if the port uses TLS.
    identity: Option<Identity>,
    limits: Limits,
    wrong_passwords: WrongPasswords,
    subject: Subject,
    /// The connections by id, which is the order of their age.
    connections: BTreeMap<usize, SentinelConnection>,
    last_id: usize,
    /// The connections that take a step in the next turn, and those with subscriptions.
    due: BTreeSet<usize>,
    subscribers: BTreeSet<usize>,
    /// The connections that wait for a step of their TLS handshake.
    handshakes: VecDeque<usize>,
    /// Whether clients may wait in the listener's queue.
    may_accept: bool,
}

impl Sentinel {
    fn run(&mut self) -> io::Result<()> {
        let clock = Clock::start();
        let mut events = Events::with_capacity(EVENTS_PER_TURN);
        let mut sweep_at = Timestamp::default();
        loop {
            match self.poll.poll(&mut events, Some(self.pause())) {
                Err(error) if error.kind() == ErrorKind::Interrupted => continue,
                polled => polled?,
            }
            // The flag is read before the snapshot, so the subscribers of a stopping primary learn of its successor.
            let is_stopping = self.inputs.is_stopping.load(Ordering::Relaxed);
            let now = clock.now();
            self.due.extend(events.iter().map(|event| event.token().0));
            self.may_accept |= self.due.remove(&PORT.0);
            if now >= sweep_at {
                sweep_at = now.after(SWEEP_INTERVAL);
                self.sweep(now);
            }
            self.watch_cluster(now);
            self.accept(now);
            self.step_connections(now);
            self.step_handshakes(HandshakeBudget::for_clients(clock.now().nanos_since(now)), now);
            if is_stopping {
                return Ok(());
            }
        }
    }

    /// How long the thread may wait for an event.
    fn pause(&self) -> Duration {
        if self.may_accept || !self.due.is_empty() || !self.handshakes.is_empty() {
            Duration::ZERO
        } else if self.subscribers.is_empty() {
            SWEEP_INTERVAL
        } else {
            WATCH_INTERVAL
        }
    }

    fn sweep(&mut self, now: Timestamp) {
        // No event tells that descriptors are free again after a failure to accept.
        self.may_accept = true;
        let checked = self.connections.iter().map(|(id, it)| (*id, it.check_deadlines(&self.limits, now)));
        for (id, next) in checked.filter(|(_, next)| *next != Next::Wait).collect::<Vec<_>>() {
            self.schedule(id, next);
        }
    }

    fn schedule(&mut self, id: usize, next: Next) {
        match next {
            Next::Continue => _ = self.due.insert(id),
            Next::Handshake => self.handshakes.push_back(id),
            Next::Wait => {}
            Next::Close => {
                self.connections.remove(&id);
                self.subscribers.remove(&id);
            }
        }
    }

    /// Adopts the cluster's present snapshot, and tells the subscribers if it names another address.
    fn watch_cluster(&mut self, now: Timestamp) {
        let Subject::Cluster { seen, service, named } = &mut self.subject else { return };
        let Some(snapshot) = self.inputs.cluster.get().map(|cluster| cluster.snapshot()) else { return };
        if seen.as_ref().is_some_and(|seen| Arc::ptr_eq(seen, &snapshot)) {
            return;
        }
        *service = Service::of_cluster(seen.insert(snapshot));
        // Clients close their connections at each message, so one about an interim node would fail requests twice.
        let Ok(Service { master: Server { address: new, .. }, is_interim: false, .. }) = &*service else {
            return;
        };
        let Some(old) = named.replace(new.clone()).filter(|old| old != new) else { return };
        tracing::info!("clients of Sentinel are sent to {new} instead of {old}");
        let message = format!("{} {} {} {} {}", self.name, old.host(), old.port(), new.host(), new.port());
        for id in self.subscribers.clone() {
            let next = self.connections.get_mut(&id).map_or(Next::Close, |it| it.announce(&message, now));
            self.schedule(id, next);
        }
    }

    fn accept(&mut self, now: Timestamp) {
        for _ in 0..EVENTS_PER_TURN {
            if !self.may_accept {
                return;
            }
            match self.listener.accept() {
                // A client whose connection cannot be set up sees it closed.
                Ok((socket, peer)) => _ = self.admit(socket, peer, now),
                Err(_) => self.may_accept = false,
            }
        }
    }

    fn admit(&mut self, mut socket: TcpStream, peer: SocketAddr, now: Timestamp) -> io::Result<()> {
        if !spares_files_and_links(&socket) || !self.make_room() {
            // A client with TLS could not read the error.
            let error = b"-ERR max number of clients reached\r\n";
            return if self.identity.is_none() { socket.write_all(error) } else { Ok(()) };
        }
        self.last_id += 1;
        socket.set_nodelay(true)?;
        let interest = Interest::READABLE | Interest::WRITABLE;
        self.poll.registry().register(&mut socket, Token(self.last_id), interest)?;
        let local = if let Some(real) = real(&socket) { real.local_addr()? } else { self.address };
        let stream = match self.identity.clone() {
            Some(identity) => Stream::serve(socket, identity)?,
            None => Stream::open(socket),
        };
        let session = SentinelSession::new(self.last_id, peer, &self.inputs.password);
        self.connections.insert(self.last_id, SentinelConnection::new(stream, local, session, now));
        Ok(())
    }

    /// Whether another connection fits. The oldest one that is silent or lacks the password gives way to it.
    fn make_room(&mut self) -> bool {
        if self.connections.len() < CONNECTIONS_MAX.min(self.limits.connections_max) {
            return true;
        }
        let oldest = self.connections.iter().find_map(|(id, it)| it.is_stranger().then_some(*id));
        oldest.inspect(|id| self.schedule(*id, Next::Close)).is_some()
    }

    fn step_handshakes(&mut self, mut budget: HandshakeBudget, now: Timestamp) {
        while let Some(id) = self.handshakes.pop_front_if(|_| budget.admits_step()) {
            let next = self.connections.get_mut(&id).map_or(Next::Close, |it| it.step_handshake(now));
            self.schedule(id, next);
        }
    }

    fn step_connections(&mut self, now: Timestamp) {
        let cluster = self.inputs.cluster.get().filter(|_| !self.due.is_empty());
        let sentinels = cluster.map_or_else(Vec::new, |cluster| other_sentinels(cluster));
        let own = cluster.map(|cluster| cluster.own.node);
        let is_stuck = self.inputs.turns.get().is_some_and(|turns| turns.is_any_stuck());
        for id in std::mem::take(&mut self.due) {
            let connections = self.connections.len();
            let Some(connection) = self.connections.get_mut(&id) else { continue };
            let standalone;
            let service = match &self.subject {
                Subject::Cluster { service, .. } => service.as_ref().map_err(|reason| *reason),
                Subject::Standalone(address) => {
                    standalone = Service::standalone(reachable(address, connection.local), &self.id);
                    Ok(&standalone)
                }
            };
            let service = service
                .and_then(|it| if is_stuck && it.master.node == own { Err(NoMaster::Stuck) } else { Ok(it) });
            let next = connection.step(&Facts {
                name: self.name.text(),
                id: &self.id,
                service,
                sentinels: &sentinels,
                password: &self.inputs.password,
                wrong_passwords: &self.wrong_passwords,
                connections,
                now,
            });
            if connection.session.subscriptions.is_empty() {
                self.subscribers.remove(&id);
            } else {
                self.subscribers.insert(id);
            }
            self.schedule(id, next);
        }
    }
}

/// The address of a standalone node for a client that has connected to `local`. A node that listens on all interfaces
/// is named by the one that the client uses.
fn reachable(address: &Endpoint, local: SocketAddr) -> Endpoint {
    match address.ip() {
        Some(ip) if ip.is_unspecified() => SocketAddr::new(local.ip().to_canonical(), address.port()).into(),
        _ => address.clone(),
    }
}
