//! A client for a cluster: it knows several addresses, sends a request to a node that has the key, and uses another
//! node if one fails. In a mirror it sends every request to the primary.
//!
//! Invariant: a request is repeated only if it was certainly not applied, or if it changes nothing. Otherwise the error
//! is returned, because only the caller knows whether a repetition is safe.
#![expect(
    clippy::disallowed_methods,
    reason = "retries have a deadline in real time, so the client reads the clock"
)]

use std::collections::BTreeMap;
use std::net::ToSocketAddrs;
use std::ops::ControlFlow;
use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};

use super::{
    Answers, Client, ClientOptions, Error, HostAndPort, NamedAddress, Operations, lookup, refusal_or_reply,
    resolve, unix_address,
};
use crate::config::{KNOWLEDGE_LASTS, PAUSE_MAX, PAUSE_MIN};
use annulus_core::types::{Level, NodeNumber};
use annulus_protocol::message::address::Address;
use annulus_protocol::message::description::{Cluster, ClusterNode};
use annulus_protocol::message::{Refusal, Reply, Request};
use annulus_protocol::placement::Placement;

/// A connection that was unused for longer is checked before it is used again.
const UNUSED_MAX: Duration = Duration::from_millis(50);

/// The cached state of the cluster.
#[derive(Debug)]
struct Map {
    /// Where the keys of a ring are; `None` for a mirror.
    placement: Option<Placement>,
    /// The primary of a mirror, if it has one.
    primary: Option<Address>,
    addresses: BTreeMap<NodeNumber, NamedAddress>,
}

/// A client with one connection per node, opened when needed. It sends one request at a time.
#[derive(Debug)]
pub struct ClusterClient {
    seeds: Vec<NamedAddress>,
    options: ClientOptions,
    level: Option<Level>,
    clients: BTreeMap<Address, (Client, Instant)>,
    map: Option<Map>,
    /// Whether the user may not ask for the state of the cluster. Then the seeds get all requests.
    is_map_forbidden: bool,
    /// When the state of the cluster was last requested.
    asked: Instant,
    /// Whether the primary of a mirror has failed to answer since then, or another node had to.
    doubts_primary: bool,
    /// Nodes that did not answer, and when that was found.
    silent: BTreeMap<Address, Instant>,
}

impl ClusterClient {
    /// Connects to the first of `seeds` that responds, and learns the addresses of the other nodes from it. A
    /// user that may not run `CLUSTER` sends all requests to the seeds, which accept any key.
    ///
    /// # Errors
    ///
    /// If none of them responds, or they refuse.
    pub fn connect(seeds: impl ToSocketAddrs) -> Result<Self, Error> {
        Self::connect_with(&lookup(seeds)?[..], ClientOptions::default())
    }

    /// The same with the given options. With TLS, the certificate of a seed must have the host of `seeds`, and that of
    /// another node the host or the id by which the cluster names it.
    ///
    /// # Errors
    ///
    /// If none of them responds, or they refuse.
    pub fn connect_with(seeds: impl HostAndPort, options: ClientOptions) -> Result<Self, Error> {
        Self::connect_to(resolve(seeds)?, options)
    }

    /// Connects to the Unix socket of a node on this machine, which gets all requests while it answers. Otherwise they
    /// go to the other nodes, over TCP.
    ///
    /// # Errors
    ///
    /// If the node does not respond, or refuses.
    pub fn connect_unix(path: impl AsRef<Path>) -> Result<Self, Error> {
        Self::connect_unix_with(path, ClientOptions::default())
    }

    /// The same with the given options.
    ///
    /// # Errors
    ///
    /// If the node does not respond, or refuses.
    pub fn connect_unix_with(path: impl AsRef<Path>, options: ClientOptions) -> Result<Self, Error> {
        Self::connect_to(vec![unix_address(path.as_ref())?.into()], options)
    }

    #[doc(hidden)]
    pub fn connect_to(seeds: Vec<NamedAddress>, options: ClientOptions) -> Result<Self, Error> {
        let clients = BTreeMap::new();
        let silent = BTreeMap::new();
        let asked = Instant::now();
        let mut client = Self {
            seeds,
            options,
            level: None,
            clients,
            map: None,
            is_map_forbidden: false,
            asked,
            doubts_primary: false,
            silent,
        };
        client.learn()?;
        Ok(client)
    }

    /// Sets the level of future requests, and returns the client.
    #[must_use]
    pub fn with_level(mut self, level: Level) -> Self {
        self.set_level(Some(level));
        self
    }

    /// Sets the level of future requests; `None` for the nodes' default.
    pub fn set_level(&mut self, level: Option<Level>) {
        self.level = level;
        self.clients.values_mut().for_each(|(client, _)| client.set_level(level));
    }

