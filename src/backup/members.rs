//! Connects to one particular node of a ring: at its own address, or through the node that answers the client.
//!
//! Invariant: the connection leads to the node that was asked for, also if its address leads elsewhere from here, as
//! behind a tunnel. A node is taken on trust only if the user may not ask it to confirm this.

use std::thread;
use std::time::Duration;

use annulus_client::{ClientOptions, ClusterClient, CommandClient, CommandReply, NamedAddress};
use annulus_protocol::message::description::{Cluster, ClusterNode};

/// An address that does not answer in this time counts as out of reach.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

/// The ways to the nodes of a ring.
pub struct Members {
    cluster: String,
    relay: Option<NamedAddress>,
    options: ClientOptions,
}

impl Members {
    /// For a client that has just been answered.
    pub fn of(ring: &Cluster, client: &ClusterClient) -> Self {
        let (addresses, options) = client.addresses_and_options();
        Self { cluster: ring.id.clone(), relay: addresses.into_iter().next(), options }
    }

    /// A connection on which this node answers CAPTURE and INFO.
    pub fn connect(&self, node: &ClusterNode) -> Option<CommandClient> {
        let ask = |address, options: &ClientOptions| {
            let mut client = CommandClient::connect_with(&[address], options).ok()?;
            let reply =
                client.call(&[b"CAPTURE", b"VIA", self.cluster.as_bytes(), node.name.as_bytes()]).ok()?;
            Some((client, reply))
        };
        let direct = || {
            let address = NamedAddress::of_node(node, self.options.uses_tls()).into_iter().next()?;
            let options = ClientOptions { connect_timeout: CONNECT_TIMEOUT, ..self.options.clone() };
            ask(address, &options).filter(|(_, reply)| !reply.bytes().starts_with(b"UNAVAILABLE"))
        };
        let is_confirmed =
            |(_, reply): &(CommandClient, CommandReply)| matches!(reply, CommandReply::Status(_));
        let reached = match direct() {
            Some(reached) if is_confirmed(&reached) => Some(reached),
            unconfirmed => self
                .relay
                .clone()
                .and_then(|relay| ask(relay, &self.options))
                .filter(is_confirmed)
                .or(unconfirmed),
        };
        reached.map(|(client, _)| client)
    }
}

/// Does something for all items at the same time, because each takes a round trip.
pub fn at_once<T: Send, R: Send>(items: impl Iterator<Item = T>, act: impl Fn(T) -> R + Sync) -> Vec<R> {
    thread::scope(|scope| {
        let threads: Vec<_> = items.map(|item| scope.spawn(|| act(item))).collect();
        threads.into_iter().map(|thread| thread.join().expect("it does not panic")).collect()
    })
}
