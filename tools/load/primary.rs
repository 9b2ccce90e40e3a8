//! Finds the primary of a mirror, for `--primary`.
//!
//! Invariant: nothing here is measured. A node's answer may be outdated; a follower then passes the connection on.

use std::net::ToSocketAddrs;

use annulus::client::{Client, ClientOptions, Operations};
use annulus::message::address::Address;

use crate::targets::{Login, Target};

/// The nodes of a mirror, and how to log in to them.
pub(crate) struct PrimaryFinder {
    nodes: Vec<Address>,
    options: ClientOptions,
}

impl PrimaryFinder {
    /// Asks the targets for the primary. Returns it, and a finder that knows all nodes of its mirror.
    pub(crate) fn start(targets: &[Target], login: &Login) -> Result<(Self, Target), String> {
        let Login { user, password, tls } = login.clone();
        let options =
            ClientOptions { user: user.unwrap_or_default(), password, tls, ..ClientOptions::default() };
        let mut finder = Self { nodes: targets.iter().map(|target| target.address).collect(), options };
        let (primary, nodes) = finder.ask().map_err(|why| format!("--primary: {why}"))?;
        finder.nodes.extend(nodes);
        Ok((finder, primary))
    }

    /// The address of the present primary, if any node knows one.
    pub(crate) fn find(&self) -> Option<Address> {
        self.ask().ok().map(|(primary, _)| primary.address)
    }

    /// The primary that the first node names, and the addresses of all nodes.
    fn ask(&self) -> Result<(Target, Vec<Address>), String> {
        let mut why = String::new();
        for node in &self.nodes {
            let described =
                Client::connect_to(&[*node], self.options.clone()).and_then(|mut it| it.cluster());
            let cluster = match described {
                Ok(Some(cluster)) if cluster.mirror.is_some() => cluster,
                Ok(_) => return Err(format!("{node} is no node of a mirror")),
                Err(error) => {
                    why = format!("{node}: {error}");
                    continue;
                }
            };
            let target = |node: &annulus::message::description::ClusterNode| {
                let address = Address::Tcp(node.clients.to_socket_addrs().ok()?.next()?);
                Some(Target { name: node.clients.to_string(), address })
            };
            if let Some(primary) = cluster.primary().and_then(target) {
                return Ok((primary, cluster.nodes.iter().filter_map(target).map(|it| it.address).collect()));
            }
            why = format!("{node} knows no primary");
        }
        Err(why)
    }
}