    /// Requests the state of the cluster from the first node that responds.
    fn learn(&mut self) -> Result<(), Error> {
        self.asked = Instant::now();
        // Each refusal would be a line in the node's log.
        if self.is_map_forbidden {
            return Ok(());
        }
        let mut failed = None;
        for address in self.others(&[]) {
            let reported = self.client(address).and_then(Operations::cluster);
            self.record_answer(address, reported.as_ref().err());
            match reported {
                Ok(cluster) => {
                    self.map = cluster.and_then(|cluster| Map::of(&cluster, self.options.uses_tls()));
                    self.doubts_primary = false;
                    return Ok(());
                }
                Err(Error::Refused { reason: Refusal::NotPermitted, .. }) => {
                    self.map = None;
                    self.is_map_forbidden = true;
                    return Ok(());
                }
                Err(error) => {
                    self.clients.remove(&address);
                    failed = Some(error);
                }
            }
        }
        Err(failed.unwrap_or_else(|| {
            let source = std::io::Error::new(std::io::ErrorKind::InvalidInput, "no address was given");
            Error::unreached(None, source)
        }))
    }

    /// Requests the state of the cluster if it is old, or if the primary may have changed. Meanwhile a follower passes
    /// requests on.
    fn renew(&mut self) {
        if self.asked.elapsed() > if self.doubts_primary { PAUSE_MAX } else { KNOWLEDGE_LASTS } {
            // On an error, the cached state remains in use.
            let _ = self.learn();
        }
    }

    /// All known addresses except these: connected ones first, and those that did not answer lately last.
    fn others(&self, but: &[Address]) -> Vec<Address> {
        let mut others: Vec<Address> = Vec::new();
        let known = self.reported().chain(&self.seeds).map(|server| &server.address);
        for address in self.clients.keys().chain(known) {
            if !others.contains(address) && !but.contains(address) {
                others.push(*address);
            }
        }
        others.sort_by_key(|address| self.rank(address));
        others
    }

    fn reported(&self) -> impl Iterator<Item = &NamedAddress> {
        self.map.iter().flat_map(|map| map.addresses.values())
    }

    /// An address with the hosts by which the user or the cluster has named it.
    fn named(&self, address: Address) -> NamedAddress {
        let mut known = self.seeds.iter().chain(self.reported()).filter(|server| server.address == address);
        let first = known.next().cloned().unwrap_or_else(|| address.into());
        known.fold(first, |named, other| named.or_hosts(&other.hosts))
    }

    /// All known addresses, the most promising first, and the options of connections to them.
    #[doc(hidden)]
    #[cfg(feature = "cli")]
    pub fn addresses_and_options(&self) -> (Vec<NamedAddress>, ClientOptions) {
        (self.others(&[]).into_iter().map(|address| self.named(address)).collect(), self.options.clone())
    }

    /// Addresses with a lower rank are tried first. A Unix socket was named because it is to be used.
    fn rank(&self, address: &Address) -> (bool, bool, bool) {
        let is_primary = self.map.as_ref().is_some_and(|map| map.primary == Some(*address));
        (self.is_silent(address), !address.is_unix(), !is_primary)
    }

    fn is_silent(&self, address: &Address) -> bool {
        self.silent.get(address).is_some_and(|since| since.elapsed() < KNOWLEDGE_LASTS)
    }

    /// The nodes to try, in order: owners of the key, then the others.
    fn candidates(&self, key: Option<&[u8]>) -> Vec<Address> {
        let mut candidates = Vec::new();
        if let (Some(Map { placement: Some(placement), addresses, .. }), Some(key)) = (&self.map, key) {
            let list = placement.ring.preference_list(placement.token(key));
            candidates
                .extend(list.iter().filter_map(|node| addresses.get(node)).map(|server| server.address));
        }
        candidates.extend(self.others(&candidates));
        candidates.sort_by_key(|address| self.rank(address));
        candidates
    }

    /// A connection to a node that is not known to be broken.
    fn client(&mut self, address: Address) -> Result<&mut Client, Error> {
        let now = Instant::now();
        let stale = self.clients.get(&address).is_some_and(|(client, used)| {
            !client.is_connected() || (now.duration_since(*used) > UNUSED_MAX && client.is_stale())
        });
        if stale {
            self.doubts_primary |= self.map.as_ref().is_some_and(|map| map.primary == Some(address));
            self.clients.remove(&address);
        }
        if !self.clients.contains_key(&address) {
            let mut client = Client::connect_to_named(&[self.named(address)], self.options.clone())?;
            client.set_level(self.level);
            self.clients.insert(address, (client, now));
        }
        let (client, used) = self.clients.get_mut(&address).expect("it was inserted");
        *used = now;
        Ok(client)
    }

    /// Sends several requests together to one node. `each` gets the reply or the error of each request with its index,
    /// in any order, and can end the call. What was certainly not applied, or changes nothing, is repeated at other
    /// nodes: first together, then as by [`call`](Operations::call).
    pub fn call_all(
        &mut self,
        requests: &[Request<'_>],
        mut each: impl FnMut(usize, Result<Reply<'_>, Error>) -> ControlFlow<()>,
    ) {
        if self.doubts_primary {
            self.renew();
        }
        let mut left: Vec<usize> = (0..requests.len()).collect();
        for address in self.others(&[]) {
            // What is too large is refused below.
            let mut sent = Vec::new();
            let mut again = Vec::new();
            let mut ends = false;
            let answers = self.client(address).and_then(|client| {
                let mut pipeline = client.pipeline();
                (sent, again) = left.iter().partition(|index| pipeline.push(requests[**index]).is_ok());
                pipeline.run()
            });
            self.record_answer(address, answers.as_ref().map_or_else(Some, Answers::interruption));
            let Ok(answers) = answers else { continue };
            for (index, outcome) in sent.into_iter().zip(answers.iter()) {
                let reply = refusal_or_reply(outcome);
                if reply.as_ref().is_err_and(|error| may_be_repeated(error, &requests[index])) {
                    again.push(index);
                } else {
                    // The others were received too.
                    ends |= each(index, reply).is_break();
                }
            }
            if ends {
                return;
            }
            left = again;
            if left.is_empty() {
                return;
            }
        }
        for index in left {
            if each(index, self.call(requests[index])).is_break() {
                return;
            }
        }
    }

    /// Records whether a node answers. One that did not is asked last for a while.
    fn record_answer(&mut self, address: Address, error: Option<&Error>) {
        if let Some(Map { placement: None, primary, .. }) = &self.map {
            // A primary that is deposed closes its connections, unless it has handed over, and passes new ones on.
            let has_answered = error.is_none_or(|error| matches!(error, Error::Refused { .. }));
            self.doubts_primary |= !(has_answered && (*primary == Some(address) || address.is_unix()));
        }
        match error {
            Some(Error::Connect { .. } | Error::TimedOut) => {
                _ = self.silent.insert(address, Instant::now());
            }
            Some(_) => {}
            None => _ = self.silent.remove(&address),
        }
    }

    /// Sends a request to the first node that accepts it. Returns the address of the client that has the response.
    fn carry(&mut self, request: Request<'_>) -> Result<Address, Error> {
        let deadline = Instant::now() + self.options.retry_for;
        let mut pause = PAUSE_MIN;
        loop {
            self.renew();
            let mut failed = None;
            for address in self.candidates(request.key()) {
                // Nodes that did not answer lately come last, and each of them may take a whole timeout.
                if failed.is_some() && self.is_silent(&address) && Instant::now() >= deadline {
                    break;
                }
                let exchanged = self.client(address).and_then(|client| client.exchange(request));
                self.record_answer(address, exchanged.as_ref().err());
                match exchanged {
                    Ok(()) => return Ok(address),
                    Err(error) if may_be_repeated(&error, &request) => {
                        if self.clients.get(&address).is_some_and(|(client, _)| !client.is_connected()) {
                            self.clients.remove(&address);
                        }
                        failed = Some(error);
                    }
                    Err(error) => return Err(error),
                }
            }
            let error = failed.unwrap_or(Error::NotConnected);
            if Instant::now() + pause >= deadline {
                return Err(error);
            }
            // All known nodes have failed, and are unlikely to recover without a pause.
            thread::sleep(pause);
            pause = PAUSE_MAX.min(pause * 2);
            let _ = self.learn();
        }
    }
}

impl Operations for ClusterClient {
    fn call(&mut self, request: Request<'_>) -> Result<Reply<'_>, Error> {
        let address = self.carry(request)?;
        self.clients.get(&address).map_or(Err(Error::NotConnected), |(client, _)| client.reply())
    }
}

impl Map {
    /// `None` if the state cannot be used, for example before the cluster is open.
    fn of(cluster: &Cluster, uses_tls: bool) -> Option<Self> {
        let alive = cluster.nodes.iter().filter(|node| node.is_alive());
        // A node whose name cannot be resolved is left out: others accept its requests.
        let address = |node: &ClusterNode| NamedAddress::of_node(node, uses_tls).into_iter().next();
        let addresses: BTreeMap<_, _> =
            alive.filter_map(|node| Some((NodeNumber(node.number), address(node)?))).collect();
        let primary = cluster.primary().and_then(|node| addresses.get(&NodeNumber(node.number)));
        let primary = primary.map(|server| server.address);
        let placement = if cluster.mirror.is_some() { None } else { Some(Placement::of(cluster)?) };
        Some(Self { placement, primary, addresses })
    }
}

/// Whether a request with this error may be sent to another node.
const fn may_be_repeated(error: &Error, request: &Request<'_>) -> bool {
    match error {
        Error::Connect { .. } | Error::NotConnected | Error::Thread { .. } => true,
        Error::Refused { reason, .. } => reason.is_the_nodes_state(),
        Error::VersionUnsupported { .. } | Error::TooLarge { .. } => false,
        Error::Unknown { .. }
        | Error::TimedOut
        | Error::Disconnected { .. }
        | Error::Protocol(_)
        | Error::UnexpectedAnswer => changes_nothing(request),
    }
}

const fn changes_nothing(request: &Request<'_>) -> bool {
    match request {
        Request::Ping
        | Request::Authenticate { .. }
        | Request::Stats
        | Request::Cluster
        | Request::Scan { .. }
        | Request::Get { .. }
        | Request::GetRange { .. } => true,
        Request::Put { .. }
        | Request::Remove { .. }
        | Request::Increment { .. }
        | Request::Append { .. }
        | Request::Expire { .. }
        | Request::Batch(_) => false,
    }
}
